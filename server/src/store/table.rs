//! One table on disk: writes sorted runs, merges them, and gives out views.
//!
//! A flush and a merge both end with a new manifest. If that step fails, the manifest on disk may be
//! the new one, while lsm-tree continues from the old one and would overwrite it. So the two take
//! turns, and a failure stops the store before the next turn begins.

use std::fs;
use std::ops::RangeBounds;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use bytes::Bytes;
use lsm_tree::compaction::Leveled;
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{AbstractTree, AnyTree, SeqNo, SequenceNumberCounter, UserKey, UserValue};

use super::directory::{self, Directory};
use super::error::StoreError;
use super::fault::At;
use super::manifest;
use super::pace::{Pace, Syncs};
use super::runs::{Row, Runs};
use super::settings::{self, FILE_BYTES, Lookups};

/// The most sorted runs that a level can have, because the manifest counts them in one byte.
pub(super) const RUNS_LIMIT: usize = u8::MAX as usize;

/// Views keep their own files, so a merge may drop every row that was replaced.
const NO_OLDER_VIEW: SeqNo = SeqNo::MAX;

/// A table: an LSM tree in a directory of its own.
pub(super) struct Table {
    pub id: u64,
    pub tree: AnyTree,
    /// The runs of all views. Holding them ensures that a reader never has to delete a file.
    viewed: Mutex<Vec<Arc<Runs>>>,
    /// Locked during a merge or a rewrite.
    merging: Mutex<()>,
    is_retired: AtomicBool,
    pace: Arc<Pace>,
}

impl Table {
    /// Opens a table whose files were verified, or creates one in a new directory.
    pub fn open(
        directory: &Arc<Directory>,
        path: &Path,
        id: u64,
        lookups: Lookups,
    ) -> Result<Arc<Self>, StoreError> {
        let pace = Arc::new(Pace::new(directory, path));
        let (sequence, unused) = (directory.sequence.clone(), SequenceNumberCounter::default());
        let tree = settings::for_tree(lsm_tree::Config::new(path, sequence, unused), lookups)
            .use_cache(Arc::clone(&directory.cache))
            .use_descriptor_table(Some(Arc::clone(&directory.open_files)))
            .with_compaction_filter_factory(Some(pace.filters()))
            .open()
            .at(path)?;
        pace.watch(&tree);
        directory.sequence.fetch_max(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
        let (viewed, merging, is_retired) = Default::default();
        Ok(Arc::new(Self { id, tree, viewed, merging, is_retired, pace }))
    }

    pub fn path(&self) -> &Path {
        &self.tree.tree_config().path
    }

    /// Returns a number that increases with each change of the files.
    pub fn version(&self) -> u64 {
        self.tree.current_version().id()
    }

    /// Returns an upper bound of the sorted runs that wait for their first merge.
    pub fn runs(&self) -> usize {
        self.tree.level_table_count(0).unwrap_or(0)
    }

    /// Returns a view of the current rows.
    pub fn view(self: &Arc<Self>) -> View {
        let version = self.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let runs = Arc::new(Runs(runs.map(|run| run.to_vec()).collect()));
        lock(&self.viewed).push(Arc::clone(&runs));
        View { runs, table: Arc::clone(self) }
    }

    /// Deletes the files that only dropped views have used.
    pub fn release_views(&self) {
        let is_dropped = |runs: &mut Arc<Runs>| Arc::strong_count(runs) == 1;
        let dropped: Vec<_> = lock(&self.viewed).extract_if(.., is_dropped).collect();
        drop(dropped);
    }

    /// Writes sorted rows atomically and durably. A row without a value is removed.
    ///
    /// # Errors
    /// An error stops the store. The rows may have been written.
    pub fn write(
        self: &Arc<Self>,
        rows: impl IntoIterator<Item = (impl Into<UserKey>, Option<impl Into<UserValue>>)>,
    ) -> Result<(), StoreError> {
        self.write_paced(rows, self.pace.syncs())
    }

    /// Writes like [`write`](Self::write), but waits for the disk only at the end. This is faster,
    /// and delays the syncs of the log more.
    pub fn write_behind(
        self: &Arc<Self>,
        rows: impl IntoIterator<Item = (impl Into<UserKey>, Option<impl Into<UserValue>>)>,
    ) -> Result<(), StoreError> {
        self.write_paced(rows, self.pace.syncs().without_waiting())
    }

    fn write_paced(
        self: &Arc<Self>,
        rows: impl IntoIterator<Item = (impl Into<UserKey>, Option<impl Into<UserValue>>)>,
        mut syncs: Syncs,
    ) -> Result<(), StoreError> {
        let mut rows = rows.into_iter().peekable();
        if rows.peek().is_none() {
            return Ok(()); // An empty run would leave an empty file behind.
        }
        self.pace.take_turn()?;
        let first_file = self.tree.next_table_id();
        let written = (|| {
            assert!(self.tree.l0_run_count() < RUNS_LIMIT, "writers wait for merges");
            let mut run = self.tree.ingestion()?;
            for (key, value) in rows {
                let (key, value): (UserKey, Option<UserValue>) =
                    (key.into(), value.map(Into::into));
                syncs.on_row(key.len() + value.as_ref().map_or(0, |value| value.len()))?;
                match value {
                    Some(value) => run.write(key, value)?,
                    None => run.write_tombstone(key)?,
                }
            }
            run.finish()?;
            // Without the older manifests, an older `current` cannot pass for the right one.
            self.tree.get_version_history_lock().maintenance(self.path(), NO_OLDER_VIEW)
        })();
        let written = written.at(self.path()).inspect_err(|error| {
            self.pace.directory.fail(error);
            self.discard_files(first_file);
        });
        self.pace.end_turn();
        self.request_merge();
        written
    }

    /// Asks the merger to look at this table.
    pub fn request_merge(self: &Arc<Self>) {
        self.pace.directory.merges.push(self);
    }

    /// Does one merge if it is due, unless the table is being rewritten. An error stops the store.
    pub fn merge(self: &Arc<Self>) {
        let _merging = match self.merging.try_lock() {
            Err(TryLockError::WouldBlock) => return,
            merging => merging,
        };
        let before = self.version();
        let strategy = Arc::new(Leveled::default().with_table_target_size(FILE_BYTES));
        match self.compact(|| self.tree.compact(strategy, NO_OLDER_VIEW)) {
            Ok(()) if self.version() != before => self.request_merge(),
            Ok(()) | Err(StoreError::Closed) => {}
            Err(error) => self.pace.directory.fail(&error),
        }
    }

    /// Merges all files, and drops the removed rows.
    ///
    /// # Errors
    /// If the disk fails or is nearly full, the new files are deleted, and the store continues.
    pub fn rewrite(self: &Arc<Self>) -> Result<(), StoreError> {
        let merging = lock(&self.merging);
        self.pace.is_rewriting.store(true, Ordering::Relaxed);
        let rewritten = self.compact(|| self.tree.major_compact(FILE_BYTES, NO_OLDER_VIEW));
        self.pace.is_rewriting.store(false, Ordering::Relaxed);
        drop(merging);
        self.request_merge();
        rewritten
    }

    pub fn is_rewriting(&self) -> bool {
        self.pace.is_rewriting.load(Ordering::Relaxed)
    }

    /// Sets whether the directory is deleted with the last handle and view of this table.
    pub fn set_retired(&self, is_retired: bool) {
        self.is_retired.store(is_retired, Ordering::Relaxed);
    }

    /// Runs a merge. Stops the store if it meets damage, or if its outcome is unknown.
    fn compact(&self, merge: impl FnOnce() -> lsm_tree::Result<()>) -> Result<(), StoreError> {
        let directory = &self.pace.directory;
        self.pace.take_turn()?;
        let first_file = self.tree.next_table_id();
        let Ok(merged) = catch_unwind(AssertUnwindSafe(merge)) else {
            directory.fail(&StoreError::panicked("a merge"));
            return directory.check();
        };
        self.pace.resume_turn()?;
        let mut merged = merged.at(self.path());
        if let Err(error) = &merged {
            if !self.discard_files(first_file) || error.is_damage() {
                directory.fail(error);
            } else if self.pace.is_cancelled() {
                merged = Err(StoreError::Closed);
            }
        }
        self.pace.end_turn();
        merged
    }

    /// Deletes the files from number `first` on that a failed write has left. Returns false, and
    /// deletes nothing, if the manifest on disk may list them.
    fn discard_files(&self, first: u64) -> bool {
        let version = self.tree.current_version();
        if !manifest::current(self.path()).is_ok_and(|(on_disk, _)| on_disk == version.id()) {
            return false;
        }
        let is_listed = |number: &u64| version.iter_tables().any(|file| file.id() == *number);
        for number in (first..self.tree.next_table_id()).filter(|number| !is_listed(number)) {
            // Ignore errors: the next start deletes the file.
            drop(fs::remove_file(self.path().join(TABLES_FOLDER).join(number.to_string())));
        }
        true
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        if *self.is_retired.get_mut() {
            lock(&self.viewed).clear();
            if let Err(error) = directory::remove(self.path()) {
                tracing::warn!(%error, "cannot delete an unused table before the next start");
            }
        }
    }
}

/// The rows of a table at one moment. A failed read stops the store.
#[derive(Clone)]
pub(super) struct View {
    runs: Arc<Runs>,
    table: Arc<Table>,
}

impl View {
    /// Returns the value of a row.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.runs.get(key).inspect_err(|error| self.on_error(error))
    }

