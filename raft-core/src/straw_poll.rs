//! PreVote before a leader steps down: a *straw poll* shows whether a voter reaches a quorum. The
//! voter replies only if it does.
//!
//! ```text
//!   leader ──poll──▶ voter ──roll call──▶ the other voters
//!   leader ◀─reply── voter ◀────reply──── each voter whose disk works
//!          once a majority has replied
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::node::Node;
use crate::untracked::Untracked;
use crate::{Instant, Message, NodeId, PollPurpose, Term, pace};

/// The polled voter's side of a poll.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StrawPoll {
    purpose: PollPurpose,
    replied: Vec<NodeId>,
    /// The time at which the replies are too old.
    until: Untracked<Instant>,
}

impl StrawPoll {
    /// Handles the poll of the leader, which repeats it with each heartbeat. `current` holds the
    /// replies to this node's earlier roll calls.
    pub(crate) fn on_asked(
        current: &mut Option<Box<Self>>,
        node: &mut Node,
        leader: NodeId,
        purpose: PollPurpose,
    ) {
        let is_unfit = match purpose {
            PollPurpose::Transfer => node.election_timer.resignations.is_on_probation(node.now.0),
            PollPurpose::Succession => !could_vote(node),
        };
        if is_unfit {
            return;
        }
        current.take_if(|poll| poll.until.0 <= node.now.0 || poll.purpose != purpose);
        let poll = current.get_or_insert_with(|| Self::new(node, leader, purpose).into());
        if poll.has_quorum(node) {
            return reply(node, leader);
        }
        let is_awaited = |voter: &NodeId| *voter != leader && !poll.replied.contains(voter);
        for voter in node.other_voters().into_iter().filter(is_awaited) {
            node.send(voter, Message::RollCall);
        }
    }

    /// Handles the reply to a roll call from a voter that is in `term`.
    pub(crate) fn on_reply(&mut self, node: &mut Node, leader: NodeId, voter: NodeId, term: Term) {
        // A transfer has one election, in which a voter of a later term cannot vote. After a
        // resignation, the candidates learn of that term and try again.
        let can_vote = term <= node.term || self.purpose == PollPurpose::Succession;
        let is_awaited = node.membership.is_voter(voter) && !self.replied.contains(&voter);
        if can_vote && is_awaited && !self.has_quorum(node) {
            self.replied.push(voter);
            if self.has_quorum(node) {
                reply(node, leader);
            }
        }
    }

    fn new(node: &Node, leader: NodeId, purpose: PollPurpose) -> Self {
        let replied = match purpose {
            PollPurpose::Transfer => Vec::from([node.id(), leader]),
            PollPurpose::Succession => Vec::from([node.id()]),
        };
        Self { purpose, replied, until: Untracked(node.now.0 + node.config.election_timeout) }
    }

    fn has_quorum(&self, node: &Node) -> bool {
        node.has_quorum(|voter| self.replied.contains(&voter))
    }
}

/// Returns whether this node could store a vote in time. Otherwise it does not reply to a roll call.
pub(crate) fn could_vote(node: &Node) -> bool {
    node.writing_for() < pace::write_timeout(node.pace.usual(&node.config), &node.config)
}

fn reply(node: &mut Node, leader: NodeId) {
    node.send(leader, Message::PollReply { asked: node.term });
}
