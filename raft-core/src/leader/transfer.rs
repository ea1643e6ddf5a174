//! Leadership transfer (thesis §3.10): the leader stops accepting proposals, brings the target's
//! log up to date, and sends it TimeoutNow, so that it campaigns at once. If this takes longer than
//! an election timeout, or several writes on slow disks, the leader resumes its work, or steps down
//! if it is no longer a voter.
//!
//! The target must be a live voter that keeps up with the log. If the caller names none, the leader
//! prefers a voter that has not just failed a straw poll (see `priority.rs`), then one that does
//! not decline, then the highest priority, then the longest log.
//!
//! A follower whose state machine is [behind](crate::backlog) declines in advance. It then gets
//! the leadership only if there is no better voter.

use super::Leader;
use super::disks::step_timeout_with;
use crate::admin::{AdminOutcome, Caller};
use crate::node::{Node, OpenTransfer};
use crate::untracked::Untracked;
use crate::{ChangeError, Instant, Message, NodeId, Refusal, TransferError};

/// The transfer in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Transfer {
    pub(super) to: NodeId,
    /// `None` if the leader started the transfer itself.
    caller: Option<Caller>,
    pub(super) until: Untracked<Instant>,
    /// Whether TimeoutNow was sent.
    is_sent: bool,
}

impl Transfer {
    fn fail(self, node: &mut Node) {
        if let Some(caller) = self.caller {
            node.refuse_admin(caller, Refusal::Transfer(TransferError::Failed(self.to)));
        }
    }

    /// Handles the end of this leadership. The outcome is known once there is a new leader.
    pub(super) fn on_step_down(self, node: &mut Node) {
        if self.until.0 <= node.now.0 {
            return self.fail(node);
        }
        if let Some(caller) = self.caller {
            node.open_transfer = Some(OpenTransfer { caller, to: self.to, until: self.until });
        }
    }
}

impl Leader {
    /// Transfers leadership to `to`, or to the most suitable voter.
    pub(crate) fn on_transfer(&mut self, node: &mut Node, caller: Caller, to: Option<NodeId>) {
        // Before its first commit, the leader does not know which voters are up to date.
        if node.log.term_at(node.commit) != Some(node.term) {
            return node.refuse_admin(caller, Refusal::Change(ChangeError::TooEarly));
        }
        let chosen = match to {
            _ if self.transfer.is_some() => Err(TransferError::InProgress),
            Some(to) if node.membership.member(to).is_none() => {
                Err(TransferError::UnknownMember(to))
            }
            Some(to) if !node.membership.is_voter(to) => Err(TransferError::NotVoter(to)),
            // Proposals would wait for a transfer that cannot succeed.
            Some(to) if to != node.id() && !self.could_lead(node, to) => {
                Err(TransferError::Lags(to))
            }
            Some(to) if to != node.id() && self.is_slower_than_others(node, to) => {
                Err(TransferError::Lags(to))
            }
            Some(to) => Ok(to),
            None => self.best_successor(node).ok_or(TransferError::NoSuitableVoter),
        };
        match chosen {
            Ok(to) if to == node.id() => {
                node.end_admin(caller, AdminOutcome::Transferred(to));
            }
            Ok(to) => self.start_transfer(node, to, Some(caller)),
            Err(reason) => node.refuse_admin(caller, Refusal::Transfer(reason)),
        }
    }

    /// Handles a follower that declines leadership transfers. The follower repeats its message for
    /// as long as its state machine is behind.
    pub(crate) fn on_declined(&mut self, node: &Node, peer: NodeId) {
        if let Some(progress) = self.peers.get_mut(peer) {
            progress.declines_until.0 = node.now.0 + node.config.election_timeout;
        }
    }

    /// Returns the target of the transfer in progress.
    pub(crate) fn transferring_to(&self) -> Option<NodeId> {
        self.transfer.as_ref().map(|transfer| transfer.to)
    }

    pub(super) fn start_transfer(&mut self, node: &mut Node, to: NodeId, caller: Option<Caller>) {
        if let Some(pending) = self.pending_joint.take() {
            pending.refuse(node, Refusal::Transferring); // Nothing is appended during a transfer.
        }
        let timeout = self.quorum_step_timeout(node).max(step_timeout_with(node, &self.peers[to]));
        let until = Untracked(node.now.0 + timeout);
        self.transfer = Some(Transfer { to, caller, until, is_sent: false });
        self.try_send_timeout_now(node);
    }

    /// Sends TimeoutNow once the target has the whole log and the configuration in force is
    /// committed. The latter matters because only this leader can revert a joint phase whose new
    /// voters fail.
    pub(super) fn try_send_timeout_now(&mut self, node: &mut Node) {
        let Some(transfer) = &mut self.transfer else { return };
        let (in_force, _) = node.configurations.newest();
        let matched = self.peers.get(transfer.to).map(|progress| progress.matched);
        let is_ready = matched == Some(node.log.last_index()) && in_force <= node.commit;
        if !transfer.is_sent && is_ready {
            transfer.is_sent = true;
            let to = transfer.to;
            self.send_timeout_now(node, to);
        }
    }

    /// Tells a voter to campaign. It may become the leader at any later time, even if the transfer
    /// seems to fail, because the message may be delayed. The lease is therefore revoked
    /// (thesis §6.4.1).
    fn send_timeout_now(&mut self, node: &mut Node, to: NodeId) {
        self.is_lease_revoked = true;
        node.send(to, Message::TimeoutNow);
    }

    /// Ends a transfer that takes too long. Returns false if this node must step down: a leader
    /// that is no longer a voter stays only for the transfer.
    pub(super) fn expire_transfer(&mut self, node: &mut Node) -> bool {
        let is_over = |transfer: &mut Transfer| transfer.until.0 <= node.now.0;
        let Some(transfer) = self.transfer.take_if(is_over) else { return true };
        transfer.fail(node);
        node.membership.is_voter(node.id())
    }

    /// Tells the most suitable voter to campaign, without waiting until its log is up to date.
    pub(crate) fn resign(&mut self, node: &mut Node) {
        if let Some(best) = self.best_successor(node) {
            self.send_timeout_now(node, best);
        }
    }

    /// Returns the most suitable next leader among the other voters that are live and up to date:
    /// one that has not just failed a poll, then one that does not decline, then the one with the highest
    /// priority, then with the longest log.
    pub(super) fn best_successor(&self, node: &Node) -> Option<NodeId> {
        let rank = |id: &NodeId| {
            let priority = node.membership.member(*id).map(|member| member.priority);
            (
                !self.is_passed_over(node, *id),
                !self.declines(node, *id),
                priority,
                self.peers[*id].matched,
            )
        };
        let is_able = |id: &NodeId| {
            // Exclude voters that leave with the joint phase.
            self.could_lead(node, *id) && node.membership.voters().any(|voter| voter == *id)
        };
        node.other_voters().into_iter().filter(is_able).max_by_key(rank)
    }

    fn could_lead(&self, node: &Node, peer: NodeId) -> bool {
        self.keeps_up(node, &self.peers[peer])
    }

    fn declines(&self, node: &Node, peer: NodeId) -> bool {
        node.now.0 < self.peers[peer].declines_until.0
    }

    /// Returns whether the peer's state machine is behind, while that of this leader or of another
    /// eligible voter is not. A load that is too much for all members therefore prevents no
    /// transfer.
    pub(super) fn is_slower_than_others(&self, node: &Node, peer: NodeId) -> bool {
        let has_better = || self.best_successor(node).is_some_and(|id| !self.declines(node, id));
        self.declines(node, peer) && (!node.is_behind() || has_better())
    }
}
