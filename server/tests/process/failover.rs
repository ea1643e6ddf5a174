//! Kills nodes under load. No acknowledged write is lost, and writes resume.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::kit::{
    Client, ClientError, Cluster, ELECTION_MS, Load, rounds, text, until, with_deadline,
};

const WRITERS: usize = 4;
/// The interval between attempts to write after a kill.
const PROBE_PERIOD: Duration = Duration::from_millis(5);

/// Returns the time until one of these nodes acknowledges a new write.
async fn time_to_next_write(endpoints: &[String], key: &str) -> Duration {
    let began = Instant::now();
    let mut probes = JoinSet::new();
    let mut ticks = tokio::time::interval(PROBE_PERIOD);
    let probing = async {
        for number in 0.. {
            tokio::select! {
                _ = ticks.tick() => {
                    let mut client = Client::to(&endpoints[number % endpoints.len()]);
                    let key = format!("{key}/{number}");
                    probes.spawn(async move { client.put(&key, "probe").await.is_ok() });
                }
                Some(done) = probes.join_next(), if !probes.is_empty() => {
                    if done.expect("a probe does not panic") {
                        break;
                    }
                }
            }
        }
    };
    with_deadline("a write after a kill", probing).await;
    began.elapsed()
}

/// ```text
/// leader   ──▶ kill -9 ──────────────── start ──▶ catches up as a follower
/// others   ──────────── elect a leader ───────────────────────────────
/// writers  ───────────────────────────────────────────────────────────
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn killing_the_leader_loses_no_acknowledged_write() {
    let mut cluster = Cluster::start().await;
    let mut gaps = Vec::new();
    for round in 0..rounds(3) {
        let load = Load::start(&format!("round{round}"), &cluster.endpoints(), WRITERS);
        load.wait_for_writes(50).await;
        let leader = cluster.leader().await;
        let mut survivors = cluster.endpoints();
        survivors.remove(leader);

        cluster.nodes[leader].kill();
        gaps.push(time_to_next_write(&survivors, &format!("probe{round}")).await);
        load.wait_for_writes(50).await;
        cluster.nodes[leader].start();
        load.wait_for_writes(50).await;

        let acknowledged = load.stop().await;
        println!("round {round}");
        cluster.assert_stored(&acknowledged).await;
    }
    gaps.sort();
    let bound = Duration::from_millis(2 * ELECTION_MS);
    let within = gaps.iter().filter(|gap| **gap <= bound).count();
    println!("writes resumed after {gaps:?}; {within} of {} within {bound:?}", gaps.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn killing_a_follower_does_not_interrupt_writes() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let others = [leader, (leader + 2) % 3];
    let load = Load::start("load", &others.map(|at| cluster.endpoint(at)), WRITERS);
    load.wait_for_writes(20).await;
    cluster.nodes[follower].kill();
    load.wait_for_writes(200).await;
    cluster.nodes[follower].start();
    load.wait_for_writes(20).await;
    cluster.assert_stored(&load.stop().await).await;
}

/// Kills all nodes at once. The first reads after the restart see all acknowledged writes. The
/// second round replays the log that the first restart has written.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn reads_see_all_writes_after_all_nodes_were_killed() {
    let mut cluster = Cluster::start().await;
    for round in 0..rounds(2) {
        let load = Load::start(&format!("round{round}"), &cluster.endpoints(), 2 * WRITERS);
        load.wait_for_writes(300).await;
        cluster.kill_all();
        let acknowledged = load.stop().await;
        cluster.start_all();

        let mut readers = JoinSet::new();
        for (number, (key, value)) in acknowledged.iter().rev().step_by(20).enumerate() {
            let (key, value) = (key.clone(), value.value.clone());
            let mut client = cluster.client(number % 3);
            readers.spawn(async move {
                assert_eq!(client.get_with_retry(&key).await.as_ref(), Some(&value), "{key}");
            });
        }
        readers.join_all().await;
        println!("round {round}");
        cluster.assert_stored(&acknowledged).await;
    }
}

/// With two of three nodes down, reads and writes fail. Acknowledged writes are available again as
/// soon as one node returns.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn acknowledges_nothing_without_a_majority() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let mut client = cluster.client(leader);
    client.put_with_retry("before", "1").await;
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[first].kill();
    cluster.nodes[second].kill();

    let mut reader = cluster.client(leader);
    let (write, read) = tokio::join!(client.put("alone", "2"), reader.get("before"));
    println!("a write: {write:?}\na read: {read:?}");
    assert!(matches!(write, Err(ClientError::Unknown { .. })), "a minority acknowledged a write");
    assert!(matches!(read, Err(ClientError::Unknown { .. })), "a minority confirmed a read");
    until("the leader gives up", async || {
        (cluster.client(leader).status().await.ok()?.leader == 0).then_some(())
    })
    .await;
    let local = cluster.client(leader).get_local("before").await.expect("this needs no majority");
    assert_eq!(local.as_deref(), Some("1"));

    cluster.nodes[first].start();
    cluster.leader_among(&[leader, first]).await;
    assert_eq!(client.get_with_retry("before").await.as_deref(), Some("1"));
    cluster.nodes[second].start();
    let keys: Vec<_> = cluster.converged().await.iter().map(|kv| text(&kv.key)).collect();
    // The write without a response may have been applied.
    assert!(keys == ["before"] || keys == ["alone", "before"], "{keys:?}");
}
