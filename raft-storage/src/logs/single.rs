//! The write-ahead log of a single group: appends batches, rotates segments, and removes the
//! segments that compaction has emptied.
//!
//! Readers see a batch only once it is synced. A batch never spans two segments. The meta file
//! records the new start of the log before a segment is removed, and no segment is removed while a
//! repair is being executed.

mod batch;
pub(crate) mod map;
pub(crate) mod reader;

use std::sync::Arc;

use kontiki_core::Write;
use parking_lot::Mutex;

use crate::disk::DiskError;
use crate::error::WalError;
use crate::files::meta::Records;
use crate::files::segment::{Header, header_bytes, publish};
use crate::files::store::Store;
use crate::format::sector::{DATA_BYTES, SECTOR_BYTES};
use crate::format::state::{LogChange, State};
use batch::Batch;
use map::Map;

/// The state of the writer.
#[derive(Debug)]
pub(crate) struct SingleLog {
    /// The state of the log on disk.
    pub(crate) state: State,
    /// The state of the log after the batch that is being written. Equal to `state` between calls.
    next_state: State,
    pub(crate) map: Arc<Mutex<Map>>,
    batch: Batch,
}

impl SingleLog {
    pub(crate) fn new(state: State, map: Map) -> Self {
        let map = Arc::new(Mutex::new(map));
        Self { next_state: state.clone(), state, map, batch: Batch::default() }
    }

    /// Writes one batch.
    pub(crate) fn persist(&mut self, store: &mut Store, writes: &[Write]) -> Result<(), WalError> {
        // Raise the format of an old log before its first run, which 0.1.2 would take for a torn write.
        if store.meta.records == Records::Entries {
            store.meta.records = Records::Runs;
            store.write_meta()?;
        }
        self.batch.encode(writes, &mut self.next_state);
        if self.batch.is_empty() { Ok(()) } else { self.append(store) }
    }

    /// Writes and syncs the encoded batch, then updates the state and the readers' map.
    fn append(&mut self, store: &mut Store) -> Result<(), WalError> {
        if store.end + self.batch.sectors() > store.segment.sectors {
            self.rotate(store, self.batch.sectors())?;
        }
        let segment = &*store.segment;
        self.batch.seal(segment.salt, store.end, self.next_state.batch);
        store.write_batch(self.batch.bytes())?;

        let mut map = self.map.lock();
        let mut is_marked = false;
        for step in self.batch.steps() {
            self.state.apply_new(step);
            map.apply(step, segment.number, store.end * DATA_BYTES as u64, &self.state.log);
            is_marked |= matches!(step, LogChange::Mark(_));
        }
        drop(map);
        // The steps do not include the batch number and the chain.
        (self.state.batch, self.state.chain) = (self.next_state.batch, self.next_state.chain);
        debug_assert_eq!(
            self.state, self.next_state,
            "the state on disk is the state that was encoded"
        );
        store.end += self.batch.sectors();
        store.preallocator.report_used(store.end, segment.sectors);
        // An unfinished repair may have to be executed again, so keep its segments and its target.
        if store.meta.repair.is_some() {
            return Ok(());
        }
        store.end_reached_repair(self.state.log.last())?;
        if is_marked { Ok(self.remove_compacted_segments(store)?) } else { Ok(()) }
    }

    /// Removes the segments that contain no entry after the base.
    ///
    /// The meta file is updated first. It records where the log starts, so it does not matter how
    /// many of the files are removed before a crash. It also records that the snapshot mark is
    /// synced; without the mark, the log would start with entries that no longer exist.
    pub(crate) fn remove_compacted_segments(&mut self, store: &mut Store) -> Result<(), DiskError> {
        let unused = self.map.lock().take_unused();
        let Some(last) = unused.last() else { return Ok(()) };
        store.meta.first_segment = last.number + 1;
        store.mark_synced(self.state.batch)?;
        tracing::info!(segments = unused.len(), base = ?self.state.log.base(), "forgot old entries");
        store.preallocator.remove(unused.iter().map(|segment| segment.path.clone()));
        Ok(())
    }

    /// Starts a new segment unless the newest one is empty, and removes those without entries.
    pub(crate) fn purge(&mut self, store: &mut Store) -> Result<(), WalError> {
        if store.meta.repair.is_some() {
            return Ok(());
        }
        if store.end > store.segment.start {
            self.rotate(store, 1)?;
        }
        Ok(self.remove_compacted_segments(store)?)
    }

    /// Starts a new segment that continues the log on disk, with space for this many sectors.
    fn rotate(&mut self, store: &mut Store, sectors: u64) -> Result<(), DiskError> {
        store.check_presence()?; // A new segment would hide the removal of the others.
        let before = self.state.clone();
        let bytes_min = header_bytes(&before) + sectors * SECTOR_BYTES as u64;
        let space = store.preallocator.take(bytes_min, store.next_bytes)?;
        let number = store.segment.number + 1;
        let (identity, batch) = (store.meta.first_identity(), before.batch);
        let header = Header { identity, number, bytes: space.bytes, before };
        let segment = Arc::new(publish(&*store.disk, &store.dir, space, &header)?);
        tracing::info!(
            segment = %segment.path.display(),
            bytes = segment.bytes(),
            after = ?self.state.log.last(),
            "started a new segment"
        );
        self.map.lock().add_segment(Arc::clone(&segment));
        (store.end, store.segment) = (segment.start, segment);
        store.mark_synced(batch)?;
        // Use the intended size. The actual one may be smaller, because the writer can take a
        // segment before it is completely filled.
        store.preallocate_next(store.next_bytes, store.segment_bytes);
        Ok(())
    }
}
