//! Three processes keep all values while each of them is killed and started again.

use kontiki_harness::{Process, command, free_address, poll, run_to_end};

const KV: &str = env!("CARGO_BIN_EXE_kv");

/// Runs a command of the client against one node until it succeeds. Returns what it prints.
fn run(node: &str, arguments: &[&str]) -> String {
    let run = || run_to_end(command(KV).args(["--nodes", node]).args(arguments));
    let ran = poll(|| Some(run()).filter(|ran| ran.code == Some(0))).unwrap_or_else(run);
    ran.succeeded().trim_end().to_owned()
}

#[test]
fn no_value_is_lost_when_nodes_are_killed() {
    let data = tempfile::tempdir().expect("a directory");
    let peers = [(); 3].map(|()| free_address());
    let nodes = [(); 3].map(|()| free_address());
    let start = |id: usize| {
        let mut serve = command(KV);
        serve.args(["--peers", &peers.join(","), "--nodes", &nodes.join(",")]);
        Process::spawn(serve.args(["serve", &id.to_string(), "--data"]).arg(data.path()))
    };
    let mut processes = vec![start(1), start(2), start(3)];
    // A founder counts once the group has recorded its disk, which the second round makes known to all.
    for node in nodes.iter().chain(&nodes) {
        run(node, &["put", "ready", "yes"]);
    }

    // One of them is the leader.
    for killed in 0..3 {
        let (key, value) = (killed.to_string(), format!("written without node {}", killed + 1));
        drop(processes.remove(killed));
        run(&nodes[(killed + 1) % 3], &["put", &key, &value]);
        assert_eq!(run(&nodes[(killed + 2) % 3], &["get", &key]), value);
        processes.insert(killed, start(killed + 1));
    }

    processes.clear();
    let _processes = [1, 2, 3].map(start);
    for (id, node) in (1..).zip(&nodes) {
        for key in 0..3 {
            let value = format!("written without node {}", key + 1);
            assert_eq!(run(node, &["get", &key.to_string()]), value, "on node {id}");
        }
    }
}
