//! Runs real programs under `flock` and under `kontiki lock`, and compares what happens.

use std::time::Duration;

use kontiki_harness::{Process, command};

use super::terminal::Terminal;
use super::{LONG, Stage};
use crate::kit::{BINARY, eventually};

const ASK: &str = r#"bash -c 'read -r answer; echo "$answer" >result'"#;
const DETACH: &str = r#"perl -MPOSIX -e 'exit if fork; setsid; sleep 1; `echo yes >result`'"#;

/// Commands that write `yes` to the file `result`. Their user keeps typing that word.
fn programs() -> Vec<String> {
    let unseal = "openssl enc -d -aes-128-cbc -pbkdf2 -in sealed -out result";
    vec![
        ASK.into(),
        ASK.replace("read", "read -t 100"),
        format!("timeout --foreground 100 {ASK}"),
        format!("$HOLD other $DASHES {ASK}"),
        "su root -c 'read -r answer; echo $answer >result'".into(),
        format!(
            "sh -c 'echo yes | openssl enc -aes-128-cbc -pbkdf2 -k yes >sealed; exec {unseal}'"
        ),
        "sh -c 'top -n 1 >/dev/null && echo yes >result'".into(),
        "sh -c 'stty -echo && stty echo && echo yes >result'".into(),
        "setsid sh -c 'sleep 1; echo yes >result'".into(),
        "setsid --fork sh -c 'sleep 1; echo yes >result'".into(),
        "perl -MPOSIX -e 'setsid > 0 and `echo yes >result`'".into(),
        DETACH.into(),
    ]
}

/// Returns the exit code of the program, and its result at the moment at which the lock is free again.
async fn outcome(stage: &Stage, hold: &str, program: &str, has_terminal: bool) -> String {
    let dashes = if hold == "flock" { "" } else { "--" };
    let caller = format!(
        "rm -f result; export TERM=vt100; HOLD='{hold}' DASHES={dashes}
         $HOLD first $DASHES {program}; echo $? >outcome
         $HOLD first $DASHES cat result >>outcome"
    );
    if has_terminal {
        let mut terminal = Terminal::start(stage, &caller, "");
        eventually(program, async || {
            terminal.press("yes\n");
            tokio::time::sleep(Duration::from_millis(100)).await;
            terminal.process.status().is_some()
        })
        .await;
    } else {
        let mut shell = stage.prepare(command("setsid"), &["--wait", "bash", "-c"]);
        shell.arg(format!("yes yes | {{ {caller}; }}"));
        Process::spawn_logging(&mut shell, &stage.path("log")).wait().expect(program);
    }
    stage.read("outcome")
}

#[tokio::test]
#[ignore = "slow"]
async fn lock_runs_what_flock_runs() {
    const SUCCESS: &str = "0\nyes\n";
    let stage = Stage::start().await;
    let lock = format!("{BINARY} lock {LONG} --grace=0.3");
    let mut compared = 0;
    for has_terminal in [true, false] {
        for program in programs() {
            // Only root is not asked for a password.
            if program.starts_with("su") && !rustix::process::geteuid().is_root() {
                kontiki_harness::skip("su needs root");
                continue;
            }
            if outcome(&stage, "flock", &program, has_terminal).await != SUCCESS {
                // Some programs need a terminal. With one, only a missing program fails.
                if has_terminal {
                    kontiki_harness::skip(format!("fails under flock too: {program}"));
                }
                continue;
            }
            let found = outcome(&stage, &lock, &program, has_terminal).await;
            assert_eq!(
                found,
                SUCCESS,
                "terminal: {has_terminal}; {program}\n{}",
                stage.read("log")
            );
            compared += 1;
        }
    }
    assert!(compared >= 15, "only {compared} programs work under flock");
}
