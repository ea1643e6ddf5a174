//! The rules for logs, commits and applying detect each violation.

use kontiki_testkit::trace::{
    EntryMark, HardStateMark, MessageSummary, Persist, Position, RecordKind, Role,
};

use crate::trace::builder::{TraceBuilder, back, checksum, entries};

#[test]
fn rejects_different_entries_with_equal_index_and_term() {
    let mut trace = TraceBuilder::led();
    trace.persist(3, entries(1, &[EntryMark(1, 1, checksum(1) + 1)]));
    trace.assert_violation(
        "log-matching",
        "N3 and N1 have written different entries at index 1 of term 1",
    );
}

#[test]
fn rejects_equal_entries_after_different_ones() {
    let mut trace = TraceBuilder::founded();
    for node in [1, 2] {
        trace.role(node, 3, Role::Follower);
        trace.persist(node, entries(1, &[EntryMark(1, node, 5), EntryMark(2, 3, 6)]));
    }
    trace.assert_violation("log-matching", "in another log it follows one of term 1");
}

#[test]
fn rejects_gaps_and_decreasing_terms() {
    let gap = |marks: &[EntryMark]| {
        let mut trace = TraceBuilder::led();
        trace.persist(1, entries(3, marks));
        trace
    };
    gap(&[EntryMark(2, 1, 5), EntryMark(3, 1, 6)]).assert_valid();
    gap(&[EntryMark(3, 1, 5)]).assert_violation("log-order", "index 3 after index 1");
    gap(&[EntryMark(1, 1, checksum(1))]).assert_violation("log-order", "index 1 after index 1");
    gap(&[EntryMark(2, 0, 5)]).assert_violation("log-order", "of term 0 after one of term 1");
    gap(&[EntryMark(2, 2, 5)]).assert_violation("log-order", "in its own term 1");
}

#[test]
fn rejects_truncation_of_committed_entries() {
    let mut trace = TraceBuilder::committed();
    trace.receive(
        2,
        3,
        2,
        MessageSummary::Append { previous: Position(0, 0), count: 0, commit: 0 },
    );
    trace.role(2, 2, Role::Follower);
    trace.persist(2, Persist { ticket: 3, truncate: Some(0), ..Persist::default() });
    trace.assert_violation(
        "committed-kept",
        "N2 truncates its log after 0, but has committed up to 1",
    );
}

#[test]
fn rejects_a_commit_without_a_majority() {
    let mut trace = TraceBuilder::led();
    let mut told = trace.clone();
    trace.put(1, RecordKind::Commit { index: 1 });
    trace.assert_violation("quorum-commit", "N1 commits up to 1 without a majority");
    // An acknowledgement of another term does not count.
    told.receive(1, 2, 0, MessageSummary::Accept { matched: 1 });
    told.put(1, RecordKind::Commit { index: 1 });
    told.assert_violation("quorum-commit", "without a majority");
}

#[test]
fn a_leader_counts_itself_only_when_the_entry_is_durable() {
    let mut trace = TraceBuilder::led();
    trace.append(1, 3, 1);
    trace.receive(1, 2, 1, MessageSummary::Accept { matched: 2 });
    let mut durable = trace.clone();
    trace.put(1, RecordKind::Commit { index: 2 });
    trace.assert_violation("quorum-commit", "the entry is not durable on the leader");
    durable.persisted(1, 3);
    durable.put(1, RecordKind::Commit { index: 2 });
    durable.assert_valid();
    // The acknowledgements of both followers are also sufficient.
    let mut others = TraceBuilder::led();
    others.append(1, 3, 1);
    others.receive(1, 2, 1, MessageSummary::Accept { matched: 2 });
    others.receive(1, 3, 1, MessageSummary::Accept { matched: 2 });
    others.put(1, RecordKind::Commit { index: 2 });
    others.assert_valid();
}

#[test]
fn rejects_a_commit_of_an_older_term_by_counting() {
    let mut trace = TraceBuilder::default();
    trace.start(1, back(1, Some(1), &[Position(1, 1)], 1));
    trace.campaign(1, 2, Position(1, 1));
    trace.receive(1, 2, 2, MessageSummary::VoteReply { granted: true });
    trace.role(1, 2, Role::Leader);
    trace.receive(1, 2, 2, MessageSummary::Accept { matched: 1 });
    trace.put(1, RecordKind::Commit { index: 1 });
    trace.assert_violation("quorum-commit", "but the entry there has term Some(1)");
}

