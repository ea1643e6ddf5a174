//! Backups through pipes, and the revisions after restores and recoveries.

use std::fs::File;
use std::path::Path;

use kontiki_client::WatchError;
use kontiki_client::proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, WatchCreateRequest};
use kontiki_client::proto::mvccpb::KeyValue;
use kontiki_server::backup::{Backup, Origin, Sealed};

use crate::files::copy_dir;
use crate::kit::{self, Client, ClientError, Cluster, Node, Serve, kontiki, run_to_end};

/// Lua prints lower numbers exactly.
const LUA_LIMIT: i64 = 100_000_000_000_000;

/// Returns the output of `snapshot save -`.
fn save(endpoint: &str) -> Vec<u8> {
    let saved = kit::command().args(["snapshot", "save", "-", "--endpoints", endpoint]).output();
    let saved = saved.expect("it runs");
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    saved.stdout
}

/// Restores three members from standard input. The third is down during the first write. Returns the revision of a
/// later write.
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
        assert!(output.contains("a higher revision from the time of day"), "{output}");
    }
    cluster.start_all();
    cluster.leader().await;
    cluster.nodes[2].kill();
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
        assert!(revision < LUA_LIMIT, "round {round}: {revision}");
        let old = RangeRequest { key: "key".into(), revision: last, ..RangeRequest::default() };
        let Err(ClientError::Refused(status)) = cluster.client(2).0.range(old).await else {
            panic!("revision {last} can be read");
        };
        assert!(status.message().ends_with("compacted"), "{status}");
        backups.push(save(&cluster.endpoint(2)));
        last = revision;
    }
}

/// Checks that a store which has lost its writes up to the revision `lost` repeats none of these revisions,
/// and tells a watcher that has seen them.
async fn assert_continues_after(client: &mut Client, lost: i64) {
    let revision = client.put_with_retry("key", "later").await;
    assert!((lost + 1..LUA_LIMIT).contains(&revision), "{revision} after {lost}");
    let resume =
        WatchCreateRequest { key: "key".into(), start_revision: lost + 1, ..Default::default() };
    let told = async { client.0.watch(resume).await?.next().await.map_err(Box::from) };
    let told: Result<_, Box<dyn std::error::Error>> = kit::with_deadline("the watch", told).await;
    let error = told.expect_err("the watcher has seen lost writes");
    assert!(matches!(error.downcast_ref(), Some(WatchError::Compacted { .. })), "{error}");
}

/// Checks that a restart skips no revision.
async fn assert_restarts_in_place(node: &mut Node) {
    let mut client = Client::new(node.serve.client_port);
    let before = client.put_with_retry("key", "").await;
    node.kill();
    node.start();
    assert!(client.put_with_retry("key", "").await < before + 10);
}

