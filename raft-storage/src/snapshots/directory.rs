//! A directory of snapshot files, and the state by which its writers exclude each other.
//!
//! A file that is being built is never removed. Each incoming transfer gets a new generation, which
//! aborts the earlier ones. A snapshot of another cluster is refused.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{LogPosition, Snapshot};
use parking_lot::{Mutex, MutexGuard};

use crate::disk::{Disk, DiskError, list_dir_or_empty, sync_dir};
use crate::error::SnapshotError;
use crate::snapshots::format::{Header, Name, end_of};
use crate::snapshots::source::SnapshotFile;

/// The directory of the snapshots, which all of its handles and sinks share.
#[derive(Debug)]
pub(super) struct Directory {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) first_cluster_id: u64,
    /// The snapshots being built. They must not be removed.
    busy: Mutex<BTreeSet<PathBuf>>,
    /// The generation of the newest incoming transfer. Older transfers are aborted.
    receiving: Mutex<u64>,
}

impl Directory {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path, first_cluster_id: u64) -> Self {
        let dir = dir.to_owned();
        Self { disk, dir, first_cluster_id, busy: Mutex::default(), receiving: Mutex::new(0) }
    }

    /// Returns the last entries of all complete snapshots, in ascending order.
    pub(super) fn complete(&self) -> Result<BTreeSet<LogPosition>, DiskError> {
        let names = list_dir_or_empty(&*self.disk, &self.dir)?;
        Ok(names.iter().filter_map(|name| end_of(name)).collect())
    }

    /// Returns the names of all snapshot files.
    pub(super) fn names(&self) -> Result<Vec<Name>, DiskError> {
        let names = list_dir_or_empty(&*self.disk, &self.dir)?;
        Ok(names.iter().filter_map(|name| Name::parse(name)).collect())
    }

    /// Removes the files selected by `is_unused`, except those that are being built.
    pub(super) fn remove(&self, is_unused: impl Fn(&Name) -> bool) -> Result<(), DiskError> {
        let mut is_changed = false;
        for name in self.names()?.into_iter().filter(is_unused) {
            let path = self.dir.join(name.file());
            if !self.busy().contains(&path) {
                match self.disk.remove_slowly(&path) {
                    // The log and its user may both remove a replaced snapshot.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => removed.map_err(|error| DiskError::new("remove", path, 0, error))?,
                }
                is_changed = true;
            }
        }
        if is_changed { self.sync_dir() } else { Ok(()) }
    }

    pub(super) fn sync_dir(&self) -> Result<(), DiskError> {
        sync_dir(&*self.disk, &self.dir)
    }

    pub(super) fn source(&self, path: &Path) -> Result<SnapshotFile, SnapshotError> {
        let source = SnapshotFile::open_on(&*self.disk, path)?;
        if source.first_cluster_id() != self.first_cluster_id {
            return Err(SnapshotError::Foreign {
                file: path.to_owned(),
                found: source.first_cluster_id(),
                expected: self.first_cluster_id,
            });
        }
        Ok(source)
    }

    pub(super) fn header(&self, snapshot: &Snapshot) -> Header {
        Header { first_cluster_id: self.first_cluster_id, snapshot: snapshot.clone() }
    }

    pub(super) fn busy(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.busy.lock()
    }

    pub(super) fn generation(&self) -> MutexGuard<'_, u64> {
        self.receiving.lock()
    }

    pub(super) fn next_generation(&self) -> u64 {
        let mut generation = self.generation();
        *generation += 1;
        *generation
    }
}
