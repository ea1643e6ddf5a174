//! The actions of the model and the packets between nodes.

use std::fmt;

use kontiki_core::{Envelope, Index, LogPosition, NodeId, PeerReport, Snapshot, Term};

/// An action at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Action {
    /// A packet arrives, for the first time or again.
    Receive(u32),
    /// The node's clock advances by more than all timeouts, and its timer fires.
    Timeout,
    /// The leader's heartbeat timer fires.
    Heartbeat,
    /// The node's clock advances by more than all timeouts, but its timer has not fired yet.
    ClockJump,
    /// The host vouches for this peer, whether that is true or not.
    Vouch(NodeId),
    /// This many of the oldest pending writes become durable.
    Persisted(u8),
    /// The node crashes and restarts. The `kept` oldest pending writes survive.
    Crash { kept: u8, machine: Machine },
    /// The node restarts without losing writes, but its log after this index is damaged.
    Damage(Index),
    /// The node restarts on a copy of its disk that ends at this index, and is told so.
    Restore(Index),
    /// A client proposes an entry.
    Propose,
    /// A client requests a read, which must see all entries up to this index.
    Read(Index),
    /// The node takes a snapshot.
    Snapshot,
    /// An operator requests the membership change with this number.
    Change(u8),
    /// An operator requests a leadership transfer to this node.
    Transfer(NodeId),
}

/// The effect of a crash on the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Machine {
    Stays,
    FallsBackToSnapshot,
}

/// The kinds of actions that the bounds limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cost {
    Timeout,
    Proposal,
    Read,
    Crash,
    Damage,
    Snapshot,
    Change,
    Transfer,
    Stall,
}

impl Action {
    pub(super) fn cost(self) -> Option<Cost> {
        match self {
            Self::Receive(_) | Self::Heartbeat | Self::Persisted(_) => None,
            Self::ClockJump | Self::Vouch(_) => None,
            Self::Timeout => Some(Cost::Timeout),
            Self::Crash { .. } => Some(Cost::Crash),
            Self::Damage(_) | Self::Restore(_) => Some(Cost::Damage),
            Self::Propose => Some(Cost::Proposal),
            Self::Read(_) => Some(Cost::Read),
            Self::Snapshot => Some(Cost::Snapshot),
            Self::Change(_) => Some(Cost::Change),
            Self::Transfer(_) => Some(Cost::Transfer),
        }
    }
}

/// A packet in the network. It can arrive at any time and any number of times, or never.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Packet {
    Message(Envelope),
    Snapshot {
        from: NodeId,
        to: NodeId,
        term: Term,
        snapshot: Snapshot,
    },
    /// The question of a node after it was restored for the `restores`-th time.
    Question {
        to: NodeId,
        restores: u8,
        report: PeerReport,
    },
    /// The answer to that question.
    Answer {
        to: NodeId,
        restores: u8,
        report: PeerReport,
    },
    /// Tells the sender of a snapshot whether the transfer has succeeded.
    Sent {
        to: NodeId,
        peer: NodeId,
        last: Option<LogPosition>,
    },
}

impl Packet {
    pub(super) fn to(&self) -> NodeId {
        match self {
            Self::Message(envelope) => envelope.to,
            Self::Snapshot { to, .. }
            | Self::Question { to, .. }
            | Self::Answer { to, .. }
            | Self::Sent { to, .. } => *to,
        }
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Message(Envelope { from, term, message, .. }) => {
                write!(f, "{message:?} of {term:?} from {from:?}")
            }
            Self::Snapshot { from, term, snapshot, .. } => {
                write!(f, "the snapshot up to {:?} of {term:?} from {from:?}", snapshot.last)
            }
            Self::Question { report, .. } => write!(f, "the question of {:?}", report.from()),
            Self::Answer { report, .. } => write!(f, "the report of {:?}", report.from()),
            Self::Sent { peer, last: Some(last), .. } => {
                write!(f, "confirmation that {peer:?} has the snapshot up to {last:?}")
            }
            Self::Sent { peer, last: None, .. } => {
                write!(f, "failure of the snapshot transfer to {peer:?}")
            }
        }
    }
}
