//! Serves the peers at the addresses of a node.

use std::io;
use std::time::Duration;

use kontiki_grpc::GrpcTransport;
use kontiki_platform::{JoinSet, Listener};
use tokio::time::timeout;

use crate::sync::watch;

/// The longest wait for peers to close their connections when the node stops.
const CLOSING_MAX: Duration = Duration::from_millis(500);

/// A bound address for other nodes.
#[derive(Debug)]
pub(super) struct PeerListener {
    pub(super) listener: Box<dyn Listener>,
    pub(super) is_encrypted: bool,
}

/// The servers for the peers, one task for each address.
pub(super) struct Servers {
    closing: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Servers {
    pub(super) fn start(transport: &GrpcTransport, listeners: Vec<PeerListener>) -> Self {
        let (closing, seen) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for PeerListener { listener, is_encrypted } in listeners {
            let mut closing = seen.clone();
            let closed = async move { drop(closing.wait_for(|closing| *closing).await) };
            tasks.spawn(log_error(transport.serve_on_platform(listener, is_encrypted, closed)));
        }
        Self { closing, tasks }
    }

    /// Closes the connections, by force after [`CLOSING_MAX`], and frees the addresses.
    pub(super) async fn close(mut self) {
        self.closing.send_replace(true);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(CLOSING_MAX, ended).await.is_err() {
            tracing::debug!("connections of peers are still open");
        }
        self.tasks.shutdown().await;
    }
}

async fn log_error(server: impl Future<Output = io::Result<()>>) {
    if let Err(error) = server.await {
        tracing::error!(%error, "no longer listening for peers");
    }
}
