//! The global history of a cluster, which no single node knows. It reports the steps of the cores
//! to the [`Invariants`].

use std::sync::Arc;

use kontiki_core::{
    Effect, Entry, Index, LogPosition, Membership, Message, NodeId, Payload, Raft, RoleKind, Term,
};
use kontiki_driver::trace::Position;

use super::{CoreTurn, NodeView};
use crate::invariants::{Invariants, RuleViolation, Terms, Verdict, Witness};

/// All entries that were ever written or committed.
#[derive(Clone, Debug)]
pub struct Ledger {
    pub(super) invariants: Invariants<Payload>,
    /// For each committed index, from 1 on: the term of the entry, and the term in which it was
    /// committed.
    committed: Vec<(Term, Term)>,
    /// The committed configurations, starting with the founding one.
    memberships: Vec<(Index, Arc<Membership>)>,
}

impl Ledger {
    pub(super) fn new(founders: Membership) -> Self {
        let memberships = vec![(Index::ZERO, Arc::new(founders))];
        Self { invariants: Invariants::default(), committed: Vec::new(), memberships }
    }

    /// Returns the committed configuration that applies at `index`, and its own index.
    pub fn membership_at(&self, index: Index) -> (Index, &Arc<Membership>) {
        let after = self.memberships.partition_point(|(start, _)| *start <= index);
        let (start, membership) = &self.memberships[after - 1];
        (*start, membership)
    }

    /// Returns the last index that was committed on any node.
    pub fn committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// Returns the term of the committed entry at `index`.
    pub fn committed_term(&self, index: Index) -> Option<Term> {
        self.commit_of(index).map(|(term, _)| term)
    }

    /// Returns the term of the leader that committed the entry at `index`.
    pub fn committed_in(&self, index: Index) -> Option<Term> {
        self.commit_of(index).map(|(_, within)| within)
    }

    fn commit_of(&self, index: Index) -> Option<(Term, Term)> {
        self.committed.get(index.0.checked_sub(1)? as usize).copied()
    }

    /// Returns the payload of the committed entry at `index`.
    pub fn committed_payload(&self, index: Index) -> Option<&Payload> {
        self.payload(LogPosition { term: self.committed_term(index)?, index })
    }

    /// Returns the payload of the entry at `position`, from any log.
    pub fn payload(&self, position: LogPosition) -> Option<&Payload> {
        self.invariants.content(plain(position))
    }

    /// Records the writes, the votes and the leadership of a step.
    pub(super) fn observe(&mut self, step: &CoreTurn<'_, impl NodeView>) {
        let raft = step.raft;
        let node = witness(step.id, raft.term());
        if raft.role() == RoleKind::Leader {
            let indexes = raft.base().index.0..=raft.last().index.0;
            let term_at = |index| Some(raft.term_at(Index(index))?.0);
            enforce(self.invariants.on_lead(node, || Some(Terms::new(indexes, term_at))));
            enforce(self.invariants.on_vote(node, node.id));
        }
        for effect in step.effects {
            match effect {
                Effect::Persist(write) if !write.entries.is_empty() => {
                    let log = step.member().live();
                    let index = write.truncate.unwrap_or(log.last_index());
                    let term = log.term_at(index).expect("a log has no gaps");
                    self.append(node, LogPosition { term, index }, &write.entries);
                }
                Effect::Send(envelope) => {
                    let candidate = match envelope.message {
                        Message::VoteReply { granted: true } => envelope.to.get(),
                        Message::Vote { .. } => node.id,
                        _ => continue,
                    };
                    enforce(self.invariants.on_vote(witness(step.id, envelope.term), candidate));
                }
                _ => {}
            }
        }
    }

    /// Records a log that a test has made up. Its entries may have any term.
    pub(super) fn on_image(&mut self, id: NodeId, entries: &[Entry]) {
        self.append(witness(id, Term(u64::MAX)), LogPosition::ZERO, entries);
    }

    fn append(&mut self, node: Witness, mut previous: LogPosition, entries: &[Entry]) {
        for entry in entries {
            let at = plain(entry.position());
            enforce(self.invariants.on_append(node, Some(plain(previous)), at, &entry.payload));
            previous = entry.position();
        }
    }

    pub(super) fn commit(&mut self, raft: &Raft, at: LogPosition) {
        // A restarted node may know of a commit without the term in which it happened.
        let within = self.committed_in(at.index).unwrap_or(raft.term());
        enforce(self.invariants.on_commit(witness(raft.id(), within), plain(at)));
        if at.index > self.committed() {
            assert_eq!(at.index, self.committed().next(), "entries are committed without gaps");
            self.committed.push((at.term, within));
            if let Some(Payload::Membership(membership)) = self.payload(at) {
                self.memberships.push((at.index, Arc::clone(membership)));
            }
        }
    }
}

fn witness(id: NodeId, term: Term) -> Witness {
    Witness { id: id.get(), term: term.0, line: None }
}

fn plain(position: LogPosition) -> Position {
    Position(position.term.0, position.index.0)
}

fn enforce(verdict: Verdict) {
    if let Err(RuleViolation(rule, what)) = verdict {
        panic!("{rule}: {what}");
    }
}
