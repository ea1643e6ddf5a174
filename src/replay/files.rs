//! Offline, read-only access to the logs, snapshots and checkpoints in a data directory or a
//! backup, for a replay and for the command line.
//!
//! The saved state of a group is a snapshot, or a checkpoint of its on-disk tables; the one with
//! the higher index is the newest. A log *continues* a state if it has the state's index. For a
//! snapshot, the term must match too, because one that was received but never installed may
//! contradict the log.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use kontiki_core::{GroupId, Index, LogPosition, ReplicaId, SnapshotSource};
use kontiki_driver::protocol::{Database, SourceReader};
use kontiki_platform::Platform;
use kontiki_storage::Disk;
use kontiki_storage::internal::{Retained, RetainedGroups};

use super::ReplayError;
use crate::database::{FILE_NAME, read_database};

/// A data directory or a backup that is open for reading.
pub struct Files {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    groups: RetainedGroups,
    tables: OnceLock<Result<Option<Arc<Database>>, String>>,
}

type StateReader = Box<dyn Read>;

/// A saved state: a snapshot, or a checkpoint of tables.
#[derive(Clone)]
pub(super) enum Saved {
    Snapshot(Arc<dyn SnapshotSource>),
    Tables(Arc<Database>, ReplicaId),
}

impl Files {
    /// Opens a data directory or a backup.
    ///
    /// # Errors
    /// The path names neither of them, or it is damaged.
    pub fn open(path: &Path) -> Result<Self, ReplayError> {
        let disk = Platform::current().log_options().disk;
        let groups = Retained::open(&disk, path).map_err(ReplayError::unreadable)?;
        Ok(Self { path: path.to_owned(), disk, groups, tables: OnceLock::new() })
    }

    /// Returns the ids of the groups, in ascending order.
    pub fn groups(&self) -> Vec<GroupId> {
        self.groups.keys().copied().collect()
    }

    /// Returns whether the files have other groups than the root.
    pub fn is_of_host(&self) -> bool {
        self.groups.len() > 1
    }

    /// Returns the log of a group.
    ///
    /// # Errors
    /// The files have no replica of that group.
    pub fn group(&self, group: GroupId) -> Result<&Retained, ReplayError> {
        self.groups.get(&group).ok_or_else(|| {
            ReplayError::Unreadable(format!(
                "{} has no group {group}; correct the id, or read a host that has the group",
                self.path.display()
            ))
        })
    }

    /// Returns the newest saved state of a group as a snapshot, with its index.
    ///
    /// # Errors
    /// Fails if the state is damaged, or cannot be read.
    pub fn newest_state(
        &self,
        group: GroupId,
    ) -> Result<Option<(Index, StateReader)>, ReplayError> {
        let states = self.snapshot(group)?.into_iter().chain(self.tables(group)?);
        match states.max_by_key(Saved::index) {
            None => Ok(None),
            Some(Saved::Snapshot(source)) => {
                Ok(Some((source.snapshot().last.index, Box::new(SourceReader::new(source)))))
            }
            Some(Saved::Tables(database, id)) => {
                let saved = database.saved_snapshot(id).map_err(ReplayError::unreadable)?;
                Ok(saved.map(|(index, state)| (index, Box::new(state) as StateReader)))
            }
        }
    }

    pub(super) fn snapshot(&self, group: GroupId) -> Result<Option<Saved>, ReplayError> {
        Ok(self.group(group)?.snapshot().map_err(ReplayError::unreadable)?.map(Saved::Snapshot))
    }

    pub(super) fn tables(&self, group: GroupId) -> Result<Option<Saved>, ReplayError> {
        let Some((id, owner)) = self.group(group)?.owner else { return Ok(None) };
        let open =
            || Ok(read_database(&self.disk, &self.path.join(FILE_NAME), owner)?.map(Arc::new));
        let database = self.tables.get_or_init(open).clone().map_err(ReplayError::unreadable)?;
        let database = database.filter(|database| database.saved_index(id) > Index::ZERO);
        Ok(database.map(|database| Saved::Tables(database, id)))
    }
}

impl Saved {
    pub(super) fn index(&self) -> Index {
        match self {
            Self::Snapshot(source) => source.snapshot().last.index,
            Self::Tables(database, id) => database.saved_index(*id),
        }
    }

    /// Returns whether a log of the same node has the entries that follow this state.
    pub(super) fn is_continued_by(&self, retained: &Retained) -> bool {
        let Some(term) = retained.log.term_at(self.index()) else { return false };
        match self {
            // A snapshot that was received, but not installed, may contradict the log.
            Self::Snapshot(source) => {
                source.snapshot().last == LogPosition { term, index: self.index() }
            }
            Self::Tables(..) => true,
        }
    }
}
