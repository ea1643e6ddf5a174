//! The writer of a log.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use kontiki_core::{GroupWrite, Knowledge, LogPosition, LogStore, Membership, RepairTarget, Write};

use crate::batch::Batch;
use crate::disk::{Disk, DiskLock, write_full};
use crate::error::{DiskError, WalError};
use crate::map::Map;
use crate::meta::{Meta, SyncMark};
use crate::meter::WriteMeter;
use crate::preallocate::Preallocator;
use crate::reader::{WalReader, lock};
use crate::scrub::Scrubber;
use crate::sector::{DATA_BYTES, SECTOR_BYTES};
use crate::segment::{Header, Segment, header_bytes, publish};
use crate::shared::{GroupFiles, SharedLog};
use crate::snapshots::Snapshots;
use crate::state::{State, Step};
use crate::{Identity, Options};

/// The growth factor from one segment to the next, until segments reach their full size.
const GROWTH: u64 = 4;

/// A write-ahead log in its own directory. The directory is locked until the `Wal` is dropped.
///
/// # Guarantees
/// - If [`persist`](LogStore::persist) returns `Ok`, its writes survive any crash or power cut.
/// - Otherwise its writes are recovered completely or not at all.
/// - After the first error, nothing more is written, and every later call returns that error.
///
/// # Panics
/// `persist` panics, before writing anything, if a write does not fit the log: it leaves a gap,
/// decreases the term, truncates before the start of the log, or changes the vote within a term.
#[derive(Debug)]
pub struct Wal {
    // Fields are dropped in this order: the preallocator's thread must end before the lock is
    // released.
    pub(crate) preallocator: Preallocator,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    /// The size of a full-grown segment in bytes.
    pub(crate) segment_bytes: u64,
    /// The size of the next segment in bytes.
    pub(crate) next_bytes: u64,
    pub(crate) meta: Meta,
    /// The state of the log on disk. `shared` replaces it once the log has groups, and `files`
    /// replaces `map`.
    pub(crate) state: State,
    /// The state of the log after the batch that is being written. Equal to `state` between calls.
    pub(crate) next_state: State,
    pub(crate) map: Arc<Mutex<Map>>,
    pub(crate) segment: Arc<Segment>,
    /// The first sector of the next batch.
    pub(crate) end: u64,
    pub(crate) batch: Batch,
    pub(crate) meter: Arc<WriteMeter>,
    pub(crate) snapshots: Snapshots,
    pub(crate) shared: SharedLog,
    pub(crate) files: GroupFiles,
    /// Set while writes are being encoded. If encoding panics, `next_state` is invalid, and the log
    /// refuses further writes.
    pub(crate) is_encoding: bool,
    /// The first write error. All later writes fail with it.
    pub(crate) poison: Option<WalError>,
    pub(crate) _lock: Box<dyn DiskLock>,
}

impl Wal {
    /// Returns the identity of the log.
    pub fn identity(&self) -> Identity {
        self.meta.identity
    }

    /// Returns the initial members of the cluster; empty on a node that joined later.
    pub fn founders(&self) -> &Membership {
        &self.meta.founders
    }

    /// Returns the end of the log before it was damaged, or `None` once the log has reached it
    /// again.
    pub fn repair_target(&self) -> Option<RepairTarget> {
        self.meta.repair_target
    }

    /// Returns the snapshots of this log, which are in the same directory.
    pub fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    /// Returns the write counters. They can be read from any thread, and remain valid after the log
    /// is closed.
    pub fn meter(&self) -> Arc<WriteMeter> {
        Arc::clone(&self.meter)
    }

    /// Returns a scrubber, which looks for damage while the log is in use.
    pub fn scrubber(&self) -> Scrubber {
        Scrubber::new(Arc::clone(&self.map), self.groups(), self.snapshots())
    }

    /// Returns the directory of the log.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns true if the log has ever had another group than the root. Releases without groups
    /// refuse its directory.
    pub fn has_groups(&self) -> bool {
        self.meta.has_groups
    }

    /// Returns the entries and snapshots of the other groups.
    pub fn groups(&self) -> GroupFiles {
        self.files.clone()
    }

    /// Writes the writes of the root and those of the other groups, in order, as one batch with one
    /// sync. After a crash, the log contains either all or none of them. Changes of a removed
    /// replica are ignored.
    ///
    /// The first write of another group converts the directory, which copies the entries of the
    /// root. A call that leaves more than half of the log unused also copies entries, until the log
    /// is within twice its [live bytes](GroupFiles::live_bytes) plus two segments.
    ///
    /// # Errors
    /// Returns an error if the disk fails now or failed earlier, or an entry to copy is damaged.
    ///
    /// # Panics
    /// Panics if a write does not fit its log, if a replica is written before it is created, or if
    /// it is created after its removal or beside another replica of its group.
    pub fn persist_groups(
        &mut self,
        root: &[Write],
        groups: &[GroupWrite],
    ) -> Result<(), WalError> {
        self.check_usable()?;
        let written = if self.meta.has_groups || !groups.is_empty() {
            self.persist_shared(root, groups)
        } else {
            self.persist_alone(root)
        };
        self.poison_on_error(written)
    }

