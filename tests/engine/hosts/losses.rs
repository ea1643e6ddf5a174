//! A host keeps the acknowledged state of each group, or refuses to serve it and says why.

use std::time::Duration;

use kontiki::host::HostError;
use kontiki::membership::{Change, ChangeMembershipError, ChangeSet, NewMember};
use kontiki::{Builder, GroupId};
use kontiki_testkit::disk::{Fault, Operation};
use tokio::time::sleep;

use super::faults::damage_snapshot;
use super::{Texts, found, is_at_rest, on_hosts, open, start, stop, texts, until};
use crate::kit::{ELECTION, id, simulate};

const GROUP: GroupId = GroupId(7);

fn short_log(builder: Builder) -> Builder {
    builder.log_retention(Duration::ZERO)
}

#[test]
fn a_host_that_has_just_started_does_not_remove_one_with_replicas() {
    simulate(async {
        let (site, [one, _two, three]) = found(|it| it).await;
        three.create(GROUP, [3], "").await.expect("created");
        stop([one]).await;
        let one = start(site.founder(1)).await;
        let removed = one.root().change_membership(Change::Remove(id(3)).into()).await;
        assert_eq!(
            removed,
            Err(ChangeMembershipError::HostInUse { host: 3, replicas: 1, first: GROUP })
        );
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_host_that_is_being_replaced_takes_no_replica() {
    simulate(async {
        let (site, [one, _two, three]) = found(|it| it).await;
        one.create(GROUP, [1], "").await.expect("created");
        let new = Change::AddVoter(NewMember { id: id(4), address: site.new_address(4) });
        let set = ChangeSet { changes: vec![Change::Remove(id(3)), new], ..ChangeSet::default() };
        one.root().change_membership(set).await.expect("announced");
        assert_eq!(one.create(GroupId(8), [3], "").await, Err(HostError::Leaving(3)));
        assert_eq!(one.move_replica(GROUP, 1, 3).await, Err(HostError::Leaving(3)));

        let learner = Change::AddLearner(NewMember { id: id(3), address: String::new() });
        open(&one, 7).await.change_membership(learner.into()).await.expect("added");
        sleep(Duration::from_secs(25)).await;
        assert_eq!(three.groups().await.expect("runs").len(), 0);
    });
}

#[test]
fn a_removal_without_a_majority_of_the_root_deletes_nothing() {
    simulate(async {
        let (_site, [one, two]) = found(|it| it).await;
        one.create(GROUP, [1], "").await.expect("created");
        open(&one, 7).await.execute("a".into()).await.expect("executed");
        stop([two]).await;
        assert_eq!(one.remove(GROUP).await, Err(HostError::TimedOut(GROUP)));
        assert_eq!(texts(&one, 7).await, ["a"]);
    });
}

#[test]
fn a_host_that_once_had_a_replica_refuses_the_next_after_a_removal() {
    simulate(async {
        let (site, [one, two]) = found(|it| it).await;
        one.create(GROUP, [1], "").await.expect("created");
        one.move_replica(GROUP, 1, 2).await.expect("moved");
        one.remove(GROUP).await.expect("removed");
        stop([one]).await;
        let _one = start(site.founder(1)).await;
        assert_eq!(
            two.move_replica(GROUP, 2, 1).await,
            Err(HostError::Removed { group: GROUP, host: 1 })
        );
    });
}

#[test]
fn a_leader_replaces_a_snapshot_that_it_cannot_send() {
    simulate(async {
        let (site, [one, two]) = found(short_log).await;
        one.create(GROUP, [1], "").await.expect("created");
        let node = open(&one, 7).await;
        node.execute("x".repeat(10_000)).await.expect("executed");
        node.snapshot().await.expect("taken");
        damage_snapshot(&site, 1);
        one.move_replica(GROUP, 1, 2).await.expect("moved");
        assert_eq!(texts(&two, 7).await, ["x".repeat(10_000)]);
    });
}

#[test]
fn a_sleeping_replica_retries_a_snapshot_that_has_failed() {
    on_hosts(1, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1], "").await.expect("created");
        let node = open(&one, 7).await;
        node.execute("a".into()).await.expect("executed");
        world.settle().await;
        world.machine(1).disk().inject(Operation::Rename, 1, Fault::Error(Fault::IO));
        node.snapshot().await.expect_err("the disk fails once");
        sleep(Duration::from_secs(6)).await;
        let status = node.status();
        assert_eq!((status.snapshot_failure, status.snapshot), (None, status.applied));
    });
}

