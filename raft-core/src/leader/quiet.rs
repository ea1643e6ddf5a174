//! Quiescence on the leader: decides whether it may stop sending heartbeats; see `raft/sleep.rs`.
//!
//! The leader may stop if the whole log is committed, every peer on a live host has that log and the
//! commit index, a quorum has replied within an election timeout, and no read, membership change or
//! leadership transfer is pending or due. It wakes by itself only to poll a preferred voter again.

use super::Leader;
use crate::membership::MemberFacts;
use crate::node::Node;
use crate::progress::Progress;
use crate::{Instant, NodeId};

impl Leader {
    /// Returns whether every live peer has the whole log and the commit index, and no request or
    /// periodic task is pending.
    pub(crate) fn is_quiet(&self, node: &Node, is_live: impl Fn(NodeId) -> bool) -> bool {
        let last = node.log.last_index();
        // Only the reply to a heartbeat proves that the peer has received the commit index.
        let is_informed =
            |peer: &Progress| peer.matched == last && peer.answered.0 > self.advanced_at.0;
        // A live host does not prove that its replica still follows this leader: the group may be
        // in a later term.
        let has_answered = |id| {
            let is_recent =
                |peer: &Progress| node.now.since(peer.answered.0) < node.config.election_timeout;
            id == node.id() || is_live(id) && self.peers.get(id).is_some_and(is_recent)
        };
        let is_open = !self.reads.is_empty()
            || self.pending_joint.is_some()
            || self.open_change.is_some()
            || self.transfer.is_some();
        node.commit == last
            && !is_open
            && self
                .peers
                .iter()
                .all(|(id, peer)| peer.untrack_at.is_none() && (is_informed(peer) || !is_live(id)))
            && node.membership.has_quorum(has_answered)
            && !self.has_duties(node, is_live)
    }

    /// Returns when a voter that has failed its poll is due for another. No event tells the leader
    /// that the links or the probation of that voter have changed.
    pub(crate) fn quiet_deadline(&self, node: &Node) -> Option<Instant> {
        let times = self.peers.iter().map(|(_, peer)| peer.passed_over_until.0);
        times.filter(|until| node.now.0 < *until).min()
    }

    /// Returns whether a timer will change the members, or transfer the leadership.
    fn has_duties(&self, node: &Node, is_live: impl Fn(NodeId) -> bool) -> bool {
        let membership = &node.membership;
        let priority = |id| membership.member(id).map(|member| member.priority);
        // A voter that has failed its poll may do so for minutes, so the group sleeps between polls.
        let is_preferred = |id| {
            priority(id) > priority(node.id()) && is_live(id) && !self.is_passed_over(node, id)
        };
        membership.is_joint()
            || !membership.is_voter(node.id())
            || membership.voters().any(is_preferred)
            || self.with_member_facts(node, |known| {
                membership.promoted_under(MemberFacts { is_ready: &is_live, ..known }).is_some()
            })
    }
}
