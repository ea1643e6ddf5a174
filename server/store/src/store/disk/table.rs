//! One table on disk: writes sorted runs, merges them, and gives out views.
//!
//! A write and a merge both end with a new manifest. If that step fails, either manifest may be the
//! current one. So the two take turns, and a failure stops the store before the next turn begins.

mod merging;

use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use lsm_tree::{CompressionType, InternalValue, Table as File, UserKey, UserValue, ValueType};
use parking_lot::Mutex;

use super::directory::{self, Directory};
use super::folder::{Folder, Pace, set_temporary};
use super::levels::Edit;
use super::manifest::Manifest;
use super::runs::{Row, Runs};
use super::settings::Lookups;
use crate::store::error::StoreError;
use merging::Merging;

/// The size of a row on disk, in addition to its key and value.
pub(in crate::store) const ROW_BYTES: u64 = 8;

/// A table: an LSM tree in a directory of its own.
pub(in crate::store) struct Table {
    pub id: u64,
    path: PathBuf,
    folder: Folder,
    /// Never locked while the disk is used, because the threads that send heartbeats read it.
    current: Mutex<Current>,
    /// Locked while a manifest is written.
    pub turn: Mutex<()>,
    /// The runs of all views. Holding them ensures that a reader never has to delete a file.
    viewed: Mutex<Vec<Arc<Runs>>>,
    /// Locked during a merge.
    merging: Mutex<Merging>,
    is_retired: AtomicBool,
}

struct Current {
    manifest: Manifest,
    /// The version of the newest view.
    viewed: u64,
    /// The garbage that was written since the table was opened.
    garbage_written: u64,
}

