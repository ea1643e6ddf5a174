//! No automatic action deletes or outvotes what may be the last copy of an acknowledged result.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kontiki::membership::{Change, ChangeSet};
use kontiki::{App, Builder, Context, GroupId, JoinAs, Placement};
use kontiki_storage::Disk;
use kontiki_testkit::world::World;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Root, on_hosts, open, start, start_group, stop, texts, until};
use crate::kit::site::Site;
use crate::kit::{eventually, id, simulate};

const GROUP: GroupId = GroupId(7);
const FAILOVER: Duration = Duration::from_secs(5);

/// Gets another state on each replica.
#[derive(Default, Serialize, Deserialize)]
struct Erratic(u64);

impl App for Erratic {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        self.0 = NEXT.fetch_add(1, Ordering::Relaxed);
    }
}

fn placed(builder: Builder) -> Builder {
    builder.placement(Placement::new(3).gone_after(FAILOVER))
}

#[test]
fn placement_replaces_no_replica_while_all_of_them_differ() {
    World::run(0, async |world| {
        let program = |builder| placed(builder).start_host(Root, |group| group.start(Erratic(0)));
        let one = world.start(4, program).await.get(1).await;
        one.create(GROUP, [], "").await.expect("created");
        one.remote::<Erratic>(GROUP, []).execute(()).await.expect("executed");
        let before = one.locate(GROUP).await.expect("found").voters;
        for _ in 0..4 {
            sleep(FAILOVER).await;
            assert_eq!(one.locate(GROUP).await.expect("found").voters, before);
        }
    });
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn placement_leaves_a_replica_that_contradicts_its_leader_to_the_operator() {
    World::run(0, async |world| {
        let hosts = world.start(5, |builder| placed(builder).start_host(Root, start_group)).await;
        let five = hosts.get(5).await;
        five.create(GROUP, [1, 2, 3], "").await.expect("created");
        let write = async |host| open(&hosts.get(host).await, 7).await.execute("a".into()).await;
        write(3).await.expect("executed");
        world.settle().await;
        let copy = world.machine(2).disk().files();
        world.machine(3).stop().await;
        write(1).await.expect("executed");
        world.machine(2).lose_disk();
        world.machine(1).stop().await;
        copy.iter().for_each(|(path, bytes)| world.machine(2).disk().put_file(path, bytes));
        for host in [2, 3] {
            world.machine(host).start().await.expect("starts");
        }
        sleep(FAILOVER).await;
        assert_eq!(write(3).await, Ok(2));

        // The replica stops at first, and later fails to start.
        for _ in 0..2 {
            world.machine(1).stop().await;
            world.machine(1).start().await.expect("starts");
            let one = hosts.get(1).await;
            until(&one, "it is down", |groups| groups[0].failure.is_some()).await;
            five.unpin(GROUP).await.expect("unpinned");
            sleep(3 * FAILOVER).await;
            let groups = format!("{:?}", one.groups().await);
            assert!(groups.contains("contradicts the log"), "{groups}");
        }
        five.move_replica(GROUP, 1, 4).await.expect("moved");
    });
}

#[test]
fn a_restored_host_knows_after_a_restart_that_it_may_have_had_a_group() {
    on_hosts(5, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 2, 4], "").await.expect("created");
        let image = world.machine(3).disk().image();
        one.move_replica(GROUP, 4, 3).await.expect("moved");
        open(&hosts.get(2).await, 7).await.execute("a".into()).await.expect("executed");
        world.machine(2).stop().await;
        open(&one, 7).await.execute("b".into()).await.expect("executed");
        world.machine(3).restore_disk(image);
        world.network().isolate(3);
        // The root needs the reports of all its voters, so their replicas are shut down instead.
        world.machine(1).stop().await;
        world.machine(2).start().await.expect("starts");
        open(&hosts.get(2).await, 7).await.shutdown().await;
        world.machine(1).start().await.expect("starts");
        open(&hosts.get(1).await, 7).await.shutdown().await;
        world.network().heal();
        world.machine(3).start().await.expect("starts");
        sleep(FAILOVER).await;

        for host in [3, 2, 1] {
            world.machine(host).stop().await;
            world.machine(host).start().await.expect("starts");
            sleep(FAILOVER).await;
        }
        assert_eq!(texts(&hosts.get(3).await, 7).await, ["a", "b"]);
        let files = || world.machine(3).disk().files().into_iter();
        let is_settled = || !files().any(|(path, _)| path.ends_with("kontiki-earlier-groups"));
        eventually("the host has no doubt left", is_settled).await;
    });
}

#[test]
fn a_log_with_replicas_stays_aside_although_its_host_returns_again() {
    simulate(async {
        let site = Site::new(3);
        let start =
            |number| start(site.founder(number).auto_join(JoinAs::Voter).return_after_removal());
        let (one, _two, mut three) = (start(1).await, start(2).await, start(3).await);
        for generation in 0..3 {
            let votes = || one.root().status().members.membership.is_voter(three.id());
            eventually("it votes", votes).await;
            let group = GroupId(7 + generation);
            three.create(group, [3], "").await.expect("created");
            if generation > 0 {
                three.remove(group).await.expect("removed");
            }
            stop([three]).await;
            one.root().read(|_| ()).await.expect("the root has a leader");
            let forced = ChangeSet { force: true, ..Change::Remove(id(3)).into() };
            one.root().change_membership(forced).await.expect("removed");
            three = start(3).await;
        }
        let names = site.machine(3).expect("simulated").disk().list(&site.path(3)).expect("listed");
        let is_kept = |generation: u64| {
            names.contains(&format!("kontiki-removed-{}", 3 + (generation << 32)))
        };
        assert_eq!([0, 1, 2].map(is_kept), [true, false, true]);
    });
}
