//! Knows which commands this member may have executed, although its present state lacks them.
//!
//! A release may panic on a command that the previous release has executed and acknowledged. After `kill -9`, the
//! log shows no trace of that execution. **So a panic is *doubted* if the log had its command at the start.** A replica
//! with a doubted panic neither serves nor saves its state, and does not consent to the rejection.
//!
//! A committed command was in the logs of a majority, and a rejection needs the consent of a majority. One member
//! is in both, and it has either executed the command, or doubts its panic.
//!
//! The doubt ends when the log decides: by a rejection to which the other members consent, by the report of a
//! member that has executed the command, or by an operator's skip or `Force`.

use std::ops::RangeInclusive;

use kontiki_core::Index;

/// The entries that this member may have executed before it had its present state.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct EarlierRuns {
    first: Index,
    last: Index,
    /// True while the end of the earlier log is unknown.
    is_open_ended: bool,
}

impl EarlierRuns {
    /// Notes the entries that the log has at the start. The run that has written the snapshot before them had no
    /// doubt.
    pub(super) fn on_started(&mut self, entries: RangeInclusive<Index>) {
        (self.first, self.last) = entries.into_inner();
    }

    /// Notes that the log was longer, before it was damaged or restored from a copy.
    pub(super) fn on_entries_lost(&mut self) {
        self.is_open_ended = true;
    }

    /// Notes that the group had committed no entry after this one at the start.
    pub(super) fn on_caught_up(&mut self, index: Index) {
        if std::mem::take(&mut self.is_open_ended) {
            self.last = self.last.max(index);
        }
    }

    /// Notes that a state without this command has replaced one that had executed it.
    pub(super) fn on_execution_lost(&mut self, command: Index) {
        self.first = if self.first > self.last { command } else { self.first.min(command) };
        self.last = self.last.max(command);
    }

    /// Notes that an operator has chosen the state of the group at this entry.
    pub(super) fn on_forced(&mut self, index: Index) {
        self.first = self.first.max(index);
    }

    pub(super) fn may_have_executed(&self, command: Index) -> bool {
        command >= self.first && (command <= self.last || self.is_open_ended)
    }
}
