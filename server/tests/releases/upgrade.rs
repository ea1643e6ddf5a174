//! Upgrades a cluster from each release to today's binary, one node at a time, under load.
//!
//! ```text
//!   n1   old ── new ───────────────      At each stage, every node leads in turn, and
//!   n2   old ───────── new ────────      every node renews a lease. Writers never pause.
//!   n3   old ──────────────── new ─
//! ```

use std::path::Path;
use std::process::Command;

use kontiki_harness::command;

use crate::kit::{self, Cluster, Load, run_to_end, until};
use crate::release::Release;

/// The lease that is renewed through each node.
const LEASES: [i64; 3] = [1, 2, 3];
/// Long enough for a busy machine. The test sees renewals in the remaining time.
const TTL: i64 = 3600;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "builds an earlier release"]
async fn a_rolling_upgrade_loses_no_write_and_no_lease() {
    upgrade(&Release::keeping("peers").last().expect("not empty").binary()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "builds earlier releases"]
async fn a_rolling_upgrade_may_skip_releases() {
    for release in Release::keeping("peers").iter().rev().skip(1) {
        println!("upgrade from {}", release.commit);
        upgrade(&release.binary()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "builds an earlier release"]
async fn a_node_can_be_rolled_back_until_the_last_one_is_upgraded() {
    // The last release before format 4 of the log.
    let old = Release { commit: "0e990a9".to_owned() }.binary();
    let mut cluster = Cluster::plan("rollback");
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    cluster.nodes[2].start_with(command(&old));
    cluster.leader().await;
    // Many writers, so that the nodes write several commands at once.
    let load = Load::start("load", &cluster.endpoints(), 24);
    load.wait_for_writes(300).await;
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    cluster.nodes[0].start_with(command(&old));
    cluster.make_leader(0).await;

    for at in [0, 2] {
        assert_eq!(cluster.nodes[at].stop(), Some(0));
        cluster.nodes[at].start();
        cluster.make_leader(at).await;
    }
    load.wait_for_writes(300).await;
    cluster.assert_stored(&load.stop().await).await;
    assert_eq!(cluster.nodes[1].stop(), Some(0));
    assert!(cluster.nodes[1].log().contains("the log has begun a new format"));
    cluster.nodes[1].start_with(command(&old));
    let has_refused = async || cluster.nodes[1].log().contains("has format 4").then_some(());
    until("the earlier release refuses the log", has_refused).await;
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    cluster.same_hash().await;
}

async fn upgrade(old: &Path) {
    let mut cluster = Cluster::plan("upgrade");
    for node in &mut cluster.nodes {
        // Without a retained log, a node that was stopped needs a snapshot of its leader.
        let flags = ["--snapshot-count=50", "--log-retention-bytes=0", "--log-retention=0"];
        node.serve.extra_args = flags.map(str::to_owned).into();
        node.start_with(command(old));
    }
    cluster.leader().await;
    for lease in LEASES {
        cluster.client(0).grant_with_retry(lease, TTL).await;
    }
    cluster.client(0).attach_with_retry("leased", LEASES[0]).await;
    let load = Load::start("load", &cluster.endpoints(), 2);
    load.wait_for_writes(50).await;

    for upgraded in 0..3 {
        let restarted = if upgraded == 0 { vec![0, 2] } else { vec![upgraded] };
        // An old node catches up once from a new leader, and new nodes from both kinds.
        for at in restarted {
            cluster.make_leader(if at == 0 { 1 } else { 0 }).await;
            assert_eq!(cluster.nodes[at].stop(), Some(0));
            wait_for_truncation(&cluster, at).await;
            let received = snapshots_received(&cluster, at);
            if at == upgraded {
                cluster.nodes[at].start();
            } else {
                cluster.nodes[at].start_with(command(old));
            }
            catch_up(&cluster, at).await;
            assert!(snapshots_received(&cluster, at) > received, "n{} needed none", at + 1);
        }
        for leader in 0..3 {
            println!("{} new nodes, n{} leads", upgraded + 1, leader + 1);
            cluster.make_leader(leader).await;
            load.wait_for_writes(20).await;
            for via in 0..3 {
                renew(&cluster, via, leader).await;
                let key = format!("read/{upgraded}/{leader}/{via}");
                cluster.client(leader).put_with_retry(&key, "yes").await;
                assert_eq!(cluster.client(via).get_with_retry(&key).await.as_deref(), Some("yes"));
            }
        }
        check_status(&cluster, || command(old)).await;
        check_status(&cluster, kit::command).await;
    }

    let stored = cluster.assert_stored(&load.stop().await).await;
    assert!(
        stored.iter().any(|kv| kv.key == "leased" && kv.lease == LEASES[0]),
        "the lease is lost"
    );
    cluster.same_hash().await;
}

/// Waits until the node `at` has applied everything that is committed now.
async fn catch_up(cluster: &Cluster, at: usize) {
    assert_eq!(cluster.client(at).get_with_retry("leased").await.as_deref(), Some(""));
}

/// Waits until the other nodes no longer have the entries that the stopped node needs. They truncate
/// their logs only after their stores have flushed.
async fn wait_for_truncation(cluster: &Cluster, stopped: usize) {
    let others = [(stopped + 1) % 3, (stopped + 2) % 3];
    let leader = cluster.leader_among(&others).await;
    let last = cluster.inspect(leader).await.last;
    for at in others {
        cluster.until(at, "the log is truncated", |it| it.base > last).await;
    }
}

fn snapshots_received(cluster: &Cluster, at: usize) -> usize {
    cluster.nodes[at].log().matches("snapshot received").count()
}

/// Renews the lease through the node `via`, and checks that the renewal reached the leader.
async fn renew(cluster: &Cluster, via: usize, leader: usize) {
    let lease = LEASES[via];
    let remaining = async |at| Some(cluster.client(at).time_to_live(lease).await.ok()?.ttl);
    until(&format!("a renewal through n{} reaches n{}", via + 1, leader + 1), async || {
        let before = remaining(leader).await.filter(|ttl| *ttl < TTL - 1)?;
        assert_eq!(cluster.client(via).keep_alive(lease).await.ok()?, TTL);
        (remaining(via).await? > before).then_some(())
    })
    .await;
}

/// Waits until `kontiki status` finds the cluster healthy.
async fn check_status(cluster: &Cluster, binary: impl Fn() -> Command) {
    let endpoints = format!("--endpoints={}", cluster.endpoints().join(","));
    until("kontiki status succeeds", async || {
        run_to_end(binary().args(["status", &endpoints])).code.filter(|code| *code == 0)
    })
    .await;
}
