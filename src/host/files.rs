//! The state files of a host's replicas, and their crash-safe deletion. Besides snapshots, these
//! are the database of the tables, and a directory `machines/{group}-{member}` for each state
//! machine of the application.
//!
//! The files of a removed replica are deleted only after the *tombstone* of their replica, the
//! record of its removal in the log, is durable. The directory is deleted last, so that a start
//! finds every deletion that was interrupted.
//!
//! The one deletion without a tombstone is a rebuild: an operator creates the file `REBUILD` in the
//! directory of a state machine, and the next start discards that directory if the group has
//! another voter.

mod earlier_groups;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use kontiki_core::{GroupId, NodeId, ReplicaId, SavedReplica};
use kontiki_driver::protocol::Database;
use kontiki_storage::internal::list_or_empty;
use kontiki_storage::{Access, Disk, GroupFiles};
use parking_lot::Mutex;

use crate::aborts::Aborts;

/// The name prefix of backups that wait in the data directory to be sent to an operator.
pub(super) const OUTGOING: &str = "outgoing-backup-";
const MACHINES: &str = "machines";
/// The marker file that an operator creates in the directory of a state machine, to discard its
/// state.
pub(super) const REBUILD: &str = "REBUILD";

/// The function with which the application deletes its other data of a group.
#[derive(Clone, Default)]
pub(crate) struct OnRemoved(pub(crate) Option<Arc<Delete>>);

type Delete = dyn Fn(GroupId) -> io::Result<()> + Send + Sync;

/// All files of a host's groups.
pub(super) struct Files {
    pub(super) log: GroupFiles,
    pub(super) states: StateFiles,
}

/// The reason why the files of a state cannot be created or deleted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("cannot {verb} {}: {error}", path.display())]
    Disk { verb: &'static str, path: PathBuf, error: io::Error },
    #[error("on_replica_removed has failed: {0}")]
    OnRemoved(io::Error),
    #[error("{0}")]
    Database(String),
}

pub(crate) struct StateFiles {
    disk: Arc<dyn Disk>,
    pub(super) data_dir: PathBuf,
    pub(super) database: Arc<Database>,
    pub(super) aborts: Aborts,
    on_removed: OnRemoved,
    /// The replicas that have a directory.
    machines: Mutex<BTreeSet<ReplicaId>>,
}

impl StateFiles {
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        data_dir: &Path,
        database: Arc<Database>,
        aborts: Aborts,
        on_removed: OnRemoved,
    ) -> Result<Self, FileError> {
        let names = list_or_empty(&*disk, data_dir).map_err(failed("list", data_dir))?;
        for left in names.iter().filter(|it| it.starts_with(OUTGOING)).map(|it| data_dir.join(it)) {
            disk.remove(&left).map_err(failed("remove", &left))?;
        }
        let parent = data_dir.join(MACHINES);
        let names = list_or_empty(&*disk, &parent).map_err(failed("list", &parent))?;
        let machines = Mutex::new(names.iter().filter_map(|name| replica_of(name)).collect());
        Ok(Self { disk, data_dir: data_dir.to_owned(), database, aborts, on_removed, machines })
    }

    /// Lets a replica continue from a snapshot that it had received into the database before it
    /// stopped.
    pub(crate) fn resume(&self, replica: &SavedReplica) {
        // Ignore the error: the database file records it, and stops the host.
        let _ = self.database.resume(replica.id, replica.saved.snapshot.index);
    }

    /// Returns whether only a snapshot can have the state from which a replica's log continues.
    pub(crate) fn needs_snapshot(&self, replica: &SavedReplica) -> bool {
        self.database.saved_index(replica.id) < replica.saved.log.base().index
            && !self.machines.lock().contains(&replica.id)
    }

    /// Deletes the files of a state machine if the operator has asked for that, and another voter exists.
    pub(crate) fn begin_rebuild(&self, SavedReplica { id, saved, .. }: &SavedReplica) -> bool {
        let is_requested = self.machines.lock().contains(id)
            && saved
                .memberships
                .last()
                .is_some_and(|(_, it)| it.voters().any(|it| it != id.member))
            && self.disk.open(&self.dir_of(*id).join(REBUILD), Access::Read).is_ok();
        let log = |error: &FileError| tracing::error!(group = %id.group, %error, "cannot rebuild a replica");
        is_requested && self.delete_machine(*id).inspect_err(log).is_ok()
    }

    /// Creates the directory of a state machine, after the data of its predecessors is gone.
    pub(super) fn create_dir(&self, id: ReplicaId) -> Result<PathBuf, FileError> {
        let earlier = self.machines_up_to(id).into_iter().filter(|it| *it != id);
        { earlier }.try_for_each(|it| self.delete_machine(it))?;
        let dir = self.dir_of(id);
        self.disk.create_dir(&dir).map_err(failed("create", &dir))?;
        self.machines.lock().insert(id);
        Ok(dir)
    }

    /// Returns whether a replica or one of its predecessors has files.
    pub(super) fn exist(&self, id: ReplicaId) -> bool {
        !self.machines_up_to(id).is_empty() || self.tables_up_to(id).next().is_some()
    }

    /// Deletes the files of a removed replica and of its predecessors.
    pub(super) fn delete(&self, id: ReplicaId) -> Result<(), FileError> {
        self.tables_up_to(id)
            .try_for_each(|it| self.database.remove(it))
            .map_err(FileError::Database)?;
        self.machines_up_to(id).into_iter().try_for_each(|it| self.delete_machine(it))
    }

    fn tables_up_to(&self, id: ReplicaId) -> impl Iterator<Item = ReplicaId> {
        self.database.replicas_of(id.group).into_iter().filter(move |it| *it <= id)
    }

    fn machines_up_to(&self, id: ReplicaId) -> Vec<ReplicaId> {
        self.machines
            .lock()
            .range(..=id)
            .rev()
            .take_while(|it| it.group == id.group)
            .copied()
            .collect()
    }

    fn delete_machine(&self, id: ReplicaId) -> Result<(), FileError> {
        if let Some(delete) = &self.on_removed.0 {
            delete(id.group).map_err(FileError::OnRemoved)?;
        }
        let dir = self.dir_of(id);
        // Sync the removal. If the directory reappeared after a crash, `on_removed` would delete
        // the data of a successor.
        let removed =
            self.remove_tree(&dir).and_then(|()| self.disk.sync_dir(&self.data_dir.join(MACHINES)));
        removed.map_err(failed("remove", &dir))?;
        self.machines.lock().remove(&id);
        Ok(())
    }

    /// Removes a file, a link, or a directory with its contents.
    fn remove_tree(&self, path: &Path) -> io::Result<()> {
        if self.disk.remove(path).is_ok() {
            return Ok(());
        }
        let names = list_or_empty(&*self.disk, path)?;
        names.iter().try_for_each(|name| self.remove_tree(&path.join(name)))?;
        match self.disk.remove_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn dir_of(&self, id: ReplicaId) -> PathBuf {
        self.data_dir.join(MACHINES).join(format!("{:016x}-{:016x}", id.group.0, id.member.get()))
    }
}

fn replica_of(name: &str) -> Option<ReplicaId> {
    let number = |digits: &str| u64::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 16);
    let (group, member) = name.split_once('-')?;
    Some(ReplicaId { group: GroupId(number(group)?), member: NodeId::new(number(member)?)? })
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |error| FileError::Disk { verb, path: path.to_owned(), error }
}

impl fmt::Debug for OnRemoved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OnRemoved").field(&self.0.is_some()).finish()
    }
}
