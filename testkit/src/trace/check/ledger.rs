//! Facts that all nodes must agree on.

use std::collections::BTreeMap;

use super::node::Node;
use crate::trace::{Line, Position};

/// The facts known from all traces.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The leader of each term and its log at the time of the election.
    pub(super) leaders: BTreeMap<u64, Leader>,
    /// The vote of each node in each term.
    pub(super) votes: BTreeMap<(u64, u64), (u64, Line)>,
    /// The checksum of each entry by index and term, and the node that wrote it first.
    entries: BTreeMap<(u64, u64), (u32, u64)>,
    /// The committed entry at each index.
    pub(super) committed: BTreeMap<u64, Committed>,
}

/// A leader at the time of its election.
#[derive(Debug)]
pub(super) struct Leader {
    pub(super) id: u64,
    pub(super) line: Line,
    /// The log, if it is known.
    log: Option<(Position, Vec<Position>, u64)>,
}

/// A committed entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Committed {
    pub(super) term: u64,
    pub(super) checksum: Option<u32>,
    /// The earliest term in which a node committed the entry.
    pub(super) in_term: u64,
    pub(super) by: u64,
}

impl Ledger {
    /// Records the checksum of an entry. Returns the first recorded checksum and the node that
    /// wrote it.
    pub(super) fn entry(&mut self, index: u64, term: u64, checksum: u32, by: u64) -> (u32, u64) {
        *self.entries.entry((index, term)).or_insert((checksum, by))
    }

    /// Records the leader of a term.
    pub(super) fn elect(&mut self, term: u64, node: &Node, line: Line) {
        let log = &node.log;
        let log = node.is_known.then(|| (log.base(), log.terms(), log.last().1));
        self.leaders.insert(term, Leader { id: node.id, line, log });
    }
}

impl Leader {
    /// Returns whether the leader's log was known to lack the entry of this term at this index.
    pub(super) fn lacks(&self, index: u64, term: u64) -> bool {
        let Some((base, terms, last)) = &self.log else { return false };
        if index <= base.1 {
            return false; // A snapshot covers the entry.
        }
        let run = terms.partition_point(|run| run.1 <= index);
        let held = run.checked_sub(1).map(|run| terms[run].0).filter(|_| index <= *last);
        held != Some(term)
    }
}
