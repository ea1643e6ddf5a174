//! Members that move, names that are late or wrong, and members that are far away.

use std::time::Duration;

use kontiki::membership::{Change, NewMember};
use kontiki::{Builder, StartErrorKind};
use tokio::time::sleep;

use crate::kit::site::{Running, Site, stop};
use crate::kit::{ELECTION, eventually, id, simulate, world};

fn site_at(addresses: &[&str]) -> Site {
    let mut site = Site::new(addresses.len());
    site.addresses = addresses.iter().map(ToString::to_string).collect();
    site
}

async fn stores(running: &Running, addresses: &[String]) {
    eventually("the addresses are stored", || {
        let group = running.node.status().members.membership;
        group.members().iter().map(|it| &it.address).eq(addresses)
    })
    .await;
}

#[test]
fn a_whole_group_restarts_at_new_addresses() {
    let new = ["machine1:1", "machine2:1", "machine3:1"];
    let ways: [fn(Builder) -> Builder; 2] = [|it| it, |it| it.listen("0.0.0.0:1")];
    for (count, with) in [(1, ways[0]), (3, ways[0]), (3, ways[1])] {
        simulate(async {
            stop(Site::new(count).establish("a", |it| it).await).await;
            let moved = site_at(&new[..count]);
            let nodes = moved.found(with).await;
            assert_eq!(nodes[0].read().await, ["a"]);
            stores(&nodes[0], &moved.addresses).await;
        });
    }
}

#[test]
#[ignore = "slow: simulates long waits"]
fn members_swap_their_addresses_and_swap_them_back() {
    simulate(async {
        for addresses in [["a:1", "b:1", "c:1"], ["b:1", "c:1", "a:1"], ["a:1", "b:1", "c:1"]] {
            let site = site_at(&addresses);
            for (machine, address) in (1..).zip(addresses) {
                world().network().set_name(&address[..1], machine);
            }
            let nodes = site.establish("x", |it| it).await;
            for running in &nodes {
                assert_eq!(running.node.status().conflicts, [""; 0]);
                stores(running, &site.addresses).await;
            }
            stop(nodes).await;
        }
    });
}

#[test]
fn one_member_moves_although_the_others_know_only_its_old_address() {
    simulate(async {
        let mut site = Site::new(2);
        let mut nodes = site.establish("a", |it| it).await;
        stop(nodes.split_off(1)).await;
        site.addresses[1] = "machine2:1".to_owned();
        let two = Running::start(site.node(2).address(&site.addresses[1])).await;
        assert_eq!(two.read().await, ["a"]);
        stores(&nodes[0], &site.addresses).await;
    });
}

#[test]
fn unchanged_settings_do_not_undo_a_change_of_address() {
    simulate(async {
        let site = Site::new(3);
        let moved = site_at(&["machine1:7000", "machine2:7000", "machine3:1"]);
        let mut nodes = site.establish("a", |it| it).await;
        let change = Change::SetAddress(id(3), moved.addresses[2].clone());
        nodes[0].node.change_membership(change.into()).await.expect("changed");
        stores(&nodes[2], &moved.addresses).await;
        stop(nodes.split_off(2)).await;
        let three = Running::start(site.founder(3)).await;
        sleep(10 * ELECTION).await;
        assert_eq!(three.read().await, ["a"]);
        stores(&three, &moved.addresses).await;
    });
}

#[test]
fn a_start_waits_for_its_own_name_but_not_for_ever() {
    simulate(async {
        let site = site_at(&["pod:1", "machine2:1"]);
        let refused = site.founder(1).open().await.expect_err("the name is missing");
        assert_eq!(refused.kind(), StartErrorKind::Transport);
        let name_service = async {
            for machine in [2, 1] {
                sleep(Duration::from_secs(2)).await;
                world().network().set_name("pod", machine);
            }
        };
        let (nodes, ()) = tokio::join!(site.establish("a", |it| it), name_service);
        assert_eq!(nodes[1].read().await, ["a"]);
    });
}

#[test]
fn a_node_without_members_listens_once_it_has_an_address() {
    simulate(async {
        let site = Site::new(2);
        let one = Running::start(site.node(1)).await;
        one.add("a").await;
        let two = NewMember { id: id(2), address: site.new_address(2) };
        for change in [Change::SetAddress(id(1), site.new_address(1)), Change::AddVoter(two)] {
            one.node.change_membership(change.into()).await.expect("changed");
        }
        assert_eq!(
            Running::start(site.node(2).join([site.new_address(1)])).await.read().await,
            ["a"]
        );
    });
}

#[test]
fn a_far_member_rejoins_with_its_timeouts_and_slow_names() {
    simulate(async {
        let second = Duration::from_secs(1);
        let far = |it: Builder| {
            it.heartbeat_interval(second)
                .election_timeout(10 * second)
                .call_timeout(90 * second)
                .rejoin()
        };
        let site = Site::new(3);
        let mut nodes = site.establish("a", far).await;
        stop(nodes.split_off(2)).await;
        site.lose_disk(3);
        world().network().delay_names(second);
        for other in [1, 2] {
            world().network().delay(3, other, 3 * second / 2);
        }
        assert_eq!(Running::start(far(site.founder(3))).await.read().await, ["a"]);
    });
}
