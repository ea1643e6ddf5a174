//! Agrees by a unanimous vote to skip a poison command, at the request of an operator.
//!
//! A member that survives the command may have acknowledged it. So a skip decides nothing by
//! itself. A `Report`, a member's digest of a later state, shows that the member has executed the
//! command:
//!
//! ```text
//!   the command │ … │ vote of 1 │ vote of 2 ┬ vote of 3 │ Reject      no member has executed it
//!                                           └ Report of 3             1 and 2 fetch the state of 3
//! ```
//! Invariants:
//! - A skipped command is [rejected](super::rejections) only when the log has the vote of every member.
//! - Until the decision, the replica neither serves nor saves its state. So a restart finds the same skip in
//!   the operator's file, and the same votes in the log.

use kontiki_core::Index;

use crate::app::entry::skip_vote::SkipVote;

/// A command that this replica skips.
#[derive(Clone, Debug, Hash)]
pub(super) struct Skip {
    pub(super) index: Index,
    /// The members whose votes are in the log.
    pub(super) voters: Vec<u64>,
}

/// The skips of one replica.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Skips {
    requested: Vec<Skip>,
    /// The last command that any member is known to have skipped.
    pub(super) last: Index,
}

impl Skips {
    pub(super) fn new(requested: Vec<Index>) -> Self {
        let requested = requested.into_iter().map(|index| Skip { index, voters: Vec::new() });
        Self { requested: requested.collect(), last: Index::ZERO }
    }

    pub(super) fn requested(&self) -> impl Iterator<Item = Index> {
        self.requested.iter().map(|skip| skip.index)
    }

    pub(super) fn get(&self, index: Index) -> Option<&Skip> {
        self.requested.iter().find(|skip| skip.index == index)
    }

    /// Returns the first of these commands that an operator has asked to skip.
    pub(super) fn first_among(&self, mut commands: impl Iterator<Item = Index>) -> Option<Index> {
        if self.requested.is_empty() {
            return None;
        }
        commands.find(|index| self.get(*index).is_some())
    }

    pub(super) fn on_not_executed(&mut self, index: Index) {
        if self.get(index).is_some() {
            tracing::warn!(%index, "skipped a command at the request of an operator");
            self.last = self.last.max(index);
        }
    }

    pub(super) fn on_vote(&mut self, SkipVote { index, member }: SkipVote) {
        self.last = self.last.max(index);
        let skip = self.requested.iter_mut().find(|skip| skip.index == index);
        if let Some(skip) = skip.filter(|skip| !skip.voters.contains(&member)) {
            skip.voters.push(member);
        }
    }
}
