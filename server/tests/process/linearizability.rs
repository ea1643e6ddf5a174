//! Checks that reads and writes are linearizable while nodes are killed and paused.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use tokio::time::{Instant, sleep};

use crate::kit::{Cluster, ELECTION_MS, Load, Node, assert_linearizable, rounds, seed};

const DURATION: Duration = Duration::from_secs(20);

/// ```text
/// six clients    read, write and swap keys through any node
/// random faults  kill -9 and restart, SIGSTOP and SIGCONT of one, two or all nodes
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn keys_are_linearizable_through_kills_and_pauses() {
    let seed = seed();
    let mut cluster = Cluster::start().await;
    for round in 0..rounds(1) {
        let mut random = Pcg64Mcg::seed_from_u64(seed + round as u64);
        let clients =
            Load::contending(&format!("round{round}"), &cluster.endpoints(), seed + round as u64);
        let began = Instant::now();
        while began.elapsed() < DURATION {
            inject_fault(&mut cluster, &mut random).await;
        }
        cluster.leader().await;
        sleep(Duration::from_millis(ELECTION_MS)).await;
        let record = clients.record().await;
        assert_linearizable(record, &cluster.converged().await);
    }
}

/// Injects a random fault, and ends it before returning.
async fn inject_fault(cluster: &mut Cluster, random: &mut Pcg64Mcg) {
    let first = random.random_range(0..3);
    let second = (first + random.random_range(1..3)) % 3;
    let short = Duration::from_millis(random.random_range(10..ELECTION_MS));
    let long = Duration::from_millis(random.random_range(ELECTION_MS..3 * ELECTION_MS));
    match random.random_range(0..9) {
        0..3 => {
            cluster.nodes[first].kill();
            sleep(if random.random_bool(0.5) { short } else { long }).await;
            cluster.nodes[first].start();
        }
        3..6 => {
            cluster.nodes[first].pause();
            sleep(if random.random_bool(0.3) { short } else { long }).await;
            cluster.nodes[first].resume();
        }
        6 => {
            // One node is paused while the other is killed and restarted.
            cluster.nodes[first].pause();
            cluster.nodes[second].kill();
            sleep(short).await;
            cluster.nodes[second].start();
            sleep(short).await;
            cluster.nodes[first].resume();
        }
        7 => {
            // All nodes are paused at the same time.
            cluster.nodes.iter().for_each(Node::pause);
            sleep(long).await;
            cluster.nodes.iter().for_each(Node::resume);
        }
        _ => {
            cluster.kill_all();
            cluster.start_all();
        }
    }
    sleep(short).await;
}
