//! Startup errors, and nodes that must not communicate. Each message says what to do, and existing
//! data stays unchanged.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use kontiki_harness::Program;
use tempfile::TempDir;

use crate::files::{copy_dir, write_until_flushed};
use crate::kit::{
    BINARY, Client, Cluster, ELECTION_MS, Node, Ran, Serve, ports, program, run_to_end, text, until,
};

/// Returns the flags of a single-node cluster.
pub(crate) fn single_node(dir: &TempDir, name: &str) -> Serve {
    Serve { token: "alone".to_owned(), ..Serve::new(program(), dir.path(), name) }
}

/// Starts a single node and writes the key `kept`.
pub(crate) async fn start_with_key(serve: Serve) -> Node {
    let node = serve.start();
    let mut client = Client::new(node.serve.client_port);
    client.put_with_retry("kept", "value").await;
    node
}

/// Checks that the key of [`start_with_key`] still exists.
pub(crate) async fn assert_kept(node: &Node) {
    let mut client = Client::new(node.serve.client_port);
    assert_eq!(client.get_with_retry("kept").await.as_deref(), Some("value"));
}

/// Checks that the node exits with this code, and that its last line contains all parts of
/// `expected`.
pub(crate) fn assert_refused(serve: &Serve, code: i32, expected: &[&str]) {
    let Ran { code: found, stderr, .. } = serve.run_to_failure();
    assert_eq!(found, Some(code), "{stderr}");
    let last = stderr.lines().last().unwrap_or_default();
    assert!(last.starts_with("error: "), "{stderr}");
    for part in expected {
        assert!(last.contains(part), "not {part:?} in\n{last}");
    }
    assert!(!stderr.contains("panicked"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_ports_and_directories_in_use() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "first")).await;
    let other = single_node(&dir, "other");

    let client_port = node.serve.client_port;
    let advice = format!("cannot listen on http://127.0.0.1:{client_port} for clients");
    let taken = Serve { client_port, ..other.clone() };
    assert_refused(&taken, 1, &[&advice, "in use", "--listen-client-urls"]);

    let peer_port = node.serve.peer_port;
    let advice = format!("cannot listen on http://127.0.0.1:{peer_port} for peers");
    let taken = Serve { peer_port, ..other.clone() };
    assert_refused(&taken, 1, &[&advice, "in use", "stop the process that uses it"]);
    assert!(!other.data_dir.join("store").exists(), "a store was created");

    // A second process of the same node, with another client port.
    let twice = Serve { client_port: other.client_port, ..node.serve.clone() };
    assert_refused(&twice, 1, &["for peers", "in use"]);
    // And elsewhere altogether it is the directory itself.
    let elsewhere = Serve { data_dir: node.serve.data_dir.clone(), ..other.clone() };
    assert_refused(&elsewhere, 1, &["first/raft", "in use by another process", "stop it"]);

    assert_kept(&node).await;
    assert_eq!(node.stop(), Some(0));
    node.start();
    assert_kept(&node).await;
}

/// A data directory belongs to one member, whatever the flags say.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_the_data_directory_of_another_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "first")).await;
    // The node can report the owner only after the store has flushed the name.
    write_until_flushed(&node).await;
    assert_eq!(node.stop(), Some(0));

    let whose = ["first belongs to node first", "--data-dir"];
    let other = Serve { data_dir: node.serve.data_dir.clone(), ..single_node(&dir, "other") };
    assert_refused(&other, 1, &whose);
    let cluster = Cluster::plan("alone");
    let member = Serve { data_dir: node.serve.data_dir.clone(), ..cluster.nodes[0].serve.clone() };
    assert_refused(&member, 1, &whose);

    // The settings for new clusters have no effect on an existing one.
    node.serve.token = "another".to_owned();
    node.start();
    assert_kept(&node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_unusable_data_directories() {
    let dir = tempfile::tempdir().expect("a directory");
    let serve = single_node(&dir, "file");
    std::fs::write(&serve.data_dir, "no directory").expect("written");
    assert_refused(&serve, 1, &["/file", "ot a directory"]);

    let mut node = start_with_key(single_node(&dir, "closed")).await;
    assert_eq!(node.stop(), Some(0));
    let set_mode = |path: &Path, mode| {
        std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).expect("permissions");
    };
    let raft = node.serve.data_dir.join("raft");
    set_mode(&raft, 0);
    let mut serve = node.serve.clone();
    if std::fs::read_dir(&raft).is_ok() {
        // Root ignores file permissions, unless it gives up its capabilities.
        let wrapper = ["--bounding-set=-all", "--inh-caps=-all", BINARY].map(str::to_owned);
        serve.extra_args = wrapper.into_iter().chain(serve.args()).collect();
        serve.program = Program::Other("setpriv".into());
    }
    assert_refused(&serve, 1, &["closed/raft", "ermission denied"]);
    set_mode(&raft, 0o755);
    node.start();
    assert_kept(&node).await;
}

