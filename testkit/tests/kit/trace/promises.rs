//! The rules for promises detect each violation.

use kontiki_testkit::trace::{EntryMark, MessageSummary, Position, RecordKind, Role, SnapshotNote};

use crate::trace::builder::{TraceBuilder, back, checksum, entries};

#[test]
fn rejects_a_vote_that_is_sent_before_it_is_durable() {
    let mut trace = TraceBuilder::founded();
    trace.receive(2, 1, 1, MessageSummary::Vote { last: Position(0, 0), transfer: false });
    trace.role(2, 1, Role::Follower);
    trace.promise(2, 1, 1, Some(1));
    let mut durable = trace.clone();
    trace.send(2, 1, 1, MessageSummary::VoteReply { granted: true });
    trace.assert_violation(
        "durable-promise",
        "N2 votes for N1 in term 1 before the vote is durable",
    );
    durable.persisted(2, 1);
    durable.send(2, 1, 1, MessageSummary::VoteReply { granted: true });
    durable.assert_valid();
    durable.send(2, 3, 1, MessageSummary::VoteReply { granted: false });
    durable.assert_valid();
}

#[test]
fn rejects_a_candidate_whose_vote_or_log_is_not_durable() {
    let mut trace = TraceBuilder::founded();
    trace.put(1, RecordKind::Timer);
    trace.role(1, 1, Role::Candidate);
    trace.promise(1, 1, 1, Some(1));
    trace.send(1, 2, 1, MessageSummary::Vote { last: Position(0, 0), transfer: false });
    trace.assert_violation(
        "durable-promise",
        "N1 requests votes in term 1 before its own vote is durable",
    );

    let mut trace = TraceBuilder::led();
    trace.append(1, 3, 1);
    trace.put(1, RecordKind::Timer);
    trace.role(1, 2, Role::Candidate);
    trace.promise(1, 2, 2, Some(1));
    trace.persisted(1, 2);
    trace.send(1, 2, 2, MessageSummary::Vote { last: Position(1, 2), transfer: false });
    trace.assert_violation("durable-promise", "with a log up to 2 that is not durable");
}

#[test]
fn rejects_an_acknowledgement_before_the_entry_is_durable() {
    let mut trace = TraceBuilder::led();
    let previous = Position(0, 0);
    trace.receive(2, 1, 1, MessageSummary::Append { previous, count: 1, commit: 0 });
    trace.persist(2, entries(2, &[EntryMark(1, 1, checksum(1))]));
    trace.send(2, 1, 1, MessageSummary::Accept { matched: 1 });
    trace.assert_violation(
        "durable-promise",
        "N2 acknowledges up to 1 before those entries are durable",
    );
}

#[test]
fn rejects_an_acknowledgement_beyond_the_log() {
    let mut trace = TraceBuilder::committed();
    trace.send(2, 1, 1, MessageSummary::Accept { matched: 2 });
    trace.assert_violation("acknowledged-held", "N2 acknowledges up to 2, but its log ends at 1");
}

/// A snapshot that replaces the log can be acknowledged once the log durably refers to it.
#[test]
fn a_snapshot_can_be_acknowledged_once_it_is_recorded() {
    let mut trace = TraceBuilder::led();
    let last = Position(1, 7);
    trace.put(3, RecordKind::SnapshotReceived { from: 1, term: 1, last });
    let mut write = entries(1, &[]);
    write.snapshot = Some(SnapshotNote { last, base: last });
    trace.persist(3, write);
    let mut durable = trace.clone();
    trace.send(3, 1, 1, MessageSummary::Accept { matched: 7 });
    trace.assert_violation(
        "durable-promise",
        "N3 acknowledges up to 7 before those entries are durable",
    );
    durable.persisted(3, 1);
    durable.send(3, 1, 1, MessageSummary::Accept { matched: 7 });
    durable.assert_valid();
}

/// Writes from before the snapshot become durable before it.
#[test]
fn entries_of_a_replaced_log_can_be_acknowledged() {
    let mut trace = TraceBuilder::led();
    trace.role(3, 1, Role::Follower);
    trace.receive(
        3,
        1,
        1,
        MessageSummary::Append { previous: Position(0, 0), count: 1, commit: 0 },
    );
    trace.persist(3, entries(1, &[EntryMark(1, 1, checksum(1))]));
    let last = Position(1, 7);
    trace.put(3, RecordKind::SnapshotReceived { from: 1, term: 1, last });
    let mut write = entries(2, &[]);
    write.snapshot = Some(SnapshotNote { last, base: last });
    trace.persist(3, write);
    let mut early = trace.clone();
    early.send(3, 1, 1, MessageSummary::Accept { matched: 1 });
    early.assert_violation(
        "durable-promise",
        "N3 acknowledges up to 1 before those entries are durable",
    );
    trace.persisted(3, 1);
    trace.send(3, 1, 1, MessageSummary::Accept { matched: 1 });
    trace.assert_valid();
    trace.send(3, 1, 1, MessageSummary::Accept { matched: 2 });
    trace.assert_violation(
        "durable-promise",
        "N3 acknowledges up to 2 before those entries are durable",
    );
}

#[test]
fn rejects_the_loss_of_acknowledged_entries() {
    let mut trace = TraceBuilder::committed();
    trace.put(2, RecordKind::Crash);
    let (mut damaged, mut whole) = (trace.clone(), trace.clone());
    let mut newer = trace.clone();
    trace.start(2, back(1, Some(1), &[], 0));
    trace.assert_violation("durable", "N2 starts with a log up to 0, but had committed up to 1");

    let mut start = back(1, Some(1), &[], 0);
    start.repair_target = Some(Position(1, 1));
    damaged.start(2, start);
    damaged.assert_valid();
    whole.start(2, back(1, Some(1), &[Position(1, 1)], 1));
    whole.assert_valid();

    // Acknowledged entries may be replaced in a later term, but not in their own.
    let acknowledged = |trace: &mut TraceBuilder, term| {
        trace.accept(2, 3, (2, 1), Position(1, 1), 1);
        trace.put(2, RecordKind::Crash);
        trace.start(2, back(term, Some(1), &[Position(1, 1)], 1));
    };
    newer.start(2, back(1, Some(1), &[Position(1, 1)], 1));
    let mut same = newer.clone();
    acknowledged(&mut newer, 2);
    newer.assert_valid();
    acknowledged(&mut same, 1);
    same.assert_violation("durable", "N2 starts with a log up to 1, but had acknowledged up to 2");
}

/// The state of the node is unknown after a gap in the trace.
#[test]
fn draws_no_conclusions_from_a_gap() {
    let mut trace = TraceBuilder::led();
    trace.put(2, RecordKind::Gap { records: 5 });
    trace.send(2, 1, 1, MessageSummary::Accept { matched: 9 });
    trace.put(2, RecordKind::Commit { index: 9 });
    trace.put(2, RecordKind::Apply { first: 5, last: 9 });
    let figures = trace.assert_valid();
    assert_eq!(figures.missing, 5);
    // The vote from before the gap still counts.
    trace.send(2, 3, 1, MessageSummary::VoteReply { granted: true });
    trace.assert_violation("one-vote", "N2 votes for N3 in term 1");
}
