//! The snapshot files of a log, in the directory of the log. The newest snapshot mark in the log
//! names the current one.
//!
//! ```text
//!   00000000000003e8-0000000000000002.snap        up to index 1000, term 2 (hexadecimal)
//!   00000000000007d0-0000000000000002.snap.tmp    being built
//!   00000000000007d0-0000000000000002-5eed.part   being received in transfer 0x5eed
//!
//!   0              header.length                              file.length - 24
//!   +--------------+---------+---------+- -+------------------+---------+
//!   | header       | block   | block   |   | a shorter block  | trailer |
//!   +--------------+---------+---------+- -+------------------+---------+
//!                  |  65536 bytes each     | if any bytes are left
//!
//!   header                                      block
//!    0  preamble, magic "KONTSNAP"               0  check     u32  CRC-32C of the bytes from 4 on,
//!   16  length of the header         u32                           xor the block number,
//!   20  length of the members        u32                           xor the check of the header
//!   24  first cluster id             u64         4  length    u32  of the data: at most 65528
//!   32  last: index                  u64         8  data
//!   40  last: term                   u64
//!   48  members' index               u64        trailer
//!   56  the members                              0  magic "KONTSEND"
//!       zeros up to a multiple of 512, and       8  length of all data        u64
//!       in the last four bytes a CRC-32C        16  CRC-32C of all data       u32
//!       of all preceding bytes                  20  CRC-32C of bytes 0..20    u32
//! ```
//!
//! A snapshot is written to a temporary file, synced, and renamed, and then its directory is
//! synced. A file with a `.snap` name is therefore complete. Readers verify each block before they
//! return any of its data. Neither readers nor writers hold more than one block in memory.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use kontiki_core::{
    LogPosition, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
};

use crate::disk::{Disk, list_or_empty};
use crate::error::{Damage, DiskError, SnapshotError};

pub(crate) mod format;
mod sink;
mod source;

pub use source::SnapshotFile;

use format::{Header, Name};
use sink::Sink;

/// Returns the last entry of the snapshot with this file name, or `None` if it is not the name of a
/// complete snapshot.
pub(crate) fn end_of(name: &str) -> Option<LogPosition> {
    match Name::parse(name)? {
        Name::Whole(last) => Some(last),
        Name::Building(_) | Name::Receiving(..) => None,
    }
}

/// The error type of the snapshot traits in `kontiki-core`.
type StoreError = Box<dyn Error + Send + Sync>;

/// The snapshots of a log. Cheap to clone, and usable from any thread while the log is written.
#[derive(Clone, Debug)]
pub struct Snapshots {
    place: Arc<Directory>,
}

/// The directory of the snapshots, with the state shared by all clones of [`Snapshots`].
#[derive(Debug)]
struct Directory {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    first_cluster_id: u64,
    /// The snapshots being built. They must not be removed.
    busy: Mutex<BTreeSet<PathBuf>>,
    /// The number of the newest incoming transfer. Older transfers are aborted.
    receiving: Mutex<u64>,
}

/// A reference to [`Snapshots`] that is valid while they or one of their sinks exist.
#[derive(Debug, Default)]
pub(crate) struct WeakSnapshots(Weak<Directory>);

impl WeakSnapshots {
    pub(crate) fn upgrade(&self) -> Option<Snapshots> {
        self.0.upgrade().map(|place| Snapshots { place })
    }
}

