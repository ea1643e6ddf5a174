//! Rolling restarts and leadership transfers under load.

use std::time::{Duration, Instant};

use crate::kit::{Cluster, Load, assert_linearizable, seed, until};

const WRITERS: usize = 4;
/// A long election timeout, so that any wait for one is visible in the measured gaps.
const ELECTION: Duration = Duration::from_secs(10);

/// ```text
/// n1      ── SIGTERM ─ transfers leadership ─ exits ─ starts ─ catches up
/// n2                                                                        ── SIGTERM …
/// writers ──────────────────────────────────────────────────────────────────────────────
/// ```
/// For comparison, the test also measures a kill -9 of the leader, which costs an election timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_rolling_restart_needs_no_election_timeout() {
    let timing = format!("--election-timeout={}", ELECTION.as_millis());
    let mut cluster = Cluster::start_with(&[&timing]).await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    load.wait_for_writes(50).await;

    let mut gaps = Vec::new();
    // Start with the leader, so that there is at least one transfer.
    let first = cluster.leader().await;
    for at in [first, (first + 1) % 3, (first + 2) % 3] {
        let was_leader = cluster.leader().await == at;
        let began = Instant::now();
        let code = cluster.nodes[at].stop();
        assert_eq!(code, Some(0), "{}", cluster.nodes[at].last_lines(10));
        load.wait_for_writes(20).await;
        cluster.nodes[at].start();
        caught_up(&cluster, at).await;
        load.wait_for_writes(20).await;
        gaps.push((was_leader, load.longest_gap(began)));
    }

    let leader = cluster.leader().await;
    let began = Instant::now();
    cluster.nodes[leader].kill();
    load.wait_for_writes(20).await;
    let killed = load.longest_gap(began);
    cluster.nodes[leader].start();

    let acknowledged = load.stop().await;
    let count = acknowledged.len();
    cluster.assert_stored(&acknowledged).await;
    println!("{count} writes; gaps (leader?) {gaps:?}; after kill -9 {killed:?}");
    for (_, gap) in gaps {
        assert!(gap < ELECTION / 2, "{gap:?}: a client waited for an election timeout");
    }
}

/// Waits until a restarted node has applied all committed entries.
pub(crate) async fn caught_up(cluster: &Cluster, at: usize) {
    let running: Vec<_> =
        (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_running()).collect();
    let leader = cluster.leader_among(&running).await;
    let goal = cluster.client(leader).inspect().await.map(|leader| leader.committed);
    let goal = goal.expect("the leader answers");
    cluster.until(at, "the restarted node catches up", |it| it.applied >= goal).await;
}

/// Each transfer must reach the requested member.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn transfers_leadership_under_load() {
    let cluster = Cluster::start().await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    let ids = cluster.ids().await;
    let mut gaps = Vec::new();
    for _ in 0..2 {
        for (at, id) in ids.iter().enumerate() {
            load.wait_for_writes(20).await;
            let began = Instant::now();
            // Any node accepts the request.
            let leader = until("leadership is transferred", async || {
                cluster.client((at + 1) % 3).transfer(Some(*id)).await.ok()
            });
            assert_eq!(leader.await, *id);
            load.wait_for_writes(20).await;
            gaps.push(load.longest_gap(began));
        }
    }
    let acknowledged = load.stop().await;
    println!("{} writes; gaps during transfers {gaps:?}", acknowledged.len());
    cluster.assert_stored(&acknowledged).await;
}

/// A leader must give up its lease before it transfers leadership.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_former_leader_serves_no_reads_under_its_lease() {
    const TRANSFERS: usize = 30;
    let seed = seed();
    let cluster = Cluster::start_with(&["--lease-reads"]).await;
    let clients = Load::contending("shared", &cluster.endpoints(), seed);
    let ids = cluster.ids().await;
    for number in 0..TRANSFERS {
        let to = ids[number % 3];
        until("leadership is transferred", async || {
            cluster.client(number % 3).transfer(Some(to)).await.ok()
        })
        .await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let record = clients.record().await;
    assert_linearizable(record, &cluster.converged().await);
}
