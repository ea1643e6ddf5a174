//! Backup, restore, and recovery from the permanent loss of a majority, with the commands of an
//! operator.

use std::path::Path;

use crate::files::change;
use crate::kit::{Acknowledged, Client, Cluster, Load, Serve, kontiki, lost_or_duplicated, until};

const WRITERS: usize = 3;

/// Runs a command, checks its exit code, and returns its output.
fn run_with_code(args: &[&str], code: i32) -> String {
    let ran = kontiki(args);
    assert_eq!(ran.code, Some(code), "{args:?}: {}", ran.stderr);
    ran.stdout + &ran.stderr
}

/// ```text
/// cluster ── save ── more writes          file ── status ── restore × 3 ── new cluster
/// ```
/// Every node of the new cluster has all writes that were acknowledged before the backup. Its new
/// revisions are higher than those of the old cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn restores_the_backup_of_a_busy_cluster() {
    let old = Cluster::start().await;
    let load = Load::start("before", &old.endpoints(), WRITERS);
    load.wait_for_writes(300).await;
    let before = load.stop().await;
    let meanwhile = Load::start("meanwhile", &old.endpoints(), WRITERS);
    meanwhile.wait_for_writes(20).await;
    // Save from a follower. The read makes sure that it has caught up.
    old.client(1).get_with_retry("before").await;
    let file = old.dir().join("backup").display().to_string();
    let message =
        run_with_code(&["snapshot", "save", &file, &format!("--endpoints={}", old.endpoint(1))], 0);
    assert!(message.starts_with("Snapshot saved at "), "{message}");
    meanwhile.wait_for_writes(20).await;
    meanwhile.stop().await;
    let last = old.client(0).status().await.expect("a response").header.expect("a header").revision;
    let status: serde_json::Value =
        serde_json::from_str(&run_with_code(&["snapshot", "status", "--json", &file], 0))
            .expect("JSON");
    assert!(status["keys"].as_u64() >= Some(before.len() as u64), "{status}");

    assert_bad_files_rejected(&file, old.dir());
    let mut new = Cluster::plan("restored");
    for node in &new.nodes {
        let Serve { name, data_dir, members, token, .. } = &node.serve;
        let args = [
            "snapshot",
            "restore",
            &file,
            &format!("--name={name}"),
            &format!("--data-dir={}", data_dir.display()),
            &format!("--initial-cluster={members}"),
            &format!("--initial-cluster-token={token}"),
            &format!("--initial-advertise-peer-urls={}", node.serve.peer_url()),
        ];
        run_with_code(&args, 0);
        let message = run_with_code(&args, 1);
        assert!(message.contains("already exists"), "{message}");
    }
    new.start_all();
    new.leader().await;
    let stored = new.converged().await;
    assert_eq!(lost(&before, &stored), Vec::<String>::new());
    let revision = new.client(0).put_with_retry("after", "1").await;
    assert!(revision > last, "revision {revision} was used up to {last} by the old cluster");
    // Different cluster ids keep the nodes of both clusters apart.
    assert_ne!(cluster_id(&old).await, cluster_id(&new).await);
    new.same_hash().await;
}

/// Returns the acknowledged keys whose value is missing. Restored revisions differ, so only values
/// are compared.
fn lost(
    acknowledged: &Acknowledged,
    stored: &[kontiki_server::proto::mvccpb::KeyValue],
) -> Vec<String> {
    let stored: std::collections::BTreeMap<_, _> =
        stored.iter().map(|kv| (crate::kit::text(&kv.key), crate::kit::text(&kv.value))).collect();
    let lost = acknowledged.iter().filter(|(key, write)| stored.get(*key) != Some(&write.value));
    lost.map(|(key, _)| key.clone()).collect()
}

async fn cluster_id(cluster: &Cluster) -> u64 {
    cluster.client(0).inspect().await.expect("a response").cluster_id
}

