//! Opens the store, and applies entries to it.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use kontiki::Index;
use kontiki::machine::Entry;

use super::reader::StoreReader;
use crate::store::background::flusher::{Flusher, Shared};
use crate::store::disk::directory::is_missing_or_empty;
use crate::store::disk::merger::Merger;
use crate::store::disk::tables::Tables;
use crate::store::error::{SnapshotError, StoreError};
use crate::store::model::options::Options;
use crate::store::requests::apply::{self, Response};
use crate::store::snapshot::{self, Incoming, RevisionBump, SnapshotStatus};
use crate::store::state::State;
use crate::store::state::base::Base;

/// Limits of a batch that is quick to apply; see [`Store::is_quick`].
const QUICK_ENTRIES_MAX: usize = 128;
const QUICK_BYTES_MAX: usize = 64 << 10;

/// The write handle of the store.
///
/// Dropping it does not flush: entries after [`durable_applied`](Self::durable_applied) must be
/// applied again, as after a crash.
pub struct Store {
    pub(in crate::store) shared: Arc<Shared>,
    pub(in crate::store) flush_bytes: usize,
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
    pub fn open_at(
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
    pub(super) fn adopt(&mut self, base: Base) -> Result<(), StoreError> {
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
