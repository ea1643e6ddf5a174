//! The directory of an open store: its lock, and the state that all of its tables share.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lsm_tree::{Cache, DescriptorTable, SequenceNumberCounter};
use tokio::sync::Notify;

use super::queue::Queue;
use super::settings;
use crate::store::error::{At, StoreError};
use crate::store::model::options::Options;

/// The maximum number of open table files. `server/net/limits.rs` reserves these descriptors.
const OPEN_FILES_MAX: usize = 128;

const LOCK_FILE: &str = "lock";
/// A store that was just closed keeps its lock until its last reader is dropped.
const LOCK_ATTEMPTS: u32 = 3;
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// The directory of an open store. It stays locked until the last table and reader are dropped.
pub(in crate::store) struct Directory {
    pub path: PathBuf,
    pub cache: Arc<Cache>,
    pub open_files: Arc<DescriptorTable>,
    /// Numbers the sorted runs. It is above every number in the files, so that new rows win.
    pub sequence: SequenceNumberCounter,
    pub merges: Queue,
    /// The size of the files that merges write.
    pub file_bytes: u64,
    /// Set to end a defragmentation early.
    pub is_stopping: AtomicBool,
    failure: OnceLock<StoreError>,
    failed: Notify,
    _lock: Lock,
}

impl Directory {
    pub fn new(path: &Path, lock: Lock, options: &Options) -> Self {
        Self {
            path: path.to_owned(),
            cache: Arc::new(Cache::with_capacity_bytes(options.cache_bytes)),
            open_files: Arc::new(DescriptorTable::new(OPEN_FILES_MAX)),
            sequence: SequenceNumberCounter::default(),
            merges: Queue::default(),
            file_bytes: settings::file_bytes(options.flush_bytes),
            is_stopping: AtomicBool::new(false),
            failure: OnceLock::new(),
            failed: Notify::new(),
            _lock: lock,
        }
    }

    /// Fails all further reads and writes with this error, unless the store has failed before.
    pub fn fail(&self, error: &StoreError) {
        if self.failure.set(error.clone()).is_ok() {
            tracing::error!(%error, "key-value store failed");
            self.failed.notify_waiters();
        }
    }

    /// Returns the error if the store failed.
    pub fn check(&self) -> Result<(), StoreError> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Waits until the store has failed, and returns the error.
    pub async fn failed(&self) -> StoreError {
        loop {
            let failed = self.failed.notified();
            if let Err(error) = self.check() {
                return error;
            }
            failed.await;
        }
    }
}

/// Excludes other processes from a store.
pub(in crate::store) struct Lock(File);

impl Lock {
    /// Locks the store in `path`. Returns `None` if its lock file is missing.
    pub fn existing(path: &Path) -> Result<Option<Self>, StoreError> {
        let path = path.join(LOCK_FILE);
        match File::options().read(true).write(true).open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            file => Self::take(file.at(&path)?, &path).map(Some),
        }
    }

    /// Creates the lock file of the store in `path`, and locks it.
    pub fn create(path: &Path) -> Result<Self, StoreError> {
        let path = path.join(LOCK_FILE);
        Self::take(File::create(&path).at(&path)?, &path)
    }

    fn take(file: File, path: &Path) -> Result<Self, StoreError> {
        for _ in 0..LOCK_ATTEMPTS {
            match file.try_lock() {
                Ok(()) => return Ok(Self(file)),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
                Err(TryLockError::Error(error)) => return Err(error).at(path),
            }
        }
        Err(StoreError::InUse)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough while a child process that is starting has a copy of it.
        drop(self.0.unlock());
    }
}

/// Returns true if `path` does not exist or is an empty directory.
pub fn is_missing_or_empty(path: &Path) -> Result<bool, StoreError> {
    match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        entries => Ok(entries.at(path)?.next().is_none()),
    }
}

/// Returns the paths in a directory.
pub fn list(path: &Path) -> Result<Vec<PathBuf>, StoreError> {
    fs::read_dir(path).at(path)?.map(|entry| Ok(entry.at(path)?.path())).collect()
}

/// Returns the number that is the name of a file or directory.
pub(super) fn number_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.parse().ok()
}

/// Removes a directory with its content, if it exists.
pub fn remove(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.at(path),
    }
}

/// Makes the names in a directory durable.
pub(in crate::store) fn sync(path: &Path) -> Result<(), StoreError> {
    File::open(path).and_then(|directory| directory.sync_all()).at(path)
}

/// Makes the name of a file or directory durable.
pub fn sync_parent(path: &Path) -> Result<(), StoreError> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync(parent.unwrap_or(Path::new(".")))
}
