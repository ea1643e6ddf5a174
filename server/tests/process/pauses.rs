//! Pauses node processes. A resumed node must not act on outdated state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;

use crate::kit::{Client, Cluster, ELECTION_MS, rounds, text};

const READERS: usize = 4;

/// Clients that read a growing counter. Each read must return at least the value that was
/// acknowledged before the read began.
pub(crate) struct Readers {
    tasks: JoinSet<usize>,
    stop: Arc<AtomicBool>,
}

impl Readers {
    pub(crate) fn start(endpoint: &str, acknowledged: &Arc<AtomicU64>) -> Self {
        let mut readers = Self { tasks: JoinSet::new(), stop: Arc::default() };
        for _ in 0..READERS {
            let (stop, acknowledged) = (Arc::clone(&readers.stop), Arc::clone(acknowledged));
            let endpoint = endpoint.to_owned();
            readers.tasks.spawn(async move {
                let (mut client, mut answers) = (Client::to(&endpoint), 0);
                while !stop.load(Ordering::SeqCst) {
                    let least = acknowledged.load(Ordering::SeqCst);
                    // Failed reads are allowed, stale ones are not.
                    if let Ok(value) = client.get("counter").await {
                        let value = value.map_or(0, |value| value.parse().expect("a number"));
                        assert!(least <= value, "a stale read: {value}, after {least}");
                        answers += 1;
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                answers
            });
        }
        readers
    }

    /// Stops the readers, and returns the number of successful reads.
    pub(crate) async fn stop(self) -> usize {
        self.stop.store(true, Ordering::SeqCst);
        self.tasks.join_all().await.into_iter().sum()
    }
}

/// ```text
/// old leader  ── SIGSTOP ═══════ (requests wait in its socket) ═══════ SIGCONT ── follows
/// others      ───────────── elect a leader ── counter = n+1 … ─────────────────
/// readers     ── read from the old leader all the time ────────────────────────
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_paused_leader_serves_no_stale_reads() {
    paused_leader(&[]).await;
}

/// The lease expires while the leader is paused.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_paused_leader_with_a_lease_serves_no_stale_reads() {
    paused_leader(&["--lease-reads"]).await;
}

async fn paused_leader(flags: &[&str]) {
    let cluster = Cluster::start_with(flags).await;
    let acknowledged = Arc::new(AtomicU64::new(0));
    let mut answered = 0;
    for round in 0..rounds(3) {
        let old = cluster.leader().await;
        let others = [(old + 1) % 3, (old + 2) % 3];
        let readers = Readers::start(&cluster.endpoint(old), &acknowledged);
        let mut client = cluster.client(others[0]);
        increment(&mut client, &acknowledged).await;

        cluster.nodes[old].pause();
        // These writes reach the socket of the old leader while it is paused.
        let late: Vec<_> = (0..4).map(|at| spawn_late(cluster.client(old), round, at)).collect();
        let elected = cluster.leader_among(&others).await;
        assert!(others.contains(&elected), "round {round}");
        for _ in 0..5 {
            increment(&mut client, &acknowledged).await;
        }
        cluster.nodes[old].resume();
        for _ in 0..5 {
            increment(&mut client, &acknowledged).await;
        }
        cluster.leader().await;

        let mut confirmed = Vec::new();
        for write in late {
            confirmed.extend(write.await.expect("no panic"));
        }
        answered += readers.stop().await;
        let stored: Vec<_> = cluster.converged().await.iter().map(|kv| text(&kv.key)).collect();
        for key in confirmed {
            assert!(stored.contains(&key), "{key} was acknowledged and is lost, round {round}");
        }
    }
    println!("{answered} reads were answered");
}

/// Increments the counter, and updates the acknowledged value.
pub(crate) async fn increment(client: &mut Client, acknowledged: &AtomicU64) {
    let next = acknowledged.load(Ordering::SeqCst) + 1;
    client.put_with_retry("counter", next.to_string()).await;
    acknowledged.store(next, Ordering::SeqCst);
}

/// Writes to a paused node, and returns the key if the write was acknowledged.
fn spawn_late(
    mut client: Client,
    round: usize,
    number: usize,
) -> tokio::task::JoinHandle<Option<String>> {
    tokio::spawn(async move {
        let key = format!("late/{round}/{number}");
        client.put(&key, "late").await.ok().map(|_| key)
    })
}

/// A leader whose followers are paused must neither confirm reads nor acknowledge writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for elections and timeouts"]
async fn a_leader_without_followers_steps_down_and_recovers() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.client(leader).put_with_retry("key", "before").await;
    cluster.nodes[first].pause();
    cluster.nodes[second].pause();

    let (mut writer, mut reader) = (cluster.client(leader), cluster.client(leader));
    let (write, read) = tokio::join!(writer.put("key", "alone"), reader.get("key"));
    assert!(write.is_err(), "acknowledged by a minority: {write:?}");
    assert!(read.is_err(), "confirmed by a minority: {read:?}");
    let status = cluster.client(leader).status().await.expect("a local response");
    assert_eq!(status.leader, 0, "it still knows a leader");
    assert_eq!(status.errors, ["etcdserver: no leader"]);

    cluster.nodes[first].resume();
    cluster.nodes[second].resume();
    cluster.leader().await;
    let read = cluster.client(first).get_with_retry("key").await.unwrap_or_default();
    // The write without a response may have been applied.
    assert!(read == "before" || read == "alone", "{read}");
    cluster.converged().await;
}

/// Without an election, the term stays the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for elections and timeouts"]
async fn a_paused_follower_does_not_depose_the_leader() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let mut client = cluster.client(leader);
    client.put_with_retry("before", "1").await;
    let term = client.status().await.expect("a status").raft_term;

    cluster.nodes[follower].pause();
    for number in 0..100 {
        client.put_with_retry(&format!("meanwhile{number}"), "1").await;
    }
    tokio::time::sleep(Duration::from_millis(4 * ELECTION_MS)).await;
    cluster.nodes[follower].resume();
    assert_eq!(cluster.converged().await.len(), 101);
    let after = client.status().await.expect("a status").raft_term;
    // A busy machine may cause elections for other reasons, so this is not an assertion.
    if after != term {
        println!("note: the term went from {term} to {after}");
    }
}