    /// Returns the rows in a range, ordered by key.
    pub fn range(&self, range: impl RangeBounds<Vec<u8>>) -> Rows {
        Rows { rows: self.runs.range(range), view: self.clone() }
    }

    /// Returns all rows, ordered by key; see [`Runs::scan`].
    pub fn scan(&self) -> Rows {
        Rows { rows: self.runs.scan(), view: self.clone() }
    }

    fn on_error(&self, error: &StoreError) {
        self.table.pace.directory.fail(error);
    }
}

/// The rows in a range of a [`View`].
pub(super) struct Rows {
    rows: Box<dyn Iterator<Item = Row> + Send>,
    view: View,
}

impl Iterator for Rows {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        Some(self.rows.next()?.inspect_err(|error| self.view.on_error(error)))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::super::tables::Tables;
    use super::*;

    /// Nothing is merged here, because no merger runs.
    #[test]
    fn writers_wait_for_merges_before_the_manifest_overflows() {
        let directory = super::super::tests::directory();
        let open = || Tables::open(directory.path(), 1 << 20).expect("it opens");
        let tables = open();
        let write_until_merges_are_needed = || {
            while !tables.needs_merges() {
                let value = tables.index.runs().to_string();
                tables.index.write([("key", Some(value))]).expect("it can be written");
            }
            tables.index.tree.l0_run_count()
        };
        assert_eq!(write_until_merges_are_needed(), 13);
        tables.index.pace.is_rewriting.store(true, Ordering::Relaxed);
        assert_eq!(write_until_merges_are_needed(), 251);
        drop(tables);
        assert_eq!(open().index.view().get(b"key").expect("it can be read"), Some("250".into()));
    }
}