fn recover(data_dir: &Path) -> kit::Ran {
    let dir = format!("--data-dir={}", data_dir.display());
    kontiki(&["recover", "--force-new-cluster", &dir, "--accept-that-data-may-be-lost"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovery_repeats_no_revision_and_tells_watchers() {
    let mut cluster = Cluster::start().await;
    cluster.client(0).put_with_retry("key", "kept").await;
    cluster.converged().await;
    recover(&cluster.nodes[0].serve.data_dir).failed(1, "in use by another process");
    assert_restarts_in_place(&mut cluster.nodes[0]).await;

    cluster.nodes[0].kill();
    let mut lost = 0;
    for _ in 0..20 {
        lost = cluster.client(1).put_with_retry("key", "lost").await;
    }
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    // The operator changes to another survivor, and names only its log.
    for (at, subdirectory) in [(0, ""), (1, "raft")] {
        let node = &mut cluster.nodes[at];
        recover(&node.serve.data_dir.join(subdirectory)).succeeded();
        node.start();
        let mut client = Client::new(node.serve.client_port);
        assert_continues_after(&mut client, lost).await;
        assert_restarts_in_place(node).await;
        lost = client.put_with_retry("key", "lost").await;
        node.kill();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_only_voter_repeats_no_revision_on_a_disk_that_was_put_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Serve::new(kit::program(), dir.path(), "only").start();
    let mut client = Client::new(node.serve.client_port);
    client.put_with_retry("key", "kept").await;
    node.stop();
    let copy = dir.path().join("copy");
    copy_dir(&node.serve.data_dir, &copy);
    node.start();
    let lost = client.put_with_retry("key", "lost").await;
    node.stop();
    node.serve.data_dir = copy;
    node.serve.extra_args.push("--restored".into());
    node.start();
    assert_continues_after(&mut client, lost).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_import_that_may_be_behind_repeats_no_revision_and_tells_watchers() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = format!("{}/backup", dir.path().display());
    let node = Serve::new(kit::program(), dir.path(), "old").start();
    let copied = Client::new(node.serve.client_port).put_with_retry("key", "").await;
    std::fs::write(&file, save(&node.serve.endpoint())).expect("written");
    let mut backup = Backup::open(Path::new(&file)).expect("a backup");
    let import = format!("{file}.import");
    let snapshot = backup.snapshot().expect("a reader");
    let mut sealed = Sealed::new(snapshot, Origin::Import);
    std::io::copy(&mut sealed, &mut File::create(&import).expect("a file")).expect("written");

    for (name, flag) in [("bumped", "--bump-revision=1000"), ("compacted", "--mark-compacted")] {
        let (_node, mut client) = restore_alone(&import, name, &[flag]);
        assert_continues_after(&mut client, copied + 5).await;
    }
    // These flags spell out the defaults of etcd.
    let (_node, mut client) =
        restore_alone(&import, "complete", &["--bump-revision=0", "--mark-compacted=false"]);
    assert_eq!(client.get_with_retry("key").await.as_deref(), Some(""));
    assert_eq!(client.dump_local().await.expect("the keys").0, copied);
    let first = RangeRequest { revision: 1, ..RangeRequest::key("key") };
    client.0.range(first).await.expect("the history is kept");
}

/// Restores and starts a single node beside the backup.
fn restore_alone(backup: &str, name: &str, flags: &[&str]) -> (Node, Client) {
    let serve = Serve::new(kit::program(), Path::new(backup).parent().expect("a directory"), name);
    let mut restore = kit::command();
    restore.args(["snapshot", "restore", backup, "--data-dir"]).arg(&serve.data_dir);
    run_to_end(restore.args(["--initial-advertise-peer-urls", &serve.peer_url()]).args(flags))
        .succeeded();
    let client = Client::new(serve.client_port);
    (serve.start(), client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn long_revisions_keep_growing_until_the_backup_is_renumbered() {
    let dir = tempfile::tempdir().expect("a directory");
    let [first, long, short] =
        ["first", "long", "short"].map(|name| format!("{}/{name}.kv", dir.path().display()));
    let node = Serve::new(kit::program(), dir.path(), "old").start();
    let mut client = Client::new(node.serve.client_port);
    client.put_with_retry("a", "untouched").await;
    client.put_with_retry("b", "before").await;
    std::fs::write(&first, save(&node.serve.endpoint())).expect("written");

    let (node, mut client) = restore_alone(&first, "long", &["--bump-revision=1700000000000000"]);
    client.grant_with_retry(7, 3600).await;
    client.attach_with_retry("d", 7).await;
    for key in ["b", "c", "gone", "c"] {
        client.put_with_retry(key, "after").await;
    }
    client.0.delete(DeleteRangeRequest::key("gone")).await.expect("deleted");
    let (mut last, before) = client.dump_local().await.expect("the keys");
    std::fs::write(&long, save(&node.serve.endpoint())).expect("written");
    for name in ["once", "twice"] {
        let (_node, mut client) = restore_alone(&long, name, &[]);
        let revision = client.put_with_retry("e", "").await;
        assert!(revision > last, "{revision} after {last}");
        last = revision;
    }

    kontiki(&["snapshot", "renumber", &long, &short]).succeeded();
    kontiki(&["snapshot", "renumber", &long, &long]).failed(2, "exists");
    kontiki(&["snapshot", "renumber", &long, "-"]).failed(2, "name a file");
    node.wait_for_log("kontiki snapshot renumber").await;
    let (node, mut client) = restore_alone(&short, "short", &[]);
    client.get_with_retry("a").await;
    node.wait_for_log("raised the revision").await;
    let (revision, after) = client.dump_local().await.expect("the keys");
    assert!(revision < LUA_LIMIT, "{revision}");
    assert_eq!(after[0], before[0]);
    assert!(after.iter().all(|kv| kv.mod_revision < revision), "{after:?}");
    assert_eq!(ranked(after), ranked(before));
    assert_eq!(client.keep_alive(7).await.expect("renewed"), 3600);
}

/// Replaces each revision by the number of lower ones.
fn ranked(mut keys: Vec<KeyValue>) -> Vec<KeyValue> {
    let all: Vec<_> = keys.iter().flat_map(|kv| [kv.create_revision, kv.mod_revision]).collect();
    for revision in keys.iter_mut().flat_map(|kv| [&mut kv.create_revision, &mut kv.mod_revision]) {
        *revision = all.iter().filter(|other| **other < *revision).count() as i64;
    }
    keys
}

#[test]
fn a_pipe_without_a_backup_is_named_and_creates_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut restore = kit::command();
    run_to_end(restore.args(["snapshot", "restore", "-"]).current_dir(&dir))
        .failed(1, "standard input is empty");
    assert_eq!(dir.path().read_dir().expect("a list").count(), 0);
}
