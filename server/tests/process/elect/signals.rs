//! Each signal reaches the program once, however it was sent.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use kontiki_client::proto::etcdserverpb::DeleteRangeRequest;
use kontiki_harness::proxy::Proxy;
use kontiki_harness::{Process, command};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::{LONG, Stage, children_of, code, exists, watchdog_of};
use crate::kit::{BINARY, Client, eventually, run_to_end};

/// Writes its process id and then each signal to `$0`, and ends when `$0.finish` exists.
const RECORDER: &str = r#"
    for signal in TERM HUP QUIT USR1 USR2 WINCH; do trap "echo $signal >>$0" $signal; done
    echo $$ >$0
    until [ -e $0.finish ]; do sleep 0.02; done"#;

/// The flags of `unshare` that make its program process 1.
pub(super) const NAMESPACE: [&str; 5] =
    ["--user", "--map-root-user", "--pid", "--kill-child", "--mount-proc"];

pub(super) fn has_pid_namespaces() -> bool {
    let works = command("unshare")
        .args(NAMESPACE)
        .arg("true")
        .status()
        .is_ok_and(|status| status.success());
    if !works {
        kontiki_harness::skip("cannot create a PID namespace");
    }
    works
}

/// The recipients of a signal.
#[derive(Clone, Copy, Debug)]
enum To {
    Candidate,
    Group,
    /// All processes, the main one first, as systemd signals them.
    All,
}

fn send(candidate: &Process, program: Pid, to: To, signal: Signal) {
    let main = Pid::from_child(&candidate.child);
    let sent = match to {
        To::Candidate => kill_process(main, signal),
        To::Group => kill_process_group(main, signal),
        To::All => [vec![main], children_of(candidate), vec![program]]
            .concat()
            .into_iter()
            .try_for_each(|pid| kill_process(pid, signal)),
    };
    sent.expect("sent");
}

