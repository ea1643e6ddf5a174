//! The join request, with which a node asks a member for a place in the group, and the reasons to
//! refuse it. `admit.rs` decides on the request.
//!
//! The request's *claim* says what the node's disk is: empty on a new voter or learner, empty after
//! a member has lost its disk, or the disk that the group has recorded. Every refusal may be
//! temporary, so the node retries. The message of a refusal tells the operator what to do if it
//! lasts.

use std::time::Duration;

use kontiki_core::{Incarnation, NodeId};

/// A node's request: "I am 3, at this address, with this disk".
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The id in the node's settings. With [`Claim::KeptDisk`], the member that owns the disk.
    pub id: NodeId,
    /// The address at which the node listens.
    pub address: String,
    /// The node's disk.
    pub claim: Claim,
    /// The metadata in the node's settings. A replacement without any keeps that of its member.
    pub metadata: String,
}

/// The disk with which a node comes, and the role that it asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Claim {
    /// The disk is empty, and the node wants to vote.
    NewVoter,
    /// The disk is empty, and the node wants to be a learner.
    NewLearner,
    /// The disk is empty, and the node was a member with another one.
    LostDisk,
    /// The node has its recorded disk, which the group may have given up.
    KeptDisk(Incarnation),
}

/// The reason why a member has not granted a request. Each may be temporary, so the node retries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The member knows no leader.
    #[error(
        "the group has no leader; start a majority of its voters, or recover the group with \
         Builder::recover if their disks are lost"
    )]
    NoLeader,
    /// The request is for a replacement, which needs the leader.
    #[error("node {leader:#} leads; check that this node reaches it at {address}")]
    NotLeader {
        /// The leader.
        leader: NodeId,
        /// Its address.
        address: String,
    },
    /// The member's settings admit no new node.
    #[error("it accepts no requests to join; start the members with Builder::auto_join")]
    NoJoins,
    /// The leader's settings admit no new disk.
    #[error("the leader replaces no lost disks; start it with Builder::rejoin too")]
    NoRejoins,
    /// The members are changing, or have changed since the node has seen them.
    #[error("the members are changing; wait until the change has ended")]
    Changing,
    /// Another process runs as this node.
    #[error("member {member:#} is running at {address}; give this node an id of its own")]
    Running {
        /// The member of the other process.
        member: NodeId,
        /// Its address.
        address: String,
    },
    /// This member has the node's address.
    #[error(
        "member {0:#} already has this address; remove that member, or start the members with \
         Builder::replace_silent_voters"
    )]
    AddressTaken(NodeId),
    /// A member is silent, but may still return.
    #[error("member {member:#} is silent, and this node takes its place in {remaining:.0?}; wait")]
    Undecided {
        /// The member.
        member: NodeId,
        /// The time that it has left to return.
        remaining: Duration,
    },
    /// The node has not replied to the leader's call at this address.
    #[error(
        "the leader does not reach this node at {0}; check that address, or allow a new one with \
         Builder::auto_join, a secret, or a certificate that also names that host"
    )]
    NotCalledBack(String),
    /// The request or its change has failed, or the member's release has given this other reason.
    #[error("{0}")]
    Failed(String),
}

impl Refusal {
    /// Returns the time for which the node is told to wait.
    pub fn retry_after(&self) -> Duration {
        match self {
            Self::Undecided { remaining, .. } => *remaining,
            _ => Duration::ZERO,
        }
    }
}
