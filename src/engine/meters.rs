//! The counters of a node's disk and connections, for metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kontiki_core::NodeId;
use kontiki_grpc::{GrpcTransport, PeerStats};
use kontiki_storage::{WriteCounts, WriteMeter};

/// The counters of a running node. Clones are cheap and share them. Reading never blocks the node,
/// and a `Meters` does not keep it running.
#[derive(Clone, Debug)]
pub struct Meters {
    pub(crate) log: Arc<WriteMeter>,
    pub(crate) transport: Weak<GrpcTransport>,
}

impl Meters {
    /// Returns the number and the duration of log syncs.
    pub fn log(&self) -> WriteCounts {
        self.log.counts()
    }

    /// Returns the state of the connection to each peer. Empty if the node has stopped.
    pub fn peers(&self) -> BTreeMap<NodeId, PeerStats> {
        self.transport.upgrade().map(|transport| transport.stats()).unwrap_or_default()
    }
}
