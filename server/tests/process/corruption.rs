//! Members whose data differs. An outvoted member rebuilds its store, and members in doubt refuse clients.

use lsm_tree::{AbstractTree, Config, SeqNo, SequenceNumberCounter};

use crate::kit::{Cluster, Load, Node, eventually, until, web};

/// The log messages of a member that a majority has confirmed, and of one that it has outvoted.
const CONFIRMED: &str = "a majority has the data of this member";
const OUTVOTED: &str = "a majority has other data than this member";
/// A part of the refusal of a suspect member.
const SUSPECT: &str = "no majority has confirmed it";

const WRITERS: usize = 3;

/// Changes the value of a key in the store of a stopped node. The checksums stay valid, as if a
/// defect of the node had written the value.
fn corrupt(node: &Node, key: &str) {
    let (path, counter) =
        (node.serve.data_dir.join("store/keyspaces/1"), SequenceNumberCounter::default());
    let keys = Config::new(path, counter.clone(), counter.clone()).open().expect("a table");
    counter.set(keys.get_highest_seqno().expect("a row") + 1);
    let row = [b"k", key.as_bytes()].concat();
    let mut value =
        keys.get(&row, SeqNo::MAX).expect("a readable table").expect("a flushed key").to_vec();
    *value.last_mut().expect("a value") ^= 1;
    let mut changed = keys.ingestion().expect("a writable table");
    changed.write(row, value).expect("a writable table");
    changed.finish().expect("a writable table");
}

/// Returns a cluster with `a=1`, whose first member is stopped and has `a=0`.
async fn with_first_corrupt(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(flags).await;
    cluster.client(1).put_with_retry("a", "1").await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    load.wait_for_writes(300).await;
    load.stop().await;
    cluster.converged().await;
    // Defragmenting writes everything to the tables. Otherwise, the log would restore the value.
    cluster.client(0).0.defragment().await.expect("defragmented");
    cluster.nodes[0].stop();
    corrupt(&cluster.nodes[0], "a");
    cluster
}

fn has_file(node: &Node, name: &str) -> bool {
    node.serve.data_dir.join(name).exists()
}

/// Returns the first value of `a` that a member serves.
async fn first_served(cluster: &Cluster, at: usize) -> Option<String> {
    until("the member serves", async || cluster.client(at).get_local("a").await.ok()).await
}

async fn until_suspect(cluster: &Cluster, at: usize) {
    eventually("the member refuses, and says why", async || {
        let read = cluster.client(at).get_local("a").await;
        read.is_err_and(|error| error.to_string().contains(SUSPECT))
    })
    .await;
}

/// Checks that the first member ends with the right data, and that only its store was set aside.
async fn assert_only_first_is_rebuilt(cluster: &Cluster) {
    cluster.nodes[0].wait_for_log(OUTVOTED).await;
    cluster.nodes[0].wait_for_log("set the damaged store aside").await;
    for (at, node) in cluster.nodes.iter().enumerate() {
        assert_eq!(first_served(cluster, at).await.as_deref(), Some("1"));
        assert_eq!(has_file(node, "store.damaged"), at == 0);
    }
    cluster.client(0).put_with_retry("b", "2").await;
    cluster.same_hash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_outvoted_member_rebuilds_its_store_while_the_majority_serves() {
    // The member replays its own log, or gets a snapshot.
    for flags in [&[][..], &["--snapshot-count=50", "--log-retention-bytes=1000"]] {
        let mut cluster = with_first_corrupt(flags).await;
        let load = Load::start("later", &cluster.endpoints()[1..], WRITERS);
        cluster.nodes[0].start();
        cluster.nodes[0].wait_for_log(OUTVOTED).await;
        load.wait_for_writes(50).await;
        let acknowledged = load.stop().await;
        assert_only_first_is_rebuilt(&cluster).await;
        cluster.assert_stored(&acknowledged).await;
        assert!(cluster.nodes[1..].iter().all(|node| !node.log().contains(SUSPECT)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_the_initial_check_a_member_never_serves_other_data() {
    let mut cluster = with_first_corrupt(&["--experimental-initial-corrupt-check"]).await;
    cluster.nodes[0].start();
    assert_eq!(first_served(&cluster, 0).await.as_deref(), Some("1"));
    assert_only_first_is_rebuilt(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_that_a_rebuild_has_not_repaired_exits() {
    let cluster = with_first_corrupt(&[]).await;
    let serve = &cluster.nodes[0].serve;
    for marker in ["store.suspect", "store.rebuilding"] {
        std::fs::write(serve.data_dir.join(marker), "").expect("written");
    }
    serve.run_to_failure().failed(4, "even after a rebuild");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for a report that does not come"]
async fn two_members_that_differ_refuse_clients_until_the_third_decides() {
    let mut cluster = with_first_corrupt(&[]).await;
    cluster.nodes[2].stop();
    cluster.nodes[0].start();
    for at in [0, 1] {
        until_suspect(&cluster, at).await;
        assert!(!has_file(&cluster.nodes[at], "store.damaged"), "no majority has decided");
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    until_suspect(&cluster, 0).await;
    let (status, page) = web::get(cluster.client_ports()[0], "/health").expect("a page");
    assert!(status == 503 && page.contains(SUSPECT), "{status} {page}");

    cluster.nodes[2].start();
    assert_eq!(first_served(&cluster, 0).await.as_deref(), Some("1"));
    assert_only_first_is_rebuilt(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for a report that does not come"]
async fn an_operator_ends_a_dispute_by_moving_the_wrong_store_away() {
    let mut cluster = with_first_corrupt(&[]).await;
    cluster.nodes[2].stop();
    cluster.nodes[0].start();
    for at in [0, 1] {
        until_suspect(&cluster, at).await;
    }
    cluster.nodes[0].stop();
    let dir = &cluster.nodes[0].serve.data_dir;
    std::fs::rename(dir.join("store"), dir.join("wrong")).expect("moved");
    cluster.nodes[0].start();
    for at in [0, 1] {
        assert_eq!(first_served(&cluster, at).await.as_deref(), Some("1"));
    }
}

/// Each member replays its log after a kill, or receives a snapshot, and compares itself at its start.
/// Meanwhile the others compare themselves without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn members_that_are_killed_and_catch_up_under_load_are_never_suspect() {
    let mut cluster = Cluster::start_with(&[
        "--corrupt-check-time=1s",
        "--auto-compaction-retention=1s",
        "--snapshot-count=100",
        "--log-retention-bytes=5000",
    ])
    .await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    for (at, missed_writes) in [(0, 5), (1, 1000), (2, 5), (0, 1000)] {
        cluster.nodes[at].kill();
        load.wait_for_writes(missed_writes).await;
        let confirmations = |node: &Node| node.log().matches(CONFIRMED).count();
        let before = confirmations(&cluster.nodes[at]);
        cluster.nodes[at].start();
        eventually("it is compared", async || confirmations(&cluster.nodes[at]) > before + 1).await;
    }
    load.stop().await;
    for node in &cluster.nodes {
        assert!(!node.log().contains(OUTVOTED) && !node.log().contains(SUSPECT));
    }
}