/// A founder of another cluster uses the address of a member by mistake. It is refused, and the
/// cluster keeps its data.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_founder_with_other_ids_founds_no_second_cluster() {
    let mut cluster = Cluster::start().await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let replaced = (leader + 1) % 3;
    let mut client = cluster.client(leader);
    client.put_with_retry("cluster", "1").await;

    // A new node with another token takes over the URLs of a member.
    cluster.nodes[replaced].kill();
    let fresh = tempfile::tempdir().expect("a directory");
    let data_dir = fresh.path().join("foreign");
    let token = "another".to_owned();
    let serve = Serve { data_dir, token, ..cluster.nodes[replaced].serve.clone() };
    let mut foreign = serve.start();
    assert_eq!(foreign.wait_for_exit(), Some(1));
    let message = foreign.last_lines(1);
    assert!(message.contains("start it with --initial-cluster-state=existing"), "{message}");
    client.put_with_retry("cluster", "2").await;

    cluster.nodes[replaced].start();
    let stored = cluster.converged().await;
    assert_eq!(stored.iter().map(|kv| text(&kv.value)).collect::<Vec<_>>(), ["2"]);
}

/// A node with an empty data directory must not return under its old name, because its votes are
/// lost. It exits, and reports how to replace it.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_member_that_lost_its_data_must_be_replaced() {
    let mut cluster = Cluster::start().await;
    cluster.settled().await;
    let leader = cluster.leader().await;
    let wiped = (leader + 1) % 3;
    let mut client = cluster.client(leader);
    client.put_with_retry("key", "1").await;
    cluster.converged().await;

    cluster.nodes[wiped].kill();
    wipe(&cluster.nodes[wiped]);
    cluster.nodes[wiped].start();
    assert_eq!(cluster.nodes[wiped].wait_for_exit(), Some(4));
    let message = cluster.nodes[wiped].last_lines(1);
    assert!(
        message.contains("with another disk") && message.contains("member replace"),
        "{message}"
    );
    assert!(!message.contains("Builder::") && !message.contains("Handle::"), "{message}");
    client.put_with_retry("key", "2").await;
}

/// After a full stop, the wiped node and one lagging node must not elect a leader. With the third
/// node, all acknowledged writes are available.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_wiped_node_does_not_count_towards_a_majority() {
    let mut cluster = Cluster::start().await;
    // The lagging node can recognise the loss only if it knows the old data directory.
    cluster.settled().await;
    let leader = cluster.leader().await;
    let (wiped, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut client = cluster.client(leader);
    client.put_with_retry("early", "1").await;
    cluster.converged().await;
    cluster.nodes[behind].kill();
    client.put_with_retry("late", "1").await;
    cluster.kill_all();

    wipe(&cluster.nodes[wiped]);
    cluster.nodes[behind].start();
    cluster.nodes[wiped].start();
    let mut lagging = cluster.client(behind).within(Duration::from_millis(6 * ELECTION_MS));
    let write = lagging.put("never", "1").await;
    assert!(write.is_err(), "a majority without acknowledged entries: {write:?}");
    assert_eq!(
        cluster.nodes[wiped].wait_for_exit(),
        Some(4),
        "{}",
        cluster.nodes[wiped].last_lines(3)
    );

    cluster.nodes[leader].start();
    let stored = client.get_with_retry("late").await;
    assert_eq!(stored.as_deref(), Some("1"));
}

