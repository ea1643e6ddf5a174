//! Receives the snapshots of other members into new tables, without a file.
//!
//! ```text
//!   leader                                          member
//!   a view of the tables, as a stream ──────────▶ decoded into new tables; durable, then acknowledged
//!                                                 the log records the snapshot
//!                                                 the catalog names the new tables
//! ```
//! The data is thus written once. The bytes on the wire are those of `snapshot.rs`, which releases
//! with snapshot files also send and receive.
//!
//! Received tables survive a restart: if the log has recorded their snapshot, the next start
//! [adopts them](Store::open_at). An incomplete transfer resumes after a broken connection, and
//! begins again after a restart.

mod receive;

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use kontiki::Index;
use kontiki::kontiki_core::{
    LogPosition, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
    SnapshotStoreError,
};
use parking_lot::Mutex;

use super::writer::Store;
use crate::checksum::crc32c_append;
use crate::store::background::flusher::Shared;
use crate::store::disk::tables::Tables;
use crate::store::error::StoreError;
use crate::store::state::base::Base;
use receive::{Receiver, Transfer};

/// The snapshot store of a node. Clones share it. The store cannot be reopened until the last one is
/// dropped.
#[derive(Clone)]
pub struct Transfers(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    flush_bytes: usize,
    /// The snapshot files that a restore or a release of 0.1 has left.
    files: Arc<dyn SnapshotStore>,
    complete: Mutex<BTreeMap<Index, Complete>>,
    /// The transfer of a file whose connection has broken.
    interrupted: Mutex<Option<Transfer>>,
}

/// A snapshot that was received completely.
struct Complete {
    received: Received,
    /// Its tables, until they become the current ones.
    spare: Option<Tables>,
}

/// The description of received tables. The store adopts them, and reads no bytes.
#[derive(Clone)]
struct Received {
    snapshot: Snapshot,
    sum: Sum,
}

/// The length and the CRC-32C of a snapshot.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Sum {
    len_bytes: u64,
    check: u32,
}

impl Transfers {
    pub fn new(store: &Store, files: Arc<dyn SnapshotStore>) -> Self {
        Self(Arc::new(Inner {
            shared: Arc::clone(&store.shared),
            flush_bytes: store.flush_bytes,
            files,
            complete: Mutex::default(),
            interrupted: Mutex::default(),
        }))
    }

    /// Replaces the state by the snapshot at `applied`. Reads `state` only if the snapshot was not
    /// received as tables.
    pub fn restore(
        &self,
        store: &mut Store,
        applied: Index,
        state: &mut dyn Read,
    ) -> Result<(), StoreError> {
        let received = self.0.complete.lock().get_mut(&applied).and_then(|own| own.spare.take());
        match received {
            Some(tables) => store.adopt(Base::read(tables)?),
            None => store.restore(applied, state),
        }
    }

    fn keep(&self, complete: Complete) {
        let index = complete.received.snapshot.last.index;
        let replaced = self.0.complete.lock().insert(index, complete);
        replaced.into_iter().for_each(Complete::discard);
    }

    fn sink(&self, transfer: Transfer) -> Box<dyn SnapshotSink> {
        Box::new(Receiver { transfers: self.clone(), transfer: Some(transfer) })
    }

    fn start(
        &self,
        snapshot: &Snapshot,
        offer: Option<&SnapshotOffer>,
    ) -> Result<Transfer, StoreError> {
        Transfer::start(&self.0.shared, snapshot, offer, self.0.flush_bytes)
    }
}

impl SnapshotStore for Transfers {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        let own = self.0.complete.lock().last_key_value().map(|(_, own)| own.received.clone());
        let Some(own) = own else { return self.0.files.newest() };
        // Ignore the error: a damaged file is not needed now.
        let file = self.0.files.newest().ok().flatten();
        let file = file.filter(|file| file.snapshot().last.index >= own.snapshot.last.index);
        Ok(file.or_else(|| Some(Arc::new(own))))
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        self.0.files.build(snapshot)
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        let interrupted = self.0.interrupted.lock().take();
        let transfer = match interrupted.filter(|transfer| transfer.offer.as_ref() == Some(offer)) {
            Some(transfer) => transfer,
            None => self.start(&offer.snapshot, Some(offer))?,
        };
        Ok(self.sink(transfer))
    }

    fn receive_stream(
        &self,
        snapshot: &Snapshot,
    ) -> Option<Result<Box<dyn SnapshotSink>, SnapshotStoreError>> {
        let interrupted = self.0.interrupted.lock().take();
        drop(interrupted);
        Some(self.start(snapshot, None).map(|transfer| self.sink(transfer)).map_err(Into::into))
    }

    fn retain(&self, last: LogPosition) -> Result<(), SnapshotStoreError> {
        // Files are deleted after the locks are released.
        let is_covered = |transfer: &mut Transfer| transfer.snapshot.last.index <= last.index;
        let covered = self.0.interrupted.lock().take_if(is_covered);
        drop(covered);
        let older: Vec<_> = self.0.complete.lock().extract_if(..last.index, |_, _| true).collect();
        older.into_iter().for_each(|(_, complete)| complete.discard());
        self.0.files.retain(last)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.0.files.free_bytes()
    }
}

impl Complete {
    /// Deletes spare tables with their last reader. Merely dropping them leaves them to the next start.
    fn discard(self) {
        if let Some(tables) = self.spare {
            tables.set_retired(true);
        }
    }
}

impl SnapshotSource for Received {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.sum.len_bytes
    }

    fn check(&self) -> u32 {
        self.sum.check
    }

    fn read_at(&self, _: u64, _: &mut [u8]) -> Result<usize, SnapshotStoreError> {
        Err("the snapshot was received into tables, and has no file".into())
    }
}

impl Sum {
    fn add(&mut self, bytes: &[u8]) {
        self.len_bytes += bytes.len() as u64;
        self.check = crc32c_append(self.check, bytes);
    }
}
