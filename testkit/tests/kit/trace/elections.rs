//! The rules for elections detect each violation.

use kontiki_testkit::trace::{
    HardStateMark, MembersMark, MessageSummary, Persist, Position, RecordKind, Role,
};

use crate::trace::builder::{TraceBuilder, back, empty};

#[test]
fn accepts_a_correct_trace() {
    let figures = TraceBuilder::committed().assert_valid();
    assert_eq!((figures.nodes, figures.elections, figures.votes), (3, 1, 1));
    assert_eq!((figures.accepts, figures.committed, figures.term), (1, 1, 1));
}

#[test]
fn rejects_a_second_vote_in_a_term() {
    let mut trace = TraceBuilder::led();
    trace.receive(2, 3, 1, MessageSummary::Vote { last: Position(0, 0), transfer: false });
    let mut other = trace.clone();
    trace.send(2, 3, 1, MessageSummary::VoteReply { granted: true });
    trace.assert_violation("one-vote", "N2 votes for N3 in term 1, but has voted for N1");
    other.promise(2, 2, 1, Some(3));
    other.assert_violation("monotonic", "changes its vote");
}

#[test]
fn rejects_a_vote_that_is_lost_in_a_crash() {
    let mut trace = TraceBuilder::led();
    trace.put(2, RecordKind::Crash);
    let mut voter = trace.clone();
    trace.start(2, back(1, None, &[], 0));
    trace.assert_violation("monotonic", "N2 has lost its vote of term 1");
    voter.start(2, empty());
    voter.assert_violation("monotonic", "N2 starts in term 0, but was in term 1 before");
}

#[test]
fn remembers_the_vote_found_at_the_start() {
    let mut trace = TraceBuilder::default();
    trace.start(2, back(4, Some(1), &[], 0));
    trace.send(2, 3, 4, MessageSummary::VoteReply { granted: true });
    trace.assert_violation("one-vote", "N2 votes for N3 in term 4, but has voted for N1");
}

/// A vote binds a node only once it is durable or sent.
#[test]
fn accepts_the_loss_of_a_vote_that_was_never_sent() {
    let mut trace = TraceBuilder::founded();
    trace.put(1, RecordKind::Timer);
    trace.role(1, 1, Role::Candidate);
    trace.promise(1, 1, 1, Some(1));
    let mut durable = trace.clone();
    trace.put(1, RecordKind::Crash);
    trace.start(1, empty());
    trace.vote(1, 2, 1, Position(0, 0));
    trace.assert_valid();
    durable.persisted(1, 1);
    durable.put(1, RecordKind::Crash);
    durable.start(1, kontiki_testkit::trace::Start { disk: Some(9), ..empty() });
    durable.promise(1, 1, 1, Some(2));
    durable.assert_valid();
    durable.persisted(1, 1);
    durable.assert_violation("one-vote", "N1 votes for N2 in term 1, but has voted for N1");
}

#[test]
fn accepts_a_new_vote_after_a_disk_replacement() {
    let mut trace = TraceBuilder::led();
    trace.put(2, RecordKind::Crash);
    let mut same = trace.clone();
    trace.start(2, kontiki_testkit::trace::Start { disk: Some(9), ..empty() });
    trace.assert_valid();
    same.start(2, empty());
    same.check().expect_err("the disk is the same");
}

#[test]
fn rejects_two_leaders_in_a_term() {
    let mut trace = TraceBuilder::led();
    trace.put(3, RecordKind::Timer);
    trace.role(3, 1, Role::Leader);
    trace.assert_violation("one-leader", "N3 leads in term 1, but so does N1");
}

#[test]
fn rejects_a_vote_for_an_outdated_log() {
    let better = |last: Position| {
        let mut trace = TraceBuilder::committed();
        trace.receive(2, 3, 2, MessageSummary::Vote { last, transfer: false });
        trace.role(2, 2, Role::Follower);
        trace.promise(2, 3, 2, Some(3));
        trace
    };
    better(Position(1, 1)).assert_valid();
    better(Position(2, 1)).assert_valid();
    better(Position(0, 7)).assert_violation("up-to-date-log", "N2 votes for N3");
    better(Position(1, 0)).assert_violation("up-to-date-log", "but its own ends at 1:1");
}

