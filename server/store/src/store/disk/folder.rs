//! The folder with the rows of a table: writes its files, opens them and deletes them.
//!
//! A sync of the log waits for the writes that the disk has received before it. The size of the
//! store's syncs therefore adds to the latency of puts, so files are synced in small steps.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::table::Writer;
use lsm_tree::{Checksum, CompressionType, InternalValue, Table as File};
use rustix::io::Errno;

use super::directory::{self, Directory, number_of};
use super::levels::{Levels, Run};
use super::manifest::Listed;
use super::settings::{self, Lookups};
use crate::store::error::{At, StoreError};

/// The bytes that are written to a file before it is synced.
const SYNC_BYTES: u64 = 1 << 20;
/// A pass ends when the disk has less space than this, so that flushes can continue.
const FREE_BYTES_MIN: u64 = 32 << 20;

/// The purpose of new files, which decides how they are synced and when their writing gives up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    Flush,
    /// Waits for the disk only at the end of a file. This is faster, and delays the log more.
    Load,
    /// Ends when the store closes.
    Merge,
    /// Also ends when the store is about to close, or when the disk is nearly full.
    Pass,
}

/// The files of one table.
pub(super) struct Folder {
    pub directory: Arc<Directory>,
    pub path: PathBuf,
    table_id: u64,
    lookups: Lookups,
    next_number: AtomicU64,
}

impl Folder {
    pub fn new(directory: &Arc<Directory>, table: &Path, table_id: u64, lookups: Lookups) -> Self {
        // Numbers continue from the time in µs, so that those of files that a crash has left are not
        // reused. An old copy of such a file, or one of another member, would pass for the new one.
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let next_number = (now.as_secs() * 1_000_000 + u64::from(now.subsec_micros())).into();
        let (directory, path) = (Arc::clone(directory), table.join(TABLES_FOLDER));
        Self { directory, path, table_id, lookups, next_number }
    }

    /// Opens a file that was verified or just written.
    pub fn open(&self, Listed { number, checksum, sequence }: Listed) -> Result<File, StoreError> {
        self.next_number.fetch_max(number + 1, Ordering::Relaxed);
        let path = self.path.join(number.to_string());
        let cache = Arc::clone(&self.directory.cache);
        let files = Some(Arc::clone(&self.directory.open_files));
        File::recover(path.clone(), checksum, sequence, self.table_id, cache, files, false, false)
            .at(&path)
    }

    /// Deletes the files that are not in `levels`, which a crash has left.
    pub fn delete_others(&self, levels: &Levels) -> Result<(), StoreError> {
        let listed: std::collections::BTreeSet<_> = levels.files().map(File::id).collect();
        let mut paths = directory::list(&self.path)?;
        paths.retain(|path| number_of(path).is_some_and(|number| !listed.contains(&number)));
        paths.iter().try_for_each(|path| fs::remove_file(path).at(path))
    }

    /// Writes sorted rows to durable files. They are [temporary](set_temporary).
    pub fn write(
        &self,
        rows: impl Iterator<Item = Result<InternalValue, StoreError>>,
        compression: CompressionType,
        pace: Pace,
    ) -> Result<Run, StoreError> {
        let (mut rows, mut run) = (rows.peekable(), Run::new());
        while rows.peek().is_some() {
            let number = self.next_number.fetch_add(1, Ordering::Relaxed);
            let path = self.path.join(number.to_string());
            let writer = Writer::new(path.clone(), number, 0).at(&path);
            let file = writer
                .map(|writer| settings::for_file(writer, self.lookups, compression))
                .and_then(|writer| self.fill(writer, &path, &mut rows, pace))
                .and_then(|checksum| self.open(Listed { number, checksum, sequence: 0 }));
            // Ignore a second error: the next start deletes the file.
            let file = file.inspect_err(|_| drop(fs::remove_file(&path)))?;
            set_temporary(&file, true);
            run.push(file);
        }
        Ok(run)
    }

    /// Writes rows until the file is full, and at least one.
    fn fill(
        &self,
        mut writer: Writer,
        path: &Path,
        rows: impl Iterator<Item = Result<InternalValue, StoreError>>,
        pace: Pace,
    ) -> Result<Checksum, StoreError> {
        let bytes_max = match pace {
            // A flush is a little larger than a file, and its rest would be a small one.
            Pace::Flush => 2 * self.directory.file_bytes,
            Pace::Load | Pace::Merge | Pace::Pass => self.directory.file_bytes,
        };
        let (mut bytes, mut sync_at) = (0, SYNC_BYTES);
        for row in rows {
            let row = row?;
            bytes += (row.key.user_key.len() + row.value.len()) as u64;
            writer.write(row).at(path)?;
            if bytes >= sync_at {
                sync_at = bytes + SYNC_BYTES;
                self.on_step(path, pace)?;
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(writer.finish().at(path)?.expect("the file has a row").1)
    }

    /// Syncs a growing file. Durability relies only on the last sync, which its writer does.
    fn on_step(&self, path: &Path, pace: Pace) -> Result<(), StoreError> {
        let sync = if pace == Pace::Load { start_writing } else { fs::File::sync_data };
        fs::File::open(path).and_then(|file| sync(&file)).at(path)?;
        self.may_continue(pace)?;
        if pace == Pace::Pass { check_space(path, SYNC_BYTES).at(path) } else { Ok(()) }
    }

    /// Fails if the store has failed, or if it closes and does not need the files.
    fn may_continue(&self, pace: Pace) -> Result<(), StoreError> {
        self.directory.check()?;
        let is_closed = || self.directory.merges.is_closed();
        let is_cancelled = match pace {
            Pace::Flush | Pace::Load => false,
            Pace::Merge => is_closed(),
            Pace::Pass => is_closed() || self.directory.is_stopping.load(Ordering::Relaxed),
        };
        if is_cancelled { Err(StoreError::Closed) } else { Ok(()) }
    }
}

/// Sets whether a file is deleted with its last handle.
pub(super) fn set_temporary(file: &File, is_temporary: bool) {
    file.is_deleted.store(is_temporary, Ordering::Release);
}

/// Fails if a pass over this many bytes must leave the disk of `path` to flushes. One that is
/// shorter than a step always runs, because it may free much more than it takes.
pub(in crate::store) fn check_space(path: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(path)?;
    // Some file systems report no size at all.
    let is_full = disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN;
    if is_full && bytes >= SYNC_BYTES { Err(Errno::NOSPC.into()) } else { Ok(()) }
}

/// Linux starts to write the pages of a file that are not needed in memory.
#[cfg(target_os = "linux")]
fn start_writing(file: &fs::File) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
fn start_writing(file: &fs::File) -> io::Result<()> {
    file.sync_data()
}
