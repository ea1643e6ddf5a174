//! The reasons for which the core refuses a request, and the advice for each.

use core::fmt;

use crate::{ChangeError, NodeId};

/// The reason why a request was refused. Refused requests are never executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Refusal {
    /// This node is not the leader. Ask the leader, or retry once one is known.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Too many bytes are waiting to be committed. Retry later.
    #[doc(alias = "backpressure")]
    Overloaded,
    /// An entry exceeds [`Config::entry_bytes_max`](crate::Config::entry_bytes_max). Do not retry.
    TooLarge,
    /// The storage of this node has failed. Use another node.
    StorageFailed,
    /// The leader is transferring its leadership. Retry once there is a new leader.
    Transferring,
    /// The membership change is invalid, or cannot be made now.
    Change(ChangeError),
    /// The leadership transfer is invalid, or has failed.
    Transfer(TransferError),
}

/// The reason why leadership was not transferred. The leader stays, unless another one was elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum TransferError {
    /// The node is not a member.
    UnknownMember(NodeId),
    /// The member does not vote, so it cannot lead.
    NotVoter(NodeId),
    /// The member does not answer, its log is not up to date, or its state machine is behind those of
    /// the others.
    Lags(NodeId),
    /// Another transfer is in progress.
    InProgress,
    /// No other voter is able to lead.
    NoSuitableVoter,
    /// The member did not win an election in time.
    Failed(NodeId),
}

impl Refusal {
    /// Returns whether the same request may succeed on this node a moment later.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NotLeader { .. }
                | Self::Overloaded
                | Self::Transferring
                | Self::Change(ChangeError::InProgress | ChangeError::TooEarly)
                | Self::Transfer(TransferError::InProgress | TransferError::NoSuitableVoter)
        )
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => {
                write!(f, "this node is not the leader; ask node {leader:#}")
            }
            Self::NotLeader { leader: None } => f.write_str("no leader is known; retry later"),
            Self::Overloaded => f.write_str("the leader is overloaded; retry later"),
            Self::TooLarge => f.write_str("the command is too large; split it"),
            Self::StorageFailed => f.write_str("this node has stopped; ask another node"),
            Self::Transferring => f.write_str("the leadership is moving; retry later"),
            Self::Change(error) => error.fmt(f),
            Self::Transfer(error) => error.fmt(f),
        }
    }
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownMember(id) | Self::NotVoter(id) => {
                write!(f, "node {id:#} is no voter; choose a voter")
            }
            Self::Lags(id) | Self::Failed(id) => {
                write!(f, "node {id:#} is down or behind; choose another voter")
            }
            Self::InProgress => f.write_str("another transfer is in progress; retry later"),
            Self::NoSuitableVoter => f.write_str("no other voter can lead now; retry later"),
        }
    }
}
