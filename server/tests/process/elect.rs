//! The commands `kontiki elect` and `kontiki lock`, with scripts of the shell as their programs.
//!
//! Unless a test needs an expiry, the lease and the grace last longer than the test can wait. So
//! whatever it sees has happened at once.
#![cfg(target_os = "linux")]

mod fenced;
mod hidden;
mod invocation;
mod lock;
mod programs;
mod signals;
mod terminal;

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};
use std::time::Duration;

use kontiki_client::proto::etcdserverpb::DeleteRangeRequest;
use kontiki_harness::Process;
use kontiki_harness::proxy::Proxy;
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT};
use tempfile::TempDir;

use crate::kit::{self, Client, Node, eventually, run_to_end, until, web};
use crate::refusals::{single_node, start_with_key};

const LONG: &str = "--ttl=3600";

/// Starts a daemon that ignores SIGTERM: a grandchild in a session of its own, whose parent has
/// ended.
const DAEMON: &str = r#"
    rm -f daemon
    (setsid sh -c 'trap "" TERM; echo $$ >daemon; exec sleep 600' &)
    until [ -s daemon ]; do sleep 0.02; done
"#;

/// A single node, and the working directory of its candidates.
struct Stage {
    node: Node,
    dir: TempDir,
}

/// Under `nohup`, or in the background of a script, this process ignores some signals, and its children would
/// inherit that. They do not inherit a handler, so one that does nothing takes its place.
fn stop_passing_on_ignored_signals() {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has this file");
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).expect("a mask");
    let mask = u64::from_str_radix(mask.trim(), 16).expect("a number");
    for signal in
        [SIGHUP, SIGINT, SIGQUIT].into_iter().filter(|signal| mask >> (signal - 1) & 1 == 1)
    {
        signal_hook::flag::register(signal, Arc::new(AtomicBool::new(false))).expect("a handler");
    }
}

impl Stage {
    async fn start() -> Self {
        static RESET: Once = Once::new();
        RESET.call_once(stop_passing_on_ignored_signals);
        let dir = tempfile::tempdir().expect("a directory");
        Self { node: start_with_key(single_node(&dir, "node")).await, dir }
    }

    /// Returns the command `kontiki ARGS` for this node.
    fn command(&self, args: &[&str]) -> Command {
        self.prepare(kit::command(), args)
    }

    fn prepare(&self, mut command: Command, args: &[&str]) -> Command {
        command.args(args).current_dir(&self.dir);
        command.env("KONTIKI_ENDPOINTS", self.node.serve.endpoint());
        command
    }

    /// Starts `kontiki ARGS -- sh -c SCRIPT` in a process group of its own, with the output in
    /// `log`.
    fn spawn(&self, args: &[&str], script: &str) -> Process {
        let mut command = self.command(args);
        command.args(["--", "sh", "-c", script]).process_group(0);
        Process::spawn_logging(&mut command, &self.path("log"))
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.path(file)).unwrap_or_default()
    }

    /// Waits until a file has this many lines, and returns the last of them.
    async fn line(&self, file: &str, number: usize) -> String {
        let line = async || self.read(file).lines().nth(number - 1).map(str::to_owned);
        until(&format!("{file} has {number} lines"), line).await
    }

    async fn pid(&self, file: &str) -> Pid {
        Pid::from_raw(self.line(file, 1).await.parse().expect("a number")).expect("a process id")
    }

    /// Returns the cells of each row that `kontiki elect NAME` shows.
    fn queue(&self, name: &str) -> Vec<Vec<String>> {
        let table = run_to_end(&mut self.command(&["elect", name])).succeeded();
        let cells = |row: &str| row.split('|').skip(1).map(|it| it.trim().to_owned()).collect();
        table.lines().filter(|line| line.starts_with('|')).skip(1).map(cells).collect()
    }

    async fn wait_for_queue(&self, name: &str, ids: &[&str]) {
        let has_ids = async || self.queue(name).iter().map(|row| &row[1]).eq(ids);
        eventually(&format!("the queue is {ids:?}"), has_ids).await;
    }
}

fn code(process: &mut Process) -> Option<i32> {
    process.wait().expect("the process ends").code()
}

fn exists(pid: Pid) -> bool {
    test_kill_process(pid).is_ok()
}

/// Returns the youngest child of a candidate.
fn watchdog_of(candidate: &Process) -> Option<Pid> {
    children_of(candidate).pop()
}

fn children_of(parent: &Process) -> Vec<Pid> {
    let id = parent.child.id();
    let children =
        std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
    children.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
}

