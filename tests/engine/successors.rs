//! Machines that come and go, also during each other's replacement.

use std::time::Duration;

use kontiki::membership::Change;
use kontiki::{Builder, JoinAs, PeerTls, StopReason};
use kontiki_grpc::kontiki_tls::{Authority, Identity, Pem};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::time::{Instant, sleep};

use crate::kit::site::{Running, Site, stop};
use crate::kit::{ELECTION, eventually, id, simulate, world};

const STEP: u64 = 1 << 32;

fn open(builder: Builder) -> Builder {
    builder.rejoin().auto_join(JoinAs::Voter)
}

/// Returns the settings of the node `number` on a machine, with a directory of its own.
fn instance(site: &Site, number: u64, machine: u64) -> Builder {
    let builder = world().machine(machine).builder(number).data_dir(format!("/new-{number}"));
    let builder = builder.election_timeout(ELECTION).heartbeat_interval(ELECTION / 10);
    open(builder.address(site.new_address(machine)).join(&site.addresses))
}

async fn expect_members(running: &Running, expected: &str) {
    eventually(expected, || format!("{:#}", running.node.status().members.membership) == expected)
        .await;
}

/// Stops the last node, and lets its successor begin in another directory, which is lost again.
async fn abandon_rejoin(site: &Site, nodes: &mut Vec<Running>) {
    let number = nodes.len() as u64;
    stop(nodes.split_off(nodes.len() - 1)).await;
    drop(site.founder(number).rejoin().data_dir("/other").open().await.expect("announced"));
    let disk = kontiki_core::Incarnation::new(9).expect("not zero");
    let has_come = Change::SetIncarnation(id(number + STEP), disk);
    nodes[0].node.change_membership(has_come.into()).await.expect("recorded");
}

#[test]
fn a_dead_successor_blocks_no_other_replacement_and_can_be_removed() {
    simulate(async {
        let site = Site::new(5);
        let mut nodes = site.establish("a", Builder::rejoin).await;
        abandon_rejoin(&site, &mut nodes).await;
        stop(nodes.split_off(3)).await;
        site.lose_disk(4);
        let four = Running::start(site.founder(4).rejoin()).await;
        eventually("it votes", || four.node.status().members.membership.was_removed(id(4))).await;
        four.node.change_membership(Change::Remove(id(5 + STEP)).into()).await.expect("removed");
        expect_members(&four, "1, 2, 3, 5, 4 (generation 1)").await;
    });
}

#[test]
fn a_volume_that_returns_during_its_replacement_keeps_its_place() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", Builder::rejoin).await;
        abandon_rejoin(&site, &mut nodes).await;
        // The others forget the address of the old member.
        stop(nodes).await;
        let mut nodes = site.found(Builder::rejoin).await;
        expect_members(&nodes[0], "1, 2, 3").await;
        assert_eq!(nodes[2].read().await, ["a"]);

        stop(nodes.split_off(2)).await;
        site.lose_disk(3);
        let three = Running::start(site.founder(3).rejoin()).await;
        expect_members(&three, "1, 2, 3 (generation 2)").await;
    });
}

#[test]
fn a_node_that_leaves_during_its_rejoin_leaves_no_dead_voter() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", Builder::rejoin).await;
        stop(nodes.split_off(2)).await;
        site.lose_disk(3);
        let three = Running::start(site.founder(3).rejoin()).await;
        three.node.leave().await.expect("it leaves");
        expect_members(&nodes[0], "1, 2").await;
    });
}

#[test]
fn a_node_that_leaves_before_its_first_entry_stops_as_removed() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", open).await;
        stop(nodes.split_off(2)).await;
        site.lose_disk(3);
        [1, 2].into_iter().for_each(|from| world().network().delay(from, 3, ELECTION / 20));
        let three = Running::start(open(site.founder(3))).await;
        three.node.leave().await.expect("it leaves");
        let status = three.node.status();
        assert_eq!((status.last.0, status.stopped), (0, Some(StopReason::Removed)));
        expect_members(&nodes[0], "1, 2").await;
    });
}

