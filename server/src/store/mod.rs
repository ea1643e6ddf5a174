//! The replicated key-value state machine: etcd's data model on LSM trees.
//!
//! ```text
//!            Store (one thread applies)            StoreReader (any thread reads)
//!                 | apply                             | range, txn, events
//!        +--------v-----------------------------------v--------+
//! memory |  active changes      frozen changes                 |  one lock, held for a batch
//!        +----------------------------|------------------------+
//!                                     | flush: sorted runs, synced, the mark last
//! disk      revisions   index   keys  v     (written by the flusher, merged by the merger)
//! ```
//! The Raft log is the journal, so applying an entry writes nothing to disk. Changes collect in
//! memory until a flush writes them to the tables, together with the index of the last applied
//! entry (the *mark*) in one atomic step. After a crash, the entries after the mark are applied
//! again.
//!
//! A snapshot holds every version that compaction keeps, at one log index. Restoring a snapshot
//! replaces all three tables at once.
//!
//! Opening a store verifies that its files belong together. A failed read, flush or merge stops the
//! store: every later call returns that error.
//!
//! Memory holds at most two sets of changes of [`Options::flush_bytes`] each, plus the changes of
//! one call of [`Store::apply`]. The older set stays after its flush, as a cache, and the next set
//! reuses its memory.

mod alarm;
mod apply;
mod auth;
mod base;
mod catalog;
mod delta;
mod directory;
mod error;
mod fault;
mod flush;
mod flusher;
mod folder;
mod format;
mod glance;
mod hash;
mod history;
mod holders;
mod lease;
mod levels;
mod manifest;
mod merge;
mod merger;
mod meter;
mod range;
mod reader;
mod runs;
mod scan;
mod schedule;
mod seal;
mod settings;
mod snapshot;
mod span;
mod state;
mod summary;
mod sweep;
mod table;
mod tables;
mod transfers;
mod txn;
mod validate;
mod view;
mod write;

#[cfg(test)]
mod tests;

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki::Index;
use kontiki::machine::Entry;

pub use alarm::cost;
pub use apply::{Answer, Response, encode};
pub use auth::{Access, Auth, AuthError, Caller, ROOT, User, UserId, has_keys};
pub use error::{Failure, KvError, SnapshotError, StoreError};
pub use flusher::Progress;
pub use format::KEY_BYTES_MAX;
pub(crate) use holders::{Holders, Holding, LOCK_MARK};
pub use lease::{LEASE_TTL_MAX, Lease, Leases};
pub use meter::StoreMeter;
pub use range::RangeParts;
pub use reader::{Events, HistoryLimits, Size, StateHash, StoreReader};
pub use snapshot::{
    ForeignChange, ForeignState, LiveKeys, RevisionBump, SnapshotStatus, foreign_snapshot,
    snapshot_status,
};
pub use txn::{is_serializable, only_reads};
pub use validate::{
    validate_delete_range, validate_put, validate_range, validate_range_parts, validate_txn,
};
pub use view::StateView;

pub(crate) use directory::{is_missing_or_empty, list, remove, sync_parent};
pub(crate) use fault::At;
pub(crate) use glance::{Glance, Lookup};
pub(crate) use tables::{is_open, verify};
pub(crate) use transfers::Transfers;

use base::Base;
use flusher::{Flusher, Shared};
use merger::Merger;
use snapshot::Incoming;
use state::State;
use tables::Tables;

/// Limits of a batch that is quick to apply; see [`Store::is_quick`].
const QUICK_ENTRIES_MAX: usize = 128;
const QUICK_BYTES_MAX: usize = 64 << 10;

/// Memory and disk settings of the store. They do not affect the replicated state.
#[derive(Clone, Debug)]
pub struct Options {
    /// Flush when this many bytes of changes have collected in memory.
    pub flush_bytes: usize,
    /// Flush changes that are older than this.
    pub flush_interval: Duration,
    /// Size of the block cache, in bytes.
    pub cache_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { flush_bytes: 8 << 20, flush_interval: Duration::from_secs(10), cache_bytes: 4 << 20 }
    }
}

/// The write handle of the store.
///
/// Dropping it does not flush: entries after [`durable_applied`](Self::durable_applied) must be
/// applied again, as after a crash.
pub struct Store {
    shared: Arc<Shared>,
    flush_bytes: usize,
    // Dropped first, which ends a flush that waits for merges.
    _merger: Merger,
    _flusher: Flusher,
}

impl Store {
    /// Opens the store in the directory `path`, and creates it if it does not exist.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written, another process has it open, or its
    /// content is [damaged](StoreError::is_damage) or in a newer format. Damaged files are not
    /// changed.
    pub fn open(path: &Path, options: &Options) -> Result<(Self, StoreReader), StoreError> {
        Self::open_at(path, options, Index::ZERO)
    }

