//! The state of a node, derived from its own trace.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::log::Log;
use crate::invariants::Witness;
use crate::trace::{HardStateMark, MembersMark, MessageSummary, Persist, Position, Role, Start};

/// The state of a node.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) id: u64,
    /// The line of the newest record.
    pub(super) line: usize,
    /// The trace is complete since the start of the run.
    pub(super) is_known: bool,
    /// The trace contains a start of the node.
    pub(super) has_history: bool,
    pub(super) disk: Option<u64>,
    pub(super) term: u64,
    pub(super) is_leader: bool,
    pub(super) commit: u64,
    /// The last entry given to the state machine.
    pub(super) applying: u64,
    pub(super) log: Log,
    /// The last written hard state, durable or not.
    pub(super) written: HardStateMark,
    /// The durable hard state.
    pub(super) promised: HardStateMark,
    writing: VecDeque<(u64, HardStateMark)>,
    pub(super) members: MembersMark,
    /// The membership before this step, if the step has changed it.
    members_before: Option<MembersMark>,
    /// The highest commit index received from other nodes in this run.
    pub(super) leader_commit: u64,
    /// The last log position of each node that has requested a vote.
    pub(super) vote_requests: BTreeMap<u64, Position>,
    /// The nodes that have granted their vote in this term.
    pub(super) votes: BTreeSet<u64>,
    /// The last index that each node has acknowledged in this term.
    pub(super) matched: BTreeMap<u64, u64>,
    /// The last index that this node has acknowledged, with the term.
    pub(super) acknowledged: (u64, u64),
}

impl Node {
    pub(super) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn witness(&self) -> Witness {
        Witness { id: self.id, term: self.term, line: Some(self.line) }
    }

    pub(super) fn begin_step(&mut self) {
        self.members_before = None;
    }

    /// Marks the state as unknown, because records are missing.
    pub(super) fn mark_unknown(&mut self) {
        self.is_known = false;
    }

    pub(super) fn start(&mut self, start: &Start) {
        let found = start.hard_state;
        *self = Self {
            line: self.line,
            is_known: true,
            has_history: true,
            disk: start.disk,
            term: found.term,
            commit: found.commit,
            applying: start.applied,
            log: Log::start(start),
            written: found,
            promised: found,
            members: start.members.clone(),
            leader_commit: found.commit,
            ..Self::new(self.id)
        };
    }

    pub(super) fn on_role(&mut self, term: u64, role: Role) {
        if term != self.term {
            self.votes.clear();
            self.matched.clear();
            self.term = term;
        }
        self.is_leader = role == Role::Leader;
    }

    pub(super) fn on_receive(&mut self, from: u64, term: u64, says: &MessageSummary) {
        match *says {
            MessageSummary::Vote { last, .. } => {
                self.vote_requests.insert(from, last);
            }
            MessageSummary::VoteReply { granted: true } if term == self.term => {
                self.votes.insert(from);
            }
            MessageSummary::Accept { matched } if term == self.term => {
                let known = self.matched.entry(from).or_default();
                *known = matched.max(*known);
            }
            MessageSummary::Append { commit, .. }
            | MessageSummary::Heartbeat { commit, .. }
            | MessageSummary::Commit { commit } => {
                self.on_leader_commit(commit);
            }
            _ => {} // No rule depends on it.
        }
    }

    pub(super) fn on_leader_commit(&mut self, commit: u64) {
        self.leader_commit = self.leader_commit.max(commit);
    }

    pub(super) fn on_members(&mut self, members: &MembersMark) {
        let before = std::mem::replace(&mut self.members, members.clone());
        self.members_before.get_or_insert(before);
    }

    pub(super) fn on_persist(&mut self, write: &Persist) {
        self.log.write(write);
        if let Some(state) = write.hard_state {
            self.written = state;
            self.writing.push_back((write.ticket, state));
        }
    }

    pub(super) fn on_persisted(&mut self, ticket: u64) {
        self.log.on_persisted(ticket);
        while let Some((_, state)) = self.writing.pop_front_if(|(needs, _)| *needs <= ticket) {
            self.promised = state;
        }
    }

    /// Returns whether the agreeing nodes form a quorum of the membership before or after this
    /// step.
    pub(super) fn has_quorum(&self, agrees: impl Fn(u64) -> bool) -> bool {
        let enough = |voters: &[u64]| {
            voters.iter().filter(|voter| agrees(**voter)).count() * 2 > voters.len()
        };
        let both = |it: &MembersMark| {
            enough(&it.voters) && (it.outgoing.is_empty() || enough(&it.outgoing))
        };
        both(&self.members) || self.members_before.as_ref().is_some_and(both)
    }
}