#[test]
fn a_follower_commits_only_what_its_leader_has_committed() {
    let mut trace = TraceBuilder::led();
    trace.accept(2, 2, (1, 1), Position(0, 0), 1);
    trace.put(2, RecordKind::Commit { index: 1 });
    trace.assert_violation(
        "follower-commit",
        "N2 commits up to 1, but leaders have committed only up to 0",
    );

    let mut trace = TraceBuilder::committed();
    trace.receive(2, 1, 1, MessageSummary::Heartbeat { commit: 2, round: 1, sent_at: 0 });
    trace.put(2, RecordKind::Commit { index: 2 });
    trace.assert_violation("follower-commit", "N2 commits up to 2, but its log ends at 1");
}

#[test]
fn rejects_two_committed_entries_at_one_index() {
    let mut trace = TraceBuilder::committed();
    trace.role(3, 2, Role::Follower);
    trace.persist(3, entries(1, &[EntryMark(1, 2, checksum(2))]));
    trace.receive(3, 1, 2, MessageSummary::Commit { commit: 1 });
    trace.put(3, RecordKind::Commit { index: 1 });
    trace.assert_violation(
        "committed-once",
        "N3 and N1 have committed different entries at index 1",
    );
}

/// Acknowledgements of an earlier term do not count.
#[test]
fn ignores_acknowledgements_of_an_earlier_term() {
    let mut trace = TraceBuilder::led();
    trace.receive(1, 2, 1, MessageSummary::Accept { matched: 9 });
    trace.campaign(1, 2, Position(1, 1));
    trace.receive(1, 3, 2, MessageSummary::VoteReply { granted: true });
    trace.role(1, 2, Role::Leader);
    trace.append(1, 3, 2);
    trace.persisted(1, 3);
    trace.put(1, RecordKind::Commit { index: 2 });
    trace.assert_violation("quorum-commit", "N1 commits up to 2 without a majority");
}

#[test]
fn rejects_a_decreasing_commit_index() {
    let hard_state = |commit| Some(HardStateMark { term: 1, vote: Some(1), commit });
    let mut written = TraceBuilder::committed();
    let write =
        |ticket, commit| Persist { ticket, hard_state: hard_state(commit), ..Persist::default() };
    written.persist(2, write(3, 1));
    written.persist(2, write(4, 0));
    written.assert_violation("monotonic", "N2 writes commit index 0 after 1");

    let mut trace = TraceBuilder::committed();
    trace.put(2, RecordKind::Commit { index: 0 });
    trace.assert_violation("monotonic", "the commit index of N2 decreases from 1 to 0");
}

#[test]
fn rejects_applying_entries_too_early_or_out_of_order() {
    let apply = |first, last| {
        let mut trace = TraceBuilder::committed();
        trace.put(2, RecordKind::Apply { first, last });
        trace
    };
    apply(1, 1).assert_valid();
    apply(2, 2).assert_violation("applied-in-order", "N2 applies 2 to 2 after 0");
    apply(1, 2).assert_violation("applied-in-order", "but has committed only up to 1");
    let mut twice = apply(1, 1);
    twice.put(2, RecordKind::Applied { index: 1 });
    twice.assert_valid();
    twice.put(2, RecordKind::Apply { first: 1, last: 1 });
    twice.assert_violation("applied-in-order", "N2 applies 1 to 1 after 1");
    let mut early = TraceBuilder::committed();
    early.put(2, RecordKind::Applied { index: 1 });
    early.assert_violation("applied-in-order", "N2 reports 1 as applied, but was given only 0");

    let mut soon = TraceBuilder::led();
    soon.receive(2, 1, 1, MessageSummary::Append { previous: Position(0, 0), count: 1, commit: 1 });
    soon.persist(2, entries(2, &[EntryMark(1, 1, checksum(1))]));
    soon.put(2, RecordKind::Commit { index: 1 });
    soon.put(2, RecordKind::Apply { first: 1, last: 1 });
    soon.assert_violation(
        "applied-in-order",
        "N2 applies up to 1 before its log is durable up to there",
    );
}

#[test]
fn rejects_a_snapshot_older_than_the_state() {
    let install = |last| {
        let mut trace = TraceBuilder::committed();
        trace.put(2, RecordKind::Apply { first: 1, last: 1 });
        trace.put(2, RecordKind::Install { last });
        trace
    };
    install(Position(1, 2)).assert_valid();
    install(Position(1, 1)).assert_violation("snapshot-forward", "N2 installs a snapshot up to 1");
    let mut other = TraceBuilder::committed();
    other.put(3, RecordKind::Install { last: Position(9, 1) });
    other.assert_violation(
        "committed-once",
        "N3 installs a snapshot that ends with a different entry at 1",
    );
}