    /// Opens the store beside a log whose newest snapshot ends at `snapshot`. If that snapshot was
    /// received but not restored before the node stopped, it replaces the state now.
    pub(crate) fn open_at(
        path: &Path,
        options: &Options,
        snapshot: Index,
    ) -> Result<(Self, StoreReader), StoreError> {
        let tables = Tables::open_at(path, options, snapshot)?;
        let base = Base::read(tables)?.with_key_count()?;
        let shared = Arc::new(Shared::new(State::new(base)?));
        let viewer = Arc::clone(&shared);
        let merger = Merger::start(&shared.directory, move || viewer.request_view())?;
        let flusher = Flusher::start(&shared, options.flush_interval)?;
        let reader = StoreReader(Arc::clone(&shared));
        Ok((
            Self { shared, flush_bytes: options.flush_bytes, _merger: merger, _flusher: flusher },
            reader,
        ))
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> Index {
        self.shared.summary().applied
    }

    /// Returns the index of the last entry whose effects are durable. The log can be truncated up
    /// to and including this entry.
    pub fn durable_applied(&self) -> Index {
        self.shared.summary().base.mark.applied
    }

    /// Returns true if the entries are a batch of small puts that can be applied without waiting: no
    /// reader holds the lock, and memory has room.
    pub fn is_quick(&self, entries: &[Entry]) -> bool {
        let bytes: usize = entries.iter().map(Entry::size_bytes).sum();
        entries.len() <= QUICK_ENTRIES_MAX
            && bytes <= QUICK_BYTES_MAX
            && entries.iter().all(apply::is_plain_put_or_empty)
            && self.shared.has_room(self.flush_bytes.saturating_sub(QUICK_BYTES_MAX))
    }

    /// Applies the next log entries, and appends one response for each command, in order. Readers
    /// see the effects of all entries or of none.
    ///
    /// # Errors
    /// Fails if the store failed. The store then accepts no more entries, and the responses must be
    /// discarded.
    pub fn apply(
        &mut self,
        entries: &[Entry],
        responses: &mut Vec<Response>,
    ) -> Result<(), StoreError> {
        let earlier = responses.len();
        let mut state = self.shared.write();
        self.shared.check()?;
        let compacted = state.mark.compacted;
        for entry in entries {
            // Fail before the lock is released, so that half of an entry is never read or flushed.
            let response = apply::apply(&mut state, entry);
            responses.extend(response.inspect_err(|error| self.shared.directory.fail(error))?);
        }
        let is_full = state.active.bytes() >= self.flush_bytes;
        if is_full && state.frozen.is_none() {
            state.freeze();
        }
        let must_wait = state.active.bytes() >= self.flush_bytes;
        let is_compaction = state.mark.compacted != compacted;
        let revision = state.mark.revision;
        self.shared.publish_auth(&state);
        drop(state);
        self.shared.publish_revision(revision);
        self.shared.meter.on_applied(&responses[earlier..]);
        if is_compaction {
            // The sweep begins when this entry is durable.
            self.request_flush();
        }
        if is_full {
            self.shared.request_flush();
        }
        if must_wait {
            // Backpressure: the disk is slower than the writers.
            self.shared.wait_until(|state| state.frozen.is_none())?;
        }
        self.shared.check()
    }

    /// Returns a snapshot of the current state; see [`StoreReader::snapshot`].
    ///
    /// # Errors
    /// Fails if the store failed.
    pub fn snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        StoreReader(Arc::clone(&self.shared)).snapshot()
    }

    /// Replaces the state with that of a snapshot, durably. Readers see the old state until the new
    /// one is complete. Both states take disk space in the meantime.
    ///
    /// # Errors
    /// Fails if the snapshot is invalid or was not taken at `applied`, or if the store failed. The
    /// old state stays in place, also if the process crashes during the restore.
    pub fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), StoreError> {
        self.shared.check()?;
        let old = self.shared.read().base.tables.clone();
        self.adopt(snapshot::load_beside(&old, applied, state, self.flush_bytes)?)
    }

    /// Replaces the state with that of complete tables of another generation, durably.
    fn adopt(&mut self, base: Base) -> Result<(), StoreError> {
        let old = self.shared.checked()?.base.tables.clone();
        let state = State::new(base)?;
        state.base.tables.replace(&old)?;
        self.shared.replace(state);
        Ok(())
    }

    /// Creates the store of a member of a new cluster in `path` from a snapshot, with the revisions
    /// raised by `bump`. All members must be created from the same snapshot with the same `bump`.
    ///
    /// # Errors
    /// Fails if `path` is not empty, the snapshot is invalid, or the disk failed. Nothing is created
    /// in this case.
    pub fn restore_for_new_cluster(
        path: &Path,
        mut snapshot: impl Read,
        bump: RevisionBump,
    ) -> Result<SnapshotStatus, StoreError> {
        if !is_missing_or_empty(path)? {
            return Err(SnapshotError::NotEmpty(path.to_owned()).into());
        }
        let mut incoming = Incoming::open(&mut snapshot)?;
        let mark = bump.new_cluster(&incoming.mark)?;
        let options = Options::default();
        Tables::make(path, &options, |tables| {
            snapshot::load(&mut incoming, tables, &mark, options.flush_bytes).map(drop)
        })?;
        Ok(incoming.status())
    }

    /// Requests a flush of everything applied so far, without waiting for it. Otherwise
    /// [`durable_applied`](Self::durable_applied) can lag by [`Options::flush_interval`].
    pub fn request_flush(&self) {
        self.shared.request_flush_up_to(self.applied());
    }

    /// Flushes everything applied so far, and returns when it is durable.
    ///
    /// # Errors
    /// Fails if the store failed.
    pub fn flush(&self) -> Result<(), StoreError> {
        self.shared.flush()
    }
}
