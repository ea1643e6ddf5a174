//! The payload types of the RPCs between multi-Raft hosts: for finding and moving replicas, for
//! snapshot offers, and for a backup of all groups. A *founding* is a group's bootstrap arguments,
//! and a *fingerprint* is their hash.
//!
//! The types are encoded in bincode, which has no names, and hosts of different releases exchange
//! them. So append variants, and never change one. An error without a variant travels as text.

use bytes::Bytes;
use kontiki_core::{
    ChangeError, GroupId, Index, LogPosition, NodeId, Snapshot, SnapshotOffer, Term,
};
use serde::{Deserialize, Serialize};

use crate::error::ChangeMembershipError;
use crate::host::error::HostError;

/// The sending and the receiving replica of an RPC.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::host) struct Address {
    pub(in crate::host) group: GroupId,
    pub(in crate::host) fingerprint: u64,
    pub(in crate::host) from: NodeId,
    pub(in crate::host) to: NodeId,
}

/// A host's reply on whether it has a replica of a group.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::host) enum Presence {
    /// The host has a replica with this encoded founding.
    Replica(Vec<u8>),
    /// The host has no replica, and may lack the capacity for one.
    Absent { was_removed: bool, is_full: bool },
}

/// The state of a host's replica of a group.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::host) enum Health {
    Absent,
    Sound,
    /// The host is still looking for a member that can repair the replica.
    InDoubt,
    Down(String),
}

/// A change of the hosts or the leader of a group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::host) enum Arrangement {
    Move { from: u64, to: u64 },
    Leader(u64),
}

/// A [`HostError`] on the wire. The numbers are hosts.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::host) enum NotArranged {
    Other(String),
    Refused(ChangeError),
    UnknownHost(u64),
    Leaving(u64),
    NoReplica(u64),
    HasReplica(u64),
    Removed(u64),
    TooManyGroups(u64),
    MoveCancelled(u64),
}

/// A [`SnapshotOffer`] on the wire.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::host) struct Offer {
    pub(in crate::host) transfer: u64,
    pub(in crate::host) term: Term,
    pub(in crate::host) last: LogPosition,
    pub(in crate::host) membership: Vec<u8>,
    pub(in crate::host) membership_index: Index,
    pub(in crate::host) len_bytes: u64,
    pub(in crate::host) check: u32,
}

/// The round of placement whose status a caller wants.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Freshness {
    Last,
    Next,
}

/// A request of the coordinator in a backup of all groups.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::host) enum BackupStep {
    /// Keeps the captured states until the RPC is cancelled.
    Attend,
    /// Pauses new commands until the RPC is cancelled, or for half the call timeout.
    Hold,
    /// Captures the states that have changed, and returns the marks of all replicas.
    Capture,
    /// Returns the marks of the captured groups that this host still leads in the same term.
    Confirm,
    /// Returns the next piece of a state.
    Read { group: GroupId, last: LogPosition, offset: u64 },
}

/// The state of a replica in a backup. The variants are ordered from the least to the most useful.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::host) enum Mark {
    NoLeader,
    Failed(String),
    /// The replica leads, but has not applied its whole log.
    Busy,
    Captured {
        term: Term,
        index: Index,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::host) struct Piece {
    pub(in crate::host) bytes: Bytes,
    /// The encoded founding and members of the group, in the last piece.
    pub(in crate::host) end: Option<(Vec<u8>, Vec<u8>)>,
}

impl Offer {
    pub(in crate::host) fn of(offer: &SnapshotOffer) -> Self {
        let SnapshotOffer { transfer, term, len_bytes, check, .. } = *offer;
        let Snapshot { last, ref membership, membership_index } = offer.snapshot;
        let membership = membership.encode();
        Self { transfer, term, last, membership, membership_index, len_bytes, check }
    }
}

impl Mark {
    pub(in crate::host) fn position(&self) -> Option<LogPosition> {
        if let Self::Captured { term, index } = *self {
            Some(LogPosition { term, index })
        } else {
            None
        }
    }
}

impl From<HostError> for NotArranged {
    fn from(error: HostError) -> Self {
        match error {
            HostError::Members(ChangeMembershipError::Refused(reason)) => Self::Refused(reason),
            HostError::UnknownHost(host) => Self::UnknownHost(host),
            HostError::Leaving(host) => Self::Leaving(host),
            HostError::NoReplica { host, .. } => Self::NoReplica(host),
            HostError::HasReplica { host, .. } => Self::HasReplica(host),
            HostError::Removed { host, .. } => Self::Removed(host),
            HostError::TooManyGroups { host, .. } => Self::TooManyGroups(host),
            HostError::MoveCancelled { host, .. } => Self::MoveCancelled(host),
            other => Self::Other(other.to_string()),
        }
    }
}

impl NotArranged {
    pub(in crate::host) fn into_error(self, group: GroupId, sender: NodeId) -> HostError {
        match self {
            Self::Other(reason) => HostError::OnHost { host: sender.get(), reason },
            Self::Refused(reason) => ChangeMembershipError::Refused(reason).into(),
            Self::UnknownHost(host) => HostError::UnknownHost(host),
            Self::Leaving(host) => HostError::Leaving(host),
            Self::NoReplica(host) => HostError::NoReplica { group, host },
            Self::HasReplica(host) => HostError::HasReplica { group, host },
            Self::Removed(host) => HostError::Removed { group, host },
            Self::TooManyGroups(host) => HostError::TooManyGroups { group, host },
            Self::MoveCancelled(host) => HostError::MoveCancelled { group, host },
        }
    }
}
