//! Disks that go back in time: the rules of `src/raft/reports.rs`, on cores driven by hand.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kontiki_core::{
    Config, Effect, Entries, Event, Index, Instant, Knowledge, LogPosition, Membership, Message,
    NodeId, Raft, RequestId, Requests, RoleKind, Saved, Term,
};

const A: u64 = 1;
const B: u64 = 2;
const C: u64 = 3;

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn at(index: u64, term: u64) -> LogPosition {
    LogPosition { term: Term(term), index: Index(index) }
}

#[derive(Clone)]
struct Disk {
    saved: Saved,
    knowledge: Knowledge,
}

/// Nodes whose writes and messages complete at once. Reports are exchanged only on request.
struct Group {
    running: BTreeMap<u64, Raft>,
    disks: BTreeMap<u64, Disk>,
    /// The nodes that have granted a vote.
    voters: BTreeSet<u64>,
    now: Instant,
    starts: u64,
}

impl Group {
    /// Returns a group in which `A` leads term 1, and all nodes have committed its first entry.
    fn led(nodes: u64) -> Self {
        let saved = Saved::first_start(Membership::new((1..=nodes).map(id)).expect("voters"));
        let disk = Disk { saved, knowledge: Knowledge::default() };
        let mut group = Self {
            running: BTreeMap::new(),
            disks: (1..=nodes).map(|node| (node, disk.clone())).collect(),
            voters: BTreeSet::new(),
            now: Instant(0),
            starts: 0,
        };
        (1..=nodes).for_each(|node| group.start(node));
        assert!(group.campaign(A));
        group
    }

    fn start(&mut self, node: u64) {
        let Disk { saved, knowledge } = self.disks[&node].clone();
        let config = Config { pre_vote: false, check_quorum: false, ..Config::new(id(node)) };
        self.starts += 1;
        let raft = Raft::restore(config, saved, self.starts, self.now).expect("a valid disk");
        self.running.insert(node, raft.with_knowledge(knowledge));
    }

    fn stop(&mut self, node: u64) {
        self.running.remove(&node);
    }

    fn restore(&mut self, node: u64, mut copy: Disk, is_told: bool) {
        copy.knowledge.is_restored = is_told;
        self.disks.insert(node, copy);
        self.start(node);
    }

    /// Calls a core, and performs all effects that follow.
    fn call(&mut self, node: u64, call: impl FnOnce(&mut Raft, Instant, &mut Vec<Effect>)) {
        let mut effects = Vec::new();
        call(self.running.get_mut(&node).expect("the node runs"), self.now, &mut effects);
        let mut events = self.perform(node, effects);
        while let Some((node, event)) = events.pop_front() {
            let Some(raft) = self.running.get_mut(&node) else { continue };
            let mut effects = Vec::new();
            raft.handle(self.now, event, &mut effects);
            events.extend(self.perform(node, effects));
        }
    }

    fn perform(&mut self, node: u64, effects: Vec<Effect>) -> VecDeque<(u64, Event)> {
        let Disk { saved, knowledge } = self.disks.get_mut(&node).expect("a disk");
        let mut events = VecDeque::new();
        for effect in effects {
            match effect {
                Effect::Persist(write) => {
                    write.truncate.into_iter().for_each(|last| saved.log.truncate(last));
                    write.entries.iter().for_each(|it| saved.log.push(it.index, it.index, it.term));
                    saved.hard_state = write.hard_state.unwrap_or(saved.hard_state);
                    events.push_back((node, Event::Persisted(write.ticket)));
                }
                Effect::Send(envelope) => {
                    if envelope.message == (Message::VoteReply { granted: true }) {
                        self.voters.insert(node);
                    }
                    events.push_back((envelope.to.get(), Event::Receive(envelope)));
                }
                Effect::Load { peer, first, last, .. } => {
                    let entry = |index| kontiki_core::Entry {
                        index: Index(index),
                        term: saved.log.term_at(Index(index)).expect("in the log"),
                        payload: kontiki_core::Payload::Empty,
                    };
                    let entries = (first.0..=last.0).map(entry).collect();
                    events.push_back((node, Event::Loaded { peer, entries }));
                }
                _ => {}
            }
        }
        if let Some(new) = self.running.get_mut(&node).and_then(Raft::take_knowledge) {
            *knowledge = new;
        }
        events
    }

