//! A restore on one machine makes no second cluster beside the members that still run, and no other cluster
//! stops a restored one.

use kontiki_server::proto::kontiki::member_change::Change;
use tokio::net::TcpListener;

use crate::kit::{Cluster, Node, eventually, kontiki};

const SOURCE: &str = "former-cluster.json";
const MEMBERS: &str = "former-members";
const STOPPED: &str = "second-cluster";
/// The exit code after which a supervisor does not restart a node.
const FINAL: i32 = 4;
const MINORITY: &str = "a minority of the former cluster";
const ANOTHER: &str = "another cluster answers";

/// Returns a cluster whose first node is stopped, and has been restored as a cluster of its own.
async fn with_one_restored() -> Cluster {
    let mut cluster = Cluster::start().await;
    cluster.settled().await;
    let file = cluster.dir().join("backup").display().to_string();
    kontiki(&["snapshot", "save", &file, "--endpoints", &cluster.endpoint(0)]).succeeded();
    cluster.nodes[0].kill();
    let dir = cluster.nodes[0].serve.data_dir.display().to_string();
    std::fs::remove_dir_all(&dir).expect("removed");
    kontiki(&["snapshot", "restore", &file, "--data-dir", &dir]).succeeded();
    cluster
}

async fn assert_refused(cluster: &mut Cluster, code: i32) {
    cluster.nodes[0].start();
    assert_exits(cluster, code).await;
}

async fn assert_exits(cluster: &mut Cluster, code: i32) {
    let mut client = cluster.client(0);
    let node = &mut cluster.nodes[0];
    eventually("the node exits", async || {
        assert!(client.put("lock", "").await.is_err(), "a second cluster serves");
        node.has_exited()
    })
    .await;
    assert_eq!(node.wait_for_exit(), Some(code));
    let error = node.last_lines(1);
    assert!(error.contains("second cluster") && error.contains("kontiki member"), "{error}");
}

/// Removes files of the first node, such as the notes that the restores of earlier releases did not leave.
fn remove_notes(cluster: &Cluster, names: &[&str]) {
    for name in names {
        std::fs::remove_file(cluster.nodes[0].serve.data_dir.join(name)).expect("removed");
    }
}

/// Founds an empty cluster on all machines, and stops its first node. That node keeps its directory.
async fn found_without_first(cluster: &mut Cluster) {
    let kept = cluster.nodes[0].serve.data_dir.clone();
    cluster.nodes[0].serve.data_dir.as_mut_os_string().push("-empty");
    for node in &cluster.nodes[1..] {
        std::fs::remove_dir_all(&node.serve.data_dir).expect("removed");
    }
    cluster.start_all();
    cluster.settled().await;
    cluster.nodes[0].kill();
    cluster.nodes[0].serve.data_dir = kept;
    cluster.client(1).put_with_retry("key", "").await;
}

