//! Agrees through the log on the outcome of a poison command, which panics in `apply`.
//!
//! A panic alone decides nothing: another node, or a later release at replay, may execute the
//! command. The first of two entries decides:
//!
//! - A `Reject` of the command. The command is not executed, and a node that finds this entry ahead
//!   in its log skips the command. The caller is told of the rejection only now.
//! - A `Report` of a later check: a member's digest of its state at a later index. Nodes do not
//!   report while they have an undecided panic, so the reporter has executed the command, and may
//!   have acknowledged it. A [confirmation](super::confirmation) is such a report on the command itself.
//!
//! A node that did the opposite has diverged. A committed `Reject` is in the logs of a majority,
//! which therefore skips the command in every release.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::Index;
use serde::{Deserialize, Serialize};

/// The most rejections that are remembered after their report. A session has no more commands in flight.
const RECENT_MAX: usize = 16_384;

/// The commands since the last report that this replica has not executed.
#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
pub(crate) struct Rejections {
    /// The latest check that any node has reported. All commands before it are decided.
    reported: u64,
    /// The indexes of the commands, and whether their rejection is final.
    skipped: BTreeMap<u64, bool>,
    /// The newest rejections since the start of this process, for a caller whose own `Reject` comes
    /// late.
    #[serde(skip)]
    recent: BTreeSet<u64>,
}

/// The effect of a `Reject`.
pub(super) enum Rejection {
    Final,
    /// An earlier entry has rejected the command.
    Repeated,
    /// The rejection is final, but this replica has executed the command.
    Contradicted,
    /// A report has decided before.
    TooLate,
}

impl Rejections {
    pub(super) fn on_skipped(&mut self, index: Index) {
        self.skipped.insert(index.0, false);
    }

    pub(super) fn on_reject(&mut self, index: u64) -> Rejection {
        if index <= self.reported {
            return if self.recent.contains(&index) {
                Rejection::Repeated
            } else {
                Rejection::TooLate
            };
        }
        self.recent.insert(index);
        if self.recent.len() > RECENT_MAX {
            self.recent.pop_first();
        }
        match self.skipped.insert(index, true) {
            Some(true) => Rejection::Repeated,
            Some(false) => Rejection::Final,
            None => Rejection::Contradicted,
        }
    }

    /// Returns a command that the reporter has executed, and this replica has not.
    pub(super) fn on_report(&mut self, check: u64) -> Option<Index> {
        self.reported = self.reported.max(check);
        let missed = self.undecided().next().filter(|index| index.0 <= check);
        self.skipped.retain(|index, _| *index > check);
        missed
    }

    /// Returns the commands that have panicked here and wait for a decision, in ascending order.
    pub(super) fn undecided(&self) -> impl Iterator<Item = Index> {
        self.skipped.iter().filter(|(_, is_final)| !**is_final).map(|(index, _)| Index(*index))
    }

    /// Returns whether a `Reject` of this applied command would be [contradicted](Rejection::Contradicted).
    pub(super) fn would_contradict(&self, index: Index) -> bool {
        index.0 > self.reported && !self.skipped.contains_key(&index.0)
    }

    pub(super) fn reported(&self) -> u64 {
        self.reported
    }
}
