//! Snapshots for nodes that need entries which are no longer in the log.

use std::path::Path;
use std::time::Instant;

use crate::kit::{Cluster, Load, rounds, until};

const WRITERS: usize = 3;
const FOURTH: u64 = 4444;
const VALUE_BYTES: usize = 64 << 10;
/// Flags for frequent snapshots and a short log.
const FREQUENT: [&str; 2] = ["--snapshot-count=100", "--log-retention-bytes=5000"];

/// Kills the node `away`, and writes until it needs a snapshot from either of the others. Returns
/// an index that its log does not exceed.
async fn leave_behind(cluster: &mut Cluster, load: &Load, away: usize) -> u64 {
    cluster.nodes[away].kill();
    // The node receives entries until it is killed, so only the others know how far it got.
    let others = [(away + 1) % 3, (away + 2) % 3];
    let left_at = cluster.inspect(others[0]).await.last.max(cluster.inspect(others[1]).await.last);
    for at in others {
        while cluster.inspect(at).await.base <= left_at {
            load.wait_for_writes(50).await;
        }
    }
    left_at
}

/// ```text
/// leader    ▒▒ snapshot ▒▒|── log ──▶
/// lagging   ───|                        the next entry is no longer in any log
/// new       |
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn sends_snapshots_to_new_and_lagging_members() {
    let mut cluster = Cluster::start_with(&FREQUENT).await;
    let load = Load::of_size("load", &cluster.endpoints(), WRITERS, VALUE_BYTES);
    load.wait_for_writes(20).await;
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    let left_at = leave_behind(&mut cluster, &load, away).await;

    let began = Instant::now();
    cluster.nodes[away].start();
    let goal = cluster.inspect(leader).await.committed;
    cluster.until(away, "the lagging node catches up", |it| it.applied >= goal).await;
    println!("the lagging node caught up after {:?}", began.elapsed());
    let base = cluster.inspect(away).await.base;
    assert!(base > left_at, "its log starts at {base}, before {left_at}");

    let began = Instant::now();
    let [a, b, c] = cluster.ids().await;
    let serve = cluster.plan_joiner("n4");
    cluster.join(leader, serve, FOURTH, &[]).await;
    cluster.voters(leader, &[a, b, c, FOURTH]).await;
    println!("a new one votes after {:?}", began.elapsed());
    assert!(cluster.inspect(3).await.base > 0, "the new member received no snapshot");
    for node in &cluster.nodes {
        let files = std::fs::read_dir(node.serve.data_dir.join("raft")).expect("a log").flatten();
        let copies = files.filter(|file| file.path().extension().is_some_and(|it| it == "snap"));
        assert_eq!(copies.count(), 0, "a snapshot was written as a file");
    }
    load.wait_for_writes(20).await;

    cluster.assert_stored(&load.stop().await).await;
    cluster.same_hash().await;
}

/// ```text
/// sender    ───▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒ kill -9
/// receiver  ───▒▒▒ kill -9 ─▒▒▒ (begins again) ▒▒▒ (from another sender) ▒▒▒▒▒▒
/// ```
/// The transfer is slow enough to interrupt it on both ends. It must complete nevertheless.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_snapshot_transfer_survives_kills_of_sender_and_receiver() {
    let slow = ["--snapshot-bytes-per-second=8000000"];
    let mut cluster = Cluster::start_with(&[&FREQUENT[..], &slow].concat()).await;
    let load = Load::of_size("load", &cluster.endpoints(), WRITERS, VALUE_BYTES);
    load.wait_for_writes(20).await;
    let away = (cluster.leader().await + 1) % 3;
    let id = cluster.id(away).await;
    let left_at = leave_behind(&mut cluster, &load, away).await;
    let acknowledged = load.stop().await;
    // Only the leader reports the transfer, and the load may have caused an election.
    let others = [(away + 1) % 3, (away + 2) % 3];
    let leader = cluster.leader_among(&others).await;
    let other = if leader == others[0] { others[1] } else { others[0] };

    cluster.nodes[away].start();
    let sent = sent(&cluster, leader, id, 1, 4).await;
    cluster.nodes[away].kill();
    cluster.nodes[away].start();
    let again = self::sent(&cluster, leader, id, 1, 2).await;
    println!("the receiver died after {sent} bytes, the sender after {again}");
    cluster.nodes[leader].kill();
    cluster.leader_among(&[away, other]).await;
    cluster.assert_stored(&acknowledged).await;
    assert!(cluster.inspect(away).await.base > left_at, "it received no snapshot");
    cluster.nodes[leader].start();
    cluster.leader().await;
    cluster.same_hash().await;
}

