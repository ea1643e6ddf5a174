//! The outcomes of requests and commands, which several layers report. They tell a caller whether a
//! retry is safe.
//!
//! A request that was refused, superseded by another entry, or stopped was certainly not executed.
//! A request with an unknown outcome may have been. A [`Rejected`] command is in the log, but has
//! no effect on any node, and a retry would be rejected too.

use kontiki_core::{Index, Instant, NodeId, Refusal};
use serde::{Deserialize, Serialize};

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestResult {
    /// Not executed: refused.
    Refused(Refusal),
    /// Not executed: another entry was committed in its place.
    Superseded,
    /// The outcome is unknown.
    Unknown,
    /// Not executed: the node is stopping.
    Stopped,
    /// The state can be read now.
    #[doc(alias = "ReadIndex")]
    Readable {
        /// The last applied index.
        index: Index,
        /// For a read under a lease, the end of the lease.
        until: Option<Instant>,
    },
    /// The membership change is complete. The new configuration has this index.
    Changed(Index),
    /// The leadership was transferred to this node.
    Transferred(NodeId),
    /// The index of the last entry in the new snapshot, or the reason why there is none.
    Snapshot(Result<Index, NoSnapshot>),
}

/// The reason why no snapshot was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSnapshot {
    /// Nothing was applied after the last snapshot, which ends at this index.
    NothingNew(Index),
    /// The state machine could not be captured, or the file could not be written.
    Failed,
}

/// The reason why a command was not executed on any node. A retry would be rejected too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
#[doc(alias("poison command", "poison pill"))]
pub enum Rejected {
    /// The command cannot be decoded from its own encoding.
    #[error("the command was rejected: it cannot be decoded; see the log of this node")]
    Undecodable,
    /// The state machine panicked on the command, or its response cannot be encoded.
    #[error("the command was rejected: the state machine panicked; see the log of a node")]
    Panicked,
    /// The command has written a key beyond [`KEY_BYTES_MAX`](crate::tables::KEY_BYTES_MAX) to a table.
    #[error("the command was rejected: a key for a table exceeds 4 KiB; use a shorter key")]
    KeyTooLarge,
    /// The command has written a value beyond [`VALUE_BYTES_MAX`](crate::tables::VALUE_BYTES_MAX).
    #[error(
        "the command was rejected: a value for a table exceeds 8 MiB; split it into several rows"
    )]
    ValueTooLarge,
    /// The writes of the command exceed [`COMMAND_BYTES_MAX`](crate::tables::COMMAND_BYTES_MAX).
    #[error("the command was rejected: it writes more than 64 MiB to its tables; split it")]
    TooManyWrites,
}
