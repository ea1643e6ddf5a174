//! The sources of metrics and diagnostics outside the Raft status: the commit latency, the log and
//! the transport.
//!
//! The start sets each optional source once. A diagnostic is empty if its source is missing, as
//! with a custom transport. The built-in transport is held weakly, so its diagnostics end when it
//! stops.

use std::sync::{Arc, OnceLock};

use kontiki_core::GroupId;

use super::commits::{CommitTimer, Commits};
use crate::peers::Endpoint;

/// The sources of the metrics that the status does not contain.
pub(crate) struct Sources {
    pub(crate) commits: Arc<Commits>,
    pub(crate) relays: super::relays::Relays,
    /// Set for a group of a host, except the root.
    pub(crate) group: OnceLock<GroupId>,
    /// Set if the node runs on a transport of the user's.
    pub(crate) endpoint: OnceLock<Endpoint>,
    /// Set if the builder has started the node.
    #[cfg(feature = "wal")]
    pub(crate) meters: OnceLock<crate::engine::meters::Meters>,
}

impl Sources {
    /// Describes the nodes of other groups that the transport has met.
    pub(crate) fn conflicts(&self) -> Vec<String> {
        #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
        if let Some(transport) = self.meters.get().and_then(|it| it.transport.upgrade()) {
            return transport.conflicts();
        }
        Vec::new()
    }

    /// Describes the members with which the settings allow no connection.
    pub(crate) fn refusals(&self) -> Vec<(kontiki_core::NodeId, String)> {
        #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
        if let Some(transport) = self.meters.get().and_then(|meters| meters.transport.upgrade()) {
            return transport.refusals();
        }
        self.endpoint.get().map(Endpoint::refusals).unwrap_or_default()
    }

    /// Returns the addresses at which a node with certificates allows plaintext.
    pub(crate) fn plaintext(&self) -> Vec<String> {
        #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
        if let Some(transport) = self.meters.get().and_then(|meters| meters.transport.upgrade()) {
            return transport.plaintext();
        }
        Vec::new()
    }

    pub(crate) fn new(commits: &CommitTimer) -> Self {
        Self {
            relays: Default::default(),
            commits: commits.histogram(),
            group: OnceLock::new(),
            endpoint: OnceLock::new(),
            #[cfg(feature = "wal")]
            meters: OnceLock::new(),
        }
    }
}
