//! The snapshots of the replicas. Each replica has the directory `groups/{group}-{member}`, both as
//! 16 hexadecimal digits, with the files of `snapshots.rs`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{
    GroupId, LogPosition, NodeId, ReplicaId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, SnapshotStoreError,
};

use super::files::GroupFiles;
use crate::disk::{Disk, list_or_empty};
use crate::error::DiskError;
use crate::segment::hex_number;
use crate::snapshots::Snapshots;

pub(super) const PARENT_NAME: &str = "groups";

/// The snapshots of one replica.
pub(super) struct GroupSnapshots {
    pub(super) files: GroupFiles,
    pub(super) replica: ReplicaId,
}

impl GroupSnapshots {
    /// Creates the directory, unless the replica was removed.
    fn writable(&self) -> Result<Snapshots, SnapshotStoreError> {
        let ReplicaId { group, member } = self.replica;
        if self.files.index().is_removed(self.replica) {
            return Err(
                format!("member {member} of group {group} was removed from this host").into()
            );
        }
        self.files.create_dir(self.replica)?;
        let snapshots = self.files.snapshots_of(self.replica);
        let mut open = self.files.open_snapshots();
        let shared = open.entry(self.replica).or_default();
        // All writers of one directory must know of each other.
        let snapshots = shared.upgrade().unwrap_or(snapshots);
        *shared = snapshots.downgrade();
        Ok(snapshots)
    }
}

impl SnapshotStore for GroupSnapshots {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        self.files.snapshots_of(self.replica).newest()
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        self.writable()?.build(snapshot)
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        self.writable()?.receive(offer)
    }

    fn receive_stream(
        &self,
        snapshot: &Snapshot,
    ) -> Option<Result<Box<dyn SnapshotSink>, SnapshotStoreError>> {
        Some(self.build(snapshot))
    }

    fn retain(&self, last: LogPosition) -> Result<(), SnapshotStoreError> {
        let retained = self.files.snapshots_of(self.replica).retain(last);
        // The log may be deleting the same files.
        if self.files.index().is_removed(self.replica) { Ok(()) } else { retained }
    }
}

impl GroupFiles {
    /// Creates the directory of a replica, and makes it durable with its files. Another thread or a
    /// killed process may have created them without a sync.
    pub(super) fn create_dir(&self, replica: ReplicaId) -> Result<(), DiskError> {
        let (disk, dir) = (&self.0.disk, dir_of(&self.0.dir, replica));
        disk.create_dir(&dir).map_err(|error| DiskError::new("create", &dir, 0, error))?;
        for dir in dir.ancestors().take_while(|it| it.starts_with(&self.0.dir)) {
            disk.sync_dir(dir).map_err(|error| DiskError::new("sync", dir, 0, error))?;
        }
        Ok(())
    }

    /// Returns the replicas that have a directory, in ascending order.
    pub(super) fn with_snapshots(&self) -> Result<Vec<ReplicaId>, DiskError> {
        list(&**self.0.disk, &self.0.dir)
    }

    /// Returns the snapshots of a replica or of the root, without creating their directory.
    pub(super) fn snapshots_of(&self, replica: ReplicaId) -> Snapshots {
        let open = self.open_snapshots().get(&replica).and_then(|it| it.upgrade());
        open.unwrap_or_else(|| {
            let dir = dir_of(&self.0.dir, replica);
            Snapshots::new(Arc::clone(&self.0.disk), &dir, self.identity().cluster_id)
        })
    }
}

/// Returns the directory for the snapshots of a replica of the log in `dir`.
pub(super) fn dir_of(dir: &Path, replica: ReplicaId) -> PathBuf {
    if replica.group == GroupId::ROOT {
        return dir.to_owned();
    }
    dir.join(PARENT_NAME).join(format!("{:016x}-{:016x}", replica.group.0, replica.member.get()))
}

/// Returns the replicas that have a directory, in ascending order.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<ReplicaId>, DiskError> {
    let parent = dir.join(PARENT_NAME);
    let names = match list_or_empty(disk, &parent) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Vec::new(),
        names => names.map_err(|error| DiskError::new("list", parent, 0, error))?,
    };
    let parse = |name: &String| {
        let (group, member) = name.split_once('-')?;
        let group = Some(GroupId(hex_number(group)?)).filter(|group| *group != GroupId::ROOT)?;
        Some(ReplicaId { group, member: NodeId::new(hex_number(member)?)? })
    };
    let mut replicas: Vec<_> = names.iter().filter_map(parse).collect();
    replicas.sort_unstable();
    Ok(replicas)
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
