use std::sync::Arc;

use kontiki_core::{Entries, Membership, SnapshotMark};

use super::*;

const POLICY: SnapshotPolicy = SnapshotPolicy { entries: 100, bytes: 1000 };

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn at(index: u64) -> LogPosition {
    LogPosition { term: Term(1), index: Index(index) }
}

fn snapshot(index: u64) -> Snapshot {
    let membership = Arc::new(Membership::new([id(1)]).expect("not empty"));
    Snapshot { last: at(index), membership, membership_index: Index::ZERO }
}

fn applied(index: u64, bytes: u64, durable: Option<u64>) -> Progress {
    let (applied, durable) = (Index(index), durable.map(Index));
    Progress { applied, last: applied, bytes, durable }
}

fn wanted(peer: u64, at_least: u64) -> SnapshotRequest {
    SnapshotRequest { peer: id(peer), term: Term(1), at_least: at(at_least) }
}

fn mark(ticket: u64, base: u64, last: u64) -> Write {
    Write {
        ticket: Ticket(ticket),
        truncate: None,
        entries: Entries::EMPTY,
        hard_state: None,
        snapshot: Some(Box::new(SnapshotMark { snapshot: snapshot(last), base: at(base) })),
        knowledge: None,
    }
}

/// Returns the state for a state machine in memory, without a snapshot.
fn in_memory() -> Snapshots {
    Snapshots::new(POLICY, DurableState::default(), Index::ZERO)
}

/// Returns the state for a durable state machine.
fn surviving() -> Snapshots {
    let durable_state = DurableState { durable: Some(Index::ZERO), ..DurableState::default() };
    Snapshots::new(POLICY, durable_state, Index::ZERO)
}

const NOW: Instant = Instant(0);

#[test]
fn a_snapshot_is_due_after_enough_entries_or_bytes() {
    for (last, bytes, is_due) in
        [(99, 999, false), (100, 0, true), (1, 1000, true), (0, 1000, false)]
    {
        let mut snapshots = in_memory();
        snapshots.on_applied(applied(last, bytes, None));
        let due = snapshots.due(NOW, Index(last));
        assert_eq!(due, is_due.then_some(Due::Capture), "{last} entries, {bytes} bytes");
        if is_due {
            assert_eq!(snapshots.due(NOW, Index(last + 1000)), None, "one is being built");
        }
    }
}

#[test]
fn a_durable_state_machine_needs_a_file_only_for_peers() {
    let (mut snapshots, mut jobs) = (surviving(), Jobs::new());
    snapshots.on_applied(applied(150, 0, Some(99)));
    assert_eq!(snapshots.due(NOW, Index(150)), None, "not enough entries are durable");
    snapshots.on_applied(applied(151, 0, Some(120)));
    assert_eq!(snapshots.due(NOW, Index(151)), Some(Due::Compact(Index(120))));
    assert_eq!(snapshots.due(NOW, Index(151)), None, "once");

    snapshots.on_wanted(NOW, wanted(2, 110), at(110), &mut jobs);
    assert_eq!(snapshots.due(NOW, Index(151)), Some(Due::Capture));
    snapshots.on_captured();
    snapshots.on_wanted(NOW, wanted(3, 110), at(110), &mut jobs);
    assert_eq!((snapshots.due(NOW, Index(151)), &jobs[..]), (None, &[][..]), "one at a time");
    snapshots.on_built(NOW, &snapshot(151), &mut jobs);
    let send = |peer| SnapshotJob::Send { peer: id(peer), term: Term(1) };
    assert_eq!(jobs, [send(2), send(3)], "one file for both");

    // The same file is sent to other peers while the log continues from it.
    jobs.clear();
    snapshots.on_wanted(NOW, wanted(4, 110), at(151), &mut jobs);
    assert_eq!(jobs, [send(4)]);
    jobs.clear();
    snapshots.on_wanted(NOW, wanted(4, 110), at(152), &mut jobs);
    assert_eq!(jobs, [], "the log begins after the file");
    assert_eq!(snapshots.due(NOW, Index(160)), Some(Due::Capture));
}

#[test]
fn an_unused_file_is_removed() {
    let (mut snapshots, mut jobs) = (surviving(), Jobs::new());
    snapshots.on_wanted(NOW, wanted(2, 0), at(0), &mut jobs);
    assert_eq!(snapshots.due(NOW, Index(10)), Some(Due::Capture));
    snapshots.on_captured();
    snapshots.on_built(NOW, &snapshot(10), &mut jobs);
    jobs.clear();
    assert_eq!(snapshots.deadline(), None, "the file is being sent");
    snapshots.on_sent(NOW, id(2));
    assert_eq!(snapshots.deadline(), None, "the state machine is not durable that far");
    snapshots.on_applied(applied(11, 0, Some(10)));
    let idle = NOW + FILE_IDLE;
    assert_eq!(snapshots.deadline(), Some(idle));
    snapshots.on_timer(Instant(idle.0 - 1), &mut jobs);
    assert_eq!(jobs, []);
    snapshots.on_timer(idle, &mut jobs);
    assert_eq!(jobs, [SnapshotJob::Retain(at(11))]);
    assert_eq!(snapshots.deadline(), None);
}

