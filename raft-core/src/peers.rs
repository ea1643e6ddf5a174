//! The leader's table of replication state: one [`Progress`] for each peer, which has Raft's
//! `nextIndex` and `matchIndex`.
//!
//! The table is a vector in the order of the ids, because a linear search is fastest for a small
//! group. The leader tracks every other member, so indexing with an unknown id panics.

use alloc::vec::Vec;
use core::fmt;
use core::ops::Index;

use crate::NodeId;
use crate::progress::Progress;

/// A map ordered by id. Groups are small, so a linear search is faster than a tree.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Peers(Vec<(NodeId, Progress)>);

impl Peers {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.0.iter().map(|(id, progress)| (*id, progress))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (NodeId, &mut Progress)> {
        self.0.iter_mut().map(|(id, progress)| (*id, progress))
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Progress> {
        self.0.iter().map(|(_, progress)| progress)
    }

    pub(crate) fn get(&self, peer: NodeId) -> Option<&Progress> {
        self.iter().find_map(|(id, progress)| (id == peer).then_some(progress))
    }

    pub(crate) fn get_mut(&mut self, peer: NodeId) -> Option<&mut Progress> {
        self.iter_mut().find_map(|(id, progress)| (id == peer).then_some(progress))
    }

    pub(crate) fn get_or_insert(&mut self, peer: NodeId, progress: Progress) -> &mut Progress {
        let at = self.0.partition_point(|(id, _)| *id < peer);
        if self.get(peer).is_none() {
            self.0.reserve_exact(1);
            self.0.insert(at, (peer, progress));
        }
        &mut self.0[at].1
    }

    pub(crate) fn retain(&mut self, stays: impl Fn(&Progress) -> bool) {
        self.0.retain(|(_, progress)| stays(progress));
    }
}

impl Index<NodeId> for Peers {
    type Output = Progress;

    fn index(&self, peer: NodeId) -> &Progress {
        self.get(peer).expect("the leader tracks every member")
    }
}

/// Prints a map, whose order the model checker ignores when it compares states.
impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
