//! Three processes keep all values while each of them is killed, frozen or stopped.

#![allow(clippy::disallowed_methods)] // The test waits for real processes.

use std::net::TcpListener;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use tempfile::TempDir;

const KV: &str = env!("CARGO_BIN_EXE_kv");

/// The addresses and the directory of three nodes.
struct Cluster {
    peers: [String; 3],
    nodes: [String; 3],
    data: TempDir,
}

/// A node that is killed when it is dropped.
struct Process(Child);

impl Cluster {
    fn new() -> Self {
        // Ports below the ephemeral range stay free while a node restarts.
        static NEXT: std::sync::atomic::AtomicU16 = std::sync::atomic::AtomicU16::new(0);
        let first = 8000 + (std::process::id() % 100) as u16 * 20;
        let next = || first + NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let mut free = std::iter::repeat_with(|| format!("127.0.0.1:{}", next()))
            .filter(|address| TcpListener::bind(address).is_ok());
        let mut three = || [(); 3].map(|()| free.next().expect("a free port"));
        let data = tempfile::tempdir().expect("a directory");
        Self { peers: three(), nodes: three(), data }
    }

    /// Starts the nodes, and waits until each of them serves.
    fn start() -> (Self, Vec<Process>) {
        let cluster = Self::new();
        let processes = Vec::from([1, 2, 3].map(|id| cluster.serve(id)));
        for node in &cluster.nodes {
            run(node, &["put", "ready", "yes"]);
        }
        (cluster, processes)
    }

    fn serve(&self, id: usize) -> Process {
        Process(self.command(id).spawn().expect("starts"))
    }

    fn command(&self, id: usize) -> Command {
        let mut serve = Command::new(KV);
        serve.args(["--peers", &self.peers.join(","), "--nodes", &self.nodes.join(",")]);
        serve.args(["serve", &id.to_string(), "--data"]).arg(self.data.path());
        serve
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait())); // It may have ended already.
    }
}

/// Runs a command of the client until it succeeds. Returns what it prints.
fn run(nodes: &str, arguments: &[&str]) -> String {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let ran = Command::new(KV).args(["--nodes", nodes]).args(arguments).output().expect("runs");
        if ran.status.success() {
            return String::from_utf8_lossy(&ran.stdout).trim_end().to_owned();
        }
        assert!(Instant::now() < deadline, "{ran:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn no_value_is_lost_when_nodes_are_killed() {
    let (cluster, mut processes) = Cluster::start();
    let nodes = &cluster.nodes;

    // One of them is the leader.
    for killed in 0..3 {
        let (key, value) = (killed.to_string(), format!("written without node {}", killed + 1));
        drop(processes.remove(killed));
        run(&nodes[(killed + 1) % 3], &["put", &key, &value]);
        assert_eq!(run(&nodes[(killed + 2) % 3], &["get", &key]), value);
        processes.insert(killed, cluster.serve(killed + 1));
    }

    processes.clear();
    let _processes = [1, 2, 3].map(|id| cluster.serve(id));
    for (id, node) in (1..).zip(nodes) {
        for key in 0..3 {
            let value = format!("written without node {}", key + 1);
            assert_eq!(run(node, &["get", &key.to_string()]), value, "on node {id}");
        }
    }
}

#[cfg(unix)]
#[test]
fn the_client_passes_a_frozen_node_and_sigterm_stops_a_node_in_order() {
    let signal = |name: &str, process: &Process| {
        let script = format!("kill -{name} {}", process.0.id());
        assert!(Command::new("sh").args(["-c", &script]).status().expect("runs").success());
    };
    let (cluster, mut processes) = Cluster::start();
    signal("STOP", &processes[0]);
    run(&cluster.nodes.join(","), &["put", "colour", "blue"]);
    assert_eq!(run(&cluster.nodes[2], &["get", "colour"]), "blue");

    signal("TERM", &processes[1]);
    assert_eq!(processes[1].0.wait().expect("ends").code(), Some(0));
}
