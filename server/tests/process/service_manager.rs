//! The messages of a node to a service manager such as systemd.
#![cfg(target_os = "linux")]

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use kontiki_harness::Process;
use kontiki_server::proto::etcdserverpb::RangeRequest;

use crate::kit::{Client, Cluster, Node, base_port, command, eventually, until};
use crate::refusals::single_node;

/// A socket like that of systemd, with the lines that it has received.
struct Manager {
    socket: UnixDatagram,
    lines: Vec<String>,
}

impl Manager {
    fn bind(name: &str) -> Self {
        let address = match name.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(name),
        };
        let socket = UnixDatagram::bind_addr(&address.expect("an address")).expect("bound");
        socket.set_nonblocking(true).expect("a valid socket");
        Self { socket, lines: Vec::new() }
    }

    /// Binds the socket `name`, and starts a node under it.
    fn start(node: &mut Node, name: &str) -> Self {
        let manager = Self::bind(name);
        start_with_variable(node, name);
        manager
    }

    fn has_heard(&mut self, start: &str) -> bool {
        let mut message = [0; 1024];
        while let Ok(len) = self.socket.recv(&mut message) {
            self.lines.extend(String::from_utf8_lossy(&message[..len]).lines().map(str::to_owned));
        }
        self.lines.iter().any(|line| line.starts_with(start))
    }

    async fn hear(&mut self, start: &str) {
        eventually(start, async || self.has_heard(start)).await;
    }
}

fn start_with_variable(node: &mut Node, name: &str) {
    let mut command = command();
    command.env("NOTIFY_SOCKET", name);
    node.start_with(command);
}

#[tokio::test]
async fn a_node_of_a_new_cluster_is_ready_once_all_founders_run() {
    let mut cluster = Cluster::plan("managed");
    let path = cluster.dir().join("notify").display().to_string();
    let mut first = Manager::start(&mut cluster.nodes[0], &path);
    first.hear("STATUS=waiting for a leader").await;
    cluster.client(0).status().await.expect("the node answers without a quorum");
    assert!(first.has_heard("EXTEND_TIMEOUT_USEC=60000000"), "{:?}", first.lines);
    assert!(!first.has_heard("READY"), "{:?}", first.lines);

    let mut second = Manager::start(&mut cluster.nodes[1], &format!("@{path}"));
    let founder = cluster.nodes[2].serve.peer_url();
    until("a call names the missing founder", async || {
        let error = cluster.client(0).0.range(RangeRequest::prefix("key")).await.err()?;
        error.to_string().contains(&format!("at {founder}")).then_some(())
    })
    .await;
    assert!(!second.has_heard("READY"), "{:?}", second.lines);

    cluster.nodes[2].start();
    second.hear("READY=1").await;
    first.hear("READY=1").await;
    assert!(!first.has_heard("STOPPING"), "{:?}", first.lines);
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    assert!(first.has_heard("STOPPING=1"), "{:?}", first.lines);
}

#[tokio::test]
async fn a_node_serves_although_its_manager_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Node::new(single_node(&dir, "node"));
    start_with_variable(&mut node, &dir.path().join("missing").display().to_string());
    Client::new(node.serve.client_port).put_with_retry("key", "value").await;
    node.wait_for_log("cannot notify the service manager").await;
}

/// The end of one child would otherwise count as that of the service.
#[tokio::test]
async fn the_nodes_of_a_local_cluster_do_not_speak_for_their_supervisor() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("notify").display().to_string();
    let mut manager = Manager::bind(&path);
    let (port, output) = (base_port(), dir.path().join("output"));
    let mut cluster = command();
    cluster.args(["cluster", "--data-dir=data", &format!("--base-port={port}")]);
    cluster.env("NOTIFY_SOCKET", path).current_dir(dir.path());
    let _supervisor = Process::spawn_logging(&mut cluster, &output);
    let is_ready = || std::fs::read_to_string(&output).is_ok_and(|it| it.contains("ready after"));
    eventually("the cluster is ready", async || is_ready()).await;
    assert!(!manager.has_heard(""), "{:?}", manager.lines);
}
