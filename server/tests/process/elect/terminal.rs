//! A program on a terminal: input, Ctrl-C and Ctrl-Z.

use std::io::Write;
use std::process::{ChildStdin, Stdio};
use std::time::Duration;

use kontiki_harness::{Process, command};
use rustix::process::{Signal, kill_process};

use super::signals::{NAMESPACE, has_pid_namespaces};
use super::{LONG, Stage, code};
use crate::kit::{BINARY, eventually};

/// A script of bash on a terminal of its own. It calls `program.sh` as `$LOCK`.
pub(super) struct Terminal {
    pub(super) process: Process,
    keys: ChildStdin,
}

impl Terminal {
    pub(super) fn start(stage: &Stage, caller: &str, program: &str) -> Self {
        std::fs::write(stage.path("caller.sh"), caller).expect("written");
        std::fs::write(stage.path("program.sh"), program).expect("written");
        // A test run in the background of a script ignores SIGINT, and bash would inherit that.
        let shell = "exec env --default-signal bash caller.sh";
        let mut script = stage.prepare(command("script"), &["-qec", shell, "/dev/null"]);
        script.env("LOCK", format!("{BINARY} lock e {LONG} -- sh program.sh"));
        script.env("SHELL", "/bin/sh").stdin(Stdio::piped());
        let mut process = Process::spawn_logging(&mut script, &stage.path("log"));
        let keys = process.child.stdin.take().expect("a pipe");
        Self { process, keys }
    }

    pub(super) fn press(&mut self, keys: &str) {
        drop(self.keys.write_all(keys.as_bytes())); // Ignore the error: the script has ended.
    }
}

/// Programs that note their start in `program`. The second reads the terminal.
const BEGINNINGS: [&str; 2] = ["echo $$ >program", "read -r line; echo $$ >program"];

