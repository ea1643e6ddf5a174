//! A replica with tables sends its state without a file, and reports only real failures.

use kontiki::membership::Change;

use super::*;
use crate::kit::{eventually, id};

const OTHER: GroupId = GroupId(8);

/// Lets host 1 lead two groups, whose replicas on host 3 have missed entries that no log has any more.
/// Returns the leaders, once one of them sends its snapshot. That takes 15 seconds.
async fn begin_transfers(world: &World) -> [Node<Sums>; 2] {
    let hosts = world.start(3, |builder| {
        let builder = brief(builder).snapshot_bytes_per_second(10_000);
        builder.start_host(Sums::default(), |group| group.start(Sums::default()))
    });
    let hosts = hosts.await;
    let one = hosts.get(1).await;
    for group in [SHARD, OTHER] {
        one.create(group, [1, 2, 3], "").await.expect("created");
        one.prefer_leader(group, 1).await.expect("preferred");
    }
    world.settle().await;
    world.machine(3).kill();
    sleep(3 * SECOND).await;
    let leaders = [open(&hosts, 1, SHARD).await, open(&hosts, 1, OTHER).await];
    for leader in &leaders {
        add(leader, 1, 1).await;
        let texts = Command::Texts { count: 100, key_bytes: 1, bytes: 1500 };
        leader.execute(texts).await.expect("executed");
        compact(leader).await;
    }
    world.machine(3).start().await.expect("starts");
    eventually("a transfer begins", || leaders.iter().any(is_sending)).await;
    sleep(2 * SECOND).await;
    leaders
}

fn is_sending(leader: &Node<Sums>) -> bool {
    leader.status().peers.iter().any(|peer| peer.snapshot.is_some())
}

async fn remove_host_three(leader: &Node<Sums>) {
    leader.change_membership(Change::Remove(id(3)).into()).await.expect("removed");
}

#[test]
fn a_state_without_rows_survives_a_power_cut_right_after_its_transfer() {
    run(async |world| {
        let nodes = nodes(&world, 3).await;
        let leader = nodes.get(1).await.leader().await.expect("elected").get();
        let follower = world.machine(1 + leader % 3);
        let leader = nodes.get(leader).await;
        sums(&nodes.get(follower.id()).await).await;
        follower.kill();
        add(&leader, 1, 1).await;
        leader.execute(Command::Remove(1)).await.expect("executed");
        sleep(3 * SECOND).await;
        compact(&leader).await;
        for pause in [Duration::ZERO, 3 * SECOND] {
            follower.start().await.expect("starts");
            let node = nodes.get(follower.id()).await;
            eventually("it has the state", || node.status().applied >= leader.status().base).await;
            sleep(pause).await;
            follower.cut_power();
        }
        world.network().isolate(follower.id());
        follower.start().await.expect("starts");
        let status = nodes.get(follower.id()).await.status();
        assert!(status.applied >= leader.status().base);
        assert_eq!(status.app.expect("an app").divergence, None);
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_transfer_that_is_no_longer_needed_while_it_waits_is_no_failure() {
    run(async |world| {
        let leaders = begin_transfers(&world).await;
        let waiting = leaders.iter().find(|leader| !is_sending(leader)).expect("one at a time");
        remove_host_three(waiting).await;
        sleep(6 * SECOND).await;
        add(waiting, 1, 1).await;
        compact(waiting).await;
        sleep(20 * SECOND).await;
        assert_eq!(waiting.status().snapshot_failure, None);
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_failure_is_cleared_when_no_peer_needs_the_snapshot_any_more() {
    run(async |world| {
        let leaders = begin_transfers(&world).await;
        CAN_ENCODE.set(false);
        let has_failed = |leader: &&Node<Sums>| leader.status().snapshot_failure.is_some();
        eventually("a snapshot fails", || leaders.iter().any(|leader| has_failed(&leader))).await;
        let failed = leaders.iter().find(has_failed).expect("it has just failed");
        CAN_ENCODE.set(true);
        world.machine(3).kill();
        remove_host_three(failed).await;
        sleep(10 * SECOND).await;
        assert_eq!(failed.status().snapshot_failure, None);
    });
}
