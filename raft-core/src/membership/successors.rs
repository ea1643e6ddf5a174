//! Voter replacement: pairs each retiring voter with the learner that replaces it, its *successor*.
//! The voter leaves in the joint phase that promotes the learner.
//!
//! **Each retiring voter has its own successor**, so the removal of a successor keeps its voter.
//! The successor is
//!
//! 1. the learner that is a later generation of the voter's id (the same node with a new disk), or
//!    else
//! 2. a learner that was *announced* together with the retirement, in the same entry, or else
//! 3. any other learner that is to be promoted. Voters that are not live then leave first.
//!
//! A snapshot does not keep the entries of the second rule. The third rule leads to the same voters in
//! the end, but they may leave in another order.
//!
//! Replacements that different entries announced do not wait for each other. Those of one entry
//! happen together: under the second rule, a learner waits until the other learners of its entry
//! have caught up, except for those that have never connected. Voters without a successor leave
//! with the last promotion.

use alloc::vec::Vec;

use super::{Member, MemberState, Membership};
use crate::{Index, NodeId};

/// The facts about members that a leader has in addition to the configuration.
#[derive(Clone, Copy)]
pub(crate) struct MemberFacts<'a> {
    /// Returns whether a learner could vote now.
    pub(crate) is_ready: &'a dyn Fn(NodeId) -> bool,
    pub(crate) is_live: &'a dyn Fn(NodeId) -> bool,
    /// Returns the entry that has announced a member's promotion or retirement, if the log still has it.
    pub(crate) announced_at: &'a dyn Fn(NodeId) -> Option<Index>,
}

impl<'a> MemberFacts<'a> {
    /// Assumes that all members are live, and that one entry has announced all pending changes.
    pub(super) fn assumed(is_ready: &'a dyn Fn(NodeId) -> bool) -> Self {
        Self { is_ready, is_live: &|_| true, announced_at: &|_| Some(Index::ZERO) }
    }

    fn are_announced_together(&self, one: NodeId, other: NodeId) -> bool {
        (self.announced_at)(one).is_some_and(|index| (self.announced_at)(other) == Some(index))
    }

    /// Removes the voter that `learner` replaces from `voters`, and returns it. Voters that were
    /// announced with one of the other `learners` are chosen last.
    fn take_voter_of(
        &self,
        learner: NodeId,
        learners: &[NodeId],
        voters: &mut Vec<NodeId>,
    ) -> Option<NodeId> {
        let rank = |voter| {
            let is_own = self.are_announced_together(voter, learner);
            let has_successor =
                learners.iter().any(|other| self.are_announced_together(voter, *other));
            (!is_own, has_successor, (self.is_live)(voter))
        };
        let at = (0..voters.len()).min_by_key(|at| rank(voters[*at]))?;
        Some(voters.remove(at))
    }
}

impl Membership {
    /// Returns the joint configuration in which the learners that are ready are promoted, and the
    /// voters that they replace leave. `None` if it cannot begin yet.
    ///
    /// A learner that is a later generation of a retiring voter replaces that voter. The other learners
    /// count as one replacement, which waits for all of them that have ever connected.
    #[must_use]
    pub fn promoted(&self, is_ready: impl Fn(NodeId) -> bool) -> Option<Self> {
        self.promoted_under(MemberFacts::assumed(&is_ready))
    }

    pub(crate) fn promoted_under(&self, known: MemberFacts<'_>) -> Option<Self> {
        // Called after every commit while there are learners, so avoid needless work.
        let is_due = self.awaited().any(known.is_ready)
            || self.awaited().next().is_none() && self.retiring().next().is_some();
        if self.is_joint() || !is_due {
            return None;
        }
        let (mut voters, learners) = self.unrelated();
        // The changes of one set are made atomically.
        let waits = |id: NodeId| {
            let is_in_set = |other: &NodeId| known.are_announced_together(id, *other);
            let lags =
                |other: &&NodeId| !(known.is_ready)(**other) && !self.never_connected(**other);
            learners.contains(&id)
                && voters.iter().any(is_in_set)
                && learners.iter().filter(lags).any(is_in_set)
        };
        let joining: Vec<_> =
            self.awaited().filter(|id| (known.is_ready)(*id) && !waits(*id)).collect();
        let voter_of = |id: &NodeId| {
            self.predecessor(*id).or_else(|| known.take_voter_of(*id, &learners, &mut voters))
        };
        let leaving: Vec<_> = joining.iter().filter_map(voter_of).collect();
        // A set may retire more voters than it adds.
        let are_last = joining.len() == self.awaited().count();

        let mut after = self.clone();
        for member in &mut after.members {
            if joining.contains(&member.id) {
                member.state = MemberState::Joining;
            } else if let MemberState::Voter { retiring: Some(next) } = member.state
                && (are_last || leaving.contains(&member.id))
            {
                member.state = MemberState::Leaving(next);
            }
        }
        after.derive_voters();
        after.is_joint().then_some(after)
    }

