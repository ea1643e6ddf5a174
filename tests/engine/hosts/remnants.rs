//! A group stays removed when a host returns that has missed the removal.

use std::time::Duration;

use kontiki::host::HostError;
use kontiki::{Consistency, GroupId, Index, NotExecuted};
use tokio::time::sleep;

use super::{ALL, Texts, Watch, on_hosts, open, texts, until};

const GROUP: GroupId = GroupId(7);
const FAILOVER: Duration = Duration::from_secs(5);
const STALE: Consistency = Consistency::Stale { at_least: Index::ZERO };

#[test]
fn the_last_replica_serves_nothing_and_blocks_no_backup_but_can_be_salvaged() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 2, 3], "").await.expect("created");
        open(&hosts.get(3).await, 7).await.execute("a".into()).await.expect("executed");
        world.machine(3).stop().await;
        for host in [1, 2] {
            hosts.get(host).await.remove(GROUP).await.expect("removed");
        }
        world.machine(3).start().await.expect("starts");
        sleep(FAILOVER).await;

        let three = hosts.get(3).await;
        let read = open(&three, 7).await.read_with(STALE, |texts| texts.0.clone()).await;
        assert!(read.expect_err("removed").to_string().contains("Host::remove"));
        assert!(matches!(three.open::<Watch>(GROUP).await, Err(HostError::OtherApp { .. })));
        let remote = one.remote::<Texts>(GROUP, []);
        remote.query_with(STALE, ALL, ()).await.expect_err("removed");
        assert_eq!(remote.execute("b".into()).await, Err(NotExecuted::NoGroup(GROUP).into()));
        assert_eq!(one.locate(GROUP).await, Err(HostError::NoGroup(GROUP)));
        let created = one.create(GROUP, [1, 2, 3], "").await;
        assert_eq!(created, Err(HostError::Removed { group: GROUP, host: 1 }));
        one.backup("/all").await.expect("saved");

        three.salvage(GROUP, Texts::default(), "/one").await.expect("salvaged");
        three.remove(GROUP).await.expect("removed");
        assert!(three.groups().await.expect("runs").is_empty());
        three.restore(GroupId(8), [3], "", "/one").await.expect("restored");
        assert_eq!(texts(&three, 8).await, ["a"]);
    });
}

#[test]
fn a_replica_serves_again_if_its_group_has_only_moved_on() {
    on_hosts(5, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 2, 3], "").await.expect("created");
        open(&hosts.get(3).await, 7).await.execute("a".into()).await.expect("executed");
        world.machine(3).stop().await;
        for (from, to) in [(1, 4), (2, 5)] {
            one.move_replica(GROUP, from, to).await.expect("moved");
        }
        for host in [5, 1, 2] {
            hosts.get(host).await.remove(GROUP).await.expect("removed");
        }
        world.machine(4).stop().await;
        world.machine(3).start().await.expect("starts");
        let three = hosts.get(3).await;
        until(&three, "the voters that it knows are gone", |groups| groups[0].failure.is_some())
            .await;

        world.machine(4).start().await.expect("starts");
        until(&three, "it serves", |groups| groups[0].failure.is_none()).await;
        assert_eq!(texts(&three, 7).await, ["a"]);
    });
}

#[test]
fn a_group_stays_removed_although_it_had_moved_to_other_hosts() {
    on_hosts(5, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 2, 3], "").await.expect("created");
        open(&hosts.get(3).await, 7).await.execute("a".into()).await.expect("executed");
        world.machine(3).stop().await;
        for (from, to) in [(1, 4), (2, 5)] {
            one.move_replica(GROUP, from, to).await.expect("moved");
            until(&hosts.get(from).await, "the replica is deleted", <[_]>::is_empty).await;
        }
        for host in [4, 5] {
            hosts.get(host).await.remove(GROUP).await.expect("removed");
        }
        world.machine(3).start().await.expect("starts");
        sleep(FAILOVER).await;
        one.remote::<Texts>(GROUP, []).query_with(STALE, ALL, ()).await.expect_err("removed");
    });
}
