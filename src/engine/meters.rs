//! The counters of a node's disk and connections, for metrics: the syncs of the log, and the
//! statistics of each peer.
//!
//! Reading never blocks the node, and a `Meters` does not keep the node running. Only the built-in
//! log and transport are measured; a custom one reports zeros or no peers.

use std::sync::Arc;
#[cfg(feature = "grpc-plaintext")]
use std::{collections::BTreeMap, sync::Weak};

#[cfg(feature = "grpc-plaintext")]
use kontiki_core::NodeId;
#[cfg(feature = "grpc-plaintext")]
use kontiki_grpc::{GrpcTransport, PeerStats};
use kontiki_storage::{WriteCounts, WriteMeter};

/// The counters of a running node. Clones are cheap and share them. Reading never blocks the node,
/// and a `Meters` does not keep it running.
#[derive(Clone, Debug)]
pub struct Meters {
    /// `None` for a log of the user's.
    pub(crate) log: Option<Arc<WriteMeter>>,
    #[cfg(feature = "grpc-plaintext")]
    pub(crate) transport: Weak<GrpcTransport>,
}

impl Meters {
    /// Returns the number and the duration of log syncs. All zero for [your own log](crate::Builder::log).
    pub fn log(&self) -> WriteCounts {
        self.log.as_ref().map(|meter| meter.counts()).unwrap_or_default()
    }

    /// Returns the state of the connection to each peer. Empty if the node has stopped, or has
    /// [your own transport](crate::Builder::transport).
    #[cfg(feature = "grpc-plaintext")]
    pub fn peers(&self) -> BTreeMap<NodeId, PeerStats> {
        self.transport.upgrade().map(|transport| transport.stats()).unwrap_or_default()
    }
}