    /// Records that the whole log is synced, and closes it. Dropping a `Wal` also closes it and
    /// loses nothing, but only `close` makes a later loss of whole sectors at the end of the log
    /// detectable.
    ///
    /// # Errors
    /// Returns an error if the disk fails now or failed earlier. Acknowledged writes are durable in
    /// either case.
    pub fn close(mut self) -> Result<(), WalError> {
        if let Some(error) = self.poison.take() {
            return Err(error);
        }
        if self.meta.has_groups {
            self.close_catalog()?;
        }
        Ok(self.mark_synced()?)
    }

    /// Returns the error of an earlier write.
    pub(crate) fn check_usable(&self) -> Result<(), WalError> {
        self.poison.clone().map_or(Ok(()), Err)?;
        assert!(!self.is_encoding, "the log cannot be used after an earlier panic");
        Ok(())
    }

    pub(crate) fn poison_on_error(
        &mut self,
        written: Result<(), WalError>,
    ) -> Result<(), WalError> {
        written.inspect_err(|error| {
            // The state on disk is unknown now. A second sync could succeed although the kernel has
            // dropped the dirty pages.
            tracing::error!(%error, "the log accepts no more writes");
            self.poison = Some(error.clone());
        })
    }

    /// Returns the last entry of the root.
    fn root_last(&self) -> LogPosition {
        if self.meta.has_groups { self.shared.root_last() } else { self.state.log.last() }
    }

    /// Returns the size of a full-grown segment. It is at least that of the catalog, which is written
    /// once for each segment.
    pub(crate) fn full_segment_bytes(&self) -> u64 {
        self.segment_bytes.max(self.shared.catalog_bytes.next_multiple_of(SECTOR_BYTES as u64))
    }

    /// Records in the meta file that the log is durable up to here.
    pub(crate) fn mark_synced(&mut self) -> Result<(), DiskError> {
        let batch = if self.meta.has_groups { self.shared.last_batch() } else { self.state.batch };
        self.write_mark(SyncMark { batch, segment: self.segment.number })
    }

    fn write_mark(&mut self, synced: SyncMark) -> Result<(), DiskError> {
        self.meta.synced = synced;
        self.write_meta()
    }

    pub(crate) fn write_meta(&mut self) -> Result<(), DiskError> {
        self.meta.generation += 1;
        self.meta.write(&*self.disk, &self.dir)
    }

    /// Writes a batch in format 1.
    fn persist_alone(&mut self, writes: &[Write]) -> Result<(), WalError> {
        self.is_encoding = true;
        self.batch.encode(writes, &mut self.next_state);
        self.is_encoding = false;
        if self.batch.is_empty() { Ok(()) } else { self.append() }
    }

    /// Writes and syncs sealed sectors after the last batch.
    pub(crate) fn write_batch(&self, bytes: &[u8]) -> Result<(), DiskError> {
        let (segment, offset) = (&*self.segment, self.end * SECTOR_BYTES as u64);
        write_full(&*segment.file, bytes, offset)
            .map_err(|error| segment.error("write", offset, error))?;
        self.meter.on_written(bytes.len());
        let began = Instant::now();
        segment.file.sync_data().map_err(|error| segment.error("sync", offset, error))?;
        self.meter.on_synced(began.elapsed());
        Ok(())
    }

    /// Removes the repair target of the root once its log has reached it.
    pub(crate) fn end_reached_repair(&mut self) -> Result<(), DiskError> {
        if self.meta.repair_target.is_some_and(|target| self.root_last() >= target.last) {
            tracing::info!(last = ?self.root_last(), "the log has reached its repair target");
            self.meta.repair_target = None;
            self.write_meta()?;
        }
        Ok(())
    }

