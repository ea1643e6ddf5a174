//! Disks that go back in time: the rules of `raft-core/src/raft/reports.rs`.

use kontiki_core::{
    Config, Effect, Envelope, Index, Instant, LogPosition, Message, NodeId, Raft, RestoreError,
    Round, Stop, Term,
};
use kontiki_testkit::cores::Cores;
use kontiki_testkit::internal::cluster::{Member, node as id};

const A: u64 = 1;
const B: u64 = 2;
const C: u64 = 3;

fn at(index: u64, term: u64) -> LogPosition {
    LogPosition { term: Term(term), index: Index(index) }
}

/// Cores whose messages arrive at once. Reports are exchanged only on request.
struct Group(Cores);

impl Group {
    /// Returns a group in which `A` leads term 1, and all nodes have committed its first entry.
    fn led(nodes: u64) -> Self {
        let mut group = Self(Cores::with_config(nodes, |config| {
            config.pre_vote = false;
            config.check_quorum = false;
        }));
        group.0.cluster().allow_restored_disks();
        assert!(group.campaign(A));
        group
    }

    /// Starts or restarts a node with an empty state machine, so that only its log knows the commit.
    fn start(&mut self, node: u64) {
        self.0.cluster().crash(id(node), 0);
        self.0.cluster().forget_applied(id(node), 0);
        self.0.restart(node);
    }

    fn stop(&mut self, node: u64) {
        self.0.crash(node);
    }

    fn copy(&mut self, node: u64) -> Member {
        self.0.cluster().member(id(node)).clone()
    }

    fn restore(&mut self, node: u64, copy: &Member, is_told: bool) {
        self.stop(node);
        self.0.cluster().restore_disk(id(node), copy, is_told);
        self.start(node);
    }

    /// Lets the election timeout of a node expire. Returns whether it leads afterwards.
    fn campaign(&mut self, node: u64) -> bool {
        self.0.time_out(node);
        self.0.settle();
        self.raft(node).leader() == Some(id(node))
    }

    fn heartbeat(&mut self, leader: u64) {
        self.0.time_out(leader);
        self.0.settle();
    }

    /// Proposes an entry, and writes the commit index of the leader.
    fn write(&mut self, leader: u64) {
        self.0.propose(leader, "x");
        self.0.settle();
        self.0.cluster().call(id(leader), Raft::write_commit);
        self.0.settle();
    }

    /// Lets `node` ask `peer` for its report.
    fn ask(&mut self, node: u64, peer: u64) {
        let cluster = self.0.cluster();
        let question = cluster.call(id(node), Raft::report);
        cluster.call(id(peer), |raft, now, effects| raft.handle_question(now, &question, effects));
        cluster.settle();
        let answer = cluster.call(id(peer), Raft::report);
        cluster.call(id(node), |raft, now, effects| raft.handle_answer(now, &answer, effects));
        cluster.settle();
    }

    fn raft(&self, node: u64) -> &Raft {
        self.0.raft(node)
    }

    fn awaited(&self, node: u64) -> Option<Vec<u64>> {
        Some(self.raft(node).awaited_voters()?.map(NodeId::get).collect())
    }

    fn contradiction(&self, node: u64) -> Option<(u64, LogPosition)> {
        self.0.durable(node).knowledge.contradiction.map(|found| (found.leader.get(), found.entry))
    }
}

/// Returns a group in which `A` and `B` have committed entry 2 while `C` is stopped, and the copy of
/// `B` from before.
fn with_a_write_after_the_copy() -> (Group, Member) {
    let mut group = Group::led(3);
    let copy = group.copy(B);
    group.stop(C);
    group.write(A);
    assert_eq!(group.raft(A).commit_index(), Index(2));
    (group, copy)
}

#[test]
fn a_heartbeat_shows_a_node_that_it_has_lost_entries() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.restore(B, &copy, false);
    group.heartbeat(A);
    assert_eq!(group.raft(B).last(), at(2, 1), "the leader sends the entry again");
    assert_eq!(group.raft(B).repair_target(), None);
}

#[test]
fn a_node_that_has_only_heard_the_heartbeat_elects_no_stale_node_even_after_a_restart() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.restore(B, &copy, false);
    group.stop(A);
    let message = Message::Heartbeat { commit: Index(2), round: Round::ZERO, sent_at: Instant(0) };
    group.0.receive(Envelope { from: id(A), to: id(B), term: Term(1), message });
    group.0.settle();
    group.start(B);
    group.start(C);
    assert!(!group.campaign(C) && !group.campaign(B));
}

#[test]
fn a_restarted_peer_reports_its_commit_and_the_node_keeps_it_across_a_restart() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.start(A);
    group.restore(B, &copy, false);
    group.ask(B, A);
    group.stop(A);
    group.start(B);
    group.start(C);
    assert!(!group.campaign(C) && !group.campaign(B));
    group.start(A);
    assert!((0..3).any(|_| group.campaign(A)));
    assert_eq!(group.raft(B).term_at(Index(2)), Some(Term(1)));
}

#[test]
fn a_node_does_not_vote_in_a_term_that_has_had_a_leader() {
    let mut group = Group::led(3);
    let copy = group.copy(B);
    group.stop(C);
    group.start(A);
    assert!(group.campaign(A), "with the vote of B in term 2");
    group.start(A); // Forgets that its entry of term 2 is committed.
    group.restore(B, &copy, false);
    group.ask(B, A);
    group.stop(A);
    group.start(C);
    assert!(!group.campaign(C), "term 2 must not get a second leader");
    assert!(group.campaign(C), "no acknowledged write is known to be at stake in term 3");
}

