//! The snapshot directories of a *shared log*, which holds all groups of a host. Each replica has
//! the directory `groups/{group}-{member}`, both as 16 hexadecimal digits, with the files of
//! `snapshots.rs`. The *root*, the group of all hosts, uses the directory of the log itself.
//!
//! Reading creates no directory. Before a write, the directory is created and synced, with its
//! parents. All writers of one directory share one `Directory`, so that they exclude each other.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use kontiki_core::{GroupId, NodeId, ReplicaId};
use parking_lot::{Mutex, MutexGuard};

use crate::disk::{Disk, DiskError, list_or_empty, sync_dir};
use crate::files::segment::hex_number;
use crate::snapshots::Snapshots;
use crate::snapshots::directory::Directory;

pub(crate) const PARENT_NAME: &str = "groups";

/// The snapshot directories of all replicas of a log, including the root.
#[derive(Debug)]
pub(crate) struct SnapshotDirs {
    disk: Arc<dyn Disk>,
    /// The directory of the log.
    dir: PathBuf,
    first_cluster_id: u64,
    /// The directories that are in use. Each is valid while a handle or a sink of it exists.
    open: Mutex<BTreeMap<ReplicaId, Weak<Directory>>>,
}

impl SnapshotDirs {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, first_cluster_id: u64) -> Self {
        Self { disk, dir: dir.to_owned(), first_cluster_id, open: Mutex::default() }
    }

    /// Creates the directory of a replica, and makes it durable with its files. Another thread or a
    /// killed process may have created them without a sync.
    pub(crate) fn create(&self, replica: ReplicaId) -> Result<(), DiskError> {
        let dir = dir_of(&self.dir, replica);
        self.disk.create_dir(&dir).map_err(|error| DiskError::new("create", &dir, 0, error))?;
        let mut dirs = dir.ancestors().take_while(|parent| parent.starts_with(&self.dir));
        dirs.try_for_each(|dir| sync_dir(&*self.disk, dir))
    }

    /// Returns the replicas that have a directory, in ascending order.
    pub(crate) fn replicas(&self) -> Result<Vec<ReplicaId>, DiskError> {
        list(&*self.disk, &self.dir)
    }

    /// Returns the snapshots of a replica or of the root, without creating their directory.
    pub(crate) fn of(&self, replica: ReplicaId) -> Snapshots {
        let open = self.open().get(&replica).and_then(Weak::upgrade);
        open.map(|directory| Snapshots { directory }).unwrap_or_else(|| {
            let dir = dir_of(&self.dir, replica);
            Snapshots::new(Arc::clone(&self.disk), &dir, self.first_cluster_id)
        })
    }

    /// Creates the directory of a replica, and returns its snapshots for writing.
    pub(crate) fn writable(&self, replica: ReplicaId) -> Result<Snapshots, DiskError> {
        self.create(replica)?;
        let snapshots = self.of(replica);
        let mut open = self.open();
        let known = open.entry(replica).or_default();
        // All writers of one directory must know of each other.
        let directory = known.upgrade().unwrap_or(snapshots.directory);
        *known = Arc::downgrade(&directory);
        Ok(Snapshots { directory })
    }

    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes(&self.dir)
    }

    /// Forgets a removed replica, and returns the directory to delete.
    pub(crate) fn close(&self, replica: ReplicaId) -> PathBuf {
        self.open().remove(&replica);
        dir_of(&self.dir, replica)
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, Weak<Directory>>> {
        self.open.lock()
    }
}

/// Returns the directory for the snapshots of a replica of the log in `dir`.
pub(crate) fn dir_of(dir: &Path, replica: ReplicaId) -> PathBuf {
    if replica.group == GroupId::ROOT {
        return dir.to_owned();
    }
    dir.join(PARENT_NAME).join(format!("{:016x}-{:016x}", replica.group.0, replica.member.get()))
}

/// Returns the replicas that have a directory, in ascending order.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<ReplicaId>, DiskError> {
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
