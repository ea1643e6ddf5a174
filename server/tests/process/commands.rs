//! The client commands against a running cluster, and `kontiki wal` on the log of a stopped node.

use crate::files::{change, segment};
use crate::kit::{Client, Cluster, kontiki, until};
use crate::refusals::{single_node, start_with_key};

/// Checks that a command succeeds with this output.
#[track_caller]
fn assert_prints(args: &[&str], expected: &str) {
    assert_eq!(kontiki(args).succeeded(), expected, "{args:?}");
}

#[track_caller]
fn assert_fails(args: &[&str], expected: &str) {
    let ran = kontiki(args);
    ran.failed(1, expected);
    assert!(ran.stderr.starts_with("error: ") && ran.stdout.is_empty(), "{ran:?}");
}

fn json(args: &[&str]) -> serde_json::Value {
    serde_json::from_str(&kontiki(args).stdout).expect("JSON")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn writes_reads_and_deletes_keys_through_any_node() {
    let mut cluster = Cluster::start_steady().await;
    let endpoint = |port: &u16| format!("127.0.0.1:{port}");
    let ports = cluster.client_ports();
    let endpoints: Vec<_> =
        ports.iter().map(|at| format!("--endpoints={}", endpoint(at))).collect();
    assert_prints(&["put", "a", "1", &endpoints[0]], "OK\n");
    assert_prints(&["put", "a", "2", "--prev-kv", &endpoints[1]], "OK\na\n1\n");
    assert_prints(&["put", "b", "-3", &endpoints[2]], "OK\n");
    assert_prints(&["get", "a", &endpoints[2]], "a\n2\n");
    assert_prints(&["get", "a", "--rev=2", &endpoints[2]], "a\n1\n");
    assert_prints(&["get", "", "--prefix", &endpoints[0]], "a\n2\nb\n-3\n");
    assert_prints(&["get", "a", "--consistency=s", "--print-value-only", &endpoints[2]], "2\n");
    assert_prints(&["get", "absent", &endpoints[0]], "");
    assert_prints(&["del", "", "--prefix", "--prev-kv", &endpoints[1]], "2\na\n2\nb\n-3\n");
    assert_prints(&["get", "", "--from-key", &endpoints[2]], "");
    assert_fails(&["put", "", "1", &endpoints[0]], "key is not provided");
    let large = "x".repeat(100 << 10);
    assert_prints(&["put", "large", &large, &endpoints[0]], "OK\n");
    assert_prints(&["get", "large", "--print-value-only", &endpoints[1]], &format!("{large}\n"));
    assert_fails(&["get", "a", "--rev=1000", &endpoints[0]], "future revision");

    // With one node down, the commands use the next endpoint of the list.
    let dead = cluster.leader().await;
    cluster.nodes[dead].kill();
    cluster.leader_among(&[(dead + 1) % 3, (dead + 2) % 3]).await;
    let mut ports = cluster.client_ports();
    ports.rotate_left(dead);
    let list = ports.iter().map(endpoint).collect::<Vec<_>>().join(",");
    let list = format!("--endpoints={list}");
    assert_prints(&["get", "large", "--keys-only", &list], "large\n\n");
    assert_prints(&["put", "after", "1", &list], "OK\n");

    // One of the nodes does not answer.
    kontiki(&["status", &list]).failed(1, &endpoint(&ports[0]));
    let statuses = json(&["status", "--json", &list]);
    let statuses = statuses.as_array().expect("a list");
    assert_eq!(statuses.len(), 2, "{statuses:?}");
    assert_eq!(statuses[0]["leader"], statuses[1]["leader"]);
    assert_eq!(statuses[0]["kontiki_version"], env!("CARGO_PKG_VERSION"));
    let members = json(&["member", "list", "--json", &list]);
    let names: Vec<_> = members.as_array().expect("a list").iter().map(|m| &m["name"]).collect();
    assert_eq!(names.len(), 3, "{members}");
    for name in ["n1", "n2", "n3"] {
        assert!(names.iter().any(|found| *found == name), "{members}");
    }
}

/// ```text
/// last batch   | sector | sector | zeros |      a torn write, exit code 1
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn wal_commands_detect_torn_and_corrupt_logs() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    // Wait for the entry with the node's name, so that the put below is the last entry.
    let endpoint = format!("--endpoints=127.0.0.1:{}", node.serve.client_port);
    until("the node has published its name", async || {
        let members = json(&["member", "list", "--json", &endpoint]);
        (members[0]["name"] == "node").then_some(())
    })
    .await;
    let mut client = Client::new(node.serve.client_port);
    client.put_with_retry("last", vec![b'x'; 2000]).await;
    let path = node.serve.data_dir.display().to_string();
    // The log can be inspected while the node runs.
    assert!(kontiki(&["wal", "inspect", &path]).code <= Some(1));
    node.kill();

    let verdict = |code: i32, name: &str| {
        let output = kontiki(&["wal", "verify", &path]);
        assert_eq!(output.code, Some(code), "{output:?}");
        let report = json(&["wal", "verify", "--json", &path]);
        assert_eq!(report["verdict"], name, "{report}");
        let report = json(&["wal", "inspect", "--json", &path]);
        assert_eq!(report["verdict"]["verdict"], name, "{report}");
        (output.stdout, report)
    };
    let (_, report) = verdict(0, "clean");
    let whole = report["log"]["last_index"].as_u64().expect("a number");

    let wal = segment(&node.serve.data_dir.join("raft"));
    let bytes = std::fs::read(&wal).expect("read");
    // The node may have written the commit index behind the put, in a batch of its own.
    let last = bytes.windows(8).rposition(|part| part == [b'x'; 8]).expect("the value") / 512 * 512;
    change(&wal, |bytes| bytes[last..].fill(0));
    let (message, report) = verdict(1, "torn_tail");
    assert!(
        message.contains("torn tail: ") && message.contains("truncates it at startup"),
        "{message}"
    );
    assert_eq!(report["log"]["last_index"].as_u64(), Some(whole - 1));

    change(&wal, |bytes| bytes[512 + 100] ^= 1);
    let (message, _) = verdict(2, "corrupt");
    assert!(message.contains("at byte 512"), "{message}");

    std::fs::write(&wal, bytes).expect("written");
    verdict(0, "clean");
    node.start();
    crate::refusals::assert_kept(&node).await;
    assert_eq!(kontiki(&["wal", "verify", "/nowhere"]).code, Some(3));
}
