//! Controls the flushes and merges of a table while they run: syncs their files in small steps,
//! lets them take turns at the manifest, and cancels merges.
//!
//! A sync of the log waits for the writes that the disk has received before it. The size of the
//! store's syncs therefore adds to the latency of puts.
//!
//! The only hook into a merge of lsm-tree is its filter, so a filter that keeps every row does this
//! work.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{AnyTree, SequenceNumberCounter};
use rustix::io::Errno;

use super::directory::Directory;
use super::error::StoreError;

/// The bytes that are written to a file before it is synced.
const SYNC_BYTES: usize = 1 << 20;
/// Lsm-tree does not reveal which file it is writing. A flush and a merge number their files from the
/// same counter, so this many of the newest ones are checked.
const NEWEST_FILES: u64 = 4;
/// A rewrite ends when the disk has less space than this, so that flushes can continue.
const FREE_BYTES_MIN: u64 = 32 << 20;
/// Interval at which a thread that waits for its turn checks whether the store has failed.
const FAILURE_POLL: Duration = Duration::from_millis(50);

/// The state that a table shares with its merges.
pub(super) struct Pace {
    pub directory: Arc<Directory>,
    pub is_rewriting: AtomicBool,
    files: PathBuf,
    next_file: OnceLock<SequenceNumberCounter>,
    is_turn_taken: Mutex<bool>,
    turn_ended: Condvar,
    /// Set while a merge writes its files, and leaves the turn to flushes.
    is_turn_lent: AtomicBool,
}

impl Pace {
    pub fn new(directory: &Arc<Directory>, table: &Path) -> Self {
        Self {
            directory: Arc::clone(directory),
            is_rewriting: AtomicBool::new(false),
            files: table.join(TABLES_FOLDER),
            next_file: OnceLock::new(),
            is_turn_taken: Mutex::new(false),
            turn_ended: Condvar::new(),
            is_turn_lent: AtomicBool::new(false),
        }
    }

    /// Returns the filters with which the table must be opened.
    pub fn filters(self: &Arc<Self>) -> Arc<dyn Factory> {
        Arc::new(Filters(AssertUnwindSafe(Arc::clone(self))))
    }

    /// Follows the file numbers of the opened table, and continues them from the time in µs.
    ///
    /// Lsm-tree would reuse the numbers of files that a crash has left. An old copy of such a file,
    /// or one of another member, would then pass for the new one.
    pub fn watch(&self, tree: &AnyTree) {
        let tree = match tree {
            AnyTree::Standard(tree) => tree,
            AnyTree::Blob(tree) => &tree.index,
        };
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        tree.table_id_counter.fetch_max(now.as_secs() * 1_000_000 + u64::from(now.subsec_micros()));
        self.next_file.get_or_init(|| tree.table_id_counter.clone());
    }

    pub fn syncs(&self) -> Syncs {
        let next_file = self.next_file.get().cloned().unwrap_or_default();
        let directory = self.files.clone();
        Syncs {
            directory,
            next_file,
            lengths: Vec::new(),
            unsynced_bytes: 0,
            sync: File::sync_data,
        }
    }