#[test]
fn the_removal_of_a_successor_keeps_its_voter_even_if_the_successor_takes_the_call() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", Builder::rejoin).await;
        stop(nodes.split_off(2)).await;
        site.lose_disk(3);
        let three = Running::start(site.founder(3).rejoin()).await;
        three.node.change_membership(Change::Remove(id(3 + STEP)).into()).await.expect("removed");
        expect_members(&nodes[0], "1, 2, 3").await;
    });
}

#[test]
fn a_duplicate_does_not_replace_a_member_that_restarts() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", open).await;
        stop(nodes.split_off(2)).await;
        let restarting = async {
            sleep(Duration::from_secs(3)).await;
            Running::start(open(site.founder(3))).await
        };
        let (three, duplicate) = tokio::join!(restarting, instance(&site, 3, 4).open());
        let error = duplicate.expect_err("refused").to_string();
        assert!(error.contains("give this node an id of its own"), "{error}");
        expect_members(&three, "1, 2, 3").await;
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_node_rejoins_on_another_host_only_if_its_certificate_names_the_stored_one() {
    simulate(async {
        let site = Site::new(3);
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "authority");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key"))
            .expect("signed");
        let tls = |machines: &[u64]| {
            let hosts: Vec<_> = machines.iter().map(|number| format!("machine{number}")).collect();
            let key = KeyPair::generate().expect("a key");
            let signed = CertificateParams::new(hosts).expect("names").signed_by(&key, &issuer);
            let certificate = Pem::text(signed.expect("signed").pem());
            let mut tls = PeerTls::files("", "", "");
            tls.identity = Identity { certificate, key: Pem::text(key.serialize_pem()) };
            tls.authority =
                Some(Authority { certificates: Pem::text(issuer.pem()), revocations: None });
            tls
        };
        let mut nodes =
            site.establish("a", |builder: Builder| builder.rejoin().tls(tls(&[1, 2, 3]))).await;
        stop(nodes.split_off(2)).await;
        let error =
            instance(&site, 3, 4).tls(tls(&[4])).open().await.expect_err("refused").to_string();
        assert!(error.contains("a certificate that also names that host"), "{error}");
        expect_members(&nodes[0], "1, 2, 3").await;
        let three = Running::start(instance(&site, 3, 4).tls(tls(&[3, 4]))).await;
        expect_members(&three, "1, 2, 3 (generation 1)").await;
    });
}

#[test]
fn a_survivor_of_a_later_generation_rejoins_the_recovered_group() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", open).await;
        for (at, number) in [(0, 1), (2, 3), (2, 3)] {
            nodes[at].node.shutdown().await;
            site.lose_disk(number);
            nodes[at] = Running::start(open(site.founder(number))).await;
            nodes[at].read().await;
            nodes[at].settle(3).await;
        }
        stop(nodes).await;
        [1, 2].into_iter().for_each(|number| site.lose_disk(number));
        let start = async |number| Running::start(open(site.founder(number)).recover(3, 0)).await;
        let three = start(3).await;
        three.add("b").await;
        let others = [start(1).await, start(2).await];
        three.settle(3).await;
        assert_eq!(three.node.status().given.to_string(), "3 (generation 2)");
        stop(vec![three]).await;
        site.lose_disk(3);
        let three = start(3).await;
        assert_eq!(three.read().await, ["a", "b"]);
        expect_members(&others[0], "1, 2, 3 (generation 3)").await;
    });
}

