//! Backups through pipes, and the revisions after several restores.

use std::fs::File;

use kontiki_client::proto::etcdserverpb::RangeRequest;

use crate::kit::{self, Client, ClientError, Cluster, Serve, run_to_end};

/// Returns the output of `snapshot save -`.
fn save(endpoint: &str) -> Vec<u8> {
    let saved = kit::command().args(["snapshot", "save", "-", "--endpoints", endpoint]).output();
    let saved = saved.expect("it runs");
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    saved.stdout
}

/// Restores three members from standard input. Starts the third only after a write, and returns its revision.
async fn restore(backup: &[u8], token: &str) -> (Cluster, i64) {
    let mut cluster = Cluster::plan(token);
    let file = cluster.dir().join("backup");
    std::fs::write(&file, backup).expect("written");
    for node in &cluster.nodes {
        let Serve { name, data_dir, members, .. } = &node.serve;
        let mut restore = kit::command();
        restore.args(["snapshot", "restore", "-", "--name", name, "--initial-cluster", members]);
        restore.args(["--initial-cluster-token", token, "--data-dir"]).arg(data_dir);
        restore.args(["--initial-advertise-peer-urls", &node.serve.peer_url()]);
        let output = run_to_end(restore.stdin(File::open(&file).expect("a file"))).succeeded();
        assert!(output.contains("raises its revision to the time"), "{output}");
    }
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    let revision = cluster.client(0).put_with_retry(token, "").await;
    cluster.nodes[2].start();
    assert_eq!(cluster.client(2).get_with_retry("key").await.as_deref(), Some("value"));
    let later = cluster.client(2).put_with_retry(token, "").await;
    assert!(later - revision < 10, "the late member has skipped revisions again");
    cluster.same_hash().await;
    (cluster, later)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn revisions_grow_across_all_restores_of_all_backups() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Serve::new(kit::program(), dir.path(), "old").start();
    let mut last = Client::new(node.serve.client_port).put_with_retry("key", "value").await;
    let mut backups = vec![save(&node.serve.endpoint())];
    for (round, backup) in [0, 1, 1, 0].into_iter().enumerate() {
        let (cluster, revision) = restore(&backups[backup], &format!("round{round}")).await;
        assert!(revision > last + 10, "round {round}: {revision} after {last}");
        let old = RangeRequest { key: "key".into(), revision: last, ..RangeRequest::default() };
        let Err(ClientError::Refused(status)) = cluster.client(2).0.range(old).await else {
            panic!("revision {last} can be read");
        };
        assert!(status.message().ends_with("compacted"), "{status}");
        backups.push(save(&cluster.endpoint(2)));
        last = revision;
    }
}

#[test]
fn a_pipe_without_a_backup_is_named_and_creates_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut restore = kit::command();
    run_to_end(restore.args(["snapshot", "restore", "-"]).current_dir(&dir))
        .failed(1, "standard input is empty");
    assert_eq!(dir.path().read_dir().expect("a list").count(), 0);
}
