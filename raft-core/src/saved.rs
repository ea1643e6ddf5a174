//! Raft's persistent state (Raft, figure 2), as storage returns it when a node starts: the hard
//! state (term, vote and a commit index), snapshot metadata and the terms of the log.
//!
//! The entries themselves stay in storage. [`TermRuns`] has only their terms, run-length encoded,
//! and enforces that a log has no gaps and that its terms never decrease. A damaged log also has a
//! [`RepairTarget`]: its former end, which it must reach again before the node campaigns.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::{Incarnation, Index, Knowledge, LogPosition, Membership, NodeId, Term};

/// The state that a node must make durable before it answers (Raft, figure 2: persistent state).
#[doc(alias("persistent state", "currentTerm", "votedFor"))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct HardState {
    /// The newest known term.
    pub term: Term,
    /// The candidate that received this node's vote in that term.
    pub vote: Option<NodeId>,
    /// A known commit index. The actual one may be higher.
    pub commit: Index,
}

/// The metadata of a snapshot, which holds the state after the entry at `last` (Raft §7).
#[doc(alias("SnapshotMeta", "SnapshotMetadata"))]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Snapshot {
    /// The last entry that the snapshot includes.
    #[doc(alias("lastIncludedIndex", "lastIncludedTerm"))]
    pub last: LogPosition,
    /// The configuration in force at that entry.
    pub membership: Arc<Membership>,
    /// The index of that configuration; zero for the initial one.
    pub membership_index: Index,
}

/// A record in the log: a snapshot is durable, and the log begins at a new base.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotMark {
    /// The snapshot.
    pub snapshot: Snapshot,
    /// The position before the first entry that is kept, at most the snapshot's last. If the log
    /// does not contain it, all entries are removed and the log continues from here.
    pub base: LogPosition,
}

/// The end of a log that is known to be damaged.
///
/// The node may have acknowledged entries up to `last` and lost them since. Until its log reaches
/// `last` again, it does not campaign, and votes only for candidates whose logs reach that far.
/// Otherwise committed entries could be lost (Raft §5.4.1).
#[doc(alias = "protocol-aware recovery")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RepairTarget {
    /// The last position that the log is known to have had.
    pub last: LogPosition,
}

/// The state recovered from storage, for [`Raft::restore`](crate::Raft::restore).
#[doc(alias = "InitialState")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The identity of the disk: a random number that is drawn when the log is created, and is stored
    /// with it. By it, the group notices a member that has lost its votes and entries. The core does
    /// not start without one.
    pub incarnation: Option<Incarnation>,
    /// The [knowledge](crate::Write::knowledge) that was last written.
    pub knowledge: Knowledge,
    /// The hard state.
    pub hard_state: HardState,
    /// The terms of all entries, and where the log begins and ends.
    pub log: TermRuns,
    /// The configurations with their indexes, in ascending order. The first one is that of the
    /// snapshot, or the one in force where the log begins. Never empty.
    pub memberships: Vec<(Index, Arc<Membership>)>,
    /// The last entry of the newest snapshot that the log has a mark of. Not before the log's base.
    pub snapshot: LogPosition,
    /// The last index that the state machine has applied.
    pub applied: Index,
    /// Set if the log is damaged.
    pub repair_target: Option<RepairTarget>,
}

impl Saved {
    /// Returns the initial state of a node that bootstraps a new group with this `membership`. For
    /// a node that joins an existing group, use [`Membership::unknown`]. Then set the
    /// [`incarnation`](Self::incarnation).
    #[doc(alias = "bootstrap")]
    pub fn first_start(membership: Membership) -> Self {
        Self {
            incarnation: None,
            knowledge: Knowledge::default(),
            hard_state: HardState::default(),
            log: TermRuns::default(),
            memberships: vec![(Index::ZERO, Arc::new(membership))],
            snapshot: LogPosition::ZERO,
            applied: Index::ZERO,
            repair_target: None,
        }
    }
}

/// The term of every index in a log, run-length encoded.
///
/// Invariants: the runs ascend in first index and in term; the first run starts at
/// `base.index + 1`, and the last one contains `last`. An empty log has no runs, and ends at `base`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TermRuns {
    base: LogPosition,
    runs: Vec<(Index, Term)>,
    last: LogPosition,
}

impl TermRuns {
    /// Returns an empty log that starts after `base`: the end of a snapshot, or zero.
    pub fn starting_after(base: LogPosition) -> Self {
        Self { base, runs: Vec::new(), last: base }
    }

    /// Returns the position before the first entry.
    pub fn base(&self) -> LogPosition {
        self.base
    }

    /// Returns the last index, or that of the base if the log is empty.
    pub fn last_index(&self) -> Index {
        self.last.index
    }

    /// Returns the position of the last entry, or the base if the log is empty. Elections compare
    /// it (Raft §5.4.1).
    pub fn last(&self) -> LogPosition {
        self.last
    }

    /// Returns the term at `index`, or `None` before the base or after the end.
    #[inline]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.last.index {
            return Some(self.last.term);
        }
        if index > self.last.index || index < self.base.index {
            return None;
        }
        // Fast path: most calls ask for the newest term.
        let newest = self.runs.last().filter(|(first, _)| *first <= index);
        let run = newest.or_else(|| {
            let after = self.runs.partition_point(|(first, _)| *first <= index);
            after.checked_sub(1).map(|run| &self.runs[run])
        });
        Some(run.map_or(self.base.term, |&(_, term)| term))
    }

    /// Adds the entries `first..=last`, which all have `term`, at the end. The range may be empty.
    ///
    /// # Panics
    /// Panics if there is a gap, or if `term` is older than the last one.
    pub fn push(&mut self, first: Index, last: Index, term: Term) {
        assert_eq!(first, self.last.index.next(), "a log has no gaps");
        if last < first {
            return;
        }
        let newest = self.last.term;
        assert!(term >= newest, "terms never decrease along a log");
        if self.runs.is_empty() || term > newest {
            self.runs.push((first, term));
        }
        self.last = LogPosition { term, index: last };
    }

    /// Truncates the log after `last`.
    ///
    /// # Panics
    /// Panics if `last` is before the base.
    pub fn truncate(&mut self, last: Index) {
        assert!(last >= self.base.index, "a log is truncated after its base");
        let Some(term) = self.term_at(last) else { return }; // The log is shorter.
        self.last = LogPosition { term, index: last };
        while self.runs.last().is_some_and(|(first, _)| *first > last) {
            self.runs.pop();
        }
    }

    /// Removes the entries up to `base`.
    ///
    /// # Panics
    /// Panics if `base` is not in the log.
    pub fn compact(&mut self, base: LogPosition) {
        assert_eq!(self.term_at(base.index), Some(base.term), "the log contains its new base");
        let first = base.index.next();
        let covered = self.runs.partition_point(|(start, _)| *start <= first);
        self.runs.drain(..covered.saturating_sub(1));
        match self.runs.first_mut() {
            _ if first > self.last.index => self.runs.clear(),
            Some((start, _)) => *start = (*start).max(first),
            None => {}
        }
        self.base = base;
    }

    /// Returns the last position up to `limit` whose term is at most `term`: the last one at which
    /// two logs may agree. A conflict then costs one message per term instead of one per entry
    /// (Raft §5.3).
    pub fn latest_agreement(&self, limit: Index, term: Term) -> LogPosition {
        let mut index = limit.min(self.last.index);
        for &(first, run) in self.runs.iter().rev() {
            if first > index {
                continue;
            }
            if run <= term {
                return LogPosition { term: run, index };
            }
            index = first.prev();
        }
        self.base
    }
}

#[cfg(test)]
mod tests;