#[test]
fn a_group_scales_down_and_up_with_the_same_ids() {
    simulate(async {
        let site = Site::new(3);
        let nodes = site.establish("a", open).await;
        // Node 4 returns with a new volume, and node 5 with its old one.
        let pod = |number| open(site.founder(number).address(site.new_address(number)));
        for members in ["1, 2, 3, 4, 5", "1, 2, 3, 4 (generation 1), 5 (generation 1)"] {
            let (four, five) =
                tokio::join!(Running::start(pod(4)), Running::start(pod(5).return_after_removal()));
            expect_members(&nodes[0], members).await;
            assert_eq!(five.read().await, ["a"]);
            tokio::try_join!(four.node.leave(), five.node.leave()).expect("they leave");
            expect_members(&nodes[0], "1, 2, 3").await;
            site.lose_disk(4);
        }
    });
}

#[test]
fn a_removed_volume_with_the_secret_returns_after_all_other_disks_were_replaced() {
    simulate(async {
        let site = Site::new(3);
        let secret = kontiki::Secret::new("0123456789abcdef".repeat(2)).expect("long enough");
        let with = |builder| open(builder).secret(&secret).return_after_removal();
        let mut nodes = site.establish("a", with).await;
        let pod = || with(site.founder(4).address(site.new_address(4)));
        let four = Running::start(pod()).await;
        four.settle(4).await;
        stop(vec![four]).await;
        nodes[0].node.change_membership(Change::Remove(id(4)).into()).await.expect("removed");
        for (number, running) in (1..).zip(&mut nodes) {
            running.node.shutdown().await;
            site.lose_disk(number);
            *running = Running::start(with(site.founder(number))).await;
            running.read().await;
            running.settle(3).await;
        }
        assert_eq!(Running::start(pod()).await.read().await, ["a"]);
    });
}

#[test]
fn a_lost_instance_is_replaced_with_a_new_id_a_new_address_or_both() {
    simulate(async {
        let site = Site::new(3);
        let with = |builder| open(builder).replace_silent_voters(4 * ELECTION);
        let mut nodes = site.establish("a", with).await;
        for (number, machine, members) in
            [(4, 1, "2, 3, 4"), (5, 5, "3, 4, 5"), (3, 6, "4, 5, 3 (generation 1)")]
        {
            stop(vec![nodes.remove(0)]).await;
            sleep(ELECTION).await;
            nodes.push(Running::start(with(instance(&site, number, machine))).await);
            assert_eq!(nodes[2].read().await, ["a"]);
            expect_members(&nodes[2], members).await;
        }
    });
}

#[test]
fn a_new_voter_waits_for_a_silent_one_and_joins_beside_it_if_it_returns() {
    simulate(async {
        let site = Site::new(3);
        let with = |builder| open(builder).replace_silent_voters(Duration::from_secs(600));
        let mut nodes = site.establish("a", with).await;
        stop(nodes.split_off(2)).await;
        sleep(ELECTION).await;
        // This is longer than a start waits otherwise.
        let returns_at = Instant::now() + Duration::from_secs(12);
        let returning = async {
            tokio::time::sleep_until(returns_at).await;
            expect_members(&nodes[0], "1, 2, 3").await;
            Running::start(with(site.founder(3))).await
        };
        let (_three, four) = tokio::join!(returning, Running::start(with(instance(&site, 4, 4))));
        expect_members(&four, "1, 2, 3, 4").await;
    });
}

#[test]
fn a_node_takes_the_place_that_a_lost_machine_has_asked_for() {
    simulate(async {
        let site = Site::new(3);
        let _nodes = site.establish("a", open).await;
        drop(instance(&site, 4, 4).open().await.expect("announced"));
        let four = Running::start(instance(&site, 4, 5)).await;
        expect_members(&four, "1, 2, 3, 4").await;
    });
}

#[test]
fn no_member_is_replaced_for_a_node_that_the_leader_cannot_reach() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", open).await;
        stop(nodes.split_off(2)).await;
        let elsewhere =
            instance(&site, 3, 4).listen(site.new_address(4)).address(site.new_address(5));
        let error = elsewhere.open().await.expect_err("refused").to_string();
        assert!(error.contains("the leader does not reach this node"), "{error}");
        expect_members(&nodes[0], "1, 2, 3").await;
    });
}
