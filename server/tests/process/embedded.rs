//! The command line on embedded groups. The nodes run in the process of the test.

mod access;
mod backups;
mod debug;
mod group;
mod incident;
mod members;
mod placement;
mod remedies;

use kontiki::membership::{Change, ChangeSet};
use kontiki::{GroupId, StartError, StartErrorKind, StopReason};

use self::group::{Group, Sum, kontiki};
use crate::kit::{Ran, until, with_deadline};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_every_node_and_fails_if_one_is_down() {
    let group = Group::start(3).await;
    let text = group.run(&["status"]).await.succeeded();
    for address in &group.addresses {
        assert!(text.contains(&format!("| {address} |")), "{text}");
    }
    assert!(
        text.contains("| follower |")
            && text.contains("ACTIVE VERSION")
            && text.contains("CAUGHT UP"),
        "{text}"
    );
    assert!(!text.contains("DB SIZE") && !text.contains("ALARMS"), "{text}");

    // Users are for the store, and may be set in the environment.
    let json = group.run(&["status", "--json", "--user=root:secret"]).await.succeeded();
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json[1]["member_id"], "2");
    assert_eq!(json[1]["inspected"]["members"][2]["peer_urls"][0], group.addresses[2]);
    assert_eq!(json[1]["app"]["version"], 3);
    assert!(json[1].get("db_size").is_none(), "{json}");

    group.run(&["get", "key"]).await.failed(1, "pass a client address of the store");

    group.nodes[2].shutdown().await;
    let ran = group.run(&["status"]).await;
    assert!(ran.stdout.contains(&group.addresses[0]), "{ran:?}");
    ran.failed(1, &group.addresses[2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_the_groups_of_a_host_and_those_that_have_failed() {
    let group = Group::planned(1);
    let host = group.founder(1).start_host(Sum::default(), |group| match group.kind() {
        "sum" => group.start(Sum::default()),
        other => Err(StartError::new(StartErrorKind::Settings, format!("unknown kind {other}"))),
    });
    let host = host.await.expect("starts");
    host.create(GroupId(7), [1], "sum").await.expect("created");
    host.open::<Sum>(GroupId(7)).await.expect("opens").execute(1).await.expect("executed");
    let text = group.run(&["status", "--groups"]).await.succeeded().replace(' ', "");
    let address = &group.addresses[0];
    assert!(text.contains(&format!("|{address}|1|1|")), "one group, which it leads: {text}");
    assert!(text.contains(&format!("|7|sum|{address}|leader|1|")), "{text}");

    host.create(GroupId(8), [1], "product").await.expect("created");
    host.open::<Sum>(GroupId(8)).await.expect_err("cannot start");
    let ran = group.run(&["status", "--json"]).await;
    let json: serde_json::Value = serde_json::from_str(&ran.stdout).expect("JSON");
    assert_eq!(
        (&json[0]["host"]["failed"], &json[0]["host"]["listed"][0]["id"]),
        (&1.into(), &8.into())
    );
    ran.failed(1, "group 8: it could not start: unknown kind product");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_reports_a_group_that_lacks_a_member_and_verify_a_damaged_catalog() {
    let group = Group::planned(2);
    let start = |number| {
        group.founder(number).start_host(Sum::default(), |group| group.start(Sum::default()))
    };
    let (one, two) = (start(1).await.expect("starts"), start(2).await.expect("starts"));
    one.create(GroupId(7), [1, 2], "").await.expect("created");
    one.open::<Sum>(GroupId(7)).await.expect("opens").execute(1).await.expect("executed");
    two.shutdown().await;
    with_deadline("host 2 is missing", async {
        while one.groups().await.expect("runs")[0].missing_hosts.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await;
    let ran = group.run(&["status", "--json"]).await;
    let json: serde_json::Value = serde_json::from_str(&ran.stdout).expect("JSON");
    let listed = &json[0]["host"]["listed"][0];
    assert_eq!((&listed["hosts"], &listed["missing_hosts"]), (&[1, 2].into(), &[2].into()));
    ran.failed(1, "groups that lack a member: 1");

    let dir = group.data_dir(2);
    let verify = ["wal", "verify", dir.to_str().expect("UTF-8")];
    kontiki(&verify).await.succeeded();
    let preview = kontiki(&["recover", "--force-new-cluster", "--data-dir", verify[2]]).await;
    assert_eq!(preview.stdout, "", "the preview promises no recovery of a host");
    preview.failed(1, "save each group with Host::salvage");
    std::fs::write(dir.join("catalog.1"), "damaged").expect("written");
    let ran = kontiki(&verify).await;
    assert!(ran.code == Some(2) && ran.stdout.starts_with("corrupt: catalog.1"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs hosts through repairs"]
async fn status_reports_a_group_without_any_replica_until_it_is_removed() {
    let mut group = Group::planned(3);
    let start = |number| {
        group.founder(number).start_host(Sum::default(), |group| group.start(Sum::default()))
    };
    let (one, two, three) = tokio::try_join!(start(1), start(2), start(3)).expect("start");
    for (id, host) in [(6, 1), (7, 3), (8, 2), (9, 3)] {
        until("created", async || one.create(GroupId(id), [host], "sum").await.ok()).await;
    }
    until("moved", async || three.move_replica(GroupId(9), 3, 2).await.ok()).await;
    three.shutdown().await;
    let removal = || ChangeSet { force: true, ..Change::Remove(three.id()).into() };
    let is_gone = || one.root().status().members.membership.was_removed(three.id());
    until("host 3 has left", async || {
        drop(one.root().change_membership(removal()).await);
        is_gone().then_some(())
    })
    .await;
    group.addresses.pop();

    let status = async |is_expected: fn(&Ran) -> bool| {
        let run = async || Some(group.run(&["status", "--groups"]).await).filter(is_expected);
        until("the expected status", run).await
    };
    let ran = status(|ran| ran.stdout.contains("| lost ")).await;
    let rows = ran.stdout.replace(' ', "");
    assert!(rows.lines().filter(|it| it.contains("|lost|")).all(|it| it.starts_with("|7|sum|")));
    ran.failed(1, "group 7: no host has a replica");
    until("removed", async || two.remove(GroupId(7)).await.ok()).await;
    status(|ran| ran.code == Some(0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_says_that_a_node_waits_for_its_group() {
    // The group accepts no requests to join, so the node keeps asking.
    let group = Group::start(1).await;
    let address = Group::planned(1).addresses.remove(0);
    let builder = group.builder(2).address(address.clone()).join(&group.addresses);
    let starting = builder.auto_join(kontiki::JoinAs::Voter).start(Sum::default());
    let asking = until("the node says that it waits", async || {
        let ran = kontiki(&["status", "--endpoints", &address]).await;
        ran.stderr.contains("this node waits for its group to add it").then_some(ran.code)
    });
    tokio::select! {
        started = starting => panic!("the start has ended: {:?}", started.err()),
        code = asking => assert_eq!(code, Some(1)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_service_does_not_keep_a_node_running() {
    let mut group = Group::start(1).await;
    group.run(&["status"]).await.succeeded();
    let stopped = group.nodes[0].stopped();
    group.nodes.clear();
    assert_eq!(with_deadline("the node stops", stopped).await, StopReason::Shutdown);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: restarts nodes several times"]
async fn recover_makes_a_group_of_the_survivor() {
    let group = Group::start(3).await;
    group.nodes[0].execute(5).await.expect("executed");
    group.nodes[0].snapshot().await.expect("a snapshot");
    group.nodes[0].execute(2).await.expect("executed");
    let dir = format!("--data-dir={}", group.data_dir(1).display());
    let recover = ["recover", "--force-new-cluster", &dir, "--accept-that-data-may-be-lost"];
    kontiki(&recover).await.failed(1, "stop");
    for node in &group.nodes {
        node.shutdown().await;
    }
    let text = kontiki(&recover).await.succeeded();
    assert!(text.contains("Removed members: 2, 3"), "{text}");

    let survivor = group.founder(1).cluster_id(0).start(Sum::default()).await.expect("starts");
    assert_eq!(survivor.execute(1).await, Ok(8));
    let endpoint = format!("--endpoints={}", group.addresses[0]);
    let members = kontiki(&["member", "list", &endpoint]).await.succeeded();
    assert!(!members.contains(&group.addresses[1]), "{members}");
}
