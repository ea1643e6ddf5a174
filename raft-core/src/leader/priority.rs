//! Leader priorities: transfers the leadership (thesis §3.10) to a voter with a higher priority.
//!
//! **The target must be able to win.** Otherwise each attempt would depose a working leader. So the
//! target first checks with a [straw poll](crate::straw_poll), a PreVote round, that it reaches a
//! quorum, and writes continue meanwhile. A target that does not reply in time is skipped for a
//! while, in favour of the next best voter.
//!
//! The leader polls only a voter that keeps up with the log, and whose disk and state machine are
//! not much slower. It does not poll just after an election, during a joint phase or another
//! transfer, or while it wants to [resign](super::resignation).

use super::Leader;
use crate::node::Node;
use crate::{Index, Instant, Message, NodeId, PollPurpose};

/// The pause after an election, in election timeouts. It keeps the leadership from moving back and forth.
const FIRST_PAUSE: u32 = 2;
/// The time for a poll, in election timeouts: one for each of its round trips.
const POLL_TIMEOUTS: u32 = 2;
/// The pause after a transfer or a poll that has failed, in election timeouts.
const RETRY_PAUSE: u32 = 10;

/// The state of the next transfer by priority.
#[derive(Clone, Copy, Debug)]
pub(super) struct Preference {
    not_before: Instant,
    /// A commit index that the preferred voter has not reached yet, and its time.
    awaited: Option<(Index, Instant)>,
    /// The voter that is taking a poll, and the time by which it must reply.
    poll: Option<(NodeId, Instant)>,
}

impl Preference {
    pub(super) fn new(node: &Node) -> Self {
        let not_before = node.now.0 + node.config.election_timeout * FIRST_PAUSE;
        Self { not_before, awaited: None, poll: None }
    }

    /// Returns whether the preferred voter, whose log ends at `matched`, gets committed entries within
    /// half an election timeout. Under steady writes, a distant member never has the newest one.
    fn is_close(&mut self, node: &Node, matched: Index) -> bool {
        let now = node.now.0;
        self.awaited.get_or_insert((node.commit, now));
        let reached = self.awaited.take_if(|(target, _)| *target <= matched);
        let is_recent = |(_, since)| now.since(since) <= node.config.election_timeout / 2;
        matched >= node.commit || reached.is_some_and(is_recent)
    }
}

impl Leader {
    /// Asks an up-to-date voter with a higher priority whether it could win.
    pub(super) fn poll_preferred(&mut self, node: &mut Node) {
        let now = node.now.0;
        let timeout = node.config.election_timeout;
        if let Some((silent, _)) = self.preference.poll.take_if(|(_, until)| *until <= now)
            && let Some(progress) = self.peers.get_mut(silent)
        {
            progress.passed_over_until.0 = now + timeout * RETRY_PAUSE;
        }
        let preferred = self.preferred_successor(node);
        self.preference.poll.take_if(|(target, _)| Some(*target) != preferred);
        let Some(target) = preferred else { return };
        if self.preference.poll.is_some()
            || self.preference.is_close(node, self.peers[target].matched)
        {
            self.preference.poll.get_or_insert((target, now + timeout * POLL_TIMEOUTS));
            node.send(target, Message::Poll(PollPurpose::Transfer));
        }
    }

    /// Transfers the leadership to the voter whose poll has succeeded.
    pub(super) fn transfer_to_preferred(&mut self, node: &mut Node, peer: NodeId) {
        let was_asked = self.preference.poll.take_if(|(target, _)| *target == peer).is_some();
        if was_asked && self.preferred_successor(node) == Some(peer) {
            self.preference.not_before = node.now.0 + node.config.election_timeout * RETRY_PAUSE;
            self.start_transfer(node, peer, None);
        }
    }

    pub(super) fn is_passed_over(&self, node: &Node, peer: NodeId) -> bool {
        node.now.0 < self.peers[peer].passed_over_until.0
    }

    /// Returns the voter that should take over now, if it can win.
    fn preferred_successor(&self, node: &Node) -> Option<NodeId> {
        let is_busy =
            self.transfer.is_some() || self.pending_joint.is_some() || self.seeks_successor;
        if node.now.0 < self.preference.not_before || is_busy || node.membership.is_joint() {
            return None;
        }
        let priority = |id| node.membership.member(id).map_or(0, |member| member.priority);
        self.best_successor(node).filter(|&best| {
            priority(best) > priority(node.id())
                && !self.is_passed_over(node, best)
                && !self.has_worse_disk(node, best)
                && !self.is_slower_than_others(node, best)
        })
    }
}
