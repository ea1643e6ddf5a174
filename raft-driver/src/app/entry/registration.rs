//! The log entries that change the *registry*: the catalog of a multi-Raft cluster's groups, which
//! the *root* (the group of all hosts) replicates. They record groups, the version of each *kind*
//! (type of state machine), and *directives*: an operator's orders to the rebalancer, such as a
//! drain.
//!
//! The first registration of a group id wins, and a version only rises; `group/registry.rs`
//! enforces that. The entries are stored in bincode, so variants may be added only at the end.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A change of the [`Directives`](crate::protocol::Directives). Variants may be added only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Directive {
    Zone { host: u64, zone: String },
    Drain(u64),
    Undrain(u64),
    Pin(u64),
    Unpin(u64),
    Pause,
    Resume,
}

/// The record of one id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Registered {
    /// The group was created with these encoded bootstrap arguments.
    Created(Bytes),
    /// The application has removed the group on this host.
    Removed(u64),
}

/// A change of the registry. Variants may be added only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Registration {
    /// Records an id that has no record, or the removal of a group on a host.
    Group { cluster: u64, group: u64, record: Registered },
    /// Sets the version of a kind that has none.
    Kind { kind: String, version: u32 },
    /// Raises the version of a kind, because one of its groups has activated it.
    Activated { kind: String, version: u32 },
    /// Records an id that has no record, for a group that placement may move. Needs format 3.
    Movable { cluster: u64, group: u64, founding: Bytes },
    /// Directs placement. Needs format 3.
    Direct { cluster: u64, directive: Directive },
    /// Passes the groups of the cluster `from` to the one that was restored with them. Needs format 3.
    Restored { from: u64, cluster: u64 },
}
