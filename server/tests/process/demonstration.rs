//! Replacement, restarts, a kill and disk damage in one run, while clients read and write.

use std::time::{Duration, Instant};

use kontiki_server::proto::kontiki::member_change::Change;

use crate::damage::damage_log;
use crate::kit::{Cluster, Load, assert_linearizable, lost_or_duplicated, seed};
use crate::rolling::caught_up;

const WRITERS: usize = 3;
const NEW: u64 = 4444;
/// The time between two faults.
const PAUSE: Duration = Duration::from_secs(2);

/// ```text
/// n1 n2 n3      three writers, and six clients that read, write and swap four keys
///    │          a follower is replaced by n4 in one step
///    │          all members are restarted in turn
///    │          the leader is killed and restarted
///    ▼          a follower's log is damaged, and repaired by the others
/// ```
/// No acknowledged write is lost or duplicated, the reads and writes are linearizable, and all
/// nodes have the same data at the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn survives_replacement_restarts_kills_and_damage_under_load() {
    let seed = seed();
    let mut cluster = Cluster::start_with(&["--snapshot-count=500"]).await;
    let ids = cluster.ids().await;
    let new = cluster.plan_joiner("n4");
    let mut endpoints = cluster.endpoints();
    endpoints.push(format!("{}:{}", new.host, new.client_port));
    let (load, clients) =
        (Load::start("load", &endpoints, WRITERS), Load::contending("shared", &endpoints, seed));
    let began = Instant::now();
    let term = cluster.client(0).inspect().await.expect("a response").term;
    let mut run = Run { load, since: began, results: Vec::new() };
    run.pause().await;

    let leader = cluster.leader().await;
    let old = (leader + 1) % 3;
    cluster.join(leader, new, NEW, &[Change::Remove(ids[old])]).await;
    let mut voters: Vec<u64> = ids.into_iter().filter(|id| *id != ids[old]).collect();
    voters.push(NEW);
    cluster.voters(leader, &voters).await;
    assert_eq!(cluster.nodes[old].wait_for_exit(), Some(3), "{}", cluster.nodes[old].last_lines(3));
    run.record("a member replaced").await;

    let members: Vec<usize> = (0..4).filter(|at| *at != old).collect();
    for at in &members {
        assert_eq!(cluster.nodes[*at].stop(), Some(0), "{}", cluster.nodes[*at].last_lines(3));
        cluster.nodes[*at].start();
        caught_up(&cluster, *at).await;
    }
    run.record("all restarted in turn").await;

    let leader = cluster.leader_among(&members).await;
    cluster.nodes[leader].kill();
    run.load.wait_for_writes(20).await;
    cluster.nodes[leader].start();
    caught_up(&cluster, leader).await;
    run.record("the leader killed").await;

    let leader = cluster.leader_among(&members).await;
    let victim = *members.iter().find(|at| **at != leader).expect("there are followers");
    cluster.nodes[victim].kill();
    damage_log(&cluster.nodes[victim]);
    cluster.nodes[victim].start();
    caught_up(&cluster, victim).await;
    cluster.until(victim, "the log is whole again", |it| it.repair_target.is_none()).await;
    assert!(cluster.nodes[victim].log().contains("is damaged at byte"), "nothing was damaged");
    run.record("a follower's log damaged").await;

    let leader = cluster.leader_among(&members).await;
    let elections = cluster.client(leader).inspect().await.expect("a response").term - term;
    let (acknowledged, record) = (run.load.stop().await, clients.record().await);
    let stored = cluster.converged().await;
    println!("{} writes in {:?}, {elections} elections", acknowledged.len(), began.elapsed());
    for result in run.results {
        println!("{result}");
    }
    assert_eq!(lost_or_duplicated(&acknowledged, &stored), Vec::<String>::new());
    assert_linearizable(record, &stored);
    println!("all have the hash {:08x}", cluster.same_hash().await);
}

/// Measures how each fault affects the write load.
struct Run {
    load: Load,
    since: Instant,
    results: Vec<String>,
}

impl Run {
    async fn pause(&mut self) {
        tokio::time::sleep(PAUSE).await;
        self.load.wait_for_writes(20).await;
        self.since = Instant::now();
    }

    /// Records the duration of a fault, and the longest time without an acknowledged write.
    async fn record(&mut self, what: &str) {
        let took = self.since.elapsed();
        self.load.wait_for_writes(20).await;
        let gap = self.load.longest_gap(self.since);
        self.results.push(format!("{what}: {took:?}, longest time without a write {gap:?}"));
        self.pause().await;
    }
}
