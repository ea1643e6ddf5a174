//! Tracks the leader's outgoing snapshot transfers (InstallSnapshot), one for each peer, and their
//! progress.
//!
//! A new transfer to a peer replaces the earlier one, whose late results are recognised by their id
//! and ignored. Failures in a row deserve a warning at the fourth, the eighth, the sixteenth, and
//! so on.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use kontiki_core::{LogPosition, NodeId, Snapshot, SnapshotSource};

/// The id of a snapshot transfer of this node.
pub(crate) type TransferId = u64;

/// The progress of a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The number of bytes that were handed to the transport.
    pub sent_bytes: u64,
    /// The size of the snapshot in bytes. A durable state is sent while it is read, so its size is that
    /// of the bytes read so far.
    pub len_bytes: u64,
}

#[derive(Default)]
pub(crate) struct Transfers {
    newest: TransferId,
    in_flight: BTreeMap<NodeId, Transfer>,
    /// The transfers that have failed since the last one that has succeeded.
    failures: u32,
}

struct Transfer {
    id: TransferId,
    /// The last entry of the newest file when the transfer began.
    file: Option<LogPosition>,
    /// Set once the file is open.
    source: Option<Arc<Watched>>,
}

impl Transfers {
    /// Starts a transfer to `peer`, which replaces any earlier one.
    pub(crate) fn begin(&mut self, peer: NodeId, file: Option<LogPosition>) -> TransferId {
        self.newest += 1;
        self.in_flight.insert(peer, Transfer { id: self.newest, file, source: None });
        self.newest
    }

    /// Counts the end of a transfer. Returns the number of failures in a row if that deserves a warning.
    pub(crate) fn count(&mut self, has_succeeded: bool) -> Option<u32> {
        self.failures = if has_succeeded { 0 } else { self.failures.saturating_add(1) };
        Some(self.failures).filter(|failures| *failures >= 4 && failures.is_power_of_two())
    }

    /// Returns the source wrapped, so that its progress can be read. `None` if the transfer was
    /// cancelled.
    pub(crate) fn watch(
        &mut self,
        peer: NodeId,
        id: TransferId,
        source: Arc<dyn SnapshotSource>,
    ) -> Option<Arc<dyn SnapshotSource>> {
        let transfer = self.in_flight.get_mut(&peer).filter(|transfer| transfer.id == id)?;
        let watched =
            Arc::new(Watched { source, sent_bytes: AtomicU64::new(0), failure: OnceLock::new() });
        transfer.source = Some(Arc::clone(&watched));
        Some(watched)
    }

    /// Returns the file for which this transfer began, unless it was cancelled or replaced.
    pub(crate) fn file(&self, peer: NodeId, id: TransferId) -> Option<LogPosition> {
        self.in_flight.get(&peer).filter(|transfer| transfer.id == id)?.file
    }

    /// Returns the reason if this transfer could not read its snapshot.
    pub(crate) fn read_failure(&self, peer: NodeId, id: TransferId) -> Option<String> {
        let transfer = self.in_flight.get(&peer).filter(|transfer| transfer.id == id)?;
        transfer.source.as_ref()?.failure.get().cloned()
    }

    /// Ends a transfer. Returns false if a newer one to `peer` has replaced it.
    pub(crate) fn end(&mut self, peer: NodeId, id: TransferId) -> bool {
        let is_newest = self.in_flight.get(&peer).is_some_and(|transfer| transfer.id == id);
        if is_newest {
            self.in_flight.remove(&peer);
        }
        is_newest
    }

    pub(crate) fn cancel(&mut self) {
        self.in_flight.clear();
    }

    pub(crate) fn progress(&self, peer: NodeId) -> Option<SnapshotProgress> {
        let source = self.in_flight.get(&peer)?.source.as_ref()?;
        let sent_bytes = source.sent_bytes.load(Ordering::Relaxed);
        Some(SnapshotProgress { sent_bytes, len_bytes: source.len_bytes() })
    }
}

/// A snapshot source that records how far it was read, and its first error.
struct Watched {
    source: Arc<dyn SnapshotSource>,
    sent_bytes: AtomicU64,
    failure: OnceLock<String>,
}

impl SnapshotSource for Watched {
    fn snapshot(&self) -> &Snapshot {
        self.source.snapshot()
    }

    fn len_bytes(&self) -> u64 {
        self.source.len_bytes()
    }

    fn check(&self) -> u32 {
        self.source.check()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Box<dyn Error + Send + Sync>> {
        let read = self.source.read_at(offset, into);
        let read = read.inspect_err(|error| _ = self.failure.set(error.to_string()))?;
        self.sent_bytes.store(offset + read as u64, Ordering::Relaxed);
        Ok(read)
    }

    fn is_stream(&self) -> bool {
        self.source.is_stream()
    }

    fn release(&self, offset: u64) {
        self.source.release(offset);
    }
}
