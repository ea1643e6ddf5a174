//! Preallocates the next segment: fills a file with zeros and syncs it before the writer needs it.
//! On a file system that overwrites in place, appends then allocate no disk blocks. Their syncs do not
//! commit its journal, and a full disk is detected here. A copy-on-write file system allocates for
//! every write, so a full disk can tear a batch there, as a power cut can.
//!
//! Zeros cost time for each byte, and the journal for each sync. So while batches are large, the space
//! is only reserved. It reads as zeros too, so a torn batch looks the same in both.
//!
//! The background thread keeps pace with the writer: the filled part of the next segment is a little
//! larger than the used part of the current one. Filling it all at once would delay the writer's
//! syncs. If the writer needs the space early, it gets what is filled so far, and waits for at most
//! one chunk more than its batch needs.
//!
//! The thread also removes old files, because removing large files can block for a while.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::disk::{Disk, DiskError, write_full};
use crate::files::removal::{RemovalQueue, Unused};
use crate::files::segment::{NEXT_NAME, PreallocatedFile};
use crate::format::sector::SECTOR_BYTES;
use crate::options::{Options, Preparation};

/// The bytes of zeros for each sync: the first size while the writer waits for the space, the
/// second while it is writing. The writer's own syncs queue behind them.
const CHUNK_BYTES: u64 = 1 << 20;
const GENTLE_CHUNK_BYTES: u64 = 128 << 10;
/// The mean batch size from which space is reserved instead of filled with zeros, and the bytes
/// that are then reserved at once.
const LARGE_BATCH_BYTES: u64 = 16 << 10;
const LARGE_CHUNK_BYTES: u64 = 4 << 20;
/// The units in which progress on a segment is measured.
const STEPS: u64 = 64;
/// The lead over the writer, in steps.
const LEAD: u64 = 8;
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Preallocates segments and removes old ones.
#[derive(Debug)]
pub(crate) struct Preallocator {
    worker: Arc<Worker>,
    thread: Option<JoinHandle<()>>,
}

/// The two jobs of the background thread, and the state by which the writer directs it.
#[derive(Debug)]
struct Worker {
    next: NextFile,
    removals: RemovalQueue,
    work: Mutex<Work>,
    changed: Condvar,
    /// The used part of the current segment, in steps.
    used: AtomicU64,
}

/// The file that becomes the next segment.
#[derive(Debug)]
struct NextFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The moving mean of the size of batches.
    batch_bytes: AtomicU64,
}

/// The state shared by the writer and the thread.
#[derive(Debug, Default)]
enum Work {
    /// No work is pending.
    #[default]
    Idle,
    /// Preallocate a file of this size at the pace of the writer.
    Wanted { bytes: u64 },
    /// The thread is filling the file. If `urgent` is set, it stops once that many bytes are
    /// filled.
    Filling { urgent: Option<u64> },
    /// The preallocated file, or the error.
    Done(Result<PreallocatedFile, DiskError>),
    /// The log is being closed; the thread must exit.
    Stop,
}

impl Preallocator {
    /// Creates a preallocator. With [`Preparation::Inline`], it does the work when it is called.
    pub(crate) fn new(dir: &Path, options: &Options) -> Result<Self, DiskError> {
        let disk = Arc::clone(&options.disk);
        let worker = Arc::new(Worker {
            removals: RemovalQueue::new(Arc::clone(&disk)),
            next: NextFile { disk, path: dir.join(NEXT_NAME), batch_bytes: AtomicU64::new(0) },
            work: Mutex::default(),
            changed: Condvar::new(),
            used: AtomicU64::new(0),
        });
        let mut thread = None;
        if options.preparation == Preparation::Background {
            let worker = Arc::clone(&worker);
            let builder = std::thread::Builder::new().name("kontiki-wal-zeros".into());
            let spawned = builder.spawn(move || worker.run());
            thread = Some(spawned.map_err(|e| DiskError::new("start a thread for", dir, 0, e))?);
        }
        Ok(Self { worker, thread })
    }

    /// Reports how many of the `total` sectors of the current segment are used.
    pub(crate) fn report_used(&self, used: u64, total: u64) {
        let used = used * STEPS / total;
        if self.worker.used.swap(used, Ordering::Relaxed) != used && self.thread.is_some() {
            self.wake();
        }
    }

    /// Reports the size of a batch.
    pub(crate) fn report_batch(&self, bytes: u64) {
        let mean = &self.worker.next.batch_bytes;
        mean.store((7 * mean.load(Ordering::Relaxed) + bytes) / 8, Ordering::Relaxed);
    }

    /// Returns whether the recent batches were large.
    pub(crate) fn has_large_batches(&self) -> bool {
        self.worker.next.has_large_batches()
    }

