//! The snapshot store (Raft §7): checksummed snapshot files in the directory of the log.
//!
//! A *snapshot mark* is a record in the log with the position of a snapshot, and the newest mark
//! names the current snapshot. A snapshot that is damaged or belongs to another cluster is
//! *quarantined*: renamed, so that it is no longer used. So is a snapshot that a log under repair
//! may need again.
//!
//! ```text
//!   00000000000003e8-0000000000000002.snap           up to index 1000, term 2 (hexadecimal)
//!   0000000000000064-0000000000000001.past           replaced, and kept for a replay
//!   0000000000000064-0000000000000001.snap.damaged   quarantined
//!   00000000000007d0-0000000000000002.snap.tmp       being built
//!   00000000000007d0-0000000000000002-5eed.part      being received in transfer 0x5eed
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

mod directory;
pub(crate) mod format;
pub(crate) mod groups;
mod past;
mod sink;
mod source;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{
    Index, LogPosition, Snapshot, SnapshotMark, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, SnapshotStoreError,
};

use crate::disk::{Disk, DiskError};
use crate::error::{Damage, SnapshotError};
use directory::Directory;
use format::Name;
use sink::Sink;

pub use source::SnapshotFile;

/// The snapshots of a log. Cheap to clone, and usable from any thread while the log is written.
#[derive(Clone, Debug)]
pub struct Snapshots {
    directory: Arc<Directory>,
}

