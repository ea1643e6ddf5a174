//! Upgrades a cluster from the newest release as the manual says: all nodes stop, and start with today's binary.

use kontiki_harness::command;

use crate::kit::{Cluster, Load, kontiki, until};
use crate::release::Release;

const LEASE: i64 = 1;
/// Long enough for a busy machine.
const TTL: i64 = 3600;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "builds an earlier release"]
async fn an_upgrade_loses_no_write_and_no_lease() {
    let old = Release::newest().binary();
    let mut cluster = Cluster::plan("upgrade");
    for node in &mut cluster.nodes {
        // Without a retained log, a node that was stopped needs a snapshot of its leader.
        let flags = ["--snapshot-count=50", "--log-retention-bytes=0", "--log-retention=0"];
        node.serve.extra_args = flags.map(str::to_owned).into();
        node.start_with(command(&old));
    }
    cluster.settled().await;
    cluster.client(0).grant_with_retry(LEASE, TTL).await;
    cluster.client(0).attach_with_retry("leased", LEASE).await;
    let load = Load::start("load", &cluster.endpoints(), 2);
    load.wait_for_writes(50).await;

    // The third node lags behind a snapshot when the others stop. The writers never pause.
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    wait_for_truncation(&cluster, 2).await;
    for node in &mut cluster.nodes[..2] {
        assert_eq!(node.stop(), Some(0));
    }
    let received = snapshots_received(&cluster, 2);
    cluster.start_all();
    assert_eq!(cluster.client(2).get_with_retry("leased").await.as_deref(), Some(""));
    assert!(snapshots_received(&cluster, 2) > received, "n3 needed no snapshot");

    for leader in 0..3 {
        cluster.make_leader(leader).await;
        load.wait_for_writes(20).await;
        let renew = async || cluster.client((leader + 1) % 3).keep_alive(LEASE).await.ok();
        assert_eq!(until("a renewal through a follower", renew).await, TTL);
    }
    let stored = cluster.assert_stored(&load.stop().await).await;
    assert!(stored.iter().any(|kv| kv.key == "leased" && kv.lease == LEASE), "the lease is lost");
    cluster.same_hash().await;
    let endpoints = format!("--endpoints={}", cluster.endpoints().join(","));
    let is_healthy = async || kontiki(&["status", &endpoints]).code.filter(|code| *code == 0);
    until("kontiki status succeeds", is_healthy).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "builds an earlier release"]
async fn a_node_that_is_upgraded_too_early_says_what_to_do_and_can_go_back() {
    let old = Release::newest().binary();
    let mut cluster = Cluster::plan("early");
    cluster.nodes.iter_mut().for_each(|node| node.start_with(command(&old)));
    cluster.settled().await;
    cluster.client(0).put_with_retry("before", "1").await;

    assert_eq!(cluster.nodes[2].stop(), Some(0));
    cluster.nodes[2].start();
    cluster.nodes[2].wait_for_log("take a backup, stop all nodes").await;
    cluster.client(0).put_with_retry("meanwhile", "2").await;

    assert_eq!(cluster.nodes[2].stop(), Some(0));
    cluster.nodes[2].start_with(command(&old));
    assert_eq!(cluster.client(2).get_with_retry("before").await.as_deref(), Some("1"));
    assert_eq!(cluster.client(2).get_with_retry("meanwhile").await.as_deref(), Some("2"));
    cluster.same_hash().await;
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