#[tokio::test]
async fn a_signal_reaches_the_program_once() {
    let stage = Stage::start().await;
    let check = async |to: To| {
        let name = format!("{to:?}");
        let mut candidate = stage.spawn(&["elect", &name, LONG], &RECORDER.replace("$0", &name));
        let program = stage.pid(&name).await;
        let signals = [Signal::USR1, Signal::USR2, Signal::QUIT, Signal::WINCH, Signal::TERM];
        for (sent, signal) in signals.into_iter().enumerate() {
            send(&candidate, program, to, signal);
            stage.line(&name, sent + 2).await;
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        std::fs::write(stage.path(&format!("{name}.finish")), "").expect("written");
        assert_eq!(code(&mut candidate), Some(0));
        let got: Vec<_> = stage.read(&name).lines().skip(1).map(str::to_owned).collect();
        assert_eq!(got, ["USR1", "USR2", "QUIT", "WINCH", "TERM"], "{to:?}");
    };
    tokio::join!(check(To::Candidate), check(To::Group), check(To::All));
}

#[tokio::test]
async fn a_job_gets_sigterm_once_whether_or_not_its_wrapper_passes_it_on() {
    // A shell would run its trap only once for two signals in a row.
    let job = r#"
        open my $out, ">>", $ARGV[0]; $out->autoflush;
        $SIG{TERM} = sub { print $out "TERM\n" };
        print $out "started\n";
        select undef, undef, undef, 0.02 until -e "$ARGV[0].finish";"#;
    let stage = Stage::start().await;
    std::fs::write(stage.path("job"), job).expect("written");
    let mut wrappers = vec![
        "trap 'kill $!' TERM; JOB & wait; wait",
        "trap 'kill $!' TERM; JOB & wait",
        "trap 'kill $!' TERM; timeout --foreground 600 JOB & wait; wait",
        "trap : TERM; JOB & wait; wait",
        "trap : TERM; JOB; true",
    ];
    if command("runuser").args(["-u", "root", "true"]).status().is_ok_and(|status| status.success())
    {
        wrappers.push("exec runuser -u root -- JOB");
    }
    for (number, wrapper) in wrappers.into_iter().enumerate() {
        let file = format!("signals{number}");
        let mut candidate =
            stage.spawn(&["lock", "e", LONG], &wrapper.replace("JOB", &format!("perl job {file}")));
        stage.line(&file, 1).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        candidate.signal(Signal::TERM);
        stage.line(&file, 2).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        std::fs::write(stage.path(&format!("{file}.finish")), "").expect("written");
        candidate.wait().expect("it ends");
        assert_eq!(stage.read(&file), "started\nTERM\n", "{wrapper}");
    }
}

#[tokio::test]
async fn a_program_that_dies_of_the_stop_decides_the_exit() {
    let stage = Stage::start().await;
    for (mode, signal, to, expected) in [
        ("elect", Signal::TERM, To::All, Ok(0)),
        ("elect", Signal::HUP, To::Group, Ok(0)),
        ("lock", Signal::TERM, To::All, Ok(143)),
        ("lock", Signal::USR1, To::Candidate, Ok(138)),
        ("elect", Signal::INT, To::Candidate, Err(2)),
        ("lock", Signal::INT, To::All, Err(2)),
    ] {
        let file = format!("{mode}{}", signal.as_raw());
        let mut candidate =
            stage.spawn(&[mode, "e", LONG], &format!("echo $$ >{file}; exec sleep 600"));
        send(&candidate, stage.pid(&file).await, to, signal);
        let status = candidate.wait().expect("it ends");
        assert_eq!(status.code().ok_or(status.signal()), expected.map_err(Some), "{file}");
        assert!(stage.queue("e").is_empty());
    }
}

#[tokio::test]
async fn a_waiting_candidate_ignores_sigusr1_and_ends_of_sigquit() {
    let stage = Stage::start().await;
    let _holder = stage.spawn(&["lock", "e", LONG, "--id=a"], "exec sleep 600");
    stage.wait_for_queue("e", &["a"]).await;
    let mut waiter = stage.spawn(&["lock", "e", LONG, "--id=b"], "true");
    stage.wait_for_queue("e", &["a", "b"]).await;
    waiter.signal(Signal::USR1);
    stage.wait_for_queue("e", &["a", "b"]).await;
    waiter.signal(Signal::QUIT);
    assert_eq!(code(&mut waiter), Some(131));
    assert_eq!(stage.queue("e").len(), 1);
}

#[tokio::test]
async fn a_child_finishes_the_output_of_the_program() {
    let stage = Stage::start().await;
    let script = "mkfifo pipe; (cat; sleep 0.2; echo end) <pipe >output & echo text >pipe";
    assert_eq!(code(&mut stage.spawn(&["lock", "e", LONG], script)), Some(0));
    assert_eq!(stage.read("output"), "text\nend\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn a_program_that_signals_its_group_runs_again_after_an_outage() {
    let stage = Stage::start().await;
    let proxy = Proxy::to(stage.node.serve.client_port).await;
    let endpoints = format!("--endpoints={}", proxy.address());
    let script = "trap 'trap - TERM; kill 0' TERM; echo $$ >>program; sleep 600 & wait";
    let _candidate = stage.spawn(&["elect", "e", "--ttl=3", &endpoints], script);
    let program = stage.pid("program").await;
    proxy.cut();
    eventually("the program has ended", async || !exists(program)).await;
    proxy.open();
    stage.line("program", 2).await;
}

#[tokio::test]
async fn a_blocked_standard_error_does_not_block_the_candidate() {
    let stage = Stage::start().await;
    let (_reader, writer) = std::io::pipe().expect("a pipe");
    let script = "cat /dev/zero >&2 & sleep 0.2; echo $KONTIKI_FENCING_KEY >>program; wait";
    let mut elect = stage.command(&["elect", "e", LONG, "--", "sh", "-c", script]);
    let _candidate = Process::spawn(elect.stderr(writer));
    let key = stage.line("program", 1).await;
    let client = Client::new(stage.node.serve.client_port).0;
    client.delete(DeleteRangeRequest::key(key)).await.expect("deleted");
    stage.line("program", 2).await;
}

#[tokio::test]
async fn process_1_reaps_orphans_and_passes_sigquit_on() {
    if !has_pid_namespaces() {
        return;
    }
    let stage = Stage::start().await;
    // The orphan of a health check becomes a child of process 1, as this one is.
    let init = r#"until [ -e check ]; do sleep 0.02; done & exec "$@""#;
    let script = "trap 'exit 3' QUIT; echo >program; while :; do sleep 0.02; done";
    let mut unshare = stage.prepare(command("unshare"), &NAMESPACE);
    unshare.args(["sh", "-c", init, "sh", BINARY, "elect", "e", LONG, "--", "sh", "-c", script]);
    let mut unshare = Process::spawn_logging(&mut unshare, &stage.path("log"));
    stage.line("program", 1).await;
    let candidate = watchdog_of(&unshare).expect("a child");
    let children = format!("/proc/{candidate}/task/{candidate}/children");
    let count = || std::fs::read_to_string(&children).expect("a list").split_whitespace().count();
    assert_eq!(count(), 3);
    run_to_end(&mut stage.prepare(command("touch"), &["check"])).succeeded();
    eventually("the orphan is reaped", async || count() == 2).await;
    kill_process(candidate, Signal::QUIT).expect("sent");
    assert_eq!(code(&mut unshare), Some(3));
}
