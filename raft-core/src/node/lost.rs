//! Protocol-aware recovery in the core: the election restriction (Raft §5.4.1) for a log that has
//! lost acknowledged entries, through damage or a disk that was restored from an older copy.
//!
//! **The node votes as if it still had the lost entries, and does not lead until it has them
//! again.** A candidate's log must reach the latest of three positions: the end of this log, its
//! end before the loss (the *repair target*), and the last entry that this node knows to be
//! committed.
//!
//! This file also detects that another log cannot contain this node's committed entries. Terms
//! never decrease along a log, so one position of that log can show it.

use super::Node;
use crate::{LogPosition, RepairTarget};

impl Node {
    /// Returns the position that a candidate's log must reach for this node's vote (Raft §5.4.1).
    /// That position is the latest of three: the end of this log, its end before any damage, and the
    /// last entry known to be committed.
    pub(crate) fn required_log_end(&self) -> LogPosition {
        let own = self.log.last().max(self.knowledge.committed);
        self.repair_target.map_or(own, |target| target.last.max(own))
    }

    /// Returns whether this log may lack committed entries, so that this node must not lead.
    pub(crate) fn lacks_entries(&self) -> bool {
        let is_behind = self.log.last() < self.knowledge.committed;
        self.repair_target.is_some() || is_behind || self.report_collector.is_some()
    }

    /// Records that this log may once have reached `last`.
    pub(crate) fn require_repair(&mut self, last: LogPosition) {
        if last > self.log.last() && self.repair_target.is_none_or(|target| last > target.last) {
            self.repair_target = Some(RepairTarget { last });
            self.is_knowledge_new = true;
        }
    }

    /// Returns a committed entry of this node that no log with an entry at `theirs` can contain.
    pub(crate) fn contradicted_by(&self, theirs: LogPosition) -> Option<LogPosition> {
        // The committed entry that is nearest to theirs. Terms never decrease along a log.
        let index = theirs.index.clamp(self.log.base().index.min(self.commit), self.commit);
        let own = self.log.position_at(index)?;
        let is_too_old = theirs.index >= own.index && theirs.term < own.term;
        let is_too_new = theirs.index <= own.index && theirs.term > own.term;
        (index.0 > 0 && (is_too_old || is_too_new)).then_some(own)
    }
}
