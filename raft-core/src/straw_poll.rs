//! PreVote before a leadership transfer: a *straw poll* shows whether the target reaches a quorum,
//! before its leader steps down for it. The target replies only if it does, and if it has not
//! recently resigned as a leader that could not commit.
//!
//! ```text
//!   leader ──poll──▶ target ──roll call──▶ the other voters
//!   leader ◀─reply── target ◀────reply──── each voter whose disk works
//!          once a majority has replied
//! ```
//!
//! Nodes of all releases reply to a roll call, which proves the link; see [`crate::signal`].
//! A target of an earlier release replies at once, and so gets the leadership without a poll of its own.

use alloc::vec::Vec;

use crate::node::Node;
use crate::signal::Signal;
use crate::untracked::Untracked;
use crate::{Instant, NodeId};

/// The target's side of a poll.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct StrawPoll {
    replied: Vec<NodeId>,
    /// The time at which the replies are too old.
    until: Untracked<Instant>,
}

impl StrawPoll {
    /// Handles the poll of the leader, which repeats it with each heartbeat.
    pub(crate) fn on_asked(&mut self, node: &mut Node, leader: NodeId) {
        if node.election_timer.is_on_probation(node.now.0, &node.config) {
            return;
        }
        if self.until.0 <= node.now.0 {
            self.replied = Vec::from([node.id(), leader]);
            self.until.0 = node.now.0 + node.config.election_timeout;
        }
        if self.has_quorum(node) {
            return reply(node, leader);
        }
        for voter in node.other_voters().into_iter().filter(|voter| !self.replied.contains(voter)) {
            node.signal(voter, Signal::RollCall);
        }
    }

    pub(crate) fn on_reply(&mut self, node: &mut Node, leader: NodeId, voter: NodeId) {
        let is_awaited = node.membership.is_voter(voter) && !self.replied.contains(&voter);
        if is_awaited && !self.has_quorum(node) {
            self.replied.push(voter);
            if self.has_quorum(node) {
                reply(node, leader);
            }
        }
    }

    fn has_quorum(&self, node: &Node) -> bool {
        node.has_quorum(|voter| self.replied.contains(&voter))
    }
}

/// Returns whether this node could store a vote in time. Otherwise it does not reply to a poll.
pub(crate) fn could_vote(node: &Node) -> bool {
    node.writing_for() < node.step_timeout()
}

fn reply(node: &mut Node, leader: NodeId) {
    node.signal(leader, Signal::PollReply { asked: node.term });
}
