//! The log of one node, and the rules for writes to it.
//!
//! - **committed-kept**: committed entries are never truncated.

use std::collections::{BTreeMap, VecDeque};

use super::node::Node;
use super::{Ledger, Verdict, ensure};
use crate::invariants::Terms;
use crate::trace::{EntryMark, Persist, Position, Start};

/// The entries after a base.
#[derive(Debug, Default)]
pub(super) struct Log {
    base: Position,
    entries: VecDeque<Slot>,
    /// The newest durable write.
    durable: u64,
    /// Set when a snapshot has replaced the log: the write that did this, and the ends of the old
    /// log, each with the write that makes it durable.
    replaced: Option<(u64, Vec<(u64, u64)>)>,
}

/// The term of an entry, and the write that makes it durable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) term: u64,
    ticket: u64,
}

impl Log {
    /// Creates the log that was found on disk.
    pub(super) fn start(start: &Start) -> Self {
        let mut log = Self { base: start.base, ..Self::default() };
        let ends = start.terms.iter().skip(1).map(|next| next.1 - 1).chain([start.last.1]);
        for (run, end) in start.terms.iter().zip(ends) {
            let slot = Slot { term: run.0, ticket: 0 };
            log.entries.extend((run.1..=end).map(|_| slot));
        }
        log
    }

    pub(super) fn base(&self) -> Position {
        self.base
    }

    pub(super) fn last(&self) -> Position {
        let index = self.base.1 + self.entries.len() as u64;
        Position(self.entries.back().map_or(self.base.0, |slot| slot.term), index)
    }

    pub(super) fn slot(&self, index: u64) -> Option<Slot> {
        let at = index.checked_sub(self.base.1 + 1)?;
        self.entries.get(usize::try_from(at).ok()?).copied()
    }

    /// Returns the term at an index, which may be that of the base.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.1 {
            return Some(self.base.0);
        }
        self.slot(index).map(|slot| slot.term)
    }

    /// Returns whether the log is durable up to this index.
    pub(super) fn is_durable(&self, index: u64) -> bool {
        match self.slot(index) {
            Some(slot) => slot.ticket <= self.durable,
            None if index <= self.base.1 => {
                let is_done = |ticket: u64| ticket <= self.durable;
                self.replaced.as_ref().is_none_or(|(ticket, before)| {
                    is_done(*ticket)
                        || before.iter().any(|(needs, last)| is_done(*needs) && index <= *last)
                })
            }
            None => false,
        }
    }

    pub(super) fn terms(&self) -> Terms {
        Terms::new(self.base.1..=self.last().1, |index| self.term_at(index))
    }

    pub(super) fn on_persisted(&mut self, ticket: u64) {
        self.durable = self.durable.max(ticket);
    }

    pub(super) fn write(&mut self, write: &Persist) {
        if let Some(last) = write.truncate {
            self.entries.truncate(last.saturating_sub(self.base.1) as usize);
        }
        let slot = |mark: &EntryMark| Slot { term: mark.1, ticket: write.ticket };
        self.entries.extend(write.entries.iter().map(slot));
        if let Some(note) = write.snapshot {
            self.move_base(note.base, write.ticket);
        }
    }

    fn move_base(&mut self, base: Position, ticket: u64) {
        if self.term_at(base.1) == Some(base.0) {
            let count = base.1 - self.base.1;
            self.entries.drain(..count as usize);
        } else {
            let ends = self.entries.iter().zip(self.base.1 + 1..);
            let mut before: BTreeMap<u64, u64> = BTreeMap::from([(0, self.base.1)]);
            before.extend(ends.map(|(slot, index)| (slot.ticket, index)));
            self.replaced = Some((ticket, before.into_iter().collect()));
            self.entries.clear();
        }
        self.base = base;
    }
}

pub(super) fn on_persist(ledger: &mut Ledger, node: &Node, write: &Persist) -> Verdict {
    let id = node.id;
    if let Some(cut) = write.truncate.filter(|_| node.is_known) {
        ensure(cut >= node.commit, "committed-kept", || {
            format!("N{id} truncates its log after {cut}, but has committed up to {}", node.commit)
        })?;
    }
    let last = write.truncate.map_or(node.log.last().1, |cut| cut.min(node.log.last().1));
    let mut previous = Position(node.log.term_at(last).unwrap_or(0), last);
    for EntryMark(index, term, checksum) in &write.entries {
        let position = Position(*term, *index);
        ledger.on_append(node.witness(), node.is_known.then_some(previous), position, checksum)?;
        previous = position;
    }
    Ok(())
}
