//! Snapshots of a running node: creation, transfer and restore.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kontiki::machine::{Config, SnapshotError};
use kontiki::{Index, NodeId, StartError, StopReason};
use kontiki_storage::Disk;
use tokio::time::timeout;

use crate::kit::{Group, LIMIT, command, eventually, id, propose_many};

/// Returns the paths of the snapshots of a node.
fn files(group: &Group, id: NodeId) -> Vec<PathBuf> {
    let paths = group.disk(id).files().into_iter().map(|(path, _)| path);
    paths.filter(|path| path.extension().is_some_and(|it| it == "snap")).collect()
}

/// Restarts a node whose state machine has lost its state.
async fn restart_empty(group: &mut Group, id: NodeId) -> Result<(), StartError> {
    group.stop(id).await;
    group.list(id).clear();
    group.restart(id).await
}

/// Takes a snapshot every 50 entries, and retains about ten entries of the log.
fn often(config: &mut Config) {
    config.snapshot_entries = 50;
    config.raft.log_retention_bytes = 700;
}

#[tokio::test(start_paused = true)]
async fn a_state_in_memory_is_recovered_from_its_snapshot_and_the_log() {
    let mut group = Group::with(3, often);
    let leader = group.leader().await;
    let last = propose_many(leader, 500).await;
    group.all_apply(500).await;
    for node in group.iter() {
        eventually("the log is truncated and old snapshots are deleted", || {
            let status = node.status();
            status.base > Index(400) && files(&group, status.id).len() == 1
        })
        .await;
        let status = node.status();
        assert!(status.snapshot.0 - status.base.0 <= 10, "{status:?}");
    }
    let one = group.followers().await[0];
    restart_empty(&mut group, one).await.expect("restarts");
    group.all_apply(500).await;
    eventually("the status is updated", || group[one].status().applied >= last).await;
}

#[tokio::test(start_paused = true)]
async fn takes_a_snapshot_on_request() {
    let group = Group::new(1);
    let node = group.leader().await;
    let last = node.propose(command("a")).await.expect("committed").index;
    assert_eq!(node.snapshot().await, Ok(last));
    assert_eq!((node.status().snapshot, files(&group, id(1)).len()), (last, 1));
    assert_eq!(node.snapshot().await, Err(SnapshotError::NothingNew { last }));
}

#[tokio::test(start_paused = true)]
async fn a_large_state_passes_through_in_small_pieces() {
    let group = Group::with(1, |config| config.snapshot_bytes = 1 << 20);
    let node = group.leader().await;
    for _ in 0..12 {
        node.propose(Bytes::from(vec![7; 512 << 10])).await.expect("committed");
    }
    eventually("a snapshot", || !files(&group, id(1)).is_empty()).await;
    let largest = group.list(id(1)).largest_read.load(Ordering::SeqCst);
    assert!((1..=256 << 10).contains(&largest), "a read had {largest} bytes");
}

#[tokio::test(start_paused = true)]
async fn a_follower_far_behind_receives_a_snapshot() {
    for survives in [false, true] {
        let group = Group::with(3, often);
        for number in 1..=3 {
            group.list(id(number)).survives.store(survives, Ordering::SeqCst);
        }
        let leader = group.leader().await;
        let behind = group.followers().await[0];
        group.isolate(behind);
        propose_many(leader, 300).await;
        eventually("the log is truncated", || leader.status().base > Index(200)).await;
        let has_none = || files(&group, leader.status().id).is_empty();
        assert_eq!(has_none(), survives, "a durable state needs no snapshots");

        group.heal();
        group.all_apply(300).await;
        assert_eq!(group.list(behind).restores.load(Ordering::SeqCst), 1);
        assert!(!has_none(), "a snapshot was built for the peer");
        let base = || group[behind].status().base;
        eventually("the log continues after the snapshot", || base() > Index(200)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_fails_halfway_is_repeated_at_the_next_start() {
    let mut group = Group::with(3, often);
    let leader = group.leader().await.clone();
    let behind = group.followers().await[0];
    group.list(behind).failing_restores.store(1, Ordering::SeqCst);
    group.isolate(behind);
    propose_many(&leader, 300).await;
    eventually("the log is truncated", || leader.status().base > Index(200)).await;
    group.heal();
    let reason = timeout(LIMIT, group[behind].stopped()).await.expect("stops");
    assert_eq!(reason, StopReason::StateMachine("no space left during the restore".into()));

    assert!(group.list(behind).contents().is_empty(), "an incomplete state is discarded");
    group.restart(behind).await.expect("restarts");
    group.all_apply(300).await;
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_snapshot_is_reported_as_a_storage_error() {
    let mut group = Group::with(3, often);
    let leader = group.leader().await.clone();
    propose_many(&leader, 200).await;
    let one = group.followers().await[0];
    eventually("the log is truncated", || group[one].status().base > Index(100)).await;
    group.stop(one).await;
    for file in files(&group, one) {
        // The last byte of the state precedes a trailer of 24 bytes.
        let len = group.disk(one).files().iter().find(|it| it.0 == file).expect("listed").1.len();
        group.disk(one).corrupt(&file, len as u64 - 25, |byte| byte ^ 1);
    }
    restart_empty(&mut group, one).await.expect("starts before it reads the snapshot");
    let reason = timeout(LIMIT, group[one].stopped()).await.expect("stops");
    let StopReason::Storage(reason) = reason else { panic!("{reason}") };
    assert!(reason.contains("cannot be read ("), "{reason}");
    assert!(reason.ends_with("correct the cause, and start the node again"));
}

#[tokio::test(start_paused = true)]
async fn a_missing_snapshot_is_reported_with_instructions() {
    let mut group = Group::with(3, often);
    let leader = group.leader().await.clone();
    propose_many(&leader, 200).await;
    let one = group.followers().await[0];
    eventually("the log is truncated", || group[one].status().base > Index(100)).await;
    let lose_snapshots = async |group: &Group| {
        group.stop(one).await;
        files(group, one).iter().for_each(|file| group.disk(one).remove(file).expect("removed"));
    };
    lose_snapshots(&group).await;
    // A durable state machine needs no snapshot.
    group.restart(one).await.expect("starts");
    leader.propose(command("y")).await.expect("committed");
    group.all_apply(201).await;
    lose_snapshots(&group).await;
    let refused = restart_empty(&mut group, one).await.expect_err("the snapshot is missing");
    assert_eq!(refused.kind(), kontiki::StartErrorKind::StateLost, "{refused}");
    assert!(refused.to_string().contains("are in a snapshot"), "{refused}");
    assert!(refused.to_string().contains("restore it, or replace this node"), "{refused}");
}
