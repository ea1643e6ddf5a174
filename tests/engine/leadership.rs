//! Leadership transfers, leader changes and the reads that depend on the leader.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use kontiki::kontiki_core::Lease;
use kontiki::machine::Handle;
use kontiki::machine::ProposeError;
use kontiki::membership::Change;
use kontiki::membership::{NewMember, TransferLeadershipError};
use kontiki::{Consistency, Index, ReadError, StopReason};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::kit::{ELECTION, Group, LIMIT, command, eventually, id, propose_many};

/// Starts callers that propose commands until `ends` is set or a proposal fails.
fn propose_continuously(
    node: &Handle<usize>,
    ends: &Arc<AtomicBool>,
) -> Vec<JoinHandle<Result<usize, ProposeError>>> {
    let caller = |_| {
        let (node, ends) = (node.clone(), Arc::clone(ends));
        tokio::spawn(async move {
            let mut count = 0;
            while !ends.load(Ordering::SeqCst) {
                node.propose(command("x")).await?;
                count += 1;
                if count % 8 == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await; // Lets paused time pass.
                }
            }
            Ok(count)
        })
    };
    (0..8).map(caller).collect()
}

#[tokio::test(start_paused = true)]
async fn callers_do_not_notice_a_leadership_transfer() {
    let group = Group::new(3);
    let old = group.leader().await.clone();
    old.propose(command("x")).await.expect("committed");
    let ends = Arc::new(AtomicBool::new(false));
    let callers = propose_continuously(&old, &ends);
    propose_many(&old, 20).await;
    let to = group.followers().await[1];
    let changes = old.status().leader_changes;
    assert!(changes >= 1, "its own election must count");
    assert_eq!(old.transfer_leadership(Some(to)).await, Ok(to));
    eventually("the other node leads", || group[to].status().leadership.is_leader()).await;
    propose_many(&old, 20).await;
    eventually("the change is counted", || old.status().leader_changes > changes).await;
    ends.store(true, Ordering::SeqCst);
    let mut applied = 41;
    for caller in callers {
        applied += caller.await.expect("no panic").expect("all proposals are committed");
    }
    group.all_apply(applied).await;
}

