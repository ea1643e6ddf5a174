//! The outputs of the bootstrap decision: the steps of a start. A field `reply` is an index
//! into the replies that the node has received.
//!
//! A *founder* is one of the members that bootstrap (*found*) a group. A log is *provisional* until
//! a leader writes to it. A *generation* is one of the ids that a node takes in turn, a new one for
//! each lost disk.

use kontiki_core::{LogPosition, NodeId};

/// The next step of a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StartAction {
    /// Open the log, which must have this owner, and decide again.
    Open {
        /// The cluster id.
        cluster: u64,
        /// The member.
        id: NodeId,
    },
    /// Make this member the only one of a new group unless that is done, and then open the log.
    Recover(NodeId),
    /// Ask the nodes in the settings for their groups, and decide again.
    Ask,
    /// Create the log of a founder, and run.
    Found(Standing),
    /// Create the log of a founder from the backup, and run.
    Restore(Standing),
    /// Run with the open log.
    Resume(Standing),
    /// Run as a member that a group expects.
    Join {
        /// The group.
        reply: usize,
        /// The member.
        id: NodeId,
        /// The fate of the open log, if there is one. Unless it is kept, create an empty log.
        old: Option<OldLog>,
    },
    /// Send a request to a group, and ask again.
    Request {
        /// The group.
        reply: usize,
        /// The newest generation of this node that the group knows, or else its own id.
        id: NodeId,
        /// The reason for the request.
        need: Need,
    },
    /// Retry after a pause, and fail if the cause persists.
    Wait(Cause),
    /// Fail.
    Refuse(Cause),
}

/// The evidence that a node has of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Standing {
    /// None: the group may exist without this node.
    Founding,
    /// The group expects this node, or has written to its log.
    Expected,
}

/// The fate of the log with which a node has come to join a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OldLog {
    /// The node has joined with this log before.
    Keep,
    /// The log is provisional, and the group will never count it.
    Delete {
        /// The end of the backup from which the group was restored too, or zero.
        shared: LogPosition,
    },
    /// The log is that of a removed member, or the group has recorded another disk for the member.
    SetAside,
}

/// The reason why a group does not expect a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Need {
    /// The group does not know the id.
    Membership,
    /// The group knows the id with another disk.
    Replacement,
    /// The group has removed the id.
    Return,
}

/// The reason why a node cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cause {
    /// The directory is said to be a copy, but is empty.
    NothingRolledBack,
    /// The directory of the survivor is empty, and no recovered group replies.
    NothingToRecover,
    /// The directory is empty, the node must not found a group, and it knows no other node.
    NothingToJoin,
    /// The log belongs to the lost group, which another node recovers.
    LostGroup {
        /// The other node.
        survivor: u64,
    },
    /// The state machine is ahead of the log with which the node would join.
    StateAhead,
    /// The log of this member lacks its address, and the node knows no other node.
    NoAddress(NodeId),
    /// No node replies.
    Unreachable,
    /// The node that replies has never heard from a leader, and neither node may found a group.
    NoHistory {
        /// The node that replies.
        peer: NodeId,
    },
    /// A member of an existing group has called an earlier run, and no group replies that supersedes the log.
    FoundedBefore,
    /// The log is that of a group which has never had another member, and a node of another group replies.
    OwnGroup {
        /// The node that replies.
        peer: NodeId,
    },
    /// The settings rule out this cluster id.
    WrongCluster(u64),
    /// The group does not expect this node, whose settings do not let it ask to join.
    NotExpected {
        /// The group.
        reply: usize,
        /// The id that the node would have.
        id: NodeId,
        /// The reason.
        need: Need,
    },
}
