//! The sending loop of a snapshot transfer, with a sliding window: reads each chunk, and sends it.
//!
//! The loop begins after the bytes that the receiver has acknowledged, and stays at most 16 chunks
//! ahead of them. Each chunk also waits for the node's rate limit. The loop returns only if the
//! snapshot cannot be read; the receiver's replies decide every other outcome.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kontiki_core::transfer::Sender;
use tokio::sync::{Notify, mpsc};

use super::{CHUNKS_IN_FLIGHT, Snapshots, blocking};
use crate::peers::transfer::Progress;
use crate::protocol::proto::{self, snapshot_part::Part};

pub(super) struct Chunks {
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) sender: Sender,
    pub(super) progress: Arc<Progress>,
}

impl Chunks {
    /// Sends the bytes that the receiver lacks. Returns only if the snapshot cannot be read; the
    /// receipts tell every other outcome.
    pub(super) async fn send(
        self,
        parts: &mpsc::Sender<proto::SnapshotPart>,
        has_advanced: &Notify,
    ) -> Result<Infallible, String> {
        let Snapshots { rate_limit, handshaker, .. } = &*self.snapshots;
        let chunk_bytes = rate_limit.chunk_bytes(handshaker.config().snapshot_chunk_bytes);
        let received = || self.progress.bytes.load(Relaxed);
        let mut offset = received();
        while self.sender.len_bytes().is_none_or(|len| offset < len)
            && let Ok(permit) = parts.reserve().await
        {
            while offset >= received() + CHUNKS_IN_FLIGHT * chunk_bytes as u64 {
                has_advanced.notified().await;
            }
            let sender = self.sender.clone();
            let read = blocking(move || sender.read(offset, chunk_bytes)).await;
            let bytes = read.map_err(|status| status.message().to_owned())??;
            let size = bytes.len() as u64;
            rate_limit.acquire(size).await;
            let chunk = proto::SnapshotChunk { offset, bytes };
            permit.send(proto::SnapshotPart { part: Some(Part::Chunk(chunk)) });
            if size == 0 {
                break;
            }
            offset += size;
        }
        std::future::pending().await
    }
}
