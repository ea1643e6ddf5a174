//! Three candidates write to a fenced SQLite table while they, their connections and the store
//! fail.
//!
//! ```text
//!   kontiki elect ── watchdog ── sh ── writer: ignores SIGTERM, and has a session of its own
//! ```
//! Each writer holds a lock on a file until the kernel ends it. A writer that does not get this
//! lock overlaps with another one, however briefly.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use kontiki_harness::proxy::Proxy;
use kontiki_harness::{Process, Program};
use rusqlite::{Connection, OptionalExtension};
use rustix::process::{Pid, Signal, kill_process};

use super::{code, exists, watchdog_of};
use crate::kit::{self, Cluster, DEADLINE, Node, Serve, eventually, rounds, until};

/// The environment variable with the number of the candidate that runs [`writer`].
const CANDIDATE: &str = "FENCED_CANDIDATE";
const WRITER: &str = r#"trap "" TERM; setsid "$0" --exact elect::fenced::writer & wait"#;

/// The trigger accepts a write unless a larger token has written before.
const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    CREATE TABLE attempts (token INTEGER, candidate INTEGER, pid INTEGER, is_alone INTEGER);
    CREATE TABLE accepted (attempt INTEGER PRIMARY KEY, token INTEGER);
    CREATE TRIGGER fence AFTER INSERT ON attempts
    WHEN new.token >= (SELECT coalesce(max(token), 0) FROM accepted)
    BEGIN INSERT INTO accepted VALUES (new.rowid, new.token); END;";
