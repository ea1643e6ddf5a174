//! Pluggable transport: the type-erased factory function for a user's transport, which each start
//! calls once. An error of that function fails the start.
//!
//! A node whose disk was restored from a copy must ask the other voters by RPC before it takes
//! part. `check_rpc_support` therefore probes the transport, and refuses one that reports at once
//! that it carries no RPCs.

use std::sync::Arc;
use std::{fmt, io};

use futures_util::FutureExt;
use kontiki_core::NodeId;

use crate::error::StartError;
use crate::peers::wire::Rpc;
use crate::peers::{AskError, Endpoint, Peers};

/// The function that starts the user's transport.
#[derive(Clone)]
pub(super) struct StartOwnTransport(Arc<StartFn>);

type StartFn = dyn Fn(Endpoint) -> io::Result<Box<dyn Peers>> + Send + Sync;

impl StartOwnTransport {
    pub(super) fn new<T: Peers>(
        start: impl Fn(Endpoint) -> io::Result<T> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |endpoint| Ok(Box::new(start(endpoint)?))))
    }

    pub(super) fn start(&self, endpoint: Endpoint) -> io::Result<Box<dyn Peers>> {
        (self.0)(endpoint)
    }
}

/// Refuses a transport without RPCs, on which a rolled-back node would wait forever for the report
/// of `peer`.
pub(super) fn check_rpc_support(transport: &dyn Peers, peer: NodeId) -> Result<(), StartError> {
    match transport.ask(peer, Rpc::Time.encode()).now_or_never() {
        Some(Err(AskError::Unsupported(_))) => Err(StartError::settings(
            "rolled_back needs a transport that carries questions; implement Peers::ask".into(),
        )),
        _ => Ok(()),
    }
}

impl fmt::Debug for StartOwnTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StartOwnTransport")
    }
}
