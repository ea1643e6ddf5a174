//! Deferred deletion: a queue of the segments and snapshots that a log no longer needs.
//! They are removed one at a time, oldest first, and the directory is synced after the last segment
//! of a series.
//!
//! A failed removal is only logged, and a crash loses the queue. Both are safe, because the next
//! open of the log removes the files that are left.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::{Mutex, MutexGuard};

use crate::disk::Disk;

/// Files to remove.
pub(super) enum Unused {
    Segment(PathBuf),
    /// The directory with the snapshots of a removed replica.
    Snapshots(PathBuf),
    /// The files that this function removes.
    Other(Box<dyn FnOnce() + Send>),
}

impl fmt::Debug for Unused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment(path) | Self::Snapshots(path) => path.fmt(f),
            Self::Other(_) => f.write_str("other files"),
        }
    }
}

/// The paths to remove, oldest first.
#[derive(Debug)]
pub(super) struct RemovalQueue {
    disk: Arc<dyn Disk>,
    unused: Mutex<VecDeque<Unused>>,
}

impl RemovalQueue {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, unused: Mutex::default() }
    }

    /// Removes one file. Returns whether there was one. Syncs the directory after the last one.
    pub(super) fn remove_one(&self) -> bool {
        let Some(unused) = self.unused().pop_front() else { return false };
        let path = match unused {
            Unused::Segment(path) => path,
            Unused::Snapshots(dir) => {
                remove_snapshots(&*self.disk, &dir);
                return true;
            }
            Unused::Other(remove) => {
                remove();
                return true;
            }
        };
        let is_last = !matches!(self.unused().front(), Some(Unused::Segment(_)));
        let removed = self.disk.remove(&path).and_then(|()| match path.parent() {
            Some(dir) if is_last => self.disk.sync_dir(dir),
            Some(_) | None => Ok(()),
        });
        if let Err(error) = removed {
            tracing::warn!(file = %path.display(), %error, "cannot remove an old segment");
        }
        true
    }

    pub(super) fn unused(&self) -> MutexGuard<'_, VecDeque<Unused>> {
        self.unused.lock()
    }
}

/// Deletes the snapshot directory of a replica. A failure is only logged, and nothing is synced,
/// because the next open deletes the rest.
pub(crate) fn remove_snapshots(disk: &dyn Disk, dir: &Path) {
    let removed = disk.list(dir).and_then(|names| {
        for name in names {
            match disk.remove(&dir.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        disk.remove_dir(dir)
    });
    if let Err(error) = removed
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(dir = %dir.display(), %error, "cannot remove old snapshots");
    }
}
