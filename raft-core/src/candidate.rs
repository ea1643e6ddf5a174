//! Leader election with PreVote, on the candidate's side. A node first asks whether it would win
//! (thesis §9.6), and only then starts an election in a new term (Raft §5.2).
//!
//! ```text
//!   Follower ──timeout──▶ PreCandidate ──quorum──▶ Candidate ──quorum──▶ Leader
//!       ▲                   │    ▲                  │
//!       └─ leader found, or ┘    └──── timeout ─────┘
//!          newer term
//! ```
//!
//! A candidate that times out stays in its term, so the votes of slow voters still elect it.

use alloc::collections::BTreeSet;

use crate::node::{Node, Promise};
use crate::{Message, NodeId};

/// The voters that granted their vote. Rejections are not recorded: a rejection may answer an
/// earlier request, and the same voter may still grant this one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Votes(BTreeSet<NodeId>);

impl Votes {
    fn record_vote(&mut self, voter: NodeId, granted: bool) {
        if granted {
            self.0.insert(voter);
        }
    }

    /// Returns whether a quorum of voters granted their vote. Replies of other members do not
    /// count.
    fn wins(&self, node: &Node) -> bool {
        node.has_quorum(|voter| self.0.contains(&voter))
    }
}

/// Asks the voters whether they would vote for this node. Its term and vote are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PreCandidate {
    votes: Votes,
    /// Set if this node has abandoned its PreVote round in favour of another pre-candidate.
    pub(crate) has_withdrawn: bool,
    /// The election of the current term, if this node was a candidate in it.
    pub(crate) candidacy: Option<Candidate>,
}

impl PreCandidate {
    pub(crate) fn new(node: &mut Node, candidacy: Option<Candidate>) -> Self {
        let mut votes = Votes::default();
        votes.record_vote(node.id(), true);
        let last = node.log.last();
        for peer in node.other_voters() {
            node.send(peer, Message::PreVote { last });
        }
        Self { votes, has_withdrawn: false, candidacy }
    }

    pub(crate) fn record_vote(&mut self, voter: NodeId, granted: bool) {
        self.votes.record_vote(voter, granted);
    }

    pub(crate) fn wins(&self, node: &Node) -> bool {
        // A new group needs every founder; see `node/founding.rs`.
        let lacks_founder = node.would_found() && self.missing_voters(node).next().is_some();
        !self.has_withdrawn && !lacks_founder && self.votes.wins(node)
    }

    /// Returns the voters that have not granted their pre-vote.
    pub(crate) fn missing_voters(&self, node: &Node) -> impl Iterator<Item = NodeId> {
        node.membership.voters().filter(|voter| !self.votes.0.contains(voter))
    }
}

/// The reason for a campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CampaignReason {
    /// No leader was heard for an election timeout (Raft §5.2).
    Timeout,
    /// The leader transfers its leadership to this node (thesis §3.10).
    Transfer,
}

/// Requests votes in a new term, after voting for itself (Raft §5.2).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Candidate {
    votes: Votes,
}

impl Candidate {
    /// Starts an election: increments the term, votes for itself and requests the other votes.
    ///
    /// Both its own vote and the requests wait until the term, the vote and the whole log are
    /// durable. Otherwise a candidate could lose the end of its log in a crash, and still be
    /// elected with votes that were granted to the longer log.
    pub(crate) fn new(node: &mut Node, reason: CampaignReason) -> Self {
        node.begin_term();
        node.send_when_durable(node.id(), Promise::Vote);
        let last = node.log.last();
        for peer in node.other_voters() {
            node.send_when_durable(
                peer,
                Promise::VoteRequest { last, transfer: reason == CampaignReason::Transfer },
            );
        }
        Self { votes: Votes::default() }
    }

    pub(crate) fn record_vote(&mut self, voter: NodeId, granted: bool) {
        self.votes.record_vote(voter, granted);
    }

    pub(crate) fn wins(&self, node: &Node) -> bool {
        self.votes.wins(node)
    }
}