    /// Starts to preallocate a file of `bytes` in the background.
    pub(crate) fn request(&self, bytes: u64) {
        if self.thread.is_some() {
            *self.worker.lock() = Work::Wanted { bytes: whole_sectors(bytes) };
            self.worker.changed.notify_all();
        }
    }

    /// Returns the requested file as soon as it has `bytes_min`. If none was requested, allocates
    /// `bytes` now. If the background work failed, allocates `bytes_min` now.
    pub(crate) fn take(&self, bytes_min: u64, bytes: u64) -> Result<PreallocatedFile, DiskError> {
        let prepared = if self.thread.is_some() { self.wait(bytes_min) } else { None };
        let mut space = match prepared {
            Some(Ok(space)) => space,
            // The problem may be gone by now. Retry once, and allocate only what is needed.
            Some(Err(_)) => return self.worker.next.fill_new(whole_sectors(bytes_min)),
            None => return self.worker.next.fill_new(whole_sectors(bytes.max(bytes_min))),
        };
        while space.bytes < bytes_min {
            self.worker.next.fill_chunk(&mut space, CHUNK_BYTES, whole_sectors(bytes_min))?;
        }
        Ok(space)
    }

    /// Removes files in the given order.
    pub(crate) fn remove(&self, paths: impl IntoIterator<Item = PathBuf>) {
        self.discard(paths.into_iter().map(Unused::Segment));
    }

    /// Removes a directory of snapshots in the same way.
    pub(crate) fn remove_snapshots(&self, dir: PathBuf) {
        self.discard([Unused::Snapshots(dir)]);
    }

    /// Calls a function that removes files, in the same way.
    pub(crate) fn remove_with(&self, remove: impl FnOnce() + Send + 'static) {
        self.discard([Unused::Other(Box::new(remove))]);
    }

    fn discard(&self, unused: impl IntoIterator<Item = Unused>) {
        self.worker.removals.unused().extend(unused);
        if self.thread.is_some() {
            self.wake();
        } else {
            while self.worker.removals.remove_one() {}
        }
    }

    /// Wakes the thread after a change outside of [`Work`].
    fn wake(&self) {
        // Taking the lock ensures that the thread either sees the change or is already waiting.
        drop(self.worker.lock());
        self.worker.changed.notify_all();
    }

    fn wait(&self, bytes_min: u64) -> Option<Result<PreallocatedFile, DiskError>> {
        let mut work = self.worker.lock();
        loop {
            match &mut *work {
                Work::Idle | Work::Stop => return None,
                // The thread has not started. Allocating here is just as fast.
                Work::Wanted { .. } => {
                    *work = Work::Idle;
                    return None;
                }
                Work::Filling { urgent } => *urgent = Some(bytes_min),
                Work::Done(_) => {}
            }
            match std::mem::take(&mut *work) {
                Work::Done(result) => return Some(result),
                other => *work = other,
            }
            self.worker.changed.notify_all();
            work = self.worker.wait(work);
        }
    }
}

impl Drop for Preallocator {
    fn drop(&mut self) {
        *self.worker.lock() = Work::Stop;
        self.worker.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // Ignore a panic of the thread: the panic hook has reported it, and the thread holds no
            // state that is still needed.
            let _ = thread.join();
        }
    }
}

impl Worker {
    fn run(&self) {
        let mut work = self.lock();
        loop {
            match *work {
                Work::Stop => return,
                Work::Wanted { bytes } => {
                    *work = Work::Filling { urgent: None };
                    drop(work);
                    let result = self.fill_at_pace(bytes);
                    if let Err(error) = &result {
                        // Free the space in case the disk is full.
                        let _ = self.next.disk.remove(&self.next.path);
                        tracing::warn!(%error, "cannot preallocate the next segment");
                    }
                    work = self.lock();
                    if matches!(*work, Work::Filling { .. }) {
                        *work = Work::Done(result);
                        self.changed.notify_all();
                    }
                }
                Work::Idle | Work::Filling { .. } | Work::Done(_) => work = self.idle(work),
            }
        }
    }

    fn fill_at_pace(&self, bytes: u64) -> Result<PreallocatedFile, DiskError> {
        let mut space = self.next.new_space()?;
        while space.bytes < bytes {
            match *self.wait_for_writer(space.bytes * STEPS / bytes) {
                Work::Filling { urgent: Some(enough) } if space.bytes >= enough => break,
                Work::Stop => break,
                Work::Filling { .. } | Work::Idle | Work::Wanted { .. } | Work::Done(_) => {}
            }
            self.next.fill_chunk(&mut space, GENTLE_CHUNK_BYTES, bytes)?;
        }
        Ok(space)
    }