    fn fire_timer(&mut self, node: u64, after: Duration) {
        self.now = self.now + after;
        self.call(node, |raft, now, effects| raft.handle(now, Event::Timer, effects));
    }

    /// Lets the election timeout of a node expire. Returns whether it leads afterwards.
    fn campaign(&mut self, node: u64) -> bool {
        self.voters.clear();
        if self.running[&node].leader().is_some() {
            self.fire_timer(node, Duration::from_secs(2));
        }
        self.fire_timer(node, Duration::from_secs(2));
        self.running[&node].role() == RoleKind::Leader
    }

    fn heartbeat(&mut self, leader: u64) {
        self.fire_timer(leader, Duration::from_millis(100));
    }

    /// Proposes an entry, and writes the commit index of the leader.
    fn write(&mut self, leader: u64) {
        let requests = Requests::one(RequestId(self.running[&leader].last().index.0));
        let event = Event::Propose { requests, entries: Entries::proposal(["x".into()]) };
        self.call(leader, |raft, now, effects| raft.handle(now, event, effects));
        self.call(leader, Raft::write_commit);
    }

    /// Lets `node` ask `peer` for its report.
    fn ask(&mut self, node: u64, peer: u64) {
        let question = self.running.get_mut(&node).expect("the node runs").report();
        self.call(node, |_, _, _| {});
        self.call(peer, |raft, now, effects| raft.handle_question(now, &question, effects));
        let answer = self.running.get_mut(&peer).expect("the node runs").report();
        self.call(peer, |_, _, _| {});
        self.call(node, |raft, now, effects| raft.handle_answer(now, &answer, effects));
    }

    fn awaited(&self, node: u64) -> Option<Vec<u64>> {
        Some(self.running[&node].awaited_voters()?.map(NodeId::get).collect())
    }

    fn contradiction(&self, node: u64) -> Option<(u64, LogPosition)> {
        self.running[&node].contradiction().map(|it| (it.leader.get(), it.entry))
    }
}

/// Returns a group in which `A` and `B` have committed entry 2 while `C` is stopped, and the copy of
/// `B` from before.
fn with_a_write_after_the_copy() -> (Group, Disk) {
    let mut group = Group::led(3);
    let copy = group.disks[&B].clone();
    group.stop(C);
    group.write(A);
    assert_eq!(group.running[&A].commit_index(), Index(2));
    (group, copy)
}

#[test]
fn a_heartbeat_shows_a_node_that_it_has_lost_entries() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.restore(B, copy, false);
    group.heartbeat(A);
    assert_eq!(group.running[&B].last(), at(2, 1), "the leader sends the entry again");
    assert_eq!(group.running[&B].repair_target(), None);
}

#[test]
fn a_node_that_has_only_heard_the_heartbeat_elects_no_stale_node_even_after_a_restart() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.restore(B, copy, false);
    group.stop(A);
    let message =
        Message::Heartbeat { commit: Index(2), round: Default::default(), sent_at: Instant(0) };
    let envelope = kontiki_core::Envelope { from: id(A), to: id(B), term: Term(1), message };
    group.call(B, |raft, now, effects| raft.handle(now, Event::Receive(envelope), effects));
    group.start(B);
    group.start(C);
    assert!(!group.campaign(C) && !group.campaign(B));
}

#[test]
fn a_restarted_peer_reports_its_commit_and_the_node_keeps_it_across_a_restart() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.start(A);
    group.restore(B, copy, false);
    group.ask(B, A);
    group.stop(A);
    group.start(B);
    group.start(C);
    assert!(!group.campaign(C) && !group.campaign(B));
    group.start(A);
    assert!((0..3).any(|_| group.campaign(A)));
    assert_eq!(group.running[&B].term_at(Index(2)), Some(Term(1)));
}

