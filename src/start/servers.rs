//! The gRPC server tasks of a node, one for each listener, and their graceful shutdown.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kontiki_grpc::GrpcTransport;
use kontiki_platform::{JoinSet, Listener};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::sync::watch;

/// The longest wait for peers to close their connections when the node stops.
const CLOSING_MAX: Duration = Duration::from_millis(500);

/// A bound address for other nodes.
#[derive(Debug)]
pub(super) struct PeerListener {
    pub(super) listener: Box<dyn Listener>,
    pub(super) address: String,
    pub(super) is_encrypted: bool,
}

/// The servers for the peers, one task for each address. Clones share them.
#[derive(Clone)]
pub(super) struct Servers {
    closing: Arc<watch::Sender<bool>>,
    /// `None` once they are closed.
    tasks: Arc<Mutex<Option<JoinSet<()>>>>,
}

impl Servers {
    pub(super) fn start(transport: &GrpcTransport, listeners: Vec<PeerListener>) -> Self {
        let servers =
            Self { closing: Arc::default(), tasks: Arc::new(Mutex::new(Some(JoinSet::new()))) };
        servers.add(transport, listeners);
        servers
    }

    pub(super) fn add(&self, transport: &GrpcTransport, listeners: Vec<PeerListener>) {
        let Some(tasks) = &mut *self.tasks.lock() else { return };
        for PeerListener { listener, is_encrypted, .. } in listeners {
            let mut closing = self.closing.subscribe();
            let closed = async move { drop(closing.wait_for(|closing| *closing).await) };
            tasks.spawn(log_error(transport.serve_on_platform(listener, is_encrypted, closed)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.lock().as_ref().is_none_or(|tasks| tasks.is_empty())
    }

    /// Closes the connections, by force after [`CLOSING_MAX`], and frees the addresses.
    pub(super) async fn close(self) {
        self.closing.send_replace(true);
        let Some(mut tasks) = self.tasks.lock().take() else { return };
        let ended = async { while tasks.join_next().await.is_some() {} };
        if timeout(CLOSING_MAX, ended).await.is_err() {
            tracing::debug!("connections of peers are still open");
        }
        tasks.shutdown().await;
    }
}

async fn log_error(server: impl Future<Output = io::Result<()>>) {
    if let Err(error) = server.await {
        tracing::error!(%error, "no longer listening for peers");
    }
}