impl Table {
    /// Opens a table whose files were verified, or creates one in a new directory.
    pub fn open(
        directory: &Arc<Directory>,
        path: &Path,
        id: u64,
        lookups: Lookups,
    ) -> Result<Arc<Self>, StoreError> {
        let folder = Folder::new(directory, path, id, lookups);
        let manifest = Manifest::open(path, |file| folder.open(file))?;
        folder.delete_others(&manifest.levels)?;
        let highest = manifest.levels.files().map(File::get_highest_seqno).max();
        directory.sequence.fetch_max(highest.map_or(0, |highest| highest + 1));
        let current = Mutex::new(Current { manifest, viewed: 0, garbage_written: 0 });
        let (turn, viewed, merging, is_retired) = Default::default();
        let path = path.to_owned();
        Ok(Arc::new(Self { id, path, folder, current, turn, viewed, merging, is_retired }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a number that increases with each change of the files.
    pub fn version(&self) -> u64 {
        self.current.lock().manifest.version
    }

    /// Returns the number of sorted runs that wait for their first merge.
    pub fn runs(&self) -> usize {
        self.current.lock().manifest.levels.fresh.len()
    }

    /// Returns the size of the files.
    pub fn bytes(&self) -> u64 {
        self.current.lock().manifest.levels.bytes()
    }

    /// Returns a lower estimate of the size of the files without their garbage.
    pub fn live_bytes(&self) -> u64 {
        let manifest = &self.current.lock().manifest;
        manifest.levels.bytes().saturating_sub(manifest.garbage_bytes)
    }

    /// Returns a view of the current rows.
    pub fn view(self: &Arc<Self>) -> View {
        let mut current = self.current.lock();
        current.viewed = current.manifest.version;
        let runs = Arc::new(current.manifest.levels.runs());
        drop(current);
        self.viewed.lock().push(Arc::clone(&runs));
        self.request_merge(); // A pass may wait for this view.
        View { runs, table: Arc::clone(self) }
    }

    /// Deletes the files that only dropped views have used.
    pub fn release_views(&self) {
        let is_dropped = |runs: &mut Arc<Runs>| Arc::strong_count(runs) == 1;
        let dropped: Vec<_> = self.viewed.lock().extract_if(.., is_dropped).collect();
        drop(dropped);
    }

    /// Writes sorted rows atomically and durably. A row without a value is removed. `replaced_bytes`
    /// is an upper estimate of the rows that these replace or remove.
    ///
    /// # Errors
    /// An error stops the store. The rows may have been written.
    pub fn write(
        self: &Arc<Self>,
        rows: impl IntoIterator<Item = (impl Into<UserKey>, Option<impl Into<UserValue>>)>,
        replaced_bytes: u64,
    ) -> Result<(), StoreError> {
        self.write_paced(rows, replaced_bytes, Pace::Flush)
    }

    /// Writes new rows like [`write`](Self::write), but waits less for the disk. This is faster, and
    /// delays the syncs of the log more.
    pub fn write_behind(
        self: &Arc<Self>,
        rows: impl IntoIterator<Item = (impl Into<UserKey>, Option<impl Into<UserValue>>)>,
    ) -> Result<(), StoreError> {
        self.write_paced(rows, 0, Pace::Load)
    }

    fn write_paced(
        self: &Arc<Self>,
        rows: impl IntoIterator<Item = (impl Into<UserKey>, Option<impl Into<UserValue>>)>,
        replaced_bytes: u64,
        pace: Pace,
    ) -> Result<(), StoreError> {
        let directory = &self.folder.directory;
        directory.check()?;
        let (sequence, mut garbage_added) = (directory.sequence.next(), replaced_bytes);
        let rows = rows.into_iter().map(|(key, value)| {
            let key: UserKey = key.into();
            let (value, kind) = match value {
                Some(value) => (value.into(), ValueType::Value),
                None => {
                    garbage_added += key.len() as u64 + ROW_BYTES;
                    (UserValue::empty(), ValueType::Tombstone)
                }
            };
            Ok(InternalValue::from_components(key, value, sequence, kind))
        });
        let run = self.folder.write(rows, CompressionType::None, pace);
        let written = run.and_then(|run| match run.is_empty() {
            true => Ok(()),
            false => self.commit(&Edit { added: vec![(0, run)], garbage_added, ..Edit::default() }),
        });
        self.request_merge();
        written.inspect_err(|error| directory.fail(error))
    }

    /// Asks the merger to look at this table.
    pub fn request_merge(self: &Arc<Self>) {
        self.folder.directory.merges.push(Arc::<Self>::downgrade(self));
    }

    /// Sets whether the directory is deleted with the last handle and view of this table.
    pub fn set_retired(&self, is_retired: bool) {
        self.is_retired.store(is_retired, Ordering::Relaxed);
    }

    /// Changes the files atomically and durably. Stops the store if the outcome is unknown.
    fn commit(&self, edit: &Edit) -> Result<(), StoreError> {
        let directory = &self.folder.directory;
        let _turn = self.turn.lock();
        directory.check()?;
        let old = self.current.lock().manifest.clone();
        let new = old.edited(edit);
        let prepared = new.prepare(&self.path)?;
        let added = || edit.added.iter().flat_map(|(_, run)| run);
        added().for_each(|file| set_temporary(file, false));
        prepared.activate().inspect_err(|error| directory.fail(error))?;
        let mut current = self.current.lock();
        current.manifest = new;
        current.garbage_written += edit.garbage_added;
        drop(current);
        let is_moved = |file: &File| added().any(|added| added.id() == file.id());
        for file in edit.removed.iter().filter(|file| !is_moved(file)) {
            set_temporary(file, true);
        }
        Ok(())
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        if *self.is_retired.get_mut() {
            self.viewed.lock().clear();
            if let Err(error) = directory::remove(self.path()) {
                tracing::warn!(%error, "cannot delete an unused table before the next start");
            }
        }
    }
}

/// The rows of a table at one moment. A failed read stops the store.
#[derive(Clone)]
pub(in crate::store) struct View {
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
        self.table.folder.directory.fail(error);
    }
}

/// The rows in a range of a [`View`].
pub(in crate::store) struct Rows {
    rows: Box<dyn Iterator<Item = Row> + Send>,
    view: View,
}

impl Iterator for Rows {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        Some(self.rows.next()?.inspect_err(|error| self.view.on_error(error)))
    }
}
