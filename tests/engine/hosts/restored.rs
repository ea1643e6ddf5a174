//! The groups of a host that has missed a part of their history.

use std::time::Duration;

use kontiki::{GroupId, NotExecuted};
use tokio::time::{sleep, timeout};

use super::{Texts, on_hosts, open, texts, until};
use crate::kit::{eventually, id};

const GROUP: GroupId = GroupId(7);

#[test]
fn a_restore_does_not_bring_a_removed_group_back() {
    on_hosts(3, async |world, hosts| {
        let (one, two) = (hosts.get(1).await, hosts.get(2).await);
        two.create(GroupId(7), [2], "").await.expect("created");
        two.create(GroupId(8), [1, 2], "").await.expect("created");
        let image = world.machine(2).disk().image();
        for (host, group) in [(&two, 7), (&one, 8), (&two, 8)] {
            host.remove(GroupId(group)).await.expect("removed");
        }
        world.machine(2).restore_disk(image);
        world.heal().await;

        until(&hosts.get(2).await, "the replicas are deleted", <[_]>::is_empty).await;
        for group in [7, 8].map(GroupId) {
            let called = one.remote::<Texts>(group, []).execute("a".into()).await;
            assert_eq!(called, Err(NotExecuted::NoGroup(group).into()));
        }
    });
}

#[test]
fn a_creation_fails_while_its_group_is_down() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [2], "").await.expect("created");
        world.machine(2).restore_disk(world.machine(2).disk().image());
        world.heal().await;

        let two = hosts.get(2).await;
        for host in [&two, &one] {
            let refusal = host.create(GROUP, [2], "").await.expect_err("down").to_string();
            assert!(refusal.contains("group 7 on host 2 is down"), "{refusal}");
        }
        assert!(two.groups().await.expect("runs")[0].can_accept_loss);
        two.accept_loss(GROUP).await.expect("accepted");
        one.create(GROUP, [2], "").await.expect("repeated");
    });
}

#[test]
fn a_group_that_is_newer_than_a_restore_does_not_wait_for_all_voters() {
    on_hosts(4, async |world, hosts| {
        world.machine(2).restore_disk(world.machine(2).disk().image());
        world.settle().await;
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 3, 4], "").await.expect("created");
        open(&one, 7).await.execute("a".into()).await.expect("executed");
        world.machine(4).stop().await;

        one.move_replica(GROUP, 4, 2).await.expect("moved");
        assert_eq!(texts(&hosts.get(2).await, 7).await, ["a"]);
    });
}

#[test]
fn a_restored_host_that_knows_the_members_of_a_group_replaces_a_lost_one() {
    on_hosts(4, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 3, 4], "").await.expect("created");
        open(&one, 7).await.execute("a".into()).await.expect("executed");
        world.machine(2).restore_disk(world.machine(2).disk().image());
        world.settle().await;
        sleep(Duration::from_secs(10)).await;
        world.machine(4).stop().await;

        one.move_replica(GROUP, 4, 2).await.expect("moved");
        assert_eq!(texts(&hosts.get(2).await, 7).await, ["a"]);
    });
}

#[test]
fn a_replica_whose_successor_is_lost_says_so() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1], "").await.expect("created");
        let node = open(&one, 7).await;
        world.machine(2).delay_disk(Duration::from_millis(100));
        world.machine(1).spawn(async move { one.move_replica(GROUP, 1, 2).await });
        let is_leaving = || {
            let status = node.status();
            status.members.membership.was_removed(id(1)) && status.durable >= status.members.index
        };
        eventually("the removal is durable, but not committed", is_leaving).await;
        world.machine(1).kill();
        hosts.get(2).await.remove(GROUP).await.expect("removed");
        world.heal().await;

        until(&hosts.get(1).await, "the replica is down", |groups| {
            groups[0].failure.as_ref().is_some_and(|it| it.starts_with("it was moved away"))
        })
        .await;
    });
}

#[test]
fn its_only_founder_can_remove_a_group_that_it_has_never_stored() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        world.machine(2).delay_disk(Duration::from_secs(60));
        timeout(Duration::from_secs(1), one.create(GROUP, [2], "")).await.expect_err("not stored");
        world.machine(2).kill();
        world.heal().await;
        sleep(Duration::from_secs(2)).await;

        hosts.get(2).await.remove(GROUP).await.expect("removed");
        let called = one.remote::<Texts>(GROUP, []).execute("a".into()).await;
        assert_eq!(called, Err(NotExecuted::NoGroup(GROUP).into()));
    });
}
