//! Request forwarding for membership changes and leadership transfers: a follower sends the request
//! to the leader, and the leader reports the outcome back.
//!
//! The follower sends a request once, and reports its outcome as unknown if no reply arrives in
//! time. The leader ignores duplicates, and requests of nodes that are not members.
use crate::node::Node;
use crate::{
    ChangeSet, Effect, Index, Message, NodeId, Outcome, Refusal, RequestId, Requests, Term,
};

/// A membership change or a leadership transfer. Any node accepts it, and a follower forwards it to
/// the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AdminRequest {
    /// Changes the members.
    #[doc(alias = "ConfChange")]
    Change(ChangeSet),
    /// Transfers leadership to this voter, or to the most suitable one if `None`.
    #[doc(alias = "TransferLeader")]
    Transfer(Option<NodeId>),
}

/// The outcome of a forwarded [`AdminRequest`] that the leader has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AdminOutcome {
    /// The members are those of the configuration at this index.
    Changed(Index),
    /// This node is the new leader.
    Transferred(NodeId),
    /// The leader stepped down before the request completed. Another leader may still finish it.
    Unknown,
}

/// The sender of an [`AdminRequest`], who receives the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Caller {
    /// A caller on this node.
    Local(RequestId),
    /// A member that forwarded the request, with its own id for it.
    Remote(NodeId, RequestId),
}

impl Node {
    /// Forwards a request to `leader`.
    pub(crate) fn forward_admin(
        &mut self,
        leader: NodeId,
        request: RequestId,
        operation: AdminRequest,
    ) {
        // Allow one timeout for each of the two phases of a change, and as much again to notice
        // that the leader has failed. Slow disks get longer.
        let usual = self.pace.usual(&self.config).max(self.commit_pace.usual(&self.config));
        let step = crate::pace::step_timeout(usual, &self.config);
        let unknown_at = self.now.0 + (self.config.election_timeout + step) * 2;
        self.proposals.on_forwarded(Requests::one(request), unknown_at);
        let request = Requests::one(request).shifted(self.forwarded_id_offset()).first;
        let session = self.session.0;
        self.send(leader, Message::Admin { session, request, operation });
    }

    pub(crate) fn on_admin_reply(&mut self, request: RequestId, outcome: AdminOutcome) {
        let requests = Requests::one(request).shifted(self.forwarded_id_offset().wrapping_neg());
        if self.proposals.take_forwarded(requests).is_some() {
            self.end_admin(Caller::Local(requests.first), outcome);
        }
    }

    /// Reports the outcome of a request to its caller, on this node or on the one that forwarded
    /// it.
    pub(crate) fn end_admin(&mut self, caller: Caller, outcome: AdminOutcome) {
        let request = match caller {
            Caller::Remote(peer, request) => {
                return self.send(peer, Message::AdminReply { request, outcome });
            }
            Caller::Local(request) => request,
        };
        let resolve = |outcome| Effect::Resolve { requests: Requests::one(request), outcome };
        self.effects.push(match outcome {
            AdminOutcome::Changed(first) => resolve(Outcome::Committed { first }),
            AdminOutcome::Transferred(leader) => Effect::Transferred { request, leader },
            AdminOutcome::Unknown => resolve(Outcome::Unknown),
        });
    }

    pub(crate) fn refuse_admin(&mut self, caller: Caller, reason: Refusal) {
        match caller {
            Caller::Local(request) => self.refuse(Requests::one(request), reason),
            Caller::Remote(peer, request) => {
                let (requests, outcome) = (Requests::one(request), Err(reason));
                self.send(peer, Message::ProposeReply { requests, outcome });
            }
        }
    }

    /// Returns whether the leader of `term` has to answer requests that `peer` forwarded.
    ///
    /// Duplicates are ignored: their sender has a reply already, or reports the outcome as unknown.
    /// Requests of nodes that are not members are ignored, too.
    pub(crate) fn accepts_forwarded(
        &mut self,
        term: Term,
        (peer, session): (NodeId, u64),
        requests: Requests,
    ) -> bool {
        self.membership.member(peer).is_some()
            && self.forwarded.is_new(term, peer, session, requests)
    }
}