/// If all members start with empty directories, they found a second cluster. It must not delete the log of a
/// member whose volume returns, and all must report the conflict.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_second_cluster_does_not_roll_back_a_member_of_the_first() {
    let mut cluster = Cluster::start().await;
    let mut client = cluster.client(0);
    client.put_with_retry("kept", "value").await;
    cluster.converged().await;
    cluster.settled().await;
    // Read the end of the log when no other node can extend it.
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let last = cluster.until(0, "the log is durable", |it| it.durable == it.last).await.last;
    cluster.nodes[0].kill();
    wipe(&cluster.nodes[1]);
    wipe(&cluster.nodes[2]);
    let volume = cluster.nodes[0].serve.data_dir.clone();
    cluster.nodes[0].serve.data_dir.as_mut_os_string().push("-empty");
    cluster.start_all();
    cluster.settled().await;
    cluster.nodes[0].kill();
    cluster.nodes[0].serve.data_dir = volume;
    cluster.client(1).put_with_retry("other", "value").await;
    cluster.nodes[0].start();
    tokio::time::sleep(Duration::from_millis(4 * ELECTION_MS)).await;
    let left = cluster.inspect(0).await;
    assert_eq!(left.last, last, "the third node was rolled back: {left:?}");
    for at in 0..3 {
        let status = cluster.client(at).status().await.expect("a local response");
        assert!(status.errors.iter().any(|it| it.contains("different groups")), "{status:?}");
    }
}

/// Two processes run with copies of the same data directory. The nodes detect it, and no write is
/// lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn detects_a_copy_of_a_running_node() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let twin_of = (leader + 1) % 3;
    let mut client = cluster.client(leader);
    client.put_with_retry("key", "1").await;
    cluster.nodes[twin_of].stop();
    let copy = cluster.dir().join("copy");
    copy_dir(&cluster.nodes[twin_of].serve.data_dir, &copy);
    cluster.nodes[twin_of].start();
    cluster.leader().await;

    let ports = ports(2);
    let serve = Serve {
        data_dir: copy,
        client_port: ports[0],
        peer_port: ports[1],
        ..cluster.nodes[twin_of].serve.clone()
    };
    let mut twin = serve.start();
    until("a node reports the second process", async || {
        let logs = cluster.nodes.iter().map(Node::log).chain([twin.log()]);
        logs.into_iter().any(|log| log.contains("two processes run as this member")).then_some(())
    })
    .await;
    until("the copy stops", async || twin.log().contains("the second copy").then_some(())).await;
    client.put_with_retry("key", "2").await;
    twin.kill();
    assert_eq!(cluster.converged().await.len(), 1);
}

fn wipe(node: &Node) {
    std::fs::remove_dir_all(&node.serve.data_dir).expect("removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stray_syntax_in_a_name_creates_no_data_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let command = || {
        let mut command = crate::kit::command();
        command.current_dir(&dir);
        command
    };
    let serve = [
        "serve",
        "--stop-with-stdin",
        "--listen-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=http://127.0.0.1:0",
    ];
    for (variable, value) in [
        ("ETCD_DATA_DIR", "data "),
        ("ETCD_DATA_DIR", "data/\r"),
        ("ETCD_DATA_DIR", "base\r/data"),
        ("ETCD_DATA_DIR", "\"data\""),
        ("ETCD_DATA_DIR", "data # of etcd"),
        ("ETCD_DATA_DIR", "${STATE}/data"),
        ("ETCD_DATA_DIR", "~/data"),
        ("KONTIKI_DATA_DIR", " data"),
        ("ETCD_NAME", "n1 "),
    ] {
        run_to_end(command().args(serve).env(variable, value))
            .failed(2, &format!("{variable}={value:?}"));
    }
    for args in [&serve[..], &["snapshot", "restore", BINARY]] {
        run_to_end(command().args(args).arg("--data-dir=data\t")).failed(2, r#"data-dir="data\t""#);
    }
    assert_eq!(dir.path().read_dir().expect("a list").count(), 0);

    let existing = dir.path().join("data ");
    std::fs::create_dir(&existing).expect("created");
    for data_dir in [existing.clone(), existing.join("a node")] {
        start_with_key(Serve { data_dir, ..single_node(&dir, "node") }).await;
    }
}

#[test]
fn an_unusable_authority_for_clients_is_an_invalid_configuration() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "node");
    serve.extra_args = vec![
        format!("--listen-client-urls=https://127.0.0.1:{}", serve.client_port),
        "--auto-tls".to_owned(),
        format!("--trusted-ca-file={}", dir.path().join("absent.crt").display()),
    ];
    assert_refused(&serve, 2, &["cannot read", "absent.crt"]);
}