    /// Waits for the right to change the manifest. Fails if the store has failed.
    pub fn take_turn(&self) -> Result<(), StoreError> {
        let mut is_taken = self.is_turn_taken.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            self.directory.check()?;
            if !std::mem::replace(&mut *is_taken, true) {
                return Ok(());
            }
            let waited = self.turn_ended.wait_timeout(is_taken, FAILURE_POLL);
            is_taken = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Takes the turn again if the merge has lent it.
    pub fn resume_turn(&self) -> Result<(), StoreError> {
        if self.is_turn_lent.swap(false, Ordering::Relaxed) { self.take_turn() } else { Ok(()) }
    }

    pub fn end_turn(&self) {
        *self.is_turn_taken.lock().unwrap_or_else(PoisonError::into_inner) = false;
        self.turn_ended.notify_all();
    }

    /// Returns true if the merge in progress must end.
    pub fn is_cancelled(&self) -> bool {
        let is_stopping = self.directory.is_stopping.load(Ordering::Relaxed);
        let is_closed = self.directory.merges.is_closed() || self.directory.check().is_err();
        is_closed || (is_stopping && self.is_rewriting.load(Ordering::Relaxed))
    }

    fn may_continue(&self) -> io::Result<()> {
        if self.is_cancelled() {
            return Err(io::Error::other("the merge was cancelled"));
        }
        match self.is_rewriting.load(Ordering::Relaxed) {
            true => check_space(&self.files, SYNC_BYTES as u64),
            false => Ok(()),
        }
    }
}

/// Fails if a rewrite of this many bytes must leave the disk of `path` to flushes. One that is
/// shorter than a step always runs, because it may free much more than it takes.
pub(super) fn check_space(path: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(path)?;
    // Some file systems report no size at all.
    let is_full = disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN;
    if is_full && bytes >= SYNC_BYTES as u64 { Err(Errno::NOSPC.into()) } else { Ok(()) }
}

/// Syncs the files of a table while they grow. Lsm-tree syncs a file only once it is complete, and
/// durability relies on that sync alone.
pub(super) struct Syncs {
    directory: PathBuf,
    next_file: SequenceNumberCounter,
    lengths: Vec<(PathBuf, u64)>,
    unsynced_bytes: usize,
    sync: fn(&File) -> io::Result<()>,
}

impl Syncs {
    /// Lets each step only start the writes to the disk, where the system can do that.
    pub fn without_waiting(self) -> Self {
        Self { sync: start_writing, ..self }
    }

    /// Counts a row, and returns true if that completed a step.
    pub fn on_row(&mut self, bytes: usize) -> io::Result<bool> {
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes < SYNC_BYTES {
            return Ok(false);
        }
        self.unsynced_bytes = 0;
        for path in self.grown_files() {
            match File::open(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {} // Merged in the meantime.
                file => (self.sync)(&file?)?,
            }
        }
        Ok(true)
    }

    /// Returns those of the newest files that have grown since the last call.
    fn grown_files(&mut self) -> Vec<PathBuf> {
        let next = self.next_file.get();
        let lengths = (next.saturating_sub(NEWEST_FILES)..next).filter_map(|number| {
            let path = self.directory.join(number.to_string());
            path.metadata().ok().map(|metadata| (path, metadata.len()))
        });
        let before = std::mem::replace(&mut self.lengths, lengths.collect());
        let grown = self.lengths.iter().filter(|file| !before.contains(file));
        grown.map(|(path, _)| path.clone()).collect()
    }
}

/// Linux starts to write the pages of a file that are not needed in memory.
#[cfg(target_os = "linux")]
fn start_writing(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
fn start_writing(file: &File) -> io::Result<()> {
    file.sync_data()
}

struct Filters(AssertUnwindSafe<Arc<Pace>>);

impl Factory for Filters {
    fn name(&self) -> &str {
        "pace"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        let pace = Arc::clone(&self.0);
        pace.is_turn_lent.store(true, Ordering::Relaxed);
        pace.end_turn();
        Box::new(Merge { syncs: pace.syncs(), pace })
    }
}

struct Merge {
    pace: Arc<Pace>,
    syncs: Syncs,
}

impl CompactionFilter for Merge {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.syncs.on_row(row.key().len() + row.value()?.len())? {
            self.pace.may_continue()?;
        }
        Ok(Verdict::Keep)
    }

    fn finish(self: Box<Self>) {
        if let Err(failed) = self.pace.resume_turn() {
            // The merge must not write a manifest now, and this method cannot return an error.
            resume_unwind(Box::new(failed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tables::Tables;
    use super::*;

    /// Fails if a new version of lsm-tree names its files differently.
    #[test]
    fn finds_the_growing_file_of_each_writer() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let tables = Tables::open(directory.path(), 1 << 20).expect("it opens");
        let pace = Pace::new(&tables.directory, tables.revisions.path());
        pace.watch(&tables.revisions.tree);
        let mut syncs = pace.syncs();
        let mut runs = [(); 2].map(|()| tables.revisions.tree.ingestion().expect("it starts"));
        let files = syncs.grown_files();
        assert_eq!(files.len(), 2);
        for (run, file) in runs.iter_mut().zip(files) {
            run.write("key", vec![7; SYNC_BYTES]).expect("it can be written");
            assert_eq!(syncs.grown_files(), [file]);
        }
    }
}
