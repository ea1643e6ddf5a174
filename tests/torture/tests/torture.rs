//! Tests of the `kontiki-torture` command.
#![cfg(unix)]

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use kontiki_harness::{Process, Ran, poll, run_to_end, skip};
use rustix::process::{Pid, Signal};
use serde_json::Value;

fn command() -> Command {
    kontiki_harness::command(env!("CARGO_BIN_EXE_kontiki-torture"))
}

/// Runs the command, which has its own time limits, and returns its report.
fn json(args: &[&str]) -> Value {
    let output = command().args(args).arg("--json").output().expect("the binary runs");
    serde_json::from_str(&Ran::from(output).succeeded()).expect("it is JSON")
}

/// Runs at least one round of the schedule, and checks that it has injected each of `faults`.
///
/// A round has one kill, so the second kill ends the run after the same steps on every machine.
fn run_each_fault(faults: &str, args: &[&str]) -> Value {
    let report = json(&[&["--cycles=2", &format!("--faults={faults}")], args].concat());
    assert_eq!(report["found"], Value::Array(Vec::new()), "{report:#}");
    for fault in faults.split(',') {
        let row = &report["faults"][fault];
        match row["note"].as_str().and_then(|note| note.strip_prefix("skipped: ")) {
            Some(reason) => skip(format!("cannot inject the fault {fault}: {reason}")),
            None => assert!(row["times"].as_u64() >= Some(1), "no {fault} in {report:#}"),
        }
    }
    report
}

/// All faults that need no user namespaces.
#[test]
#[ignore = "slow: runs a cluster under load"]
fn a_short_run_finds_no_violation() {
    let faults = "kill,stop,partition,slow,corrupt,members,transfer,backup";
    let report = run_each_fault(faults, &["--seed=7", "--snapshot-count=200"]);
    assert_eq!(report["seed"], 7);
    assert_eq!(report["replicas"]["nodes"], 3, "{report:#}");
    // Each of at least nine steps waits for 20 writes. The mix of requests gives the other counts.
    for (row, count, minimum) in [
        ("requests", "writes", 180),
        ("requests", "reads", 50),
        ("checked", "calls", 150),
        ("checked", "once", 20),
    ] {
        assert!(report[row][count].as_u64() >= Some(minimum), "too few {count} in {report:#}");
    }
}

#[test]
#[ignore = "slow: runs a cluster under load"]
fn restored_directories_and_damaged_stores_lose_nothing() {
    run_each_fault("kill,restore,store", &["--seed=3"]);
}

#[test]
#[ignore = "slow: runs a cluster under load"]
fn cycles_of_kills_are_counted_and_their_history_is_saved() {
    let dir = tempfile::tempdir().expect("a directory");
    let report =
        json(&["--seed=1", "--cycles=3", &format!("--histories={}", dir.path().display())]);
    let saved = std::fs::read_to_string(dir.path().join("torture-1-0.json")).expect("it is saved");
    assert!(saved.contains(r#""kind":"done""#), "{saved}");
    assert_eq!(report["faults"]["kill"]["times"], 3, "{report:#}");
    assert_eq!(report["faults"].as_object().map(serde_json::Map::len), Some(1), "{report:#}");
    assert_eq!(report["found"], Value::Array(Vec::new()), "{report:#}");
}

#[test]
fn rejects_invalid_arguments_before_it_starts_a_process() {
    let dir = tempfile::tempdir().expect("a directory");
    let refuse = |args: &[&str], expected: &str| {
        run_to_end(command().args(args)).failed(2, expected);
    };
    refuse(&["--seed=soon"], "'--seed <N>'");
    refuse(&["--duration=0s"], "give a time above zero, as 90s, 5m or 1h");
    refuse(&["--duration=1d"], "give a time above zero, as 90s, 5m or 1h");
    refuse(&["--cycles=0"], "'--cycles <N>'");
    refuse(&["--cycles=5", "--duration=5s"], "cannot be used with");
    refuse(&["--cycles=5", "--faults=stop"], "--cycles needs the fault kill; add it to --faults");
    refuse(&["--nodes=4"], "give 3 or 5");
    refuse(&["--faults=earthquake"], "'--faults <FAULT,…>'");
    refuse(&["--clients=0"], "give a number from 1 to 32");
    refuse(&["--snapshot-count=1"], "give a number from 10 on");
    std::fs::write(dir.path().join("mine"), "mine").expect("written");
    let dir_flag = format!("--dir={}", dir.path().display());
    refuse(&[&dir_flag], "is not empty; give a new directory");
    assert_eq!(std::fs::read_dir(dir.path()).expect("read").count(), 1, "it created files");
}

/// Returns the nodes that were started with a data directory in `dir`.
fn nodes_in(dir: &Path) -> Vec<Pid> {
    let is_node = |process: &Path| {
        let command = std::fs::read(process.join("cmdline")).unwrap_or_default();
        let command = String::from_utf8_lossy(&command).into_owned();
        command.contains(&format!("--data-dir={}/", dir.display()))
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.map(|entry| entry.path()).filter(|path| is_node(path));
    let pid = |path: PathBuf| Pid::from_raw(path.file_name()?.to_str()?.parse().ok()?);
    processes.filter_map(pid).collect()
}

/// Starts a long run, and waits until its first step is done.
fn start(dir: &Path, faults: &str) -> Process {
    let log = dir.with_extension("log");
    let mut command = command();
    command.args(["--duration=1h", faults]).arg(format!("--dir={}", dir.display()));
    command.stdout(File::create(dir.with_extension("report")).expect("can be written"));
    let torture = Process::spawn(command.stderr(File::create(&log).expect("can be written")));
    let lines = || std::fs::read_to_string(&log).expect("can be read").lines().count();
    poll(|| (lines() >= 2).then_some(())).expect("the first step is done");
    torture
}

/// The run ends after the current step, with a final audit.
#[test]
fn ctrl_c_ends_a_run_with_a_report() {
    let outer = tempfile::tempdir().expect("a directory");
    let dir = outer.path().join("nodes");
    let mut torture = start(&dir, "--faults=kill");
    torture.signal(Signal::INT);
    let status = torture.wait().expect("the run ends");
    let table = std::fs::read_to_string(dir.with_extension("report")).expect("can be read");
    assert_eq!(status.code(), Some(0), "{table}");
    assert!(table.contains("nothing acknowledged was lost"), "{table}");
    assert_eq!(nodes_in(&dir), []);
    assert!(std::fs::read_dir(&dir).expect("exists").next().is_none(), "files were left behind");
}

/// Includes a stopped node, which cannot notice that its supervisor has ended.
#[cfg(target_os = "linux")]
#[test]
fn all_nodes_end_when_the_command_is_killed() {
    let outer = tempfile::tempdir().expect("a directory");
    let dir = outer.path().join("nodes");
    let torture = start(&dir, "--faults=compact");
    let nodes = nodes_in(&dir);
    assert_eq!(nodes.len(), 3, "{nodes:?}");
    rustix::process::kill_process(nodes[0], Signal::STOP).expect("it runs");
    drop(torture);
    poll(|| nodes_in(&dir).is_empty().then_some(())).expect("all nodes end");
}
