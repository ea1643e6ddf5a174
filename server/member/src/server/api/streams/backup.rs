//! Streams backups to clients.

use std::io::Read;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use super::disk::{self, Messages};
use crate::backup::{Sealed, Source};
use crate::proto::etcdserverpb::{ResponseHeader, SnapshotResponse};
use crate::server::api::maintenance::CLUSTER_VERSION;
use crate::server::net::limits::BACKUPS_MAX;

/// The size of a chunk, which is sent as one message.
const CHUNK_BYTES: usize = 64 << 10;
/// The number of chunks to read ahead.
const CHUNKS_AHEAD: usize = 4;

static BACKUPS: Semaphore = Semaphore::const_new(BACKUPS_MAX);

/// A permit to send a backup.
pub(crate) struct BackupPermit {
    _permit: SemaphorePermit<'static>,
}

impl BackupPermit {
    /// Acquires one of [`BACKUPS_MAX`] permits.
    ///
    /// # Errors
    ///
    /// Fails if all permits are in use.
    pub(crate) fn acquire() -> Result<Self, Status> {
        let permit = BACKUPS.try_acquire().map(|_permit| Self { _permit });
        permit.map_err(|_| Status::resource_exhausted("etcdserver: too many requests"))
    }

    /// Sends a snapshot of about `expected` bytes.
    pub(crate) fn send(
        self,
        snapshot: impl Read + Send + 'static,
        source: Option<Source>,
        header: Option<ResponseHeader>,
        expected: u64,
    ) -> Messages<SnapshotResponse> {
        let sealed = Sealed::of_cluster(snapshot, source);
        let chunks = Chunks { sealed, header, expected, sent: 0, is_complete: false };
        disk::send(chunks, CHUNKS_AHEAD, self)
    }
}

/// The messages of a backup.
struct Chunks<R> {
    sealed: Sealed<R>,
    header: Option<ResponseHeader>,
    expected: u64,
    sent: u64,
    is_complete: bool,
}

impl<R: Read> Iterator for Chunks<R> {
    type Item = Result<SnapshotResponse, Status>;

    /// Reads the next message. `remaining_bytes` is zero only in the last one.
    fn next(&mut self) -> Option<Self::Item> {
        if self.is_complete {
            return None;
        }
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = self.sealed.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        if let Err(error) = read {
            return Some(Err(Status::internal(format!("cannot read the snapshot: {error}"))));
        }
        self.sent += chunk.len() as u64;
        self.is_complete = chunk.len() < CHUNK_BYTES;
        // An estimate, which must not be zero before the end.
        let remaining_bytes =
            if self.is_complete { 0 } else { self.expected.saturating_sub(self.sent).max(1) };
        let (header, version) = (self.header, CLUSTER_VERSION.into());
        Some(Ok(SnapshotResponse { header, remaining_bytes, blob: Bytes::from(chunk), version }))
    }
}
