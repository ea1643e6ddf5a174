//! Reads the chunks of an outgoing snapshot, and sends them within the window and the rate limit.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kontiki_core::SnapshotSource;
use tokio::sync::{Notify, mpsc};

use super::{CHUNKS_IN_FLIGHT, Progress, blocking, check};
use crate::proto::{self, snapshot_part::Part};
use crate::shared::Shared;

pub(super) struct Chunks {
    pub(super) shared: Arc<Shared>,
    pub(super) source: Arc<dyn SnapshotSource>,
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
        let Shared { rate_limit, config, .. } = &*self.shared;
        let chunk_bytes = rate_limit.chunk_bytes(config.snapshot_chunk_bytes);
        let received = || self.progress.bytes.load(Relaxed);
        let mut offset = received();
        while offset < self.progress.bytes_total
            && let Ok(place) = parts.reserve().await
        {
            while offset >= received() + CHUNKS_IN_FLIGHT * chunk_bytes as u64 {
                has_advanced.notified().await;
            }
            let bytes = self.read(offset, chunk_bytes).await?;
            let size = bytes.len() as u64;
            rate_limit.acquire(size).await;
            let chunk = proto::SnapshotChunk { offset, check: check(&bytes), bytes: bytes.into() };
            place.send(proto::SnapshotPart { part: Some(Part::Chunk(chunk)) });
            offset += size;
        }
        std::future::pending().await
    }

    /// Reads a chunk of at least one byte.
    async fn read(&self, offset: u64, bytes_max: usize) -> Result<Vec<u8>, String> {
        let rest = self.progress.bytes_total - offset;
        let size = usize::try_from(rest).map_or(bytes_max, |rest| rest.min(bytes_max));
        let source = Arc::clone(&self.source);
        let read = move || {
            let mut bytes = vec![0; size];
            let count = source.read_at(offset, &mut bytes).map_err(|error| error.to_string())?;
            if count == 0 {
                return Err(format!("it ends at byte {offset}, {rest} bytes too early"));
            }
            bytes.truncate(count);
            Ok(bytes)
        };
        blocking(read).await.map_err(|status| status.message().to_owned())?
    }
}
