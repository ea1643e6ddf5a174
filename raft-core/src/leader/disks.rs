//! Slow-disk detection: decides whether a leader steps down for a peer with a faster disk, and
//! scales the leader's timeouts with the write latency of the members.
//!
//! **A leader with a stalled disk [resigns](super::resignation) only for a voter with a better
//! disk.** Otherwise the election would add its syncs, and the group would be as slow as before.

use core::time::Duration;

use super::Leader;
use crate::node::Node;
use crate::progress::{Progress, ProgressState};
use crate::{NodeId, pace};

/// A disk is better if it is this many times as fast. Equal disks differ by less, although a write
/// may wait for several syncs, for example at the start of a segment.
const BETTER_FACTOR: u32 = 10;
/// The time for which one slow append marks a peer's disk as slow, in election timeouts. The mark
/// must expire, because an idle group does not learn that the disk has recovered.
const MEMORY_TIMEOUTS: u32 = 10;

impl Leader {
    /// Returns whether this leader's disk is stalled, and another voter would do better.
    pub(super) fn should_resign_for_disk(&self, node: &Node) -> bool {
        if !node.is_stalled() {
            return false;
        }
        let now = node.now.0;
        let is_better = |peer: &Progress| {
            let is_ahead = peer.matched > node.log.durable();
            if node.is_stuck() {
                // A peer cannot get ahead while it waits for a read of this disk.
                is_ahead || peer.loading || peer.state == ProgressState::Snapshot
            } else {
                is_ahead && peer.pace.latest(now) * BETTER_FACTOR <= node.writing_for()
            }
        };
        let is_live = |id| self.peers[id].is_live(now, node.config.election_timeout);
        // The next leader may reach voters that this node does not. With a stuck disk, poll even
        // if no live quorum is known.
        node.has_quorum(|id| id != node.id() && (is_live(id) || node.is_stuck()))
            && node.other_voters().into_iter().any(|id| is_live(id) && is_better(&self.peers[id]))
    }

    /// Returns whether the peer's disk was recently so slow that the peer would resign as a leader.
    pub(super) fn has_worse_disk(&self, node: &Node, peer: NodeId) -> bool {
        let pace = &self.peers[peer].pace;
        let usual = pace.usual(&node.config);
        usual > node.config.election_timeout.max(node.pace.usual(&node.config) * BETTER_FACTOR)
            && pace.age(node.now.0) < node.config.election_timeout * MEMORY_TIMEOUTS
    }

    /// Returns the timeout of a step that needs the disks of this node and of a live quorum.
    pub(super) fn quorum_step_timeout(&self, node: &Node) -> Duration {
        let own = node.step_timeout();
        let is_live = |peer: &Progress| peer.is_live(node.now.0, node.config.election_timeout);
        let is_within = |id, time| {
            id == node.id()
                || self
                    .peers
                    .get(id)
                    .is_some_and(|peer| is_live(peer) && step_timeout_with(node, peer) <= time)
        };
        let times = self.peers.values().map(|peer| step_timeout_with(node, peer)).chain([own]);
        times.filter(|time| node.has_quorum(|id| is_within(id, *time))).min().unwrap_or(own)
    }

    /// Returns the timeout of a step that may need the disk of any member.
    pub(super) fn longest_step_timeout(&self, node: &Node) -> Duration {
        self.peers
            .values()
            .map(|peer| step_timeout_with(node, peer))
            .fold(node.step_timeout(), Ord::max)
    }
}

/// Returns the timeout of a step that needs the disks of this node and of the peer.
pub(super) fn step_timeout_with(node: &Node, peer: &Progress) -> Duration {
    pace::step_timeout(peer.pace.usual(&node.config), &node.config).max(node.step_timeout())
}
