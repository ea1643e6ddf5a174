//! The history of cluster configurations in the snapshot and in the log (Raft §6). A node always
//! uses the newest one, whether or not it is committed, and returns to the previous one if the log
//! is truncated.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{Incarnation, Index, MemberState, Membership, NodeId};

/// Invariants: never empty; the indexes ascend.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Configurations(Vec<(Index, Arc<Membership>)>);

impl Configurations {
    /// Returns the configurations recovered from storage, or `None` if they are empty or out of
    /// order.
    pub(crate) fn new(recovered: Vec<(Index, Arc<Membership>)>) -> Option<Self> {
        let ascends = recovered.is_sorted_by(|(one, _), (other, _)| one < other);
        (ascends && !recovered.is_empty()).then_some(Self(recovered))
    }

    /// Returns the configuration in force and its index.
    pub(crate) fn newest(&self) -> (Index, &Arc<Membership>) {
        let (index, membership) = &self.0[self.0.len() - 1];
        (*index, membership)
    }

    /// Returns the configuration before the newest one.
    pub(crate) fn previous(&self) -> Option<&Arc<Membership>> {
        let (_, membership) = self.0.get(self.0.len().checked_sub(2)?)?;
        Some(membership)
    }

    /// Returns the configuration in force at `index` and its own index, or `None` before the
    /// oldest.
    pub(crate) fn at(&self, index: Index) -> Option<(Index, &Arc<Membership>)> {
        let after = self.0.partition_point(|(start, _)| *start <= index);
        let (start, membership) = &self.0[after.checked_sub(1)?];
        Some((*start, membership))
    }

    /// Returns the index of the configuration that first marked a member for its pending promotion
    /// or retirement, or `None` if a snapshot has replaced that entry.
    pub(crate) fn announced_at(&self, id: NodeId) -> Option<Index> {
        let is_settled = |membership: &Membership| {
            let state = membership.member(id).map(|member| member.state);
            matches!(state, None | Some(MemberState::VOTER | MemberState::LEARNER))
        };
        let before = self.0.iter().rposition(|(_, membership)| is_settled(membership))?;
        self.0.get(before + 1).map(|(index, _)| *index)
    }

    /// Returns whether any configuration has the member with this disk.
    pub(crate) fn has_member_with_disk(&self, id: NodeId, disk: Option<Incarnation>) -> bool {
        self.0
            .iter()
            .filter_map(|(_, group)| group.member(id))
            .any(|member| member.incarnation == disk)
    }

    /// Adds a configuration from the end of the log.
    pub(crate) fn push(&mut self, index: Index, membership: Arc<Membership>) {
        assert!(index > self.newest().0, "configurations ascend along the log");
        self.0.push((index, membership));
    }

    /// Removes the configurations after `last`, where the log was truncated.
    pub(crate) fn truncate(&mut self, last: Index) {
        self.0.retain(|(index, _)| *index <= last);
        assert!(!self.0.is_empty(), "the committed configuration is never truncated");
    }

    /// Removes the configurations that a snapshot up to `last` makes obsolete. The one in force at
    /// `last` stays.
    pub(crate) fn compact(&mut self, last: Index) {
        let after = self.0.partition_point(|(start, _)| *start <= last);
        self.0.drain(..after.saturating_sub(1));
    }

    /// Replaces all configurations by that of a snapshot which has replaced the log.
    pub(crate) fn reset(&mut self, index: Index, membership: Arc<Membership>) {
        self.0.clear();
        self.0.push((index, membership));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Groups of one, two and three voters, in force from these indexes.
    fn configurations(starts: [u64; 3]) -> Configurations {
        let group = |voters| Membership::new((1..=voters).filter_map(NodeId::new));
        let group = |(start, voters)| (Index(start), Arc::new(group(voters).expect("voters")));
        Configurations::new(starts.into_iter().zip(1..).map(group).collect()).expect("they ascend")
    }

    #[test]
    fn compaction_keeps_the_configuration_in_force_at_the_snapshot() {
        for (last, oldest, kept) in
            [(0, 0, 3), (3, 0, 3), (4, 4, 2), (8, 4, 2), (9, 9, 1), (99, 9, 1)]
        {
            let mut all = configurations([0, 4, 9]);
            let in_force = all.at(Index(last)).map(|(start, it)| (start, Arc::clone(it)));
            all.compact(Index(last));
            assert_eq!(all.at(Index(last)).map(|(start, it)| (start, Arc::clone(it))), in_force);
            assert_eq!((all.0[0].0, all.0.len()), (Index(oldest), kept), "a snapshot of {last}");
        }
    }

    #[test]
    fn rejects_configurations_that_are_missing_or_out_of_order() {
        assert_eq!(Configurations::new(Vec::new()), None);
        let mut twice = configurations([0, 4, 9]).0;
        twice[1].0 = Index(9);
        assert_eq!(Configurations::new(twice), None);
    }
}
