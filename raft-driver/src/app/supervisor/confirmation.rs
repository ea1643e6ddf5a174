//! Holds back the results of a command that the other members may be rejecting without this replica's veto.
//!
//! A majority does not wait for a member that is busy or paused. So that member must not rely on its veto in two
//! cases:
//!
//! - A command is *contested* if a [poll](super::veto) has named it, or if it has panicked in a state that was replaced
//!   since, which may have consented to its rejection. Responses and linearizable reads that show it wait until the
//!   log has decided.
//! - A command is *late* if the replica has executed it more than [`REPLY_TIME`] after it learned of the commit, or
//!   has paused meanwhile. A poll may have ended by then without having arrived. Responses wait until the log has a
//!   report that covers the command, so the replica proposes a *confirmation*: a report without digests. A
//!   linearizable read needs none, because it has just reached a majority.
//!
//! A backlog makes every command late, and the confirmation is at the end of that backlog. So it counts as soon as it
//! is committed, unless a rejection precedes it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{Entry, Index};

use super::Supervisor;
use super::duties::Effect;
use super::standing::Standing;
use crate::app::entry::{Control, Digests, control_in};

/// The longest time for which a poll waits for the reply of a member.
pub const REPLY_TIME: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Confirming {
    /// The commands that others may be rejecting, until a report covers them.
    pub(super) contested: BTreeSet<Index>,
    /// The last command that the present state has executed by itself.
    pub(super) executed: Index,
    /// The last entry for whose confirmation a response waits.
    pub(super) wanted: Index,
    /// The last entry that a committed report covers, which is not applied yet.
    covered_ahead: Index,
}

impl Confirming {
    pub(super) fn on_report(&mut self, check: Index) {
        if self.contested.first().is_some_and(|first| *first <= check) {
            self.contested = self.contested.split_off(&check.next());
        }
    }

    /// Forgets the executions of a state that was replaced, and contests those of its panics that the new one has executed.
    pub(super) fn on_replaced(&mut self, panics: impl Iterator<Item = Index>) {
        self.contested.extend(panics);
        *self = Self { contested: std::mem::take(&mut self.contested), ..Self::default() };
    }
}

impl Supervisor {
    /// Returns the last entry whose effect the state has.
    pub fn reached(&self) -> Index {
        self.applied.max(self.fetched)
    }

    /// Looks for a report in consecutive committed entries that the replica has not applied yet.
    pub fn on_committed<'a>(&mut self, entries: impl Iterator<Item = &'a Entry>) {
        let reached = self.reached();
        let mut entries = entries.skip_while(|entry| entry.index <= reached).peekable();
        if entries.peek().is_none_or(|first| first.index != reached.next()) {
            return;
        }
        for (_, control) in entries.filter_map(control_in) {
            match control {
                Control::Reject { index } if self.may_be_rejected(Index(index)) => return,
                Control::Report { check, .. } => {
                    let covered = &mut self.confirming.covered_ahead;
                    *covered = Index(check).min(reached).max(*covered);
                }
                _ => {}
            }
        }
    }

    /// Returns whether the log has decided on all commands up to this index.
    pub fn is_confirmed(&self, index: Index) -> bool {
        index.0 <= self.rejections.reported() || index <= self.confirming.covered_ahead
    }

    /// Returns whether the state up to this index has a contested command.
    pub(super) fn is_contested(&self, through: Index) -> bool {
        self.confirming.contested.range(..=through).any(|command| self.may_be_rejected(*command))
    }

    pub(super) fn next_to_confirm(&self, version: u32) -> Option<Effect> {
        let Confirming { executed, wanted, .. } = self.confirming;
        // A report says that every earlier command was executed, unless the log has rejected it.
        let is_due = !self.is_confirmed(wanted)
            && *self.standing() == Standing::Sound
            && self.undecided().next().is_none_or(|first| first > executed);
        if !is_due {
            return None;
        }
        Some(Effect::Confirm { command: executed, entry: self.confirmation(executed, version)? })
    }

    /// Returns a report without digests, which names a command in place of a check.
    pub(super) fn confirmation(&self, command: Index, version: u32) -> Option<Bytes> {
        let node = self.comparison.node()?;
        let digests = Digests::default();
        Some(Control::Report { node, version, check: command.0, digests }.encode())
    }

    /// Returns whether the state has executed this command, and a `Reject` could still undo that.
    fn may_be_rejected(&self, command: Index) -> bool {
        command <= self.reached()
            && self.rejections.would_contradict(command)
            && !self.is_confirmed(command)
    }
}
