//! Transitions between the roles (Raft §5.2, figure 4).
//!
//! With PreVote, a campaign begins as a pre-candidate (thesis §9.6). A candidate that times out and
//! becomes a pre-candidate again keeps its votes, so late votes can still elect it.

use alloc::boxed::Box;

use super::{Raft, Role};
use crate::NodeId;
use crate::candidate::{CampaignReason, Candidate, PreCandidate};
use crate::election_timer::Input;
use crate::follower::Follower;
use crate::leader::Leader;
use crate::node::Node;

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

    /// Starts an election, unless the expired timer postpones it.
    pub(super) fn campaign(&mut self) {
        if let Some(until) = self.node.listens_until() {
            return self.node.tell_timer(Input::Listening(until));
        }
        self.node.tell_timer(Input::Expired);
        if !self.node.has_timed_out() {
            return;
        }
        if self.node.config.pre_vote || self.node.would_found() {
            self.become_pre_candidate();
        } else {
            self.become_candidate(CampaignReason::Timeout);
        }
    }

    #[cold]
    pub(super) fn try_become_leader(&mut self) {
        if self.role.candidacy().is_some_and(|role| role.wins(&self.node)) {
            self.node.tell_timer(Input::Elected);
            self.role = Role::Leader(Box::new(Leader::new(&mut self.node)));
        }
    }

    #[cold]
    pub(super) fn become_follower(&mut self, leader: Option<NodeId>) {
        self.leave_role();
        self.role = Role::Follower(Follower::new(&self.node, leader));
        self.node.tell_timer(Input::Reset);
    }

    pub(super) fn become_pre_candidate(&mut self) {
        if let Role::PreCandidate(failed) = &self.role
            && self.node.would_found()
        {
            self.node.awaited_founders.0 = failed.missing_voters(&self.node).collect();
        }
        self.leave_role();
        let role = PreCandidate::new(&mut self.node, self.role.candidacy().cloned());
        let wins = role.wins(&self.node);
        self.role = Role::PreCandidate(role);
        self.node.tell_timer(Input::Reset);
        if wins {
            self.become_candidate(CampaignReason::Timeout); // A single voter is its own majority.
        }
    }

    #[cold]
    pub(super) fn become_candidate(&mut self, reason: CampaignReason) {
        self.leave_role();
        self.role = Role::Candidate(Candidate::new(&mut self.node, reason));
        self.node.tell_timer(Input::Reset);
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