/// Waits until the leader has sent `part / of` of a snapshot to a member, and returns the sent
/// bytes.
async fn sent(cluster: &Cluster, leader: usize, to: u64, part: u64, of: u64) -> u64 {
    until("a part of the snapshot is sent", async || {
        let members = cluster.client(leader).inspect().await.ok()?.members;
        let progress = members.into_iter().find(|member| member.id == to)?.progress?;
        let (sent, len) = (progress.snapshot_sent_bytes, progress.snapshot_len_bytes);
        (len > 0 && sent * of >= len * part).then_some(sent)
    })
    .await
}

/// Sends a large snapshot while clients write. Neither end may hold it in memory.
/// `KONTIKI_TEST_ROUNDS=6` increases its size to 300 MB.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_large_snapshot_causes_no_election() {
    const STATE_BYTES: usize = 48 << 20;
    const PEAK_KIB: u64 = 128 << 10;
    // The transfer takes several election timeouts. These are long enough for a busy machine.
    let slow = ["--snapshot-bytes-per-second=8000000", "--election-timeout=2000"];
    let mut cluster = Cluster::start_with(&[&FREQUENT[..], &slow].concat()).await;
    let load = Load::of_size("load", &cluster.endpoints(), 2 * WRITERS, VALUE_BYTES);
    load.wait_for_writes((rounds(1) * STATE_BYTES / VALUE_BYTES) as u64).await;
    let state = load.stop().await;
    let leader = cluster.leader().await;
    let term = cluster.inspect(leader).await.term;

    let load = Load::start("meanwhile", &cluster.endpoints(), WRITERS);
    load.wait_for_writes(20).await;
    let began = Instant::now();
    let [a, b, c] = cluster.ids().await;
    let serve = cluster.plan_joiner("n4");
    cluster.join(leader, serve, FOURTH, &[]).await;
    cluster.voters(leader, &[a, b, c, FOURTH]).await;
    let (took, gap) = (began.elapsed(), load.longest_gap(began));
    let after = cluster.inspect(leader).await.term;
    let peaks: Vec<_> = cluster.nodes.iter().map(|node| node.peak_kib()).collect();
    let mut acknowledged = load.stop().await;
    acknowledged.extend(state);
    cluster.assert_stored(&acknowledged).await;
    assert_eq!(after, term, "there was an election");
    println!("sent after {took:?}; longest time without a write {gap:?}; peaks {peaks:?} KiB");
    for peak in peaks.into_iter().flatten() {
        assert!(peak < PEAK_KIB, "{peak} KiB in memory");
    }
}

/// Old segments are deleted while clients write, so the size of the log does not grow.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn the_log_takes_bounded_space() {
    const SEGMENT_BYTES: u64 = 64 << 20;
    const WRITTEN_BYTES: usize = 240 << 20;
    const LARGE_BYTES: usize = 128 << 10;
    let cluster = Cluster::start_with(&FREQUENT).await;
    let load = Load::of_size("load", &cluster.endpoints(), 2 * WRITERS, LARGE_BYTES);
    let began = Instant::now();
    load.wait_for_writes((rounds(1) * WRITTEN_BYTES / LARGE_BYTES) as u64).await;
    let took = began.elapsed();
    load.stop().await;
    let bytes = |at: usize| bytes_in(&cluster.nodes[at].serve.data_dir.join("raft"));
    // The current segment, the preallocated next one, the oldest one, and some small files.
    let most = 3 * SEGMENT_BYTES + (1 << 20);
    until("old segments are deleted", async || {
        [0, 1, 2].map(bytes).iter().all(|bytes| *bytes <= most).then_some(())
    })
    .await;
    println!("{WRITTEN_BYTES} bytes in {took:?}; the logs take {:?}", [0, 1, 2].map(bytes));
}

fn bytes_in(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).expect("a directory").flatten();
    entries.filter_map(|entry| Some(entry.metadata().ok()?.len())).sum()
}