#[test]
fn building_is_retried_after_a_pause() {
    let mut snapshots = in_memory();
    snapshots.on_applied(applied(1, 1000, None));
    assert_eq!(snapshots.due(NOW, Index(1)), Some(Due::Capture));
    snapshots.on_captured();
    snapshots.on_build_failed(NOW);
    let later = NOW + RETRY_AFTER;
    assert_eq!(snapshots.due(Instant(later.0 - 1), Index(2)), None);
    assert_eq!(snapshots.deadline(), Some(later));
    assert_eq!(snapshots.due(later, Index(2)), Some(Due::Capture));
    assert_eq!(snapshots.deadline(), None);
}

#[test]
fn a_peer_is_dropped_while_no_file_can_be_built_and_the_log_is_truncated() {
    let (mut snapshots, mut jobs) = (surviving(), Jobs::new());
    snapshots.on_wanted(NOW, wanted(2, 0), at(0), &mut jobs);
    assert_eq!(snapshots.pop_undeliverable(NOW), None, "a file may be built for it");
    assert_eq!(snapshots.due(NOW, Index(10)), Some(Due::Capture));
    snapshots.on_build_failed(NOW);
    assert_eq!(snapshots.pop_undeliverable(NOW), Some(id(2)));
    assert_eq!(snapshots.pop_undeliverable(NOW), None, "once");
    snapshots.on_applied(applied(11, 0, Some(11)));
    assert_eq!(snapshots.due(NOW, Index(11)), Some(Due::Compact(Index(11))), "overdue");
    assert_eq!(snapshots.due(NOW, Index(11)), None);

    let later = NOW + RETRY_AFTER;
    snapshots.on_wanted(NOW, wanted(2, 0), at(0), &mut jobs);
    assert_eq!(snapshots.pop_undeliverable(later), None, "building is retried");
    assert_eq!(snapshots.due(later, Index(11)), Some(Due::Capture));
}

#[test]
fn old_files_are_removed_once_the_new_snapshot_is_recorded_durably() {
    let (mut snapshots, mut jobs) = (in_memory(), Jobs::new());
    snapshots.on_received(NOW, at(100));
    snapshots.on_write(&mark(7, 90, 100));
    snapshots.on_persisted(Ticket(6), &mut jobs);
    assert_eq!(jobs, []);
    snapshots.on_persisted(Ticket(8), &mut jobs);
    assert_eq!(jobs, [SnapshotJob::Retain(at(100))]);

    // For a durable state machine, the older file is kept for peers.
    let (mut snapshots, mut jobs) = (surviving(), Jobs::new());
    snapshots.on_received(NOW, at(100));
    snapshots.on_write(&mark(7, 95, 150));
    snapshots.on_persisted(Ticket(7), &mut jobs);
    assert_eq!(jobs, [SnapshotJob::Retain(at(95))]);
    assert_eq!(snapshots.durable_state.file, Some(at(100)));
}

#[test]
fn a_damaged_file_is_replaced_or_removed() {
    let (mut snapshots, mut jobs) = (in_memory(), Jobs::new());
    snapshots.on_received(NOW, at(100));
    snapshots.on_damaged(&mut jobs);
    assert_eq!(snapshots.due(NOW, Index(100)), Some(Due::Capture), "immediately");
    assert_eq!(jobs, []);

    let (mut snapshots, mut jobs) = (surviving(), Jobs::new());
    snapshots.on_received(NOW, at(100));
    snapshots.on_damaged(&mut jobs);
    assert_eq!(jobs, [SnapshotJob::Retain(at(101))]);
    assert_eq!(snapshots.due(NOW, Index(50)), None);
}

#[test]
fn transfers_are_cancelled_when_leadership_is_lost() {
    let (mut snapshots, mut jobs) = (in_memory(), Jobs::new());
    snapshots.on_received(NOW, at(100));
    snapshots.on_cancelled(&mut jobs);
    assert_eq!(jobs, [], "no transfer was in progress");
    snapshots.on_wanted(NOW, wanted(2, 100), at(90), &mut jobs);
    snapshots.on_wanted(NOW, wanted(3, 200), at(90), &mut jobs);
    snapshots.on_cancelled(&mut jobs);
    assert_eq!(jobs.last(), Some(&SnapshotJob::Cancel));
    assert_eq!(snapshots.due(NOW, Index(50)), None, "no peer is waiting");
}

#[test]
fn a_file_waits_until_the_log_is_as_large_or_as_slow_to_replay() {
    for (bytes, seconds, due) in
        [(49_999_999, 4, None), (50_000_000, 0, Some(Due::Capture)), (1, 5, Some(Due::Capture))]
    {
        let mut snapshots = in_memory();
        snapshots.follow_size(50_000_000, Duration::from_secs(seconds));
        snapshots.on_applied(applied(100, bytes, None));
        assert_eq!(snapshots.due(Instant(0), Index(100)), due);
    }
    let mut snapshots = surviving();
    snapshots.follow_size(50_000_000, Duration::ZERO);
    snapshots.on_applied(applied(100, 1, Some(100)));
    assert_eq!(snapshots.due(Instant(0), Index(100)), Some(Due::Compact(Index(100))));
}
