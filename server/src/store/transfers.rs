//! The snapshots that the engine sends and receives. They have no files of their own.
//!
//! ```text
//!   leader                                          member
//!   a view of the tables
//!     ├─ encoded once, for length and checksum
//!     └─ encoded again ────────────────────────▶ decoded into new tables; durable, then acknowledged
//!                                                 the log records the snapshot
//!                                                 the catalog names the new tables
//! ```
//! The data is thus written once. The bytes on the wire are those of `snapshot.rs`, which releases
//! with snapshot files also send and receive.
//!
//! A view does not survive a restart, so the store is flushed before the engine may truncate its log.
//! Received tables do survive it: if the log has recorded their snapshot, the next start
//! [adopts them](Store::open_at). An incomplete transfer resumes after a broken connection, and
//! begins again after a restart.

mod receive;
mod send;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use kontiki::Index;
use kontiki::kontiki_core::{
    LogPosition, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
    SnapshotStoreError,
};

use super::Store;
use super::base::Base;
use super::error::StoreError;
use super::flusher::Shared;
use super::snapshot::Outgoing;
use super::state::State;
use receive::{Receiver, Transfer};
use send::{Measure, Source};

/// The snapshot store of a node. Clones share it. The store cannot be reopened until the last one is
/// dropped.
#[derive(Clone)]
pub(crate) struct Transfers(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    flush_bytes: usize,
    /// The files that an earlier release or a restore has left. No new ones are written.
    files: Arc<dyn SnapshotStore>,
    /// The view of which the engine is about to build a snapshot.
    captured: Mutex<Weak<State>>,
    complete: Mutex<BTreeMap<Index, Kept>>,
    /// The transfer whose connection has broken.
    interrupted: Mutex<Option<Transfer>>,
}

/// A complete snapshot.
#[derive(Clone)]
struct Complete {
    snapshot: Snapshot,
    view: Arc<State>,
    sum: Sum,
}

struct Kept {
    complete: Complete,
    /// True if the tables were received, and are not the current ones.
    is_spare: bool,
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
            captured: Mutex::default(),
            complete: Mutex::default(),
            interrupted: Mutex::default(),
        }))
    }

    /// Returns the current state, which the engine then passes to [`build`](Self::build).
    pub fn capture(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        let view = Arc::new(self.0.shared.checked()?.view());
        *lock(&self.0.captured) = Arc::downgrade(&view);
        Ok(Box::new(Captured { bytes: Outgoing::of_view(view.view()), _view: view }))
    }

    /// Replaces the state by the snapshot at `applied`. Reads `state` only if the snapshot was not
    /// received as tables.
    pub fn restore(
        &self,
        store: &mut Store,
        applied: Index,
        state: &mut dyn Read,
    ) -> Result<(), StoreError> {
        let received = lock(&self.0.complete).get_mut(&applied).and_then(|kept| {
            std::mem::take(&mut kept.is_spare).then(|| kept.complete.view.base.tables.clone())
        });
        match received {
            Some(tables) => store.adopt(Base::read(tables)?),
            None => store.restore(applied, state),
        }
    }

    fn keep(&self, kept: Kept) {
        let replaced = lock(&self.0.complete).insert(kept.complete.snapshot.last.index, kept);
        replaced.into_iter().for_each(Kept::discard);
    }
}

impl SnapshotStore for Transfers {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        let own = lock(&self.0.complete).last_key_value().map(|(_, kept)| kept.complete.clone());
        let Some(own) = own else { return self.0.files.newest() };
        // Ignore the error: a damaged file is not needed now.
        let file = self.0.files.newest().ok().flatten();
        let file = file.filter(|file| file.snapshot().last.index > own.snapshot.last.index);
        Ok(file.or_else(|| Some(Arc::new(Source::new(own)))))
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        let view = lock(&self.0.captured).upgrade();
        let view = view.filter(|view| view.mark.applied == snapshot.last.index);
        let view = view.ok_or("the store was not captured at the index of the snapshot")?;
        let complete = Complete { snapshot: snapshot.clone(), view, sum: Sum::default() };
        Ok(Box::new(Measure { transfers: self.clone(), complete }))
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        let interrupted = lock(&self.0.interrupted).take();
        let transfer = match interrupted.filter(|transfer| transfer.offer == *offer) {
            Some(transfer) => transfer,
            None => Transfer::start(&self.0.shared, offer, self.0.flush_bytes)?,
        };
        Ok(Box::new(Receiver { transfers: self.clone(), transfer: Some(transfer) }))
    }

    fn retain(&self, last: LogPosition) -> Result<(), SnapshotStoreError> {
        // Files are deleted after the locks are released.
        let is_covered = |transfer: &mut Transfer| transfer.offer.snapshot.last.index <= last.index;
        let covered = lock(&self.0.interrupted).take_if(is_covered);
        drop(covered);
        let older: Vec<_> = lock(&self.0.complete).extract_if(..last.index, |_, _| true).collect();
        older.into_iter().for_each(|(_, kept)| kept.discard());
        self.0.files.retain(last)
    }
}

impl Kept {
    /// Deletes spare tables with their last reader. Merely dropping them leaves them to the next start.
    fn discard(self) {
        if self.is_spare {
            self.complete.view.base.tables.set_retired(true);
        }
    }
}

impl Sum {
    fn add(&mut self, bytes: &[u8]) {
        self.len_bytes += bytes.len() as u64;
        self.check = crc32c::crc32c_append(self.check, bytes);
    }
}

/// The bytes of a view. The view is released with them, if the engine builds no snapshot after all.
struct Captured {
    bytes: Outgoing,
    _view: Arc<State>,
}

impl Read for Captured {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.bytes.read(into)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
