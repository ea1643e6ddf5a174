//! Tests of `kontiki cluster` with real processes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use kontiki_harness::Process;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::files::{change, make_newer, segment};
use crate::kit::{
    Client, ELECTION_MS, HEARTBEAT_MS, base_port, command, eventually, run_to_end, until,
};

/// A `kontiki cluster` process with its output. Dropping it kills the process, which stops its
/// nodes.
struct Supervisor {
    process: Process,
    output: PathBuf,
}

impl Supervisor {
    fn start(dir: &Path, data_dir: &str, more: &[&str]) -> Self {
        let output = dir.join("output");
        let mut cluster = command();
        cluster.args(["cluster", "--data-dir", data_dir, "--restart-after=0.2"]);
        cluster.arg(format!("--heartbeat-interval={HEARTBEAT_MS}"));
        cluster.arg(format!("--election-timeout={ELECTION_MS}")).args(more).current_dir(dir);
        cluster.env("NOTIFY_SOCKET", dir.join("notify"));
        Self { process: Process::spawn_logging(&mut cluster, &output), output }
    }

    /// Starts a supervisor, and waits until its cluster is ready.
    async fn ready(dir: &Path, data_dir: &str, more: &[&str]) -> Self {
        let supervisor = Self::start(dir, data_dir, more);
        supervisor.wait_for_line("ready after ", "press Ctrl-C to stop").await;
        supervisor
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.output).expect("can be read")
    }

    /// Waits for a line that starts with `start` and contains `middle`. Returns the text after
    /// `middle`.
    async fn wait_for_line(&self, start: &str, middle: &str) -> String {
        let what = format!("the supervisor prints {start:?} and {middle:?}");
        let find = async || {
            let output = self.output();
            let line =
                output.lines().find(|line| line.starts_with(start) && line.contains(middle))?;
            line.split_once(middle).map(|(_, rest)| rest.to_owned())
        };
        until(&what, find).await
    }

    /// Returns the number of the leading node, starting at 1, and its process id.
    async fn leader(&self) -> (usize, Pid) {
        let rest = self.wait_for_line("leader: node", "leader: node").await;
        let node = rest[..1].parse().expect("a number");
        let pid = rest.split_once("pid ").expect("the process id").1.trim_end_matches(')');
        (node, Pid::from_raw(pid.parse().expect("a number")).expect("not zero"))
    }

    /// Sends a signal, and returns the exit status and the output.
    fn end(self, signal: Signal) -> (ExitStatus, String) {
        self.process.signal(signal);
        self.wait_for_exit()
    }

    fn wait_for_exit(mut self) -> (ExitStatus, String) {
        (self.process.wait().expect("the supervisor ends"), self.output())
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("--- output of the supervisor:\n{}", self.output());
        }
    }
}