    fn lock(&self) -> MutexGuard<'_, Work> {
        self.work.lock()
    }

    fn wait<'a>(&self, mut work: MutexGuard<'a, Work>) -> MutexGuard<'a, Work> {
        self.changed.wait(&mut work);
        work
    }

    /// Waits while the filled part is far enough ahead of the writer, unless the writer needs it.
    fn wait_for_writer(&self, filled: u64) -> MutexGuard<'_, Work> {
        let mut work = self.lock();
        while matches!(*work, Work::Filling { urgent: None })
            && filled > self.used.load(Ordering::Relaxed) + LEAD
        {
            work = self.idle(work);
        }
        work
    }

    /// Removes a file, or waits for a change if there is none to remove.
    fn idle<'a>(&'a self, work: MutexGuard<'a, Work>) -> MutexGuard<'a, Work> {
        if self.removals.unused().is_empty() {
            return self.wait(work);
        }
        drop(work);
        self.removals.remove_one();
        self.lock()
    }
}

fn whole_sectors(bytes: u64) -> u64 {
    bytes.next_multiple_of(SECTOR_BYTES as u64)
}

impl NextFile {
    fn fill_new(&self, bytes: u64) -> Result<PreallocatedFile, DiskError> {
        let mut space = self.new_space()?;
        while space.bytes < bytes {
            self.fill_chunk(&mut space, CHUNK_BYTES, bytes)?;
        }
        Ok(space)
    }

    fn has_large_batches(&self) -> bool {
        self.batch_bytes.load(Ordering::Relaxed) >= LARGE_BATCH_BYTES
    }

    fn new_space(&self) -> Result<PreallocatedFile, DiskError> {
        let file = self.disk.create(&self.path).map_err(|error| self.error("create", 0, error))?;
        Ok(PreallocatedFile { file, bytes: 0 })
    }

    fn fill_chunk(
        &self,
        space: &mut PreallocatedFile,
        chunk_bytes: u64,
        bytes: u64,
    ) -> Result<(), DiskError> {
        let is_large = self.has_large_batches();
        let end = bytes.min(space.bytes + if is_large { LARGE_CHUNK_BYTES } else { chunk_bytes });
        if !is_large || space.file.reserve(end).is_err() {
            self.write_zeros(space, end)?;
        }
        space.file.sync_data().map_err(|error| self.error("sync", end, error))?;
        space.bytes = end;
        Ok(())
    }

    fn write_zeros(&self, space: &PreallocatedFile, end: u64) -> Result<(), DiskError> {
        let mut offset = space.bytes;
        while offset < end {
            let count = (end - offset).min(ZEROS.len() as u64);
            write_full(&*space.file, &ZEROS[..count as usize], offset)
                .map_err(|error| self.error("fill", offset, error))?;
            offset += count;
        }
        Ok(())
    }

    fn error(&self, verb: &'static str, offset: u64, error: io::Error) -> DiskError {
        DiskError::new(verb, &self.path, offset, error)
    }
}

#[cfg(test)]
mod tests {
    use std::thread::sleep;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn the_space_for_large_batches_is_allocated_and_reads_as_zeros() {
        const BYTES: u64 = LARGE_CHUNK_BYTES + 512;
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(NEXT_NAME);
        std::fs::write(&path, [1; 4096]).expect("a leftover");
        let options = Options { preparation: Preparation::Inline, ..Options::default() };
        let preallocator = Preallocator::new(directory.path(), &options).expect("no thread");
        preallocator.report_batch(8 * LARGE_BATCH_BYTES);
        assert_eq!(preallocator.take(1, BYTES).expect("a healthy disk").bytes, BYTES);
        assert!(std::fs::read(&path).expect("read") == vec![0; BYTES as usize]);
        #[cfg(target_os = "linux")]
        assert!(
            512 * std::os::unix::fs::MetadataExt::blocks(&path.metadata().expect("found")) >= BYTES
        );
    }

    #[test]
    fn the_next_segment_is_filled_at_the_pace_of_the_writer() {
        const BYTES: u64 = 16 * GENTLE_CHUNK_BYTES;
        let directory = tempfile::tempdir().expect("a directory");
        let preallocator =
            Preallocator::new(directory.path(), &Options::default()).expect("a thread");
        preallocator.request(BYTES);
        let path = directory.path().join(NEXT_NAME);
        let filled = || path.metadata().map_or(0, |file| file.len()) / GENTLE_CHUNK_BYTES;
        for (used, chunks) in [(0, 3), (8, 11)] {
            preallocator.report_used(used, 16);
            let started = Instant::now();
            while filled() < chunks && started.elapsed() < Duration::from_secs(20) {
                sleep(Duration::from_millis(1));
            }
            sleep(Duration::from_millis(50)); // Enough for several chunks.
            assert_eq!(filled(), chunks, "with {used} of 16 parts used");
        }
        let space = preallocator.take(1, BYTES).expect("a healthy disk");
        assert_eq!(space.bytes, 11 * GENTLE_CHUNK_BYTES, "half of a segment, and the lead");
    }
}
