//! Members whose data differs. A check names the corrupt one, and replacing it repairs the cluster.

use fjall::{Database, KeyspaceCreateOptions};
use kontiki_server::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};

use crate::kit::{
    Client, Cluster, Load, Node, Ran, advised_commands, eventually, kontiki, until, web,
};

const WRITERS: usize = 3;

/// Changes the value of a key in the store of a stopped node. The checksums stay valid, as if a
/// defect of the node had written the value.
fn corrupt(node: &Node, key: &str) {
    let store = Database::builder(node.serve.data_dir.join("store")).open().expect("a store");
    let keys = store.keyspace("keys", KeyspaceCreateOptions::default).expect("a table");
    let row = [b"k", key.as_bytes()].concat();
    let mut value = keys.get(&row).expect("a readable table").expect("a flushed key").to_vec();
    *value.last_mut().expect("a value") ^= 1;
    let mut changed = keys.start_ingestion().expect("a writable table");
    changed.write(row, value).expect("a writable table");
    changed.finish().expect("a writable table");
}

/// Returns how often three members were compared and had the same data.
fn compared(cluster: &Cluster) -> usize {
    let logs = cluster.nodes.iter().map(Node::log);
    let is_equal = |line: &&str| line.contains("all are equal") && line.contains("compared=3");
    logs.map(|log| log.lines().filter(is_equal).count()).sum()
}

/// Returns the alarms. The request goes through the log, so an election can make it fail.
async fn alarms(client: &Client) -> Vec<AlarmMember> {
    until("a list of alarms", async || client.0.alarm(AlarmRequest::default()).await.ok())
        .await
        .alarms
}

/// ```text
/// n1 n2 n3   equal under load, with compactions and a restart: no alarm
/// n1         a value changes on its disk, and it leads: alarm for n1, which resigns
/// n1         refuses to start with the initial check
/// n1         is replaced with the commands that kontiki status advises: the alarm ends
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_check_names_the_corrupt_member_and_its_replacement_ends_the_alarm() {
    let flags = ["--corrupt-check-time=1s", "--auto-compaction-retention=2s"];
    let mut cluster = Cluster::start_with(&flags).await;
    let mut client = cluster.client(1);
    client.put_with_retry("a", "1").await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    until("the members are compared under load", async || (compared(&cluster) >= 3).then_some(()))
        .await;
    load.stop().await;
    assert_eq!(alarms(&client).await, []);

    let ids = cluster.ids().await;
    // Defragmenting writes everything to the tables. Otherwise, the log would restore the value.
    cluster.client(0).0.defragment().await.expect("defragmented");
    cluster.nodes[0].stop();
    corrupt(&cluster.nodes[0], "a");
    cluster.nodes[0].start();
    cluster.leader().await;
    // A new member would get the data of a corrupt leader, so this one has to resign.
    drop(cluster.client(0).transfer(Some(ids[0])).await);
    let alarm = AlarmMember { member_id: ids[0], alarm: AlarmType::Corrupt.into() };
    until("the alarm is raised", async || {
        let raised = Some(alarms(&client).await).filter(|raised| !raised.is_empty())?;
        assert_eq!(raised, [alarm], "only the corrupt member is named");
        Some(())
    })
    .await;
    // The pages and the status below show the local state of each node.
    for at in 0..3 {
        cluster
            .until(at, "the node knows of the alarm", |it| {
                it.members.iter().any(|member| !member.alarms.is_empty())
            })
            .await;
    }
    until("the corrupt member does not lead", async || (cluster.leader().await != 0).then_some(()))
        .await;
    assert_eq!(cluster.client(0).get_local("a").await.expect("a response").as_deref(), Some("0"));
    assert_eq!(client.get_local("a").await.expect("a response").as_deref(), Some("1"));

    client.put("a", "2").await.expect_err("the alarm blocks writes");
    let (status, page) = web::get(cluster.client_ports()[2], "/health").expect("a page");
    assert!(status == 503 && page.contains("ALARM CORRUPT"), "{status} {page}");
    let (_, page) = web::get(cluster.client_ports()[2], "/metrics").expect("a page");
    let metric = format!("alarms{{alarm_type=\"CORRUPT\",server_id=\"{:x}\"}} 1", ids[0]);
    assert!(page.contains(&metric), "{page}");
    let endpoints = format!("--endpoints={}", cluster.endpoints().join(","));
    let status = kontiki(&["status", &endpoints]);
    status.failed(1, &format!("member n1 ({:x}) is corrupt", ids[0]));

    cluster.nodes[0].stop();
    let mut checked = cluster.nodes[0].serve.clone();
    checked.extra_args.push("--experimental-initial-corrupt-check".to_owned());
    let Ran { code, stderr: message, .. } = checked.run_to_failure();
    assert_eq!(code, Some(4), "{message}");
    assert!(message.contains("the data of this node is corrupt"), "{message}");

    let mut printed = String::new();
    for command in advised_commands(&status.stderr) {
        printed = kontiki(&command).succeeded();
    }
    let serve = &mut cluster.nodes[0].serve;
    std::fs::remove_dir_all(&serve.data_dir).expect("removed");
    for (name, value) in
        printed.lines().filter_map(|it| it.strip_prefix("KONTIKI_")?.split_once('='))
    {
        let flag = name.to_lowercase().replace('_', "-");
        serve.extra_args.push(format!("--{flag}={}", value.trim_matches('"')));
    }
    cluster.nodes[0].start();
    cluster.voters(1, &[cluster.id(0).await, ids[1], ids[2]]).await;
    client.put_with_retry("a", "2").await;
    // The new member has its data from a snapshot.
    let before = compared(&cluster);
    until("the new member is compared", async || (compared(&cluster) > before + 1).then_some(()))
        .await;
    assert_eq!(alarms(&client).await, []);
    cluster.same_hash().await;
}

/// Each member replays its log after a kill, or receives a snapshot, and compares itself at its start.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn members_that_are_killed_and_catch_up_under_load_raise_no_alarm() {
    let mut cluster = Cluster::start_with(&[
        "--corrupt-check-time=1s",
        "--experimental-initial-corrupt-check",
        "--auto-compaction-retention=1s",
        "--snapshot-count=100",
        "--log-retention-bytes=5000",
    ])
    .await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    for (at, missed_writes) in [(0, 5), (1, 1000), (2, 5), (0, 1000)] {
        cluster.nodes[at].kill();
        load.wait_for_writes(missed_writes).await;
        let before = compared(&cluster);
        cluster.nodes[at].start();
        eventually("all members are compared", async || compared(&cluster) > before + 1).await;
        assert_eq!(alarms(&cluster.client(at)).await, []);
    }
    load.stop().await;
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("the members differs")));
}