#[test]
fn rejects_a_leader_without_a_majority() {
    let mut trace = TraceBuilder::founded();
    trace.campaign(1, 1, Position(0, 0));
    let mut wrong_term = trace.clone();
    let mut refused = trace.clone();
    trace.role(1, 1, Role::Leader);
    trace.assert_violation("elected", "N1 leads in term 1 with its own vote and the votes of {}");
    wrong_term.receive(1, 2, 0, MessageSummary::VoteReply { granted: true });
    wrong_term.role(1, 1, Role::Leader);
    wrong_term.assert_violation("elected", "the votes of {}");
    refused.receive(1, 2, 1, MessageSummary::VoteReply { granted: false });
    refused.role(1, 1, Role::Leader);
    refused.assert_violation("elected", "the votes of {}");
}

#[test]
fn rejects_a_leader_that_counts_its_own_vote_too_early() {
    let mut trace = TraceBuilder::founded();
    trace.put(1, RecordKind::Timer);
    trace.role(1, 1, Role::Candidate);
    trace.promise(1, 1, 1, Some(1));
    trace.receive(1, 2, 1, MessageSummary::VoteReply { granted: true });
    let mut durable = trace.clone();
    trace.role(1, 1, Role::Leader);
    trace.assert_violation("elected", "with only the votes of {2}");
    durable.persisted(1, 1);
    durable.role(1, 1, Role::Leader);
    durable.assert_valid();
}

/// A joint configuration needs a majority of both sets of voters.
#[test]
fn a_joint_configuration_needs_both_majorities() {
    let joint = |votes: &[u64]| {
        let mut trace = TraceBuilder::founded();
        let (voters, outgoing) = (vec![1, 4, 5], vec![1, 2, 3]);
        let members = MembersMark { index: 1, voters, outgoing, learners: vec![] };
        trace.put(1, RecordKind::Members(members));
        trace.campaign(1, 1, Position(0, 0));
        for from in votes {
            trace.receive(1, *from, 1, MessageSummary::VoteReply { granted: true });
        }
        trace.role(1, 1, Role::Leader);
        trace
    };
    joint(&[2, 4]).assert_valid();
    joint(&[2, 3]).assert_violation("elected", "N1 leads in term 1");
    joint(&[4, 5]).assert_violation("elected", "N1 leads in term 1");
}

/// N3 lacks an entry that N1 and N2 committed in term 1.
#[test]
fn rejects_a_leader_without_a_committed_entry() {
    let mut trace = TraceBuilder::committed();
    trace.campaign(3, 2, Position(0, 0));
    // It does not matter how N3 got this vote.
    trace.receive(3, 2, 2, MessageSummary::VoteReply { granted: true });
    trace.role(3, 2, Role::Leader);
    trace.assert_violation(
        "leader-completeness",
        "N3 leads in term 2 with no entry at index 1, but N1",
    );
}

/// The same violation, but the trace shows the new leader first. Clocks may differ.
#[test]
fn rejects_a_commit_that_a_later_leader_lacks() {
    let mut trace = TraceBuilder::led();
    trace.accept(2, 2, (1, 1), Position(0, 0), 1);
    trace.campaign(3, 2, Position(0, 0));
    trace.receive(3, 2, 2, MessageSummary::VoteReply { granted: true });
    trace.role(3, 2, Role::Leader);
    trace.receive(1, 2, 1, MessageSummary::Accept { matched: 1 });
    trace.put(1, RecordKind::Commit { index: 1 });
    trace.assert_violation("leader-completeness", "N3 leads in term 2 without it");
}

/// The clock of the follower is ahead, so its commit appears before the election.
#[test]
fn accepts_a_commit_that_appears_before_its_leader() {
    let mut trace = TraceBuilder::founded();
    trace.role(2, 1, Role::Follower);
    trace.accept(2, 1, (1, 1), Position(0, 0), 1);
    trace.receive(2, 1, 1, MessageSummary::Commit { commit: 1 });
    trace.put(2, RecordKind::Commit { index: 1 });
    trace.campaign(1, 1, Position(0, 0));
    trace.receive(1, 2, 1, MessageSummary::VoteReply { granted: true });
    trace.role(1, 1, Role::Leader);
    trace.assert_valid();
}

#[test]
fn rejects_a_decreasing_term() {
    let mut trace = TraceBuilder::led();
    trace.role(1, 3, Role::Follower);
    let mut written = trace.clone();
    trace.role(1, 2, Role::Follower);
    trace.assert_violation("monotonic", "N1 goes back from term 3 to term 2");
    let hard_state = Some(HardStateMark { term: 0, vote: None, commit: 0 });
    written.persist(1, Persist { ticket: 3, hard_state, ..Persist::default() });
    written.assert_violation("monotonic", "N1 writes term 0 after term 1");
}