#[tokio::test(start_paused = true)]
async fn an_impossible_transfer_fails_and_proposals_continue() {
    let mut group = Group::new(3);
    let leader = group.leader().await.clone();
    leader.propose(command("a")).await.expect("committed");
    let learner = group.join(4);
    let add = Change::AddLearner(NewMember { id: learner, address: String::new() });
    leader.change_membership(add.into()).await.expect("added");
    let refused = |to| leader.transfer_leadership(Some(to));
    assert_eq!(refused(id(9)).await, Err(TransferLeadershipError::UnknownMember(id(9))));
    assert_eq!(refused(learner).await, Err(TransferLeadershipError::NotVoter(learner)));

    // The target does not answer. The transfer fails after an election timeout.
    let deaf = group.followers().await[0];
    group.isolate(deaf);
    let (moved, proposed) = tokio::join!(refused(deaf), leader.propose(command("b")));
    assert_eq!(moved, Err(TransferLeadershipError::Failed(deaf)));
    proposed.expect("committed after the transfer has failed");
    assert!(leader.status().leadership.is_leader());
    eventually("the transfer has ended", || leader.status().transferring_to.is_none()).await;
    let follower = &group[group.followers().await[1]];
    let unknown = follower.transfer_leadership(Some(id(9))).await;
    assert_eq!(unknown, Err(TransferLeadershipError::UnknownMember(id(9))));
    let own = follower.status().id;
    assert_eq!(
        follower.transfer_leadership(None).await,
        Ok(own),
        "the other follower is unreachable"
    );
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_transfers_leadership() {
    let group = Group::new(3);
    let old = group.leader().await.clone();
    let (old_id, term) = (old.status().id, old.status().leadership.term);
    old.propose(command("x")).await.expect("committed");
    let ends = Arc::new(AtomicBool::new(false));
    let callers = propose_continuously(&old, &ends);
    assert_eq!(timeout(LIMIT, old.shutdown()).await, Ok(StopReason::Shutdown));
    let new = group.successor(old_id).await;
    assert_eq!(new.status().leadership.term, term.next(), "elected by the transfer");
    for caller in callers {
        let ended = caller.await.expect("no panic");
        assert_eq!(ended, Err(ProposeError::Stopped), "not executed, so it is safe to retry");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_failed_disk_transfers_leadership_before_it_stops() {
    // No node campaigns before this test times out.
    let group = Group::with(3, |config| {
        config.raft.heartbeat_interval = ELECTION;
        config.raft.election_timeout = 3 * LIMIT;
    });
    let old = group.leader().await.clone();
    old.propose(command("a")).await.expect("committed");
    let old_id = old.status().id;
    group.break_disk(old_id);
    let lost = timeout(LIMIT, old.propose(command("b"))).await.expect("ends");
    assert!(lost.is_err(), "{lost:?}");
    group.successor(old_id).await;
    let reason = timeout(LIMIT, old.stopped()).await.expect("stops");
    assert!(matches!(&reason, StopReason::Storage(it) if it.contains("os error 5")), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_stale_read_waits_for_the_requested_index() {
    let group = Group::new(3);
    let leader = group.leader().await;
    let written = leader.propose(command("a")).await.expect("committed").index;
    group.all_apply(1).await;
    let behind = group.followers().await[0];
    group.isolate(behind);
    let newer = leader.propose(command("b")).await.expect("committed").index;
    let (reader, list) = (&group[behind], group.list(behind));
    let stale = |at_least| reader.read(Consistency::Stale { at_least });
    assert!(timeout(LIMIT, stale(written)).await.expect("in time").expect("running").index < newer);
    assert!(timeout(ELECTION, stale(newer)).await.is_err(), "it waits");
    group.heal();
    let permit = timeout(LIMIT, stale(newer)).await.expect("in time").expect("running");
    assert!(permit.index >= newer && permit.still_valid());
    assert_eq!(list.contents(), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_stale_read_ends_if_its_index_is_unknown_or_out_of_reach() {
    let group = Group::new(3);
    let leader = group.leader().await;
    let written = leader.propose(command("a")).await.expect("committed").index;
    group.all_apply(1).await;
    let follower = group.followers().await[0];
    let at_least = Index(written.0 + 1000);
    let stale = Consistency::Stale { at_least };
    let error = group[follower].read(stale).await.expect_err("no entry has this index");
    assert_eq!(error, ReadError::UnknownIndex { at_least, committed: leader.status().committed });
    group.isolate(follower);
    assert_eq!(group[follower].read(stale).await.err(), Some(ReadError::TimedOut));
}

fn lease(config: &mut kontiki::machine::Config) {
    config.raft.lease = Some(Lease { clock_error_ppm: 500, margin: Duration::from_millis(10) });
}

#[tokio::test(start_paused = true)]
async fn a_read_that_outlives_its_lease_is_repeated() {
    let group = Group::with(3, lease);
    let leader = group.leader().await;
    leader.propose(command("a")).await.expect("committed");
    let permit = async {
        loop {
            let permit = leader.read(Consistency::Lease).await.expect("leads");
            tokio::time::sleep(ELECTION * 2).await;
            if !permit.still_valid() {
                return; // The permit was based on a lease, which has expired.
            }
        }
    };
    timeout(LIMIT, permit).await.expect("a lease in time");

    let mut reads = 0;
    let seen = leader.read_with(Consistency::Lease, || {
        reads += 1;
        if reads == 1 {
            // Simulates a pause of the process between the permit and the result.
            let pause = pin!(tokio::time::advance(ELECTION * 2));
            let _ = pause.poll(&mut Context::from_waker(Waker::noop()));
        }
        reads
    });
    assert!(seen.await.expect("leads") > 1, "the first result is outdated");
    let mut reads = 0;
    let linearizable = leader.read_with(Consistency::Linearizable, || reads += 1);
    linearizable.await.expect("leads");
    assert_eq!(reads, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_stalled_disk_steps_down_and_recovers() {
    let group = Group::with(3, |config| config.raft.disk_stall_timeout = ELECTION);
    let old = group.leader().await.clone();
    old.propose(command("a")).await.expect("committed");
    let old_id = old.status().id;
    let stall = group.stall_disk(old_id);
    let waiting = tokio::spawn({
        let old = old.clone();
        async move { old.propose(command("b")).await }
    });
    let new = group.successor(old_id).await;
    eventually("the stall is reported", || old.status().is_storage_stalled).await;
    new.propose(command("c")).await.expect("committed by the other nodes");
    drop(stall);
    timeout(LIMIT, waiting).await.expect("ends").expect("no panic").ok();
    // The old leader may have retried its command, and applied it before the new one has.
    new.read(Consistency::Linearizable).await.expect("a leader");
    let length = group.list(new.status().id).contents().len();
    group.all_apply(length).await;
    eventually("the disk has recovered", || !old.status().is_storage_stalled).await;
    eventually("the status is updated", || new.status().applied > Index(2)).await;
}