impl Snapshots {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, first_cluster_id: u64) -> Self {
        Self { directory: Arc::new(Directory::new(disk, dir, first_cluster_id)) }
    }

    /// Returns the cluster id with which the log was created.
    pub(crate) fn first_cluster_id(&self) -> u64 {
        self.directory.first_cluster_id
    }

    /// Opens the snapshot whose last entry is `last`. Verifies its header and trailer, but not its
    /// blocks.
    ///
    /// # Errors
    /// Returns an error if the snapshot does not exist, is damaged, belongs to another cluster, or
    /// has a newer format.
    pub fn at(&self, last: LogPosition) -> Result<SnapshotFile, SnapshotError> {
        self.open(&self.directory.dir.join(Name::Complete(last).file()), last)
    }

    fn open(&self, path: &Path, last: LogPosition) -> Result<SnapshotFile, SnapshotError> {
        let source = self.directory.source(path)?;
        if source.snapshot().last != last {
            let reason = "the file name does not match the header";
            return Err(Damage::new(source.path(), 0, reason).into());
        }
        Ok(source)
    }

    /// Returns the newest valid snapshot whose last entry is `least` or later.
    pub(crate) fn newest_from(
        &self,
        least: LogPosition,
    ) -> Result<Option<SnapshotFile>, DiskError> {
        for last in
            self.directory.complete()?.into_iter().rev().filter(|last| last.index >= least.index)
        {
            match self.verified(last) {
                Ok(source) => return Ok(Some(source)),
                Err(SnapshotError::Disk(error)) => return Err(error),
                Err(SnapshotError::Damaged(damage)) => {
                    tracing::warn!(%damage, "ignored a damaged snapshot");
                }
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
        self.verified(last).map(drop)
    }

    fn verified(&self, last: LogPosition) -> Result<SnapshotFile, SnapshotError> {
        let file = self.at(last)?;
        file.verify()?;
        Ok(file)
    }

    /// Renames a damaged snapshot to `*.damaged`, so that it is no longer used. If the log needs
    /// it, the next [`Wal::open`](crate::Wal::open) repairs the log.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the snapshot does not exist.
    #[doc(alias = "quarantine")]
    pub fn set_aside(&self, last: LogPosition) -> Result<(), SnapshotError> {
        let [usable, aside] = self.paths(last);
        Ok(self.rename(&usable, &aside)?)
    }

    /// Quarantines the snapshots after `last` instead of removing them. A log that is being
    /// repaired may need one of them again.
    pub(crate) fn quarantine_after(&self, last: LogPosition) -> Result<(), DiskError> {
        let later = self.directory.complete()?.into_iter().filter(|other| other.index > last.index);
        later
            .map(|other| self.paths(other))
            .try_for_each(|[usable, aside]| self.rename(&usable, &aside))
    }

    /// Undoes [`set_aside`](Self::set_aside) if all of the snapshot is intact.
    pub(crate) fn unquarantine(&self, last: LogPosition) -> Result<(), SnapshotError> {
        let [usable, aside] = self.paths(last);
        self.open(&aside, last)?.verify()?;
        Ok(self.rename(&aside, &usable)?)
    }

    /// Returns the path of a snapshot, and its path in quarantine.
    fn paths(&self, last: LogPosition) -> [PathBuf; 2] {
        ["", ".damaged"].map(|suffix| self.directory.dir.join(Name::Complete(last).file() + suffix))
    }

    fn rename(&self, source: &Path, target: &Path) -> Result<(), DiskError> {
        let renamed = self.directory.disk.rename(source, target);
        renamed.map_err(|error| DiskError::new("rename", source, 0, error))?;
        self.directory.sync_dir()
    }

    /// Returns the newest snapshot.
    pub(crate) fn newest_complete(&self) -> Result<Option<SnapshotFile>, SnapshotError> {
        self.directory.complete()?.into_iter().next_back().map(|last| self.at(last)).transpose()
    }

    /// Renames all damaged snapshots, and those of other clusters, to `*.damaged`.
    pub(crate) fn quarantine_unusable(&self) -> Result<(), DiskError> {
        for last in self.directory.complete()? {
            match self.verify(last) {
                Err(
                    SnapshotError::Damaged(Damage { file, .. })
                    | SnapshotError::Foreign { file, .. },
                ) => {
                    tracing::warn!(file = %file.display(), "set aside a damaged or foreign snapshot");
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

    /// Removes the snapshots that a durable mark has replaced. A durable state needs no file for its mark,
    /// and peers then get an older file from which the log continues.
    pub(crate) fn remove_replaced(&self, mark: &SnapshotMark) {
        let last = mark.snapshot.last;
        let oldest_kept = if self.at(last).is_ok() { last } else { mark.base };
        if let Err(error) = self.retain(oldest_kept) {
            tracing::warn!(%error, "cannot remove old snapshots");
        }
    }

    /// Removes all snapshots except the one marked at `last`, and all unfinished ones except
    /// incoming snapshots that are newer. Earlier snapshots from the log's `base` on stay as
    /// `*.past` files, if the marked file exists.
    pub(crate) fn keep_only(&self, last: LogPosition, base: Index) -> Result<(), DiskError> {
        let past = self.resume_past(last, base)?;
        self.directory.remove(|name| match name {
            Name::Past(other) => !past.contains(other),
            Name::Complete(other) => *other != last,
            Name::Building(_) => true,
            Name::Receiving(other, _) => other.index <= last.index,
        })
    }
}

/// Opens the snapshots of a log that is stored elsewhere, and whose newest mark is at `marked`.
/// Creates the directory if it is missing. Later snapshots are quarantined, because the log may end
/// before them.
///
/// # Errors
/// Returns an error if the disk fails.
pub fn open_snapshots(
    disk: Arc<dyn Disk>,
    dir: &Path,
    cluster_id: u64,
    marked: LogPosition,
) -> Result<Snapshots, DiskError> {
    disk.create_dir(dir).map_err(|error| DiskError::new("create", dir, 0, error))?;
    let snapshots = Snapshots::new(disk, dir, cluster_id);
    snapshots.quarantine_after(marked)?;
    Ok(snapshots)
}

impl SnapshotStore for Snapshots {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        let newest = self.newest_complete()?;
        Ok(newest.map(|source| Arc::new(source) as Arc<dyn SnapshotSource>))
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        let path = self.directory.dir.join(Name::Building(snapshot.last).file());
        if !self.directory.busy().insert(path.clone()) {
            return Err(SnapshotError::Busy { file: path }.into());
        }
        Ok(Box::new(Sink::building(Arc::clone(&self.directory), path, snapshot)?))
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        let generation = self.directory.next_generation();
        let name = Name::Receiving(offer.snapshot.last, offer.transfer);
        self.directory.remove(|other| matches!(other, Name::Receiving(..)) && *other != name)?;
        let path = self.directory.dir.join(name.file());
        Ok(Box::new(Sink::receiving(Arc::clone(&self.directory), path, offer, generation)?))
    }

    fn receive_stream(
        &self,
        snapshot: &Snapshot,
    ) -> Option<Result<Box<dyn SnapshotSink>, SnapshotStoreError>> {
        Some(self.build(snapshot))
    }

    fn retain(&self, last: LogPosition) -> Result<(), SnapshotStoreError> {
        self.retain_with_past(last, &[])
    }

    fn retain_with_past(
        &self,
        last: LogPosition,
        from: &[Index],
    ) -> Result<(), SnapshotStoreError> {
        let past = self.keep_past(last, from)?;
        Ok(self.directory.remove(|name| match name {
            Name::Past(other) => other.index < last.index && !past.contains(other),
            Name::Complete(other) => other.index < last.index,
            Name::Building(_) => true,
            Name::Receiving(other, _) => other.index <= last.index,
        })?)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.directory.disk.free_bytes(&self.directory.dir)
    }
}