    /// Keeps the retiring voters whose successors were removed since `before`.
    pub(super) fn keep_voters_without_successor(&mut self, before: &Self, known: MemberFacts<'_>) {
        let (mut voters, learners) = self.unrelated();
        voters.retain(|voter| before.awaited().all(|id| before.predecessor(id) != Some(*voter)));
        let mut staying = Vec::new();
        let removed: Vec<_> = before.awaited().filter(|id| self.was_removed(*id)).collect();
        for learner in removed {
            if let Some(voter) = before.predecessor(learner) {
                staying.push(voter);
                self.return_address(
                    voter,
                    before.member(learner).map_or("", |member| &member.address),
                );
            } else if learners.is_empty() {
                staying.append(&mut voters);
            } else if learners.len() < voters.len() {
                staying.extend(known.take_voter_of(learner, &learners, &mut voters));
            }
        }
        let is_awaiting = self.awaited().next().is_some();
        for member in self.members.iter_mut().filter(|member| member.is_retiring()) {
            if staying.contains(&member.id) || !is_awaiting {
                member.state = MemberState::VOTER;
            }
        }
    }

    /// Gives a voter back the address of its removed successor, unless the same set of changes has
    /// given that address to a member, or another address to the voter.
    fn return_address(&mut self, voter: NodeId, address: &str) {
        let is_free = self.members.iter().all(|member| member.address != address);
        let voter = self.members.iter_mut().find(|member| member.id == voter);
        if let Some(voter) = voter.filter(|voter| is_free && voter.address.is_empty()) {
            voter.address = address.into();
        }
    }

    /// Returns the retiring voter of which this learner is a later generation. That voter has passed its
    /// address on; one with an address is another node with a similar id.
    fn predecessor(&self, learner: NodeId) -> Option<NodeId> {
        self.member(learner).filter(|member| member.awaits_promotion())?;
        let is_earlier = |voter: &&Member| {
            voter.is_retiring()
                && voter.address.is_empty()
                && voter.id.get() as u32 == learner.get() as u32
        };
        self.members.iter().find(is_earlier).map(|voter| voter.id)
    }

    /// Returns whether retiring voters wait for this learner, or may do so.
    pub(super) fn is_successor(&self, id: NodeId) -> bool {
        let (voters, learners) = self.unrelated();
        self.predecessor(id).is_some() || learners.contains(&id) && !voters.is_empty()
    }

    /// Returns the retiring voters and the awaited learners that are not generations of each other.
    fn unrelated(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let paired: Vec<_> = self.awaited().filter_map(|id| self.predecessor(id)).collect();
        let voters = self.retiring().filter(|id| !paired.contains(id)).collect();
        (voters, self.awaited().filter(|id| self.predecessor(*id).is_none()).collect())
    }

    /// Returns the learners that are to be promoted.
    fn awaited(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().filter(|member| member.awaits_promotion()).map(|member| member.id)
    }

    fn retiring(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().filter(|member| member.is_retiring()).map(|member| member.id)
    }

    /// Returns whether a member has never connected. Only a group that records disks can tell.
    fn never_connected(&self, id: NodeId) -> bool {
        let has_disk = |member: &Member| member.incarnation.is_some();
        !self.member(id).is_some_and(has_disk) && self.members.iter().any(has_disk)
    }
}

impl Member {
    fn is_retiring(&self) -> bool {
        matches!(self.state, MemberState::Voter { retiring: Some(_) })
    }

    fn awaits_promotion(&self) -> bool {
        self.state == MemberState::Learner { promote: true }
    }
}
