//! The open directory of a log of either format: its lock, its meta files, and the newest segment,
//! to which each batch is appended with one write and one sync.
//!
//! After each batch, and before each write of the meta files, the store checks that the segment's
//! path still leads to the open file. A write to a log that was removed or replaced therefore
//! fails, and is never acknowledged.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use kontiki_core::LogPosition;

use crate::disk::{Disk, DiskError, DiskLock, write_full};
use crate::files::heap;
use crate::files::meta::{Meta, SyncMark};
use crate::files::meter::WriteMeter;
use crate::files::preallocate::Preallocator;
use crate::files::segment::Segment;
use crate::format::sector::SECTOR_BYTES;
use crate::options::Options;

const LOCK_NAME: &str = "LOCK";
/// The growth factor from one segment to the next, until segments reach their full size. Until then,
/// the log writes this many bytes of zeros for each byte of a small batch.
const GROWTH: u64 = 2;
/// A log with large batches evicts its synced bytes from the page cache in steps of this size. The
/// next writes then get memory that was just used, which takes a third of the CPU time. The core
/// caches the entries that it expects to need.
const CACHED_BYTES: u64 = 2 << 20;

/// The open directory of a log.
#[derive(Debug)]
pub(crate) struct Store {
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
    /// The newest copy of the meta file on the disk.
    written_meta: Meta,
    pub(crate) segment: Arc<Segment>,
    /// The first sector of the next batch.
    pub(crate) end: u64,
    pub(crate) meter: Arc<WriteMeter>,
    _lock: Box<dyn DiskLock>,
}

impl Store {
    /// Returns the store whose next batch begins at the sector `end` of `segment`.
    pub(crate) fn new(
        dir: &Path,
        options: &Options,
        lock: Box<dyn DiskLock>,
        preallocator: Preallocator,
        meta: Meta,
        segment: Arc<Segment>,
        end: u64,
    ) -> Self {
        let mut store = Self {
            preallocator,
            disk: Arc::clone(&options.disk),
            dir: dir.to_owned(),
            segment_bytes: options.segment_bytes,
            next_bytes: options.segment_bytes,
            written_meta: meta.clone(),
            meta,
            segment,
            end,
            meter: Arc::default(),
            _lock: lock,
        };
        store.preallocate_next(store.segment.bytes(), store.segment_bytes);
        store
    }

    /// Records in the meta file that the log is durable up to this batch.
    pub(crate) fn mark_synced(&mut self, batch: u64) -> Result<(), DiskError> {
        self.meta.synced = SyncMark { batch, segment: self.segment.number };
        self.write_meta()
    }

    pub(crate) fn write_meta(&mut self) -> Result<(), DiskError> {
        self.check_presence()?; // The path may lead to the files of another log by now.
        self.meta.generation += 1;
        let before = std::mem::replace(&mut self.written_meta, self.meta.clone());
        if self.meta.differs_only_in_leaderships(&before) {
            return self.meta.write_leaderships(&*self.disk, &self.dir);
        }
        self.meta.write(&*self.disk, &self.dir)
    }

    /// Writes and syncs sealed sectors after the last batch.
    pub(crate) fn write_batch(&self, bytes: &[u8]) -> Result<(), DiskError> {
        let (segment, offset) = (&*self.segment, self.end * SECTOR_BYTES as u64);
        write_full(&*segment.file, bytes, offset)
            .map_err(|error| segment.error("write", offset, error))?;
        self.meter.on_written(bytes.len());
        self.preallocator.report_batch(bytes.len() as u64);
        heap::on_batch(bytes.len());
        let began = Instant::now();
        segment.file.sync_data().map_err(|error| segment.error("sync", offset, error))?;
        self.meter.on_synced(began.elapsed());
        let end = offset + bytes.len() as u64;
        if self.preallocator.has_large_batches() && end / CACHED_BYTES > offset / CACHED_BYTES {
            segment.file.uncache(end - end % CACHED_BYTES);
        }
        self.check_presence()
    }

    /// Fails if the path of the newest segment no longer leads to it. Writes to an open file succeed
    /// even then, but a restart would not find them.
    pub(crate) fn check_presence(&self) -> Result<(), DiskError> {
        let failed = |error| DiskError::new("use", &self.dir, 0, error);
        if self.segment.file.is_at(&self.segment.path).map_err(failed)? {
            return Ok(());
        }
        let reason = "the log was removed, moved or replaced while it was in use; put it back \
                      before the next start, or the node has lost its disk";
        Err(failed(io::Error::new(io::ErrorKind::NotFound, reason)))
    }

    /// Removes the repair target of the root once its log has reached it.
    pub(crate) fn end_reached_repair(&mut self, last: LogPosition) -> Result<(), DiskError> {
        if self.meta.repair_target.is_some_and(|target| last >= target.last) {
            tracing::info!(?last, "the log has reached its repair target");
            self.meta.repair_target = None;
            self.write_meta()?;
        }
        Ok(())
    }

    /// Requests the preallocation of the segment after one of `bytes`.
    pub(crate) fn preallocate_next(&mut self, bytes: u64, bytes_max: u64) {
        self.next_bytes = bytes.saturating_mul(GROWTH).min(bytes_max);
        self.preallocator.report_used(self.end, self.segment.sectors);
        self.preallocator.request(self.next_bytes);
    }
}

/// Locks the directory of a log. Returns `None` if it is in use.
pub(crate) fn lock_dir(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<Option<Box<dyn DiskLock>>, DiskError> {
    let path = dir.join(LOCK_NAME);
    disk.lock(&path).map_err(|error| DiskError::new("lock", path, 0, error))
}
