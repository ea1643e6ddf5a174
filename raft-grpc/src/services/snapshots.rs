//! InstallSnapshot over gRPC: chunked, resumable transfers by the rules of
//! [`kontiki_core::transfer`]. Each uses its own stream and connection, so it does not delay
//! messages.
//!
//! Several chunks are in flight. After a broken connection, the sender
//! connects again and repeats its offer. All disk access runs on blocking threads.

mod chunks;
mod incoming;
mod outgoing;
mod rate_limit;

use std::sync::Arc;

use kontiki_platform::spawn_blocking;
use tonic::Status;

use self::incoming::Incoming;
pub use self::outgoing::{SnapshotSendError, SnapshotSending};
use self::rate_limit::RateLimit;
use crate::handshake::Handshaker;

/// The most chunks in flight, including the one that the receiver writes. By default they fill the
/// window of HTTP/2, so that a long round trip does not leave the link idle.
const CHUNKS_IN_FLIGHT: u64 = 16;

/// The snapshot transfers of one node.
#[derive(Debug)]
pub(crate) struct Snapshots {
    handshaker: Arc<Handshaker>,
    /// The snapshot that is being received.
    pub(crate) incoming: Incoming,
    /// The rate limit for outgoing snapshots.
    pub(crate) rate_limit: RateLimit,
}

impl Snapshots {
    pub(crate) fn new(handshaker: Arc<Handshaker>) -> Self {
        let rate_limit = RateLimit::new(handshaker.config().snapshot_bytes_per_second);
        Self { handshaker, incoming: Incoming::default(), rate_limit }
    }
}

/// Runs disk access on a blocking thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let ended = spawn_blocking(work).await;
    ended.map_err(|error| Status::internal(format!("the snapshot store failed: {error}")))
}