    /// Writes and syncs the encoded batch, then updates the state and the readers' map.
    fn append(&mut self) -> Result<(), WalError> {
        if self.end + self.batch.sectors() > self.segment.sectors {
            self.rotate()?;
        }
        let segment = &*self.segment;
        self.batch.seal(segment.salt, self.end, self.next_state.batch);
        self.write_batch(self.batch.bytes())?;

        let mut map = lock(&self.map);
        let mut is_marked = false;
        for steps in self.batch.steps().chunk_by(Step::is_same_term) {
            self.state.apply_valid(steps);
            for step in steps {
                map.apply(step, segment.number, self.end * DATA_BYTES as u64, &self.state.log);
                is_marked |= matches!(step, Step::Mark(_));
            }
        }
        drop(map);
        // The steps do not include the batch number and the chain.
        (self.state.batch, self.state.chain) = (self.next_state.batch, self.next_state.chain);
        debug_assert_eq!(
            self.state, self.next_state,
            "the state on disk is the state that was encoded"
        );
        self.end += self.batch.sectors();
        self.preallocator.report_used(self.end, segment.sectors);
        // An unfinished repair may have to be executed again, so keep its segments and its target.
        if self.meta.repair.is_some() {
            return Ok(());
        }
        self.end_reached_repair()?;
        if is_marked { Ok(self.remove_compacted_segments()?) } else { Ok(()) }
    }

    /// Removes the segments that contain no entry after the base.
    ///
    /// The meta file is updated first. It records where the log starts, so it does not matter how
    /// many of the files are removed before a crash. It also records that the snapshot mark is
    /// synced; without the mark, the log would start with entries that no longer exist.
    pub(crate) fn remove_compacted_segments(&mut self) -> Result<(), DiskError> {
        let unused = lock(&self.map).take_unused();
        let Some(last) = unused.last() else { return Ok(()) };
        self.meta.first_segment = last.number + 1;
        self.mark_synced()?;
        tracing::info!(segments = unused.len(), base = ?self.state.log.base(), "forgot old entries");
        self.preallocator.remove(unused.iter().map(|segment| segment.path.clone()));
        Ok(())
    }

    /// Starts a new segment that continues the log on disk.
    fn rotate(&mut self) -> Result<(), DiskError> {
        let before = self.state.clone();
        let bytes_min = header_bytes(&before) + self.batch.sectors() * SECTOR_BYTES as u64;
        let space = self.preallocator.take(bytes_min, self.next_bytes)?;
        let number = self.segment.number + 1;
        let (identity, batch) = (self.meta.first_identity(), before.batch);
        let header = Header { identity, number, bytes: space.bytes, before };
        let segment = Arc::new(publish(&*self.disk, &self.dir, space, &header)?);
        tracing::info!(
            segment = %segment.path.display(),
            bytes = segment.bytes(),
            after = ?self.state.log.last(),
            "started a new segment"
        );
        lock(&self.map).add_segment(Arc::clone(&segment));
        (self.end, self.segment) = (segment.start, segment);
        self.write_mark(SyncMark { batch, segment: number })?;
        // Use the intended size. The actual one may be smaller, because the writer can take a
        // segment before it is completely filled.
        self.preallocate_next(self.next_bytes);
        Ok(())
    }

    /// Requests the preallocation of the segment after one of this size.
    pub(crate) fn preallocate_next(&mut self, bytes: u64) {
        self.next_bytes = bytes.saturating_mul(GROWTH).min(self.full_segment_bytes());
        self.preallocator.report_used(self.end, self.segment.sectors);
        self.preallocator.request(self.next_bytes);
    }
}

impl LogStore for Wal {
    type Error = WalError;
    type Reader = WalReader;

    /// Writes all of `writes` as one batch, with one write and one sync. After a crash, the log
    /// contains either all or none of them.
    fn persist(&mut self, writes: &[Write]) -> Result<(), WalError> {
        self.persist_groups(writes, &[])
    }

    /// Writes the knowledge to the meta files. Keeps an earlier repair target that is further.
    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), WalError> {
        if let Some(error) = &self.poison {
            return Err(error.clone());
        }
        *self.meta.knowledge = knowledge.clone();
        let targets = [self.meta.repair_target, self.meta.knowledge.repair_target.take()];
        let target = targets.into_iter().flatten().max_by_key(|target| target.last);
        self.meta.repair_target = target.filter(|target| target.last > self.root_last());
        let written = self.write_meta().map_err(WalError::from);
        self.poison = written.clone().err();
        written
    }

    fn knowledge(&self) -> Knowledge {
        let mut knowledge = Knowledge::clone(&self.meta.knowledge);
        knowledge.repair_target = self.meta.repair_target;
        knowledge
    }

    fn close(self) -> Result<(), WalError> {
        Self::close(self)
    }

    fn reader(&self) -> WalReader {
        WalReader::new(Arc::clone(&self.map), self.groups())
    }
}

impl Options {
    /// Returns the size of the first segment in bytes.
    pub(crate) fn first_bytes(&self) -> u64 {
        self.segment_bytes.min(Self::FIRST_SEGMENT_BYTES)
    }
}