#[test]
fn replaced_entries_of_an_old_copy_are_not_committed() {
    let mut group = Group::led(3);
    [B, C].into_iter().for_each(|node| group.stop(node));
    group.write(A);
    let copy = group.copy(A);
    [B, C].into_iter().for_each(|node| group.start(node));
    assert!(group.campaign(B));
    assert_eq!(group.raft(A).last(), at(2, 2), "the entry of term 1 is replaced");
    group.restore(A, &copy, false);
    group.heartbeat(B);
    assert_eq!((group.raft(A).last(), group.raft(A).commit_index()), (at(2, 2), Index(2)));
}

#[test]
fn a_node_that_is_told_takes_no_part_until_all_voters_have_reported() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.restore(B, &copy, true);
    group.write(A);
    assert_eq!(group.raft(A).commit_index(), Index(2), "B acknowledges nothing");
    group.stop(A);
    group.start(C);
    group.ask(B, C);
    assert_eq!(group.awaited(B), Some(vec![A]));
    assert!(!group.campaign(C) && !group.campaign(B));

    group.start(B);
    assert_eq!(group.awaited(B), Some(vec![A, C]), "the wait survives a restart");
    group.start(A);
    group.ask(A, B);
    assert_eq!(group.awaited(B), Some(vec![A, C]), "a question may be older than the restore");
    group.ask(B, A);
    group.ask(B, C);
    assert_eq!(group.awaited(B), None);
    assert_eq!(group.raft(B).repair_target().map(|target| target.last), Some(at(3, 1)));
    group.start(B);
    assert_eq!(group.awaited(B), None);
    assert!(!group.campaign(C));
    assert!((0..3).any(|_| group.campaign(A)));
    assert_eq!(group.raft(B).repair_target(), None);
}

#[test]
fn a_node_that_is_told_does_not_vote_again_in_an_open_election() {
    let mut group = Group::led(5);
    let copy = group.copy(B);
    [A, 4, 5].into_iter().for_each(|node| group.stop(node));
    assert!(!group.campaign(C) && group.raft(B).vote() == Some(id(C)));
    [A, 4, 5].into_iter().for_each(|node| group.start(node));
    group.restore(B, &copy, true);
    [A, C, 4, 5].into_iter().for_each(|peer| group.ask(B, peer));
    group.campaign(4);
    assert_eq!((group.raft(4).term(), group.raft(C).term()), (Term(2), Term(2)));
    assert_eq!([A, B, 5].map(|node| group.raft(node).vote() == Some(id(4))), [true, false, true]);
}

#[test]
fn a_restored_majority_does_not_resume() {
    let mut group = Group::led(3);
    let copies = [A, B].map(|node| (node, group.copy(node)));
    group.stop(C);
    group.write(A);
    copies.iter().for_each(|(node, copy)| group.restore(*node, copy, true));
    group.start(C);
    for (node, peer) in [(A, B), (A, C), (B, A), (B, C)] {
        assert!(!group.raft(node).has_restored_majority(), "a voter has not reported");
        group.ask(node, peer);
    }
    for node in [A, B] {
        assert!(group.raft(node).has_restored_majority());
        assert_eq!(group.awaited(node), Some(vec![]));
    }
    assert!([A, B, C].iter().all(|node| !group.campaign(*node)), "entry 2 is lost");
}

#[test]
fn half_of_the_voters_resume_together() {
    let mut group = Group::led(4);
    let copies = [B, C].map(|node| (node, group.copy(node)));
    group.write(A);
    copies.iter().for_each(|(node, copy)| group.restore(*node, copy, true));
    for (node, peer) in [(B, C), (C, B), (B, A), (C, A), (B, 4), (C, 4)] {
        group.ask(node, peer);
    }
    for node in [B, C] {
        assert_eq!(group.awaited(node), None);
        assert_eq!(group.raft(node).repair_target().map(|target| target.last), Some(at(2, 1)));
    }
}

#[test]
fn the_only_voter_has_no_one_to_wait_for() {
    let mut group = Group::led(1);
    let copy = group.copy(A);
    group.restore(A, &copy, true);
    assert!(group.campaign(A));
    assert!(!group.0.durable(A).knowledge.is_restored);
}

#[test]
fn a_node_stops_for_good_if_the_leader_lacks_its_committed_entry() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.stop(A);
    group.restore(B, &copy, false);
    group.start(C);
    assert!(group.campaign(C), "neither knows better");
    group.write(C);
    group.start(A);
    group.heartbeat(C);
    assert_eq!(group.contradiction(A), Some((C, at(2, 1))));
    assert_eq!(group.0.durable(A).log.last(), at(2, 1), "the evidence stays");
    let effects = group.0.take_effects();
    assert!(
        matches!(effects.last(), Some((A, Effect::Stop(Stop::Contradiction(_))))),
        "{effects:?}"
    );
    let restart = Raft::restore(Config::new(id(A)), group.0.durable(A), 1, Instant(0));
    assert!(matches!(restart, Err(RestoreError::Contradiction(_))));
    assert_eq!((group.contradiction(B), group.contradiction(C)), (None, None));
}

#[test]
fn a_node_stops_if_its_term_had_a_second_leader() {
    let mut group = Group::led(3);
    let copy = group.copy(B);
    group.stop(C);
    group.start(A);
    assert!(group.campaign(A));
    group.ask(A, B);
    group.write(A);
    group.stop(A);
    group.restore(B, &copy, false);
    group.start(C);
    assert!(group.campaign(C));
    group.write(C);
    group.start(A);
    assert_eq!(group.raft(A).last(), group.raft(C).last(), "the terms do not differ");
    group.ask(A, C);
    assert_eq!(group.contradiction(A), Some((C, at(2, 2))));
    assert_eq!(group.contradiction(C), None, "a follower's report stops no leader");
}
