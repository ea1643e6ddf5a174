//! Programs that a `/proc` with `hidepid` hides from their own user. A file that the user cannot read has
//! that effect, as a file capability does.

use kontiki_harness::{Process, command, run_to_end, skip};
use rustix::process::Signal;

use super::{LONG, Stage, code, exists};
use crate::kit::namespace::run;
use crate::kit::{BINARY, eventually};

/// Runs `kontiki` as a user without rights. That user may have no access to the directory of the build.
const WRAPPER: &str = r#"
    chmod 777 .; install -m 111 /bin/sh hidden-sh; touch kontiki
    mount --bind "$0" kontiki; mount -t proc -o "hidepid=$HIDEPID" proc /proc
    exec $NAMESPACE setpriv --reuid 65534 --regid 65534 --clear-groups ./kontiki "$@""#;

/// Notes its signals in the file `$1`, and runs until the directory is removed.
const STUBBORN: &str = r#"
    trap "echo term >>$1" TERM; trap "echo usr1 >>$1" USR1
    echo $$ >$1
    while [ -e $1 ]; do sleep 0.05; done"#;

fn spawn(stage: &Stage, hidepid: &str, grace: &str, script: &str) -> Option<Process> {
    let mount = ["--mount", "mount", "-t", "proc", "-o", "hidepid=invisible", "proc", "/proc"];
    run("unshare", &mount).map_err(skip).ok()?;
    let mut command = stage.prepare(command("unshare"), &["--mount", "sh", "-ec", WRAPPER, BINARY]);
    command.args(["lock", "e", LONG, grace, "--", "./hidden-sh", "-c", script]);
    command.env("HIDEPID", hidepid).env("STUBBORN", STUBBORN);
    Some(Process::spawn_logging(&mut command, &stage.path("log")))
}

#[tokio::test]
async fn a_hidden_program_gets_its_signals_and_ends_with_its_children() {
    for hidepid in ["invisible", "noaccess"] {
        let stage = Stage::start().await;
        let script = r#"
            sh -c "$STUBBORN" sh visible & ./hidden-sh -c "$STUBBORN" sh child &
            set program; eval "$STUBBORN""#;
        let Some(candidate) = spawn(&stage, hidepid, "--grace=600", script) else { return };
        let processes =
            [stage.pid("program").await, stage.pid("child").await, stage.pid("visible").await];
        candidate.signal(Signal::USR1);
        assert_eq!(stage.line("program", 2).await, "usr1");
        candidate.signal(Signal::TERM);
        assert_eq!(stage.line("program", 3).await, "term");
        assert_eq!(stage.line("visible", 2).await, "term");
        candidate.signal(Signal::KILL);
        eventually("all processes have ended", async || !processes.into_iter().any(exists)).await;
    }
}

#[tokio::test]
async fn a_hidden_daemon_counts_as_the_program() {
    let stage = Stage::start().await;
    let script =
        r#"setsid ./hidden-sh -c "$STUBBORN" sh daemon & until [ -s daemon ]; do sleep 0.02; done"#;
    let Some(mut candidate) = spawn(&stage, "invisible", "--grace=0.1", script) else { return };
    let daemon = stage.pid("daemon").await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert!(exists(daemon) && stage.read("log").is_empty(), "{}", stage.read("log"));
    candidate.signal(Signal::TERM);
    assert_eq!(code(&mut candidate), Some(137));
    assert!(!exists(daemon));
}

#[tokio::test]
async fn a_proc_of_another_namespace_is_refused_only_if_it_hides_processes() {
    let mount = [
        "--mount",
        "--pid",
        "--fork",
        "mount",
        "-t",
        "proc",
        "-o",
        "hidepid=invisible",
        "proc",
        "/proc",
    ];
    let Ok(_) = run("unshare", &mount).map_err(skip) else { return };
    for hidepid in ["off", "invisible", "noaccess"] {
        let stage = Stage::start().await;
        let mut command =
            stage.prepare(command("unshare"), &["--mount", "sh", "-ec", WRAPPER, BINARY]);
        command.args(["lock", "e", "--", "touch", "ran"]);
        let ran =
            run_to_end(command.env("HIDEPID", hidepid).env("NAMESPACE", "unshare --pid --fork"));
        assert_eq!(stage.path("ran").exists(), hidepid == "off", "{ran:?}");
        assert_eq!(ran.stderr.contains("mount a new /proc"), hidepid != "off", "{ran:?}");
    }
}