/// Waits until no node of this cluster listens any more.
async fn wait_until_stopped(base_port: u16) {
    let ports = [0, 1, 20_000, 20_001, 30_000, 30_001].map(|offset| base_port + offset);
    let is_closed = |port: &u16| std::net::TcpStream::connect(("127.0.0.1", *port)).is_err();
    eventually("all nodes have stopped", async || ports.iter().all(is_closed)).await;
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

/// ```text
/// start ─ put ─ kill -9 the leader ─ put ─ leader restarts ─ Ctrl-C ─ start ─ get
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn restarts_a_killed_leader_and_continues_the_cluster_in_a_later_run() {
    let (dir, base) = (directory(), base_port());
    let port = format!("--base-port={base}");
    let supervisor = Supervisor::start(dir.path(), "data", &[&port]);
    let ports = [base, base + 20_000, base + 30_000];
    let endpoints = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    assert_eq!(supervisor.wait_for_line("endpoints: ", "endpoints: ").await, endpoints);
    let page = supervisor.wait_for_line("status page: ", "status page: ").await;
    assert_eq!(page, format!("http://127.0.0.1:{base}/ui"));
    supervisor.wait_for_line("ready after ", "press Ctrl-C to stop").await;
    let (leader, pid) = supervisor.leader().await;
    #[cfg(target_os = "linux")]
    {
        let variables = std::fs::read(format!("/proc/{}/environ", pid.as_raw_pid()));
        assert!(!crate::kit::text(&variables.expect("a node")).contains("NOTIFY_SOCKET"));
    }
    let mut client = Client::new(ports[leader % 3]);
    client.put_with_retry("before", "1").await;

    kill_process(pid, Signal::KILL).expect("the leader can be killed");
    let name = format!("node{leader}: ");
    supervisor.wait_for_line(&name, "killed by signal 9; restarting").await;
    client.put_with_retry("without", "2").await;
    supervisor.wait_for_line(&name, "restarted (pid ").await;
    let mut back = Client::new(ports[leader - 1]);
    assert_eq!(back.get_with_retry("without").await.as_deref(), Some("2"));

    let (status, message) = supervisor.end(Signal::INT);
    assert_eq!(status.code(), Some(0), "{message}");
    assert!(message.ends_with("stopping\nstopped\n"), "{message}");
    wait_until_stopped(base).await;

    // Start from another directory, without the flags that `cluster.toml` contains.
    let elsewhere = directory();
    let data_dir = dir.path().join("data").display().to_string();
    let again = Supervisor::ready(elsewhere.path(), &data_dir, &[]).await;
    for (port, (key, value)) in ports.iter().zip([("before", "1"), ("without", "2")]) {
        let read = Client::new(*port).get_with_retry(key).await;
        assert_eq!(read.as_deref(), Some(value), "{key}");
    }
    let (status, message) = again.end(Signal::TERM);
    assert_eq!(status.code(), Some(0), "{message}");
    wait_until_stopped(base).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nodes_do_not_outlive_their_supervisor() {
    let (dir, base) = (directory(), base_port());
    let port = format!("--base-port={base}");
    let supervisor = Supervisor::ready(dir.path(), "data", &[&port]).await;
    Client::new(base).put_with_retry("key", "1").await;
    supervisor.end(Signal::KILL);
    wait_until_stopped(base).await;
    // A node closes its ports before it releases its files.
    for node in 1..=3 {
        for part in ["raft/LOCK", "store/lock"] {
            let lock = File::open(dir.path().join(format!("data/node{node}/{part}")));
            let lock = lock.expect("a lock file");
            eventually("the node releases its files", async || lock.try_lock().is_ok()).await;
            lock.unlock().expect("unlocked");
        }
    }

    let _again = Supervisor::ready(dir.path(), "data", &[]).await;
    assert_eq!(Client::new(base).get_with_retry("key").await.as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_secured_cluster_accepts_only_its_certificates() {
    let (dir, base) = (directory(), base_port());
    let port = format!("--base-port={base}");
    let supervisor = Supervisor::ready(dir.path(), "data", &["--tls", &port]).await;
    let printed = supervisor.wait_for_line("  kontiki get greeting ", "greeting ").await;
    let run = |args: &[&str], flags: &str| {
        run_to_end(command().args(args).args(flags.split(' ')).current_dir(dir.path()))
    };
    // An election can leave the outcome of a write unknown.
    let is_written = async || run(&["put", "greeting", "hello"], &printed).code == Some(0);
    eventually("the cluster accepts its certificates", is_written).await;
    let anonymous = printed.split(" --cert=").next().expect("the flags before it");
    let error = run(&["get", "greeting"], anonymous).stderr;
    assert!(error.contains("CertificateRequired"), "{error}");
    supervisor.end(Signal::INT);

    let _again = Supervisor::start(dir.path(), "data", &[]);
    let is_there = async || run(&["get", "greeting"], &printed).stdout.contains("hello");
    eventually("the cluster continues with its certificates", is_there).await;
}

/// In `kontiki cluster | tee log`, Ctrl-C ends `tee` first.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_supervisor_survives_a_closed_output_pipe() {
    let (dir, base) = (directory(), base_port());
    let output = dir.path().join("output");
    let mut cluster = command();
    cluster.args(["cluster", "--nodes=1", "--data-dir=data", &format!("--base-port={base}")]);
    cluster.stdout(Stdio::piped()).stderr(File::create(&output).expect("can be written"));
    let mut process = Process::spawn(cluster.current_dir(dir.path()));
    drop(process.child.stdout.take());
    let supervisor = Supervisor { process, output };
    Client::new(base).put_with_retry("key", "1").await;
    let (status, message) = supervisor.end(Signal::INT);
    assert_eq!((status.code(), message.as_str()), (Some(0), ""));
    let log = std::fs::read_to_string(dir.path().join("data/node1.log")).expect("can be read");
    assert!(log.trim_end().ends_with("stopped"), "{log}");
}

/// Covers a second supervisor, contradicting flags and a port in use. The running cluster is not
/// affected.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_conflicting_flags_and_ports_before_starting_nodes() {
    let (dir, base) = (directory(), base_port());
    let port = format!("--base-port={base}");
    let _supervisor = Supervisor::ready(dir.path(), "data", &["--nodes=1", &port]).await;

    let assert_fails = |args: &[&str], code, expected: &str| {
        let ran = run_to_end(command().arg("cluster").args(args).current_dir(dir.path()));
        ran.failed(code, expected);
        assert!(ran.stderr.starts_with("error: ") && ran.stdout.is_empty(), "{ran:?}");
    };
    let taken = format!("cannot bind port {base} for the clients of node1");
    assert_fails(&["--data-dir=data"], 1, &taken);
    assert_fails(&["--data-dir=other", &port], 1, &taken);
    assert_fails(&["--data-dir=data", "--nodes=3"], 2, "contains a cluster with --nodes 1");
    assert!(!dir.path().join("other").exists(), "a directory was created");
    std::fs::write(dir.path().join("file"), "").expect("written");
    assert_fails(&["--data-dir=file"], 1, "file/cluster.toml");

    Client::new(base).put_with_retry("key", "1").await;
}

/// The supervisor does not restart a node that exits by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reports_why_a_node_cannot_start() {
    let (dir, base) = (directory(), base_port());
    let port = format!("--base-port={base}");
    let supervisor = Supervisor::ready(dir.path(), "data", &["--nodes=1", &port]).await;
    supervisor.end(Signal::INT);

    let raft = dir.path().join("data/node1/raft");
    change(&segment(&raft), |bytes| make_newer(bytes));
    let again = Supervisor::start(dir.path(), "data", &[]);
    let (status, message) = again.wait_for_exit();
    assert_eq!(status.code(), Some(1), "{message}");
    assert!(message.contains("error: node1: exited with code 1 before the cluster was ready"));
    assert!(message.contains("has format 999"), "{message}");
}