#[test]
fn a_damaged_only_replica_says_so_after_a_move() {
    simulate(async {
        let (site, [one, two]) = found(short_log).await;
        one.create(GROUP, [1], "").await.expect("created");
        one.move_replica(GROUP, 1, 2).await.expect("moved");
        let node = open(&two, 7).await;
        node.execute("x".repeat(10_000)).await.expect("executed");
        sleep(5 * ELECTION).await;
        node.snapshot().await.expect("taken");
        stop([two]).await;
        damage_snapshot(&site, 2);
        let two = start(site.founder(2)).await;
        until(&two, "the replica has failed", |groups| groups[0].failure.is_some()).await;
        let refused =
            one.remote::<Texts>(GROUP, []).execute("a".into()).await.expect_err("damaged");
        assert!(refused.to_string().contains("group 7 on host 2 is down: damage"), "{refused}");
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_restored_replica_stops_waiting_for_a_member_that_leaves() {
    simulate(async {
        let (site, [one, _two, _three, four, five]) = found(|it| it).await;
        one.create(GROUP, 1..=5, "").await.expect("created");
        open(&five, 7).await.execute("a".into()).await.expect("executed");
        four.remove(GROUP).await.expect("removed");
        stop([five]).await;
        let five = start(site.founder(5).rolled_back()).await;
        sleep(5 * ELECTION).await;
        assert_eq!(open(&five, 7).await.status().awaited_voters, Some(vec![id(4)]));
        open(&one, 7).await.change_membership(Change::Remove(id(4)).into()).await.expect("removed");
        assert_eq!(texts(&five, 7).await, ["a"]);
        until(&five, "it sleeps again", is_at_rest).await;
    });
}

#[test]
fn a_group_that_is_newer_than_the_image_of_its_host_refuses_until_its_loss_is_accepted() {
    simulate(async {
        let (site, [one, two, _three]) = found(|it| it).await;
        two.root().execute(()).await.expect("executed");
        let machine = site.machine(2).expect("simulated");
        let image = machine.disk().files();
        two.create(GROUP, [2], "").await.expect("created");
        open(&two, 7).await.execute("lost".into()).await.expect("executed");
        site.lose_disk(2);
        image.iter().for_each(|(path, bytes)| machine.disk().put_file(path, bytes));

        // The host is killed when its root has just resumed, and restarts without the setting.
        let two = start(site.founder(2).rolled_back()).await;
        two.root().leader().await.expect("runs");
        machine.kill();
        let two = start(site.founder(2)).await;
        let repeated = two.create(GROUP, [2], "").await;
        assert!(matches!(repeated, Err(HostError::ReplicaDown(_))), "{repeated:?}");
        let remote = one.remote::<Texts>(GROUP, []);
        let refused = remote.execute("a".into()).await.expect_err("its commands are lost");
        assert!(refused.to_string().contains("Host::accept_loss"), "{refused}");
        two.create(GroupId(8), [2], "").await.expect("created");
        assert_eq!(
            open(&two, 8).await.execute("a".into()).await,
            Ok(1),
            "a new group has lost nothing"
        );

        two.accept_loss(GROUP).await.expect("accepted");
        machine.cut_power();
        let two = start(site.founder(2)).await;
        assert_eq!(open(&two, 7).await.execute("b".into()).await, Ok(1));
    });
}

#[test]
fn a_restored_replica_whose_other_voters_have_left_cannot_continue() {
    simulate(async {
        let (site, [one, two]) = found(|it| it).await;
        one.create(GROUP, [1, 2], "").await.expect("created");
        one.remove(GROUP).await.expect("removed");
        stop([two]).await;
        let two = start(site.founder(2).rolled_back()).await;
        let refused = two.accept_loss(GROUP).await.expect_err("it has no majority");
        assert!(refused.to_string().ends_with("what Host::salvage saves"), "{refused}");
    });
}

#[test]
fn a_waiting_move_ends_when_its_target_leaves_the_root() {
    simulate(async {
        let (_site, [one, _two, three]) = found(|it| it).await;
        one.create(GROUP, [1], "").await.expect("created");
        stop([three]).await;
        let removal = one.root().change_membership(Change::Remove(id(3)).into());
        let (moved, removed) = tokio::join!(one.move_replica(GROUP, 1, 3), removal);
        removed.expect("the host is down");
        assert_eq!(moved, Err(HostError::Leaving(3)));
        one.move_replica(GROUP, 1, 2).await.expect("no move is pending");
    });
}

#[test]
fn a_waiting_move_notices_its_cancellation() {
    simulate(async {
        let (_site, [one, _two, three]) = found(|it| it).await;
        one.create(GROUP, [1], "").await.expect("created");
        stop([three]).await;
        let cancel = async {
            sleep(5 * ELECTION).await;
            one.move_replica(GROUP, 3, 1).await
        };
        let results = tokio::join!(one.move_replica(GROUP, 1, 3), cancel);
        assert_eq!(results, (Err(HostError::MoveCancelled { group: GROUP, host: 3 }), Ok(())));
    });
}

#[test]
fn a_remote_call_waits_for_a_slow_group_as_long_as_its_timeout_allows() {
    simulate(async {
        let (site, [one, two]) = found(|it| it).await;
        two.create(GROUP, [2], "").await.expect("created");
        let remote = one.remote::<Texts>(GROUP, []);
        remote.execute("a".into()).await.expect("executed");
        sleep(ELECTION).await;
        let node = open(&two, 7).await;
        let before = node.status().last;
        site.machine(2).expect("simulated").delay_disk(4 * ELECTION);
        assert_eq!(remote.execute("b".into()).await, Ok(2));
        assert_eq!(node.status().applied, before.next(), "the first attempt was given up");
    });
}