#[tokio::test]
async fn the_program_reads_the_terminal_and_then_its_caller_does() {
    let stage = Stage::start().await;
    let caller = r#"$LOCK; read -r line; echo "$line" >>lines"#;
    let mut terminal =
        Terminal::start(&stage, caller, r#"read -r line </dev/tty; echo "$line" >lines"#);
    terminal.press("first\nsecond\n");
    assert_eq!(code(&mut terminal.process), Some(0));
    assert_eq!(stage.read("lines"), "first\nsecond\n");
}

#[tokio::test]
async fn ctrl_c_ends_the_calling_script_unless_the_program_handles_it() {
    let handler = "trap 'sleep 0.3; exit 3' INT";
    for (beginning, trap, next) in BEGINNINGS
        .into_iter()
        .flat_map(|beginning| [(beginning, ":", ""), (beginning, handler, "3\n")])
    {
        let stage = Stage::start().await;
        let program = format!("{trap}; {beginning}; while :; do sleep 0.02; done");
        let mut terminal = Terminal::start(&stage, "$LOCK; echo $? >next", &program);
        terminal.press("\n");
        stage.line("program", 1).await;
        terminal.press("\x03");
        terminal.process.wait().expect("it ends");
        assert_eq!(stage.read("next"), next, "{program}");
        assert!(stage.queue("e").is_empty());
    }
}

#[tokio::test]
async fn a_program_gets_ctrl_c_once_and_may_survive_it() {
    check_ctrl_c(Duration::ZERO).await;
}

#[tokio::test]
async fn a_program_gets_ctrl_c_once_although_the_watchdog_is_late() {
    check_ctrl_c(Duration::from_millis(900)).await;
}

/// The watchdog stands still from the start of the program until `delay` after the key.
async fn check_ctrl_c(delay: Duration) {
    let pause = if delay.is_zero() { ":" } else { "kill -STOP $PPID" };
    let program = "trap 'echo >>keys' INT; echo >program
        until [ -e keys ]; do sleep 0.02; done; sleep 2; exit 4";
    let check = async |wrapper: &str, grace_s: f64| {
        let stage = Stage::start().await;
        let first =
            format!("{pause}; echo $PPID >watchdog; echo $$ >first; exec {wrapper} sh program.sh");
        let caller = format!("exec {BINARY} lock e {LONG} --grace={grace_s} -- sh -c '{first}'");
        let mut terminal = Terminal::start(&stage, &caller, program);
        stage.line("program", 1).await;
        let status = format!("/proc/{}/status", stage.pid("first").await);
        eventually("the key cannot end the launcher", async || {
            let status = std::fs::read_to_string(&status).unwrap_or_default();
            !status.contains("Name:\tsetsid") || status.contains("State:\tZ")
        })
        .await;
        terminal.press("\x03");
        tokio::time::sleep(delay).await;
        kill_process(stage.pid("watchdog").await, Signal::CONT).expect("sent");
        let outcome = (code(&mut terminal.process), stage.read("keys"));
        assert_eq!(outcome, (Some(4), "\n".into()), "{wrapper}");
    };
    check("", 0.1).await;
    // `setsid` leaves the group that the terminal signals.
    check("setsid", 0.1).await;
    check("setsid --fork", 0.9).await;
}

#[tokio::test]
async fn ctrl_z_suspends_the_program_until_its_job_is_continued() {
    for beginning in BEGINNINGS {
        let stage = Stage::start().await;
        let caller = "set -m; $LOCK; echo >suspended; read -r line; fg";
        let program =
            format!("mkfifo pipe; {beginning}; read -r line <pipe; read -r line; exit $line");
        let mut terminal = Terminal::start(&stage, caller, &program);
        if beginning.starts_with("read") {
            terminal.press("\n");
        }
        let status = format!("/proc/{}/status", stage.pid("program").await);
        terminal.press("\x1a");
        stage.line("suspended", 1).await;
        let is_suspended =
            async || std::fs::read_to_string(&status).expect("it exists").contains("State:\tT");
        eventually("the program is suspended", is_suspended).await;
        terminal.press("\n5\n");
        eventually("the program continues", async || !is_suspended().await).await;
        std::fs::write(stage.path("pipe"), "\n").expect("written");
        assert_eq!(code(&mut terminal.process), Some(5), "{beginning}");
    }
}

#[tokio::test]
async fn a_pager_shares_the_terminal_with_the_program() {
    let stage = Stage::start().await;
    let pager = r#"read -r line; read -r key </dev/tty; echo "$line $key" >pager"#;
    let caller = format!("set -m; $LOCK | sh -c '{pager}'");
    let program = "read -r line; echo $line; until [ -e pager ]; do sleep 0.02; done";
    let mut terminal = Terminal::start(&stage, &caller, program);
    terminal.press("yes\nq\n");
    assert_eq!(code(&mut terminal.process), Some(0));
    assert_eq!(stage.read("pager"), "yes q\n");
}

#[tokio::test]
async fn a_signal_to_the_job_reaches_the_program_once_and_its_own_signal_stops_nothing() {
    let stage = Stage::start().await;
    let caller = format!("set -m; {BINARY} lock e {LONG} --grace=0.1 -- sh program.sh; exit $?");
    let mut terminal = Terminal::start(&stage, &caller, "trap '' TERM; kill 0; sleep 1; exit 4");
    assert_eq!(code(&mut terminal.process), Some(4));

    let caller = "set -m; $LOCK & read -r line; kill %1; wait %1";
    let program =
        "trap 'echo >>terms' TERM; echo >program; until [ -e finish ]; do sleep 0.02; done";
    let mut terminal = Terminal::start(&stage, caller, program);
    stage.line("program", 1).await;
    terminal.press("\n");
    stage.line("terms", 1).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    std::fs::write(stage.path("finish"), "").expect("written");
    assert_eq!((code(&mut terminal.process), stage.read("terms")), (Some(0), "\n".into()));
}

#[tokio::test]
async fn a_program_that_kills_its_group_at_once_has_failed() {
    let stage = Stage::start().await;
    let caller = format!("exec {BINARY} elect e {LONG} -- sh program.sh");
    // The signal races with the report of the start.
    for _ in 0..10 {
        let mut terminal = Terminal::start(&stage, &caller, "kill 0");
        assert_eq!(code(&mut terminal.process), Some(143));
    }
}

#[tokio::test]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn process_1_loses_its_lease_after_ctrl_z() {
    if !has_pid_namespaces() {
        return;
    }
    let stage = Stage::start().await;
    let lock = format!("unshare {} {BINARY} lock e --ttl=3 -- sh program.sh", NAMESPACE.join(" "));
    let caller = format!("set -m; {lock}; read -r line; fg");
    let mut terminal = Terminal::start(&stage, &caller, "echo >program; exec sleep 600");
    stage.line("program", 1).await;
    terminal.press("\x1a");
    stage.wait_for_queue("e", &[]).await;
    terminal.press("\n");
    assert_eq!(code(&mut terminal.process), Some(75));
}