impl Snapshots {
    pub(crate) fn downgrade(&self) -> WeakSnapshots {
        WeakSnapshots(Arc::downgrade(&self.place))
    }

    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, first_cluster_id: u64) -> Self {
        let (busy, receiving) = (Mutex::default(), Mutex::new(0));
        let place = Directory { disk, dir: dir.to_owned(), first_cluster_id, busy, receiving };
        Self { place: Arc::new(place) }
    }

    /// Opens the snapshot whose last entry is `last`. Verifies its header and trailer, but not its
    /// blocks.
    ///
    /// # Errors
    /// Returns an error if the snapshot does not exist, is damaged, belongs to another cluster, or
    /// has a newer format.
    pub fn at(&self, last: LogPosition) -> Result<SnapshotFile, SnapshotError> {
        let source = self.place.source(&self.place.dir.join(Name::Whole(last).file()))?;
        if source.snapshot().last != last {
            let (file, reason) =
                (source.path().to_owned(), "the file name does not match the header".to_owned());
            return Err(Damage { file, offset: 0, reason, intact: LogPosition::ZERO }.into());
        }
        Ok(source)
    }

    /// Returns the newest valid snapshot whose last entry is `least` or later.
    pub(crate) fn newest_from(
        &self,
        least: LogPosition,
    ) -> Result<Option<SnapshotFile>, DiskError> {
        for last in
            self.place.complete()?.into_iter().rev().filter(|last| last.index >= least.index)
        {
            match self.at(last) {
                Ok(source) => return Ok(Some(source)),
                Err(SnapshotError::Disk(error)) => return Err(error),
                Err(error) => tracing::warn!(%error, "ignored an unusable snapshot"),
            }
        }
        Ok(None)
    }

    /// Verifies all data of the snapshot whose last entry is `last`.
    ///
    /// # Errors
    /// See [`at`](Self::at). Also returns an error if a block is damaged.
    pub fn verify(&self, last: LogPosition) -> Result<(), SnapshotError> {
        self.at(last)?.verify()
    }

    /// Renames a damaged snapshot to `*.damaged`, so that it is no longer used. If the log needs
    /// it, the next [`Wal::open`](crate::Wal::open) repairs the log.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the snapshot does not exist.
    pub fn set_aside(&self, last: LogPosition) -> Result<(), SnapshotError> {
        let Directory { disk, dir, .. } = &*self.place;
        let source = dir.join(Name::Whole(last).file());
        let target = dir.join(format!("{}.damaged", Name::Whole(last).file()));
        disk.rename(&source, &target).map_err(|e| DiskError::new("rename", &source, 0, e))?;
        disk.sync_dir(dir).map_err(|error| DiskError::new("sync", dir, 0, error))?;
        Ok(())
    }

    /// Returns the newest snapshot.
    pub(crate) fn newest_complete(&self) -> Result<Option<SnapshotFile>, SnapshotError> {
        self.place.complete()?.into_iter().next_back().map(|last| self.at(last)).transpose()
    }

    /// Renames all damaged snapshots, and those of other clusters, to `*.damaged`.
    pub(crate) fn set_unusable_aside(&self) -> Result<(), DiskError> {
        for last in self.place.complete()? {
            match self.at(last) {
                Err(error @ (SnapshotError::Damaged(_) | SnapshotError::Foreign { .. })) => {
                    tracing::warn!(%error, "set aside an unusable snapshot");
                    if let Err(SnapshotError::Disk(error)) = self.set_aside(last) {
                        return Err(error);
                    }
                }
                Err(SnapshotError::Disk(error)) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Removes all snapshots except the one marked at `last`, and all unfinished ones except
    /// incoming snapshots that are newer.
    pub(crate) fn keep_only(&self, last: LogPosition) -> Result<(), DiskError> {
        self.place.remove(|name| match name {
            Name::Whole(other) => *other != last,
            Name::Building(_) => true,
            Name::Receiving(other, _) => other.index <= last.index,
        })
    }
}

impl SnapshotStore for Snapshots {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, StoreError> {
        let newest = self.newest_complete()?;
        Ok(newest.map(|source| Arc::new(source) as Arc<dyn SnapshotSource>))
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, StoreError> {
        let path = self.place.dir.join(Name::Building(snapshot.last).file());
        if !self.place.busy().insert(path.clone()) {
            return Err(SnapshotError::Busy { file: path }.into());
        }
        Ok(Box::new(Sink::building(Arc::clone(&self.place), path, snapshot)?))
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, StoreError> {
        let turn = self.place.next_turn();
        let name = Name::Receiving(offer.snapshot.last, offer.transfer);
        self.place.remove(|other| matches!(other, Name::Receiving(..)) && *other != name)?;
        let path = self.place.dir.join(name.file());
        Ok(Box::new(Sink::receiving(Arc::clone(&self.place), path, offer, turn)?))
    }

    fn receive_stream(
        &self,
        snapshot: &Snapshot,
    ) -> Option<Result<Box<dyn SnapshotSink>, StoreError>> {
        Some(self.build(snapshot))
    }

    fn retain(&self, last: LogPosition) -> Result<(), StoreError> {
        Ok(self.place.remove(|name| match name {
            Name::Whole(other) => other.index < last.index,
            Name::Building(_) => true,
            Name::Receiving(other, _) => other.index <= last.index,
        })?)
    }
}

impl Directory {
    /// Returns the last entries of all complete snapshots, in ascending order.
    fn complete(&self) -> Result<BTreeSet<LogPosition>, DiskError> {
        let complete = |name| match name {
            Name::Whole(last) => Some(last),
            Name::Building(_) | Name::Receiving(..) => None,
        };
        Ok(self.names()?.into_iter().filter_map(complete).collect())
    }

    fn names(&self) -> Result<Vec<Name>, DiskError> {
        let names = list_or_empty(&*self.disk, &self.dir)
            .map_err(|error| DiskError::new("list", &self.dir, 0, error))?;
        Ok(names.iter().filter_map(|name| Name::parse(name)).collect())
    }

    /// Removes the files selected by `is_unused`, except those that are being built.
    fn remove(&self, is_unused: impl Fn(&Name) -> bool) -> Result<(), DiskError> {
        let mut is_changed = false;
        for name in self.names()?.iter().filter(|name| is_unused(name)) {
            let path = self.dir.join(name.file());
            if !self.busy().contains(&path) {
                self.disk
                    .remove_slowly(&path)
                    .map_err(|error| DiskError::new("remove", path, 0, error))?;
                is_changed = true;
            }
        }
        if is_changed { self.sync_dir() } else { Ok(()) }
    }

    fn sync_dir(&self) -> Result<(), DiskError> {
        self.disk.sync_dir(&self.dir).map_err(|error| DiskError::new("sync", &self.dir, 0, error))
    }

    fn source(&self, path: &Path) -> Result<SnapshotFile, SnapshotError> {
        let source = SnapshotFile::open_on(&*self.disk, path)?;
        if source.header().first_cluster_id != self.first_cluster_id {
            return Err(SnapshotError::Foreign {
                file: path.to_owned(),
                found: source.header().first_cluster_id,
                expected: self.first_cluster_id,
            });
        }
        Ok(source)
    }

    fn header(&self, snapshot: &Snapshot) -> Header {
        Header { first_cluster_id: self.first_cluster_id, snapshot: snapshot.clone() }
    }

    fn busy(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.busy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn turn(&self) -> MutexGuard<'_, u64> {
        self.receiving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_turn(&self) -> u64 {
        let mut turn = self.turn();
        *turn += 1;
        *turn
    }
}
