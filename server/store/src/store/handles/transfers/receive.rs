//! Decodes a snapshot into new tables while it arrives.

use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};
use std::thread::JoinHandle;

use kontiki::kontiki_core::{Snapshot, SnapshotOffer, SnapshotSink, SnapshotStoreError};

use super::{Complete, Received, Sum, Transfers};
use crate::store::background::flusher::Shared;
use crate::store::error::{SnapshotError, StoreError};
use crate::store::snapshot::load_beside;
use crate::store::state::base::Base;

/// The most chunks that wait for the loader, so that the transfer continues while it syncs.
const CHUNKS_MAX: usize = 16;

const FAILED: &str = "the transfer has failed before";

/// A snapshot that is being received. Dropping it deletes its tables.
pub(super) struct Transfer {
    pub snapshot: Snapshot,
    /// The offer of a file. A stream has none.
    pub offer: Option<SnapshotOffer>,
    received: Sum,
    /// Dropped first, which ends the loader.
    chunks: SyncSender<Vec<u8>>,
    loader: Loader,
}

/// The thread that writes the tables. Dropping it waits for the thread, which keeps the store locked.
struct Loader(Option<JoinHandle<Result<Base, StoreError>>>);

impl Transfer {
    pub fn start(
        shared: &Shared,
        snapshot: &Snapshot,
        offer: Option<&SnapshotOffer>,
        flush_bytes: usize,
    ) -> Result<Self, StoreError> {
        let current = shared.checked()?.base.tables.clone();
        let applied = snapshot.last.index;
        let (chunks, waiting) = mpsc::sync_channel(CHUNKS_MAX);
        let load = move || {
            let mut chunks = Chunks { waiting, chunk: Cursor::default() };
            load_beside(&current, applied, &mut chunks, flush_bytes).inspect_err(|error| {
                // Another attempt cannot succeed, so the node stops and asks for an upgrade.
                if let StoreError::Snapshot(SnapshotError::NewerFormat { .. }) = error {
                    current.directory.fail(error);
                }
            })
        };
        let thread = std::thread::Builder::new().name("kv-loader".into()).spawn(load);
        let loader = Loader(Some(thread.map_err(|error| StoreError::Thread(Arc::new(error)))?));
        let snapshot = snapshot.clone();
        Ok(Self { snapshot, offer: offer.cloned(), received: Sum::default(), chunks, loader })
    }

    fn write(mut self, bytes: &[u8]) -> Result<Self, SnapshotStoreError> {
        self.received.add(bytes);
        if self.offer.as_ref().is_some_and(|offer| self.received.len_bytes > offer.len_bytes) {
            return Err("the snapshot is longer than offered".into());
        }
        if self.chunks.send(bytes.to_vec()).is_err() {
            self.loader.join()?;
            return Err(FAILED.into());
        }
        Ok(self)
    }

    /// Waits until the tables are complete and durable.
    fn finish(self) -> Result<Complete, SnapshotStoreError> {
        let Self { snapshot, offer, received: sum, chunks, loader } = self;
        drop(chunks);
        if offer.is_some_and(|offer| sum != Sum { len_bytes: offer.len_bytes, check: offer.check })
        {
            return Err("the length or the checksum of the snapshot differs from its offer".into());
        }
        let tables = loader.join()?.tables.clone();
        tables.set_retired(false);
        Ok(Complete { received: Received { snapshot, sum }, spare: Some(tables) })
    }
}

impl Loader {
    fn join(mut self) -> Result<Base, StoreError> {
        let loaded = self.0.take().and_then(|thread| thread.join().ok());
        loaded.unwrap_or_else(|| Err(StoreError::panicked("loading a snapshot")))
    }
}

impl Drop for Loader {
    fn drop(&mut self) {
        drop(self.0.take().map(JoinHandle::join));
    }
}

/// The transfer during one connection. It ends with its first error.
pub(super) struct Receiver {
    pub transfers: Transfers,
    pub transfer: Option<Transfer>,
}

impl SnapshotSink for Receiver {
    fn offset(&self) -> u64 {
        self.transfer.as_ref().map_or(0, |transfer| transfer.received.len_bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotStoreError> {
        self.transfer = Some(self.transfer.take().ok_or(FAILED)?.write(bytes)?);
        Ok(())
    }

    fn publish(mut self: Box<Self>) -> Result<(), SnapshotStoreError> {
        let complete = self.transfer.take().ok_or(FAILED)?.finish()?;
        self.transfers.keep(complete);
        Ok(())
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        if let Some(transfer) = self.transfer.take_if(|transfer| transfer.offer.is_some()) {
            *self.transfers.0.interrupted.lock() = Some(transfer);
        }
    }
}

/// The received chunks as a stream, which ends when their sender is dropped.
struct Chunks {
    waiting: mpsc::Receiver<Vec<u8>>,
    chunk: Cursor<Vec<u8>>,
}

impl Read for Chunks {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let Ok(chunk) = self.waiting.recv() else { break };
            self.chunk = Cursor::new(chunk);
        }
        self.chunk.read(into)
    }
}