#[tokio::test]
async fn sigterm_passes_the_leadership_when_the_last_process_has_ended() {
    let stage = Stage::start().await;
    let slow_child = r#"
        trap 'echo term >>child; until [ -e finish ]; do sleep 0.02; done; exit' TERM
        echo $KONTIKI_FENCING_TOKEN $KONTIKI_FENCING_KEY >child
        while :; do sleep 0.02; done"#;
    std::fs::write(stage.path("child.sh"), slow_child).expect("written");
    let mut first = stage.spawn(&["elect", "e", LONG, "--id=a"], "setsid sh child.sh & wait");
    let fence = stage.line("child", 1).await;
    let port = kit::ports(1)[0];
    let metrics = format!("--listen-metrics=127.0.0.1:{port}");
    let script = "echo $KONTIKI_FENCING_TOKEN >second; exec sleep 600";
    let _second = stage.spawn(&["elect", "e", LONG, "--id=b", &metrics], script);
    stage.wait_for_queue("e", &["a", "b"]).await;
    let mut third = stage.spawn(&["lock", "e", LONG, "--id=c\x1b"], "echo >third");
    stage.wait_for_queue("e", &["a", "b", r"c\u{1b}"]).await;
    let queue = stage.queue("e");
    assert_eq!(queue.iter().map(|row| &row[0]).collect::<Vec<_>>(), ["holds", "waits", "waits"]);
    assert_eq!(fence, format!("{} {}", queue[0][2], queue[0][3]));
    let shows = async |leader: &str, leads: u8| {
        let page = web::get(port, "/metrics").expect("a page").1;
        page.contains(&format!(r#"leader_info{{kind="election",leader="{leader}",name="e"}} 1"#))
            && page.contains(&format!(r#"is_leader{{kind="election",name="e"}} {leads}"#))
    };
    eventually("the metrics name the leader", async || shows("a", 0).await).await;

    third.signal(Signal::INT);
    assert_eq!(third.wait().expect("it ends").signal(), Some(Signal::INT.as_raw()));
    first.signal(Signal::TERM);
    assert_eq!(stage.line("child", 2).await, "term");
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(stage.queue("e"), queue[..2], "a child is still running");
    std::fs::write(stage.path("finish"), "").expect("written");
    assert_eq!(stage.line("second", 1).await, queue[1][2]);
    assert!(shows("b", 1).await);
    assert_eq!(code(&mut first), Some(0));
    assert_eq!(stage.read("child").matches("term").count(), 1);
    assert_eq!(stage.read("third"), "");
}

#[tokio::test]
async fn the_end_of_the_program_kills_its_daemon_and_releases_the_name() {
    let stage = Stage::start().await;
    for (mode, expected) in [("elect", 7), ("lock", 0)] {
        let script = format!("{DAEMON} exit {expected}");
        let mut candidate = stage.spawn(&[mode, "e", LONG, "--grace=0.1"], &script);
        assert_eq!(code(&mut candidate), Some(expected));
        assert!(!exists(stage.pid("daemon").await));
        assert_eq!(run_to_end(&mut stage.command(&[mode, "e"])).succeeded(), "e has no holder\n");
    }
}

#[tokio::test]
async fn nothing_outlives_a_killed_candidate_or_its_process_group() {
    let stage = Stage::start().await;
    for (name, kill) in [("one", kill_process as fn(_, _) -> _), ("group", kill_process_group)] {
        let script = format!("{DAEMON} trap '' TERM; echo $$ >{name}; exec sleep 600");
        let candidate = stage.spawn(&["elect", name, LONG], &script);
        let processes = [stage.pid(name).await, stage.pid("daemon").await];
        let group = Pid::from_child(&candidate.child);
        kill(group, Signal::KILL).expect("killed");
        eventually("all processes have ended", async || !processes.into_iter().any(exists)).await;
    }
}

#[tokio::test]
async fn the_candidate_replaces_a_killed_watchdog_and_spares_older_children() {
    let stage = Stage::start().await;
    let script = format!("{DAEMON} echo $$ >program; exec sleep 600");
    let wrapper = r#"sleep 600 & echo $! >older; exec "$@""#;
    let args = ["-c", wrapper, "sh", kit::BINARY, "lock", "e", LONG, "--", "sh", "-c", &script];
    let mut command = stage.prepare(kontiki_harness::command("sh"), &args);
    let mut candidate = Process::spawn_logging(&mut command, &stage.path("log"));
    let processes = [stage.pid("program").await, stage.pid("daemon").await];
    kill_process(watchdog_of(&candidate).expect("a watchdog"), Signal::KILL).expect("killed");
    assert_eq!(code(&mut candidate), Some(1));
    assert!(stage.read("log").contains("the watchdog has failed"));
    assert!(!processes.into_iter().any(exists));
    assert!(stage.queue("e").is_empty());
    kill_process(stage.pid("older").await, Signal::KILL).expect("it is still running");
}

#[tokio::test]
async fn a_removed_key_kills_the_program_and_only_elect_runs_it_again() {
    let stage = Stage::start().await;
    let client = Client::new(stage.node.serve.client_port).0;
    for mode in ["elect", "lock"] {
        let script = format!("{DAEMON} echo $KONTIKI_FENCING_TOKEN >>{mode}; exec sleep 600");
        let mut candidate = stage.spawn(&[mode, mode, LONG], &script);
        let token: u64 = stage.line(mode, 1).await.parse().expect("a token");
        let daemon = stage.pid("daemon").await;
        let key = stage.queue(mode)[0][3].clone();
        client.delete(DeleteRangeRequest::key(key)).await.expect("deleted");
        match mode {
            "elect" => assert!(stage.line(mode, 2).await.parse::<u64>().expect("a token") > token),
            _ => assert_eq!(code(&mut candidate), Some(75)),
        }
        assert!(!exists(daemon));
    }
    assert_eq!(stage.read("lock").lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn a_program_runs_while_renewals_succeed_and_then_gets_sigterm_and_sigkill() {
    let stage = Stage::start().await;
    let proxy = Proxy::to(stage.node.serve.client_port).await;
    let endpoints = format!("--endpoints={}", proxy.address());
    let script = "trap 'echo term >>program' TERM; echo $$ >program; while :; do sleep 0.02; done";
    let mut candidate = stage.spawn(&["lock", "e", "--ttl=6", &endpoints], script);
    let program = stage.pid("program").await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(stage.read("program").lines().count(), 1, "the first deadline was extended");
    proxy.cut();
    assert_eq!(code(&mut candidate), Some(75));
    assert!(!exists(program));
    assert_eq!(stage.read("program").lines().last(), Some("term"));
    assert!(stage.read("log").contains("lost e, because the lease was not renewed in time"));
}
