//! Disks whose syncs take longer than an election timeout, and timeouts that must fit together.

use std::time::Duration;

use kontiki::membership::Change;
use kontiki::{Builder, GroupId, Host, Node, NodeId};
use kontiki_testkit::world::{Cluster, World};
use tokio::time::{Instant, sleep, timeout};

use super::{Root, Texts, start_group};

const GROUP: GroupId = GroupId(7);
const ELECTION: Duration = Duration::from_secs(1);
/// A write that waits for another one exceeds the disk stall timeout.
const SYNC: Duration = Duration::from_millis(2500);

/// Founds a cluster in which the machines `slow` have slow disks from the start.
async fn found(world: &World, count: u64, slow: &[u64]) -> Cluster<Host<Root>> {
    let members: Vec<_> = (1..=count).map(|id| (id, world.machine(id).address())).collect();
    slow.iter().for_each(|id| world.machine(*id).set_sync_time(SYNC));
    for id in 1..=count {
        let members = members.clone();
        world.machine(id).install(move |builder| {
            let builder = builder.members(members.clone()).heartbeat_interval(ELECTION / 5);
            builder.call_timeout(40 * SYNC).start_host(Root, start_group)
        });
        drop(world.machine(id).start());
    }
    world.cluster()
}

async fn write(host: &Host<Root>) -> Node<Texts> {
    let group = host.open::<Texts>(GROUP).await.expect("opens");
    group.execute(String::new()).await.expect("executed");
    group
}

#[test]
#[ignore = "slow: simulates minutes"]
fn groups_on_slow_disks_are_founded_and_replace_only_a_dead_leader() {
    World::run(0, async |world| {
        let hosts = found(&world, 3, &[1, 2, 3]).await;
        let two = hosts.get(2).await;
        two.root().execute(()).await.expect("executed");
        two.create(GROUP, [1, 2, 3], "texts").await.expect("created");
        let before = write(&two).await.status().leadership;
        assert_eq!(write(&two).await.status().leadership, before);

        let leader = before.leader.expect("it has served").get();
        world.machine(leader).kill();
        let survivor = hosts.get(leader % 3 + 1).await;
        timeout(4 * ELECTION + 12 * SYNC, write(&survivor)).await.expect("in time");
    });
}

#[test]
fn a_quick_host_elects_with_a_slow_one_and_removes_a_dead_one() {
    World::run(0, async |world| {
        let hosts = found(&world, 3, &[3]).await;
        let slow = hosts.get(3).await;
        slow.root().execute(()).await.expect("executed");
        let leader = slow.root().leader().await.expect("runs");
        world.machine(leader.get()).kill();
        let quick = hosts.get(3 - leader.get()).await;
        let written = timeout(4 * ELECTION + 12 * SYNC, quick.root().execute(())).await;
        written.expect("in time").expect("executed");
        quick.root().change_membership(Change::Remove(leader).into()).await.expect("removed");
        quick.root().transfer_leadership(NodeId::new(3)).await.expect("transferred");
    });
}

#[test]
fn a_wiped_host_rejoins_with_a_call_timeout_of_three_election_timeouts() {
    World::run(0, async |world| {
        let program = |builder: Builder| {
            builder.rejoin().call_timeout(3 * ELECTION).start_host(Root, start_group)
        };
        let hosts = world.start(5, program).await;
        world.settle().await;
        world.machine(4).cut_power();
        world.machine(5).lose_disk();
        world.machine(5).start().await.expect("rejoins");
        assert_eq!(hosts.get(5).await.root().status().given.generation, 1);
    });
}

#[test]
fn the_default_call_timeout_grows_with_the_election_timeout() {
    World::run(0, async |world| {
        let election = 10 * ELECTION;
        let program = move |builder: Builder| {
            let builder = builder.heartbeat_interval(election / 10).election_timeout(election);
            builder.start_host(Root, start_group)
        };
        let one = world.start(2, program).await.get(1).await;
        one.root().execute(()).await.expect("it waits for the first election");
        world.machine(2).kill();
        sleep(2 * election).await;
        let began = Instant::now();
        one.root().execute(()).await.expect_err("there is no majority");
        assert!(began.elapsed() <= 7 * election);
    });
}
