//! Hosts with placement, and the backup of all their groups.

use kontiki::{GroupId, Host, Placement};

use super::group::{Group, Sum, kontiki};
use crate::kit::until;

/// The start-up code, which knows nothing of restores.
async fn start(group: &Group, id: u64) -> Host<Sum> {
    let builder = group.founder(id).placement(Placement::new(1).zone(format!("rack{id}")));
    let host =
        builder.start_host(Sum::default(), |it| it.start(Sum::default())).await.expect("starts");
    for shard in 1..=4 {
        until("the group exists", async || host.create(GroupId(shard), [], "").await.ok()).await;
    }
    host
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs hosts through repairs"]
async fn a_host_is_drained_and_all_groups_are_saved_and_restored() {
    let old = Group::planned(2);
    let (one, two) = tokio::join!(start(&old, 1), start(&old, 2));
    one.create(GroupId(9), [2], "").await.expect("created");
    one.remote::<Sum>(GroupId(3), []).execute(42).await.expect("executed");

    old.run(&["placement", "drain", "7"]).await.failed(1, "there is no host 7");
    old.run(&["placement", "drain", "2"]).await.failed(1, "group 9 is pinned");
    old.run(&["placement", "unpin", "9"]).await.succeeded();
    assert!(old.run(&["placement", "drain", "2"]).await.succeeded().contains("Host 2 is empty"));
    assert_eq!(two.groups().await.expect("runs").len(), 0);
    old.run(&["placement", "pause"]).await.succeeded();
    let text = old.run(&["status"]).await.stdout.replace(' ', "");
    for part in ["|2|rack2|up,drained|0|0|", "Placement:paused", "outage:root,1,2,3,4,9"] {
        assert!(text.contains(part), "{part}: {text}");
    }

    let file = old.dir.path().join("backup").display().to_string();
    old.run(&["snapshot", "save", "--root-only", &file]).await.succeeded();
    assert!(
        !kontiki(&["snapshot", "status", "--json", &file]).await.succeeded().contains("groups")
    );
    for flags in [&["--all-groups"][..], &[]] {
        let saved = old.run(&[&["snapshot", "save", &file], flags].concat()).await.succeeded();
        assert!(saved.contains("all groups"), "{saved}");
    }
    assert!(
        kontiki(&["snapshot", "status", "--json", &file])
            .await
            .succeeded()
            .contains(r#""groups": 5"#)
    );
    let single = format!("{file}.3");
    kontiki(&["snapshot", "extract", &file, "8", &single]).await.failed(1, "has no group 8");
    kontiki(&["snapshot", "extract", &file, "3", &single]).await.succeeded();
    one.restore(GroupId(33), [1], "", single).await.expect("restored");
    assert_eq!(one.remote::<Sum>(GroupId(33), []).execute(0).await, Ok(42));

    two.shutdown().await;
    one.root().leadership().wait_for(|now| now.leader.is_none()).await;
    old.run(&["placement", "resume", "--command-timeout=2"]).await.failed(1, "start a majority");
    one.shutdown().await;

    let new = Group::planned(1);
    let restore = async |group: &Group| {
        kontiki(&["snapshot", "restore", &file, "--data-dir", &group.data_dir(1).to_string_lossy()])
            .await
    };
    restore(&old).await.failed(1, "is not empty");
    restore(&new).await.succeeded();
    restore(&new).await.failed(1, "is not empty");
    assert_eq!(start(&new, 1).await.remote::<Sum>(GroupId(3), []).execute(1).await, Ok(43));
    assert!(!new.data_dir(1).join("kontiki-staged.backup").exists());
}
