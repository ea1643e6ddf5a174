//! Resignation: **a leader that a majority still hears steps down only for a successor.**
//!
//! A leader wants a successor if its [disk](super::disks) is stalled, or if it
//! [cannot commit](super::stall). It still serves reads then, and resumes its work when the fault
//! ends, so a group without a leader would be worse off. The leader therefore
//! [polls](crate::straw_poll) the other voters with each heartbeat. It resigns once a voter replies
//! that it reaches a working majority without the leader.

use super::Leader;
use crate::election_timer::{Input, Resignation};
use crate::node::Node;
use crate::{Message, NodeId, PollPurpose};

/// The reason why a leader wants a successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    StalledDisk,
    CannotCommit,
}

impl Leader {
    /// Polls the other voters if this leader wants a successor.
    pub(super) fn seek_successor(&mut self, node: &mut Node) {
        self.seeks_successor = self.fault(node).is_some();
        if self.seeks_successor {
            for voter in node.other_voters() {
                node.send(voter, Message::Poll(PollPurpose::Succession));
            }
        }
    }

    /// Handles the yes of a polled voter. Returns false if this node must step down.
    pub(crate) fn on_poll_reply(&mut self, node: &mut Node, peer: NodeId) -> bool {
        if !self.seeks_successor {
            self.transfer_to_preferred(node, peer);
            return true;
        }
        self.track_stalls(node); // The fault may have ended during the poll.
        match self.fault(node) {
            None => return true,
            Some(Fault::StalledDisk) => self.resign(node),
            // The leader names no successor, because the voter that has its entries may share its fault.
            Some(Fault::CannotCommit) => {
                let stalled_for = self.stalled_for(node);
                node.tell_timer(Input::Resigned(Resignation { commit: node.commit, stalled_for }));
            }
        }
        false
    }

    fn fault(&self, node: &Node) -> Option<Fault> {
        if self.should_resign_for_disk(node) {
            Some(Fault::StalledDisk)
        } else if node.config.check_quorum && self.cannot_commit(node) {
            Some(Fault::CannotCommit)
        } else {
            None
        }
    }
}