#[test]
fn a_node_does_not_vote_in_a_term_that_has_had_a_leader() {
    let mut group = Group::led(3);
    let copy = group.disks[&B].clone();
    group.stop(C);
    group.start(A);
    assert!(group.campaign(A), "with the vote of B in term 2");
    group.start(A); // Forgets that its entry of term 2 is committed.
    group.restore(B, copy, false);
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
    let copy = group.disks[&A].clone();
    [B, C].into_iter().for_each(|node| group.start(node));
    assert!(group.campaign(B));
    assert_eq!(group.running[&A].last(), at(2, 2), "the entry of term 1 is replaced");
    group.restore(A, copy, false);
    group.heartbeat(B);
    assert_eq!((group.running[&A].last(), group.running[&A].commit_index()), (at(2, 2), Index(2)));
}

#[test]
fn a_node_that_is_told_takes_no_part_until_all_voters_have_reported() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.restore(B, copy, true);
    group.write(A);
    assert_eq!(group.running[&A].commit_index(), Index(2), "B acknowledges nothing");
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
    assert_eq!(group.running[&B].repair_target().map(|target| target.last), Some(at(3, 1)));
    group.start(B);
    assert_eq!(group.awaited(B), None);
    assert!(!group.campaign(C));
    assert!((0..3).any(|_| group.campaign(A)));
    assert_eq!(group.running[&B].repair_target(), None);
}

#[test]
fn a_node_that_is_told_does_not_vote_again_in_an_open_election() {
    let mut group = Group::led(5);
    let copy = group.disks[&B].clone();
    [A, 4, 5].into_iter().for_each(|node| group.stop(node));
    assert!(!group.campaign(C) && group.voters.contains(&B));
    [A, 4, 5].into_iter().for_each(|node| group.start(node));
    group.restore(B, copy, true);
    [A, C, 4, 5].into_iter().for_each(|peer| group.ask(B, peer));
    group.campaign(4);
    assert_eq!((group.running[&4].term(), group.running[&C].term()), (Term(2), Term(2)));
    assert_eq!(group.voters, BTreeSet::from([A, 5]));
}

#[test]
fn the_only_voter_has_no_one_to_wait_for() {
    let mut group = Group::led(1);
    group.restore(A, group.disks[&A].clone(), true);
    assert!(group.campaign(A));
    assert!(!group.disks[&A].knowledge.is_restored);
}

#[test]
fn a_node_stops_for_good_if_the_leader_lacks_its_committed_entry() {
    let (mut group, copy) = with_a_write_after_the_copy();
    group.stop(A);
    group.restore(B, copy, false);
    group.start(C);
    assert!(group.campaign(C), "neither knows better");
    group.write(C);
    group.start(A);
    group.heartbeat(C);
    assert_eq!(group.contradiction(A), Some((C, at(2, 1))));
    assert_eq!(group.disks[&A].saved.log.last(), at(2, 1), "the evidence stays");
    group.start(A);
    assert_eq!(group.contradiction(A), Some((C, at(2, 1))));
    assert!(!group.campaign(A));
    assert_eq!((group.contradiction(B), group.contradiction(C)), (None, None));
}

#[test]
fn a_node_stops_if_its_term_had_a_second_leader() {
    let mut group = Group::led(3);
    let copy = group.disks[&B].clone();
    group.stop(C);
    group.start(A);
    assert!(group.campaign(A));
    group.ask(A, B);
    group.write(A);
    group.stop(A);
    group.restore(B, copy, false);
    group.start(C);
    assert!(group.campaign(C));
    group.write(C);
    group.start(A);
    assert_eq!(group.running[&A].last(), group.running[&C].last(), "the terms do not differ");
    group.ask(A, C);
    assert_eq!(group.contradiction(A), Some((C, at(2, 2))));
    assert_eq!(group.contradiction(C), None, "a follower's report stops no leader");
}