/// Checks that damaged, truncated and foreign files are rejected.
fn assert_bad_files_rejected(file: &str, dir: &Path) {
    let valid = std::fs::read(file).expect("read");
    let bad = dir.join("bad");
    let target = dir.join("nothing");
    let restore = |what: &str| {
        let bad = bad.display().to_string();
        let message = run_with_code(&["snapshot", "status", &bad], 1);
        assert!(message.contains("error: ") && message.contains(&bad), "{what}: {message}");
        let data_dir = format!("--data-dir={}", target.display());
        let message = run_with_code(&["snapshot", "restore", &bad, &data_dir], 1);
        assert!(message.contains("error: ") && message.contains(&bad), "{what}: {message}");
        assert!(!target.exists(), "{what}: a directory was created");
    };
    std::fs::write(&bad, &valid).expect("written");
    for at in [0, 9, valid.len() / 2, valid.len() - 1] {
        change(&bad, |bytes| bytes[at] ^= 1);
        restore("a flipped bit");
        change(&bad, |bytes| bytes[at] ^= 1);
    }
    change(&bad, |bytes| bytes.truncate(bytes.len() - 512));
    restore("a block is missing");
    std::fs::write(&bad, "no backup").expect("written");
    restore("another file");
    std::fs::write(&bad, "").expect("written");
    restore("an empty file");
}

/// ```text
/// n1     killed ── recover ── single-node cluster ── a member is added
/// n2 n3  killed ─────────────── return, and are rejected
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn recovers_a_new_cluster_from_one_of_three_nodes() {
    let mut cluster = Cluster::start().await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    load.wait_for_writes(200).await;
    let acknowledged = load.stop().await;
    cluster.converged().await;
    let [survivor, lost, _] = cluster.ids().await;
    cluster.kill_all();

    let data_dir = format!("--data-dir={}", cluster.nodes[0].serve.data_dir.display());
    let message = run_with_code(&["recover", "--force-new-cluster", &data_dir], 2);
    assert!(
        message.contains("nothing was changed") && message.contains(&format!("{lost:x}")),
        "{message}"
    );
    cluster.nodes[0].start();
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert_eq!(cluster.inspect(0).await.leader, 0, "{message}");
    let forced = ["recover", "--force-new-cluster", &data_dir, "--accept-that-data-may-be-lost"];
    let message = run_with_code(&forced, 1);
    assert!(message.contains("in use by another process"), "{message}");
    cluster.nodes[0].kill();
    let message = run_with_code(&forced, 0);
    println!("{message}");

    cluster.nodes[0].start();
    cluster.leader_among(&[0]).await;
    let mut client = cluster.client(0);
    client.put_with_retry("after", "1").await;
    let stored = client.dump_local().await.expect("a response").1;
    assert_eq!(lost_or_duplicated(&acknowledged, &stored), Vec::<String>::new());
    cluster.voters(0, &[survivor]).await;

    // The removed members return, and are rejected because their cluster id differs.
    cluster.nodes[1].start();
    cluster.nodes[2].start();
    cluster.nodes[0].wait_for_log("of another cluster").await;
    client.put_with_retry("alone", "1").await;
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();

    // The new cluster accepts members.
    let mut serve = cluster.plan_joiner("n4");
    let first = cluster.nodes[0].serve.as_member();
    serve.members = format!("{first},{}", serve.as_member());
    let url = serve.peer_url();
    let endpoint = format!("--endpoints={}", cluster.endpoint(0));
    run_with_code(&["member", "add", "n4", &format!("--peer-urls={url}"), &endpoint], 0);
    let node = serve.start();
    until("the new one votes", async || {
        let members = cluster.client(0).inspect().await.ok()?.members;
        (members.len() == 2 && members.iter().all(|it| it.state == "voter")).then_some(())
    })
    .await;
    let stored = Client::new(node.serve.client_port).get_with_retry("alone").await;
    assert_eq!(stored.as_deref(), Some("1"));
}
