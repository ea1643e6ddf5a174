//! Transitions between the roles (Raft §5.2, figure 4).

use alloc::boxed::Box;

use super::{Raft, Role};
use crate::candidate::{CampaignReason, Candidate, PreCandidate};
use crate::follower::Follower;
use crate::leader::Leader;
use crate::node::Node;
use crate::{Instant, NodeId};

impl Role {
    /// Returns the election that this node can still win in its term.
    pub(super) fn candidacy(&mut self) -> Option<&mut Candidate> {
        match self {
            Self::Candidate(role) => Some(role),
            Self::PreCandidate(role) => role.candidacy.as_mut(),
            Self::Follower(_) | Self::Leader(_) => None,
        }
    }
}

impl Raft {
    /// Returns when this node starts an election if it hears from no leader. `None` for a leader.
    pub(super) fn next_campaign(&self) -> Option<Instant> {
        match &self.role {
            Role::Follower(role) => Some(role.election_at.0),
            Role::PreCandidate(role) => Some(role.retry_at.0),
            Role::Candidate(role) => Some(role.retry_at.0),
            Role::Leader(_) => None,
        }
    }

    /// Starts the next election soon, if the last leader is lost.
    pub(super) fn campaign_early(&mut self) {
        let soon = self.node.now.0 + self.node.config.heartbeat_interval;
        if self.next_campaign().is_none_or(|at| at <= soon) {
            return;
        }
        let Some(at) = self.node.early_election() else { return };
        self.set_next_campaign(at);
    }

    fn set_next_campaign(&mut self, at: Instant) {
        match &mut self.role {
            Role::Follower(role) => role.election_at.0 = at,
            Role::PreCandidate(role) => role.retry_at.0 = at,
            Role::Candidate(role) => role.retry_at.0 = at,
            Role::Leader(_) => {}
        }
    }

    /// Returns whether there is a live leader, as far as this node knows: it hears from one, or is
    /// the leader itself.
    pub(super) fn hears_leader(&self) -> bool {
        self.node.config.check_quorum
            && match &self.role {
                Role::Follower(role) => role.hears_leader(&self.node),
                Role::PreCandidate(_) | Role::Candidate(_) => false,
                Role::Leader(_) => true,
            }
    }

    /// Returns this node's state as a follower of `leader`. A candidate first becomes a follower,
    /// because its term already has a leader (Raft §5.2).
    #[inline]
    pub(super) fn as_follower_of(&mut self, leader: NodeId) -> Option<(&mut Follower, &mut Node)> {
        if matches!(self.role, Role::PreCandidate(_) | Role::Candidate(_)) {
            self.become_follower(Some(leader));
        }
        match &mut self.role {
            Role::Follower(role) => Some((role, &mut self.node)),
            _ => {
                debug_assert!(false, "{leader:?} and {:?} both lead", self.node.id());
                None
            }
        }
    }

    /// Returns this node's state as a leader, or `None` in another role.
    pub(super) fn as_leader(&mut self) -> Option<(&mut Leader, &mut Node)> {
        match &mut self.role {
            Role::Leader(role) => Some((role, &mut self.node)),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    pub(super) fn campaign(&mut self) {
        if let Some(at) = self.node.postponed_campaign() {
            self.set_next_campaign(at);
        } else if self.node.config.pre_vote {
            self.become_pre_candidate();
        } else {
            self.become_candidate(CampaignReason::Timeout);
        }
    }

    #[cold]
    pub(super) fn try_become_leader(&mut self) {
        if self.role.candidacy().is_some_and(|role| role.wins(&self.node)) {
            self.node.close_ballot();
            self.role = Role::Leader(Box::new(Leader::new(&mut self.node)));
        }
    }

    #[cold]
    pub(super) fn become_follower(&mut self, leader: Option<NodeId>) {
        self.leave_role();
        self.role = Role::Follower(Follower::new(&mut self.node, leader));
    }

    pub(super) fn become_pre_candidate(&mut self) {
        self.leave_role();
        let role = PreCandidate::new(&mut self.node, self.role.candidacy().cloned());
        let wins = role.wins(&self.node);
        self.role = Role::PreCandidate(role);
        if wins {
            self.become_candidate(CampaignReason::Timeout); // A single voter is its own majority.
        }
    }

    #[cold]
    pub(super) fn become_candidate(&mut self, reason: CampaignReason) {
        self.leave_role();
        self.role = Role::Candidate(Candidate::new(&mut self.node, reason));
    }

    pub(super) fn leave_role(&mut self) {
        match &mut self.role {
            Role::Follower(role) => role.on_leave(&mut self.node),
            Role::PreCandidate(_) => {}
            Role::Candidate(_) => self.node.drop_vote_requests(),
            Role::Leader(role) => role.on_leave(&mut self.node),
        }
    }
}