/// Restarts the first node, and asserts that it notices the other cluster and keeps serving.
async fn assert_serves_with(cluster: &mut Cluster, warning: &str) {
    cluster.nodes[0].kill();
    let before = cluster.nodes[0].log().matches(warning).count();
    let node = &mut cluster.nodes[0];
    node.start();
    eventually("the node warns", async || {
        node.check_alive().expect("the node runs");
        node.log().matches(warning).count() > before
    })
    .await;
    cluster.client(0).put_with_retry("key", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restored_member_serves_only_while_its_former_cluster_is_down() {
    for missing in [&[][..], &[SOURCE, MEMBERS]] {
        let mut cluster = with_one_restored().await;
        // These are the settings of a node to which the others were added.
        let members = std::mem::take(&mut cluster.nodes[0].serve.members);
        assert_refused(&mut cluster, FINAL).await;
        remove_notes(&cluster, &[STOPPED]);
        remove_notes(&cluster, missing);
        cluster.nodes[0].serve.members = members;
        cluster.nodes[1].kill();
        assert_refused(&mut cluster, 1).await;

        cluster.nodes[2].kill();
        cluster.nodes[0].start();
        cluster.client(0).put_with_retry("key", "").await;
        cluster.nodes[1].start();
        cluster.nodes[0].wait_for_log(MINORITY).await;
        assert_serves_with(&mut cluster, MINORITY).await;
        cluster.nodes[2].start();
        assert_eq!(cluster.nodes[0].wait_for_exit(), Some(FINAL));
        let error = cluster.nodes[0].last_lines(1);
        assert!(error.contains("second cluster") && error.contains("keep both"), "{error}");
        // A supervisor restarts the node while the former cluster is down.
        cluster.kill_all();
        assert_refused(&mut cluster, FINAL).await;
        remove_notes(&cluster, &[STOPPED]);
        cluster.nodes[0].start();
        cluster.client(0).put_with_retry("key", "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restored_member_that_has_served_outlasts_other_clusters_at_the_former_urls() {
    for missing in [&[][..], &[SOURCE]] {
        let mut cluster = with_one_restored().await;
        remove_notes(&cluster, missing);
        cluster.kill_all();
        cluster.nodes[0].start();
        cluster.client(0).put_with_retry("key", "").await;
        // The empty cluster has the ids, the URLs and the cluster id of the former one. Only the disks in the
        // backup tell them apart, because this node's id has run in both.
        if missing.is_empty() {
            cluster.nodes[0].kill();
            found_without_first(&mut cluster).await;
            assert_serves_with(&mut cluster, ANOTHER).await;
        }

        cluster.kill_all();
        std::fs::remove_dir_all(&cluster.nodes[1].serve.data_dir).expect("removed");
        cluster.nodes[1].serve.members.clear();
        cluster.nodes[1].start();
        cluster.client(1).put_with_retry("key", "").await;
        assert_serves_with(&mut cluster, ANOTHER).await;
    }
}

/// All disks were lost, and the machines founded an empty cluster before the operator restored one of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restored_member_outlasts_an_empty_cluster_to_which_its_machine_has_belonged() {
    let mut cluster = with_one_restored().await;
    cluster.kill_all();
    let restored = cluster.nodes[0].serve.data_dir.clone();
    cluster.nodes.iter_mut().for_each(|node| node.serve.data_dir.as_mut_os_string().push("-empty"));
    cluster.start_all();
    cluster.settled().await;
    cluster.kill_all();
    cluster.nodes[0].serve.data_dir = restored;
    cluster.nodes[0].start();
    cluster.client(0).put_with_retry("key", "").await;
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.client(1).put_with_retry("key", "").await;
    assert_serves_with(&mut cluster, ANOTHER).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn members_that_were_restored_alone_and_start_at_once_do_not_both_serve() {
    let mut cluster = with_one_restored().await;
    cluster.kill_all();
    let file = cluster.dir().join("backup").display().to_string();
    let dir = cluster.nodes[1].serve.data_dir.display().to_string();
    std::fs::remove_dir_all(&dir).expect("removed");
    kontiki(&["snapshot", "restore", &file, "--data-dir", &dir]).succeeded();
    // The first node has found the second one down, and still waits for the third one.
    let third = &cluster.nodes[2].serve;
    let silent = TcpListener::bind((third.host.as_str(), third.peer_port)).await.expect("free");
    cluster.nodes[0].start();
    let asking = silent.accept().await.expect("a connection");
    cluster.nodes[0].pause();
    // The listener stays, so that the node becomes a leader during its second check.
    drop(asking);
    cluster.nodes[1].start();
    cluster.client(1).put_with_retry("key", "").await;
    cluster.nodes[0].resume();
    assert_exits(&mut cluster, 1).await;
    assert_refused(&mut cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn members_that_were_each_restored_alone_do_not_serve_side_by_side() {
    let mut cluster = with_one_restored().await;
    cluster.kill_all();
    let file = cluster.dir().join("backup").display().to_string();
    let dir = cluster.nodes[1].serve.data_dir.display().to_string();
    // Without a token, both nodes get the same ids.
    for flags in [&[][..], &["--initial-cluster-token=other"]] {
        std::fs::remove_dir_all(&dir).expect("removed");
        kontiki(&[&["snapshot", "restore", &file, "--data-dir", &dir], flags].concat()).succeeded();
        cluster.nodes[1].start();
        cluster.client(1).put_with_retry("key", "").await;
        assert_refused(&mut cluster, 1).await;
        cluster.nodes[1].kill();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovered_founder_starts_beside_its_former_members() {
    let mut cluster = Cluster::plan("grown");
    cluster.nodes.truncate(1);
    cluster.set_initial_cluster();
    cluster.start_all();
    cluster.join(0, cluster.plan_joiner("n2"), 2, &[]).await;
    cluster.voters(1, &[cluster.id(0).await, 2]).await;
    cluster.nodes[0].stop();
    cluster.set_initial_cluster();
    let dir = format!("--data-dir={}", cluster.nodes[0].serve.data_dir.display());
    kontiki(&["recover", "--force-new-cluster", &dir, "--accept-that-data-may-be-lost"])
        .succeeded();
    cluster.nodes[0].start();
    cluster.client(0).put_with_retry("key", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cluster_that_has_shrunk_starts_beside_a_new_one() {
    let mut cluster = Cluster::start().await;
    let ids = cluster.ids().await;
    for at in [2, 1] {
        cluster.client(0).change_with_retry(&[Change::Remove(ids[at])]).await;
        cluster.voters(0, &ids[..at]).await;
    }
    cluster.client(0).put_with_retry("key", "kept").await;
    cluster.kill_all();
    let token = cluster.nodes[0].serve.token.clone();
    cluster.nodes.iter_mut().for_each(|node| node.serve.token = "other".to_owned());
    found_without_first(&mut cluster).await;
    cluster.nodes[0].serve.token = token;
    cluster.nodes[0].start();
    assert_eq!(cluster.client(0).get_with_retry("key").await.as_deref(), Some("kept"));
}

/// These are the settings of kubeadm's first member, which lists only itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_only_founder_founds_no_second_cluster_after_the_loss_of_its_disk() {
    let mut cluster = Cluster::plan("grown");
    cluster.nodes.truncate(1);
    cluster.set_initial_cluster();
    cluster.start_all();
    cluster.join(0, cluster.plan_joiner("n2"), 2, &[]).await;
    cluster.voters(1, &[cluster.id(0).await, 2]).await;
    cluster.nodes[0].kill();
    std::fs::remove_dir_all(&cluster.nodes[0].serve.data_dir).expect("removed");
    // The node listens for half an election timeout, which must be enough on a busy machine.
    cluster.nodes[0].serve.has_short_timeouts = false;
    cluster.nodes[0].serve.extra_args.push("--election-timeout=20000".to_owned());
    cluster.nodes[0].serve.run_to_failure().failed(FINAL, "its group exists already");
    cluster.kill_all();
    cluster.nodes[0].serve.run_to_failure().failed(FINAL, "founds no second group");
}
