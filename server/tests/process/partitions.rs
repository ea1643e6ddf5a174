//! Network partitions that drop packets silently.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use crate::kit::namespace::{Network, run_in_namespaces};
use crate::kit::{Cluster, Load};
use crate::pauses::{Readers, increment};

const WRITERS: usize = 3;

/// Starts a cluster with each node in its own network namespace, and waits for a leader.
async fn start_in_namespaces(flags: &[&str]) -> Result<(Network, Cluster), String> {
    let network = Network::build(3).await?;
    let mut cluster = Cluster::plan("partitions");
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        node.serve.host = Network::host(at);
        node.serve.inside = Some(network.holder(at));
    }
    cluster.set_initial_cluster();
    cluster.launch(flags).await;
    Ok((network, cluster))
}

/// ```text
/// old leader   ✂ both followers    clients still reach it; it steps down and serves no stale reads
/// followers    elect a leader, and accept writes
/// healed       the old leader follows
/// ```
/// The first round blocks both directions, and the second one only messages from the leader.
#[test]
fn an_isolated_leader_serves_no_stale_reads() {
    run_in_namespaces("partitions::an_isolated_leader_serves_no_stale_reads", cut_off_leaders(&[]));
}
#[test]
#[ignore = "slow: waits for elections and timeouts"]
fn an_isolated_leader_with_a_lease_serves_no_stale_reads() {
    let test = "partitions::an_isolated_leader_with_a_lease_serves_no_stale_reads";
    run_in_namespaces(test, cut_off_leaders(&["--lease-reads"]));
}

async fn cut_off_leaders(flags: &[&str]) -> Result<(), String> {
    let (network, cluster) = start_in_namespaces(flags).await?;
    let acknowledged = Arc::new(AtomicU64::new(0));
    for both_directions in [true, false] {
        let old = cluster.leader().await;
        let others = [(old + 1) % 3, (old + 2) % 3];
        let mut client = cluster.client(others[0]);
        increment(&mut client, &acknowledged).await;
        let readers = Readers::start(&cluster.endpoint(old), &acknowledged);

        let began = Instant::now();
        for other in others {
            network.cut(old, other);
            if both_directions {
                network.cut(other, old);
            }
        }
        let elected = cluster.leader_among(&others).await;
        let elected_after = began.elapsed();
        assert!(others.contains(&elected));
        for _ in 0..5 {
            increment(&mut client, &acknowledged).await;
        }
        cluster.until(old, "the old leader steps down", |it| it.role != "leader").await;
        let deposed_after = began.elapsed();
        for other in others {
            network.heal(old, other);
            if both_directions {
                network.heal(other, old);
            }
        }
        let began = Instant::now();
        cluster.leader().await;
        let (answers, healed_after) = (readers.stop().await, began.elapsed());
        println!(
            "another was elected after {elected_after:?}, the old one saw it after \
             {deposed_after:?}, healed after {healed_after:?}; {answers} reads"
        );
    }
    Ok(())
}

/// ```text
/// leader ─── follower ─── other     no connection between the leader and the other member
/// ```
/// The other member cannot reach the leader, and must not depose it repeatedly.
#[test]
#[ignore = "slow"]
fn a_member_that_cannot_reach_the_leader_does_not_depose_it() {
    run_in_namespaces(
        "partitions::a_member_that_cannot_reach_the_leader_does_not_depose_it",
        async {
            // A long timeout, so that a busy machine does not depose the leader.
            let (network, cluster) = start_in_namespaces(&["--election-timeout=3000"]).await?;
            let leader = cluster.leader().await;
            let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
            let load = Load::start(
                "load",
                &[cluster.endpoint(leader), cluster.endpoint(follower)],
                WRITERS,
            );
            load.wait_for_writes(20).await;
            network.cut(leader, other);
            network.cut(other, leader);
            cluster.until(other, "the other member loses its leader", |it| it.leader == 0).await;
            let term = cluster.client(leader).inspect().await.expect("a response").term;
            let began = Instant::now();
            tokio::time::sleep(Duration::from_secs(9)).await;
            load.wait_for_writes(20).await;
            let gap = load.longest_gap(began);
            let after = cluster.client(leader).inspect().await.expect("a response");
            println!("the longest time without a write: {gap:?}");
            assert_eq!(
                (after.term, after.role.as_str()),
                (term, "leader"),
                "the leader was deposed"
            );

            network.heal(leader, other);
            network.heal(other, leader);
            assert_eq!(cluster.leader().await, leader);
            cluster.assert_stored(&load.stop().await).await;
            Ok(())
        },
    );
}

/// A machine that loses power does not close its connections. After a restart, it must take part
/// again within seconds.
#[test]
#[ignore = "slow"]
fn a_machine_rejoins_quickly_after_a_power_loss() {
    run_in_namespaces("partitions::a_machine_rejoins_quickly_after_a_power_loss", async {
        let (network, mut cluster) = start_in_namespaces(&[]).await?;
        let load = Load::start("load", &cluster.endpoints(), WRITERS);
        for round in 0..2 {
            load.wait_for_writes(20).await;
            let leader = cluster.leader().await;
            let gone = (leader + round) % 3;
            network.isolate(gone);
            let began = Instant::now();
            cluster.nodes[gone].kill();
            load.wait_for_writes(50).await;
            let gap = load.longest_gap(began);
            tokio::time::sleep(Duration::from_secs(3)).await;
            network.reconnect(gone);
            let began = Instant::now();
            cluster.nodes[gone].start();
            cluster.leader().await;
            let back = began.elapsed();
            println!("writes resumed after {gap:?}; the machine rejoined after {back:?}");
            assert!(
                back < Duration::from_secs(20),
                "{back:?}: the other members waited for a dead connection"
            );
        }
        cluster.assert_stored(&load.stop().await).await;
        Ok(())
    });
}