const REFUSED: &str = "rowid NOT IN (SELECT attempt FROM accepted)";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn programs_do_not_overlap_when_their_candidates_fail() {
    let mut run = Run::start(kit::program()).await;
    for _ in 0..rounds(1) {
        run.fail_candidates().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn programs_do_not_overlap_when_the_network_or_the_store_fails() {
    let mut run = Run::start(kit::program()).await;
    for _ in 0..rounds(1) {
        run.fail_network_and_store().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn elected_programs_do_not_overlap_on_etcd() {
    let Some(etcd) = Program::installed_etcd() else { return };
    let mut run = Run::start(etcd).await;
    run.fail_candidates().await;
    run.fail_network_and_store().await;
}

/// Writes until it is killed, in the process that a candidate starts. Does nothing otherwise.
#[test]
fn writer() {
    let Ok(candidate) = std::env::var(CANDIDATE) else { return };
    let token = std::env::var("KONTIKI_FENCING_TOKEN").expect("a token");
    let running = File::create("running").expect("a file");
    let mut is_alone = running.try_lock().is_ok();
    let database = open(Path::new("."));
    // A failed test removes the directory.
    while Path::new("running").exists() {
        let attempt = (&token, &candidate, std::process::id(), is_alone);
        database.execute("INSERT INTO attempts VALUES (?, ?, ?, ?)", attempt).expect("written");
        std::thread::sleep(Duration::from_millis(20));
        is_alone = running.try_lock().is_ok();
    }
}

fn open(dir: &Path) -> Connection {
    let database = Connection::open(dir.join("fenced.db")).expect("a database");
    database.busy_timeout(DEADLINE).expect("set");
    database.pragma_update(None, "synchronous", "OFF").expect("set");
    database
}

struct Run {
    candidates: Vec<Process>,
    /// For each candidate, a proxy for each node.
    proxies: Vec<Vec<Proxy>>,
    database: Connection,
    cluster: Cluster,
}

/// A running program.
#[derive(Clone, Copy)]
struct Holder {
    token: i64,
    candidate: usize,
    writer: Pid,
}

impl Run {
    async fn start(program: Program) -> Self {
        let mut cluster = Cluster::plan("fenced");
        let nodes = Serve::cluster(&program, cluster.dir(), 3);
        cluster.nodes = nodes.into_iter().map(Node::new).collect();
        cluster.launch(&[]).await;
        let database = open(cluster.dir());
        database.execute_batch(SCHEMA).expect("created");
        let mut run = Self { candidates: Vec::new(), proxies: Vec::new(), database, cluster };
        for candidate in 0..3 {
            let mut proxies = Vec::new();
            for port in run.cluster.client_ports() {
                proxies.push(Proxy::to(port).await);
            }
            run.proxies.push(proxies);
            run.candidates.push(run.spawn(candidate));
        }
        run
    }

    fn spawn(&self, candidate: usize) -> Process {
        let endpoints = self.proxies[candidate].iter().map(|proxy| proxy.address().to_string());
        let mut command = kit::command();
        command.args(["elect", "e", "--ttl=3", "--grace=0.2", "--endpoints"]);
        command.arg(endpoints.collect::<Vec<_>>().join(","));
        command.args(["--", "sh", "-c", WRITER]).arg(std::env::current_exe().expect("a path"));
        command.current_dir(self.cluster.dir()).env(CANDIDATE, candidate.to_string());
        Process::spawn_logging(&mut command, &self.cluster.dir().join("candidates.log"))
    }

    async fn fail_candidates(&mut self) {
        for signal in [Signal::TERM, Signal::KILL] {
            let holder = self.holder_after(0).await;
            self.candidates[holder.candidate].signal(signal);
            code(&mut self.candidates[holder.candidate]);
            self.holder_after(holder.token).await;
            self.check(&format!("{signal:?}"));
        }

        let holder = self.holder_after(0).await;
        self.candidates[holder.candidate].signal(Signal::STOP);
        self.holder_after(holder.token).await;
        self.check("a frozen candidate");
        self.candidates[holder.candidate].signal(Signal::CONT);

        // On a busy machine, the holder may lose its lease just before it is frozen.
        while !self.freeze_everything().await {}
    }

    /// Freezes a holder with its watchdog and its writer, and lets the writer continue first.
    /// Returns false if the writer had ended already.
    async fn freeze_everything(&mut self) -> bool {
        let holder = self.holder_after(0).await;
        let candidate = &self.candidates[holder.candidate];
        let watchdog = watchdog_of(candidate);
        // A writer that is frozen within a transaction would block its successor.
        self.database.execute_batch("BEGIN IMMEDIATE").expect("locked");
        candidate.signal(Signal::STOP);
        signal(watchdog, Signal::STOP);
        signal(Some(holder.writer), Signal::STOP);
        eventually("the writer is frozen", async || !is_running(holder.writer)).await;
        self.database.execute_batch("COMMIT").expect("unlocked");

        let successor = self.holder_after(holder.token).await;
        signal(Some(holder.writer), Signal::CONT);
        let is_stale = || self.count(&format!("token = {} AND {REFUSED}", holder.token)) > 0;
        let has_written = async || is_stale() || !is_running(holder.writer);
        eventually("the former holder writes", has_written).await;
        let has_overlapped = is_stale() && self.count("NOT is_alone") > 0;
        // The watchdog ends the writer without the candidate.
        signal(watchdog, Signal::CONT);
        eventually("the writer has ended", async || !exists(holder.writer)).await;
        self.candidates[holder.candidate].signal(Signal::CONT);

        let is_alone =
            async || self.count(&format!("is_alone AND token >= {}", successor.token)) > 0;
        eventually("the successor is alone", is_alone).await;
        let excused = format!(
            "DELETE FROM attempts WHERE token = {} AND {REFUSED};
             UPDATE attempts SET is_alone = 1 WHERE token >= {}",
            holder.token, successor.token
        );
        self.database.execute_batch(&excused).expect("updated");
        self.check("a frozen holder");
        has_overlapped
    }

    async fn fail_network_and_store(&mut self) {
        // Without its watchdog, the candidate must stop the program in time.
        for freezes_watchdog in [false, true] {
            let holder = self.holder_after(0).await;
            let watchdog = watchdog_of(&self.candidates[holder.candidate]);
            signal(watchdog.filter(|_| freezes_watchdog), Signal::STOP);
            self.proxies[holder.candidate].iter().for_each(Proxy::hold);
            self.holder_after(holder.token).await;
            self.check("a partition");
            self.proxies[holder.candidate].iter().for_each(Proxy::open);
            signal(watchdog, Signal::CONT);
        }

        let leader = self.cluster.leader().await;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        self.cluster.nodes[leader].kill();
        let next = self.cluster.leader_among(&others).await;
        // The program may have survived that. It cannot survive the loss of the majority.
        let holder = self.holder_after(0).await;
        self.cluster.nodes[next].pause();
        eventually("the writer has ended", async || !exists(holder.writer)).await;
        self.cluster.nodes[leader].start();
        self.holder_after(holder.token).await;
        self.check("two failovers");
        self.cluster.nodes[next].resume();
    }

    /// Waits for a new write with a token above `token`. Restarts the candidates that have ended.
    async fn holder_after(&mut self, token: i64) -> Holder {
        let before = self.count(&format!("token > {token}"));
        until("a program writes", async || {
            for candidate in 0..self.candidates.len() {
                if self.candidates[candidate].status().is_some() {
                    self.candidates[candidate] = self.spawn(candidate);
                }
            }
            let last = "SELECT token, candidate, pid FROM attempts ORDER BY token DESC LIMIT 1";
            let is_new = self.count(&format!("token > {token}")) > before;
            let row = self.database.query_one(last, [], |row| row.try_into()).optional();
            let (token, candidate, pid) = row.expect("read").filter(|_| is_new)?;
            Some(Holder { token, candidate, writer: Pid::from_raw(pid)? })
        })
        .await
    }

    fn count(&self, condition: &str) -> i64 {
        let count = format!("SELECT count(*) FROM attempts WHERE {condition}");
        self.database.query_one(&count, [], |row| row.get(0)).expect("counted")
    }

    /// Asserts that no programs have overlapped, and that each had a larger token than those
    /// before.
    fn check(&self, fault: &str) {
        let log = std::fs::read_to_string(self.cluster.dir().join("candidates.log"));
        let log = log.expect("a log");
        assert_eq!(self.count("NOT is_alone"), 0, "programs overlap after {fault}:\n{log}");
        assert_eq!(self.count(REFUSED), 0, "a smaller token writes after {fault}:\n{log}");
        let shared =
            "token IN (SELECT token FROM attempts GROUP BY token HAVING min(pid) < max(pid))";
        assert_eq!(self.count(shared), 0, "two programs have one token after {fault}:\n{log}");
    }
}

fn signal(process: Option<Pid>, signal: Signal) {
    // Ignore the error: the process has ended.
    let _ = process.map(|pid| kill_process(pid, signal));
}

/// Returns false if all threads of a process are stopped or have ended.
fn is_running(pid: Pid) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut states = threads.filter_map(|it| std::fs::read_to_string(it.path().join("stat")).ok());
    states.any(|stat| !stat.contains(") T ") && !stat.contains(") Z "))
}
