//! Read-only access for debugging tools: reads the entries and the snapshots that a data directory
//! or a backup retains.
//!
//! The reader takes no lock and writes nothing, so a node may run meanwhile. The files stay open,
//! so their entries stay readable after that node has compacted them.
//!
//! A write in progress can look like damage, so a damaged log is read several times. If the damage
//! stays, the entries before it are returned together with the damage.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{
    Entry, GroupId, Index, LogReader, ReplicaId, SnapshotSource, SnapshotStore, Term, TermRuns,
};
use parking_lot::Mutex;

use crate::backup::archive::Archive;
use crate::backup::{BackupError, open_verified};
use crate::disk::{Access, Disk, DiskError, list_dir};
use crate::error::{Damage, OpenError, WalError};
use crate::files::meta::{Copies, Meta};
use crate::format::state::State;
use crate::logs::shared::files::{GroupFiles, GroupReader};
use crate::logs::single::map::Map;
use crate::logs::single::reader;
use crate::repair::shared::replay::SharedReplay;
use crate::repair::single::replay::{Failure, Replay};
use crate::snapshots::{SnapshotFile, Snapshots};
use crate::wal::create::holds_batches;

/// The number of times that a log is read. It can look damaged while its writer is active.
const ATTEMPTS: u32 = 5;
/// The size of the entries that are in memory at once.
const BATCH_BYTES: usize = 1 << 20;

/// The groups in a data directory or a backup.
pub type RetainedGroups = BTreeMap<GroupId, Retained>;

/// The retained part of one group's history.
#[derive(Clone)]
pub struct Retained {
    /// The entries that can be read. A backup has none.
    pub log: TermRuns,
    /// The newest term that the node has seen.
    pub term: Term,
    /// The commit index that the node has recorded. The actual one may be higher.
    pub committed: Index,
    /// The damage that follows the last entry of `log`.
    pub damage: Option<Damage>,
    /// The replica and the incarnation of its disk. `None` for a backup.
    pub owner: Option<(ReplicaId, u64)>,
    files: Files,
}

#[derive(Clone)]
enum Files {
    Single(Arc<Mutex<Map>>, Snapshots),
    Shared(GroupReader, Snapshots),
    Backup(Arc<dyn SnapshotSource>),
}

/// The reason why a data directory or a backup cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)]
pub enum RetainedError {
    #[error("{} does not exist; name the data directory of a node, or a backup", .0.display())]
    Missing(PathBuf),
    #[error("{} has no log of Kontiki; name a backup, or the data directory of a node with the built-in log", .0.display())]
    NoLog(PathBuf),
    #[error("{0}; read the directory of another node, or a backup")]
    Damaged(Damage),
    #[error(transparent)]
    Log(OpenError),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The result of one attempt to read a log.
struct Attempt {
    groups: RetainedGroups,
    batch: u64,
    /// True if no segment follows the damage, which may thus be a write in progress.
    is_damage_at_end: bool,
}

impl Retained {
    /// Opens a data directory or a backup, and verifies the log or the backup.
    ///
    /// # Errors
    /// See [`RetainedError`]. A log whose first entries are intact is returned with its `damage`.
    pub fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<RetainedGroups, RetainedError> {
        match disk.list(path) {
            Ok(_) => read_log(disk, path),
            Err(error) => match error.kind() {
                ErrorKind::NotADirectory => read_backup(&**disk, path),
                ErrorKind::NotFound if disk.open(path, Access::Read).is_ok() => {
                    read_backup(&**disk, path)
                }
                ErrorKind::NotFound => Err(RetainedError::Missing(path.to_owned())),
                _ => Err(DiskError::new("list", path, 0, error).into()),
            },
        }
    }

    /// Opens the newest snapshot, or the state in the backup.
    ///
    /// # Errors
    /// The snapshot is damaged, or cannot be read.
    pub fn snapshot(
        &self,
    ) -> Result<Option<Arc<dyn SnapshotSource>>, kontiki_core::SnapshotStoreError> {
        match &self.files {
            Files::Single(_, snapshots) | Files::Shared(_, snapshots) => snapshots.newest(),
            Files::Backup(state) => Ok(Some(Arc::clone(state))),
        }
    }

    /// Opens the snapshots that end before `last`, oldest first.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn snapshots_before(&self, last: Index) -> Result<Vec<SnapshotFile>, DiskError> {
        match &self.files {
            Files::Single(_, snapshots) | Files::Shared(_, snapshots) => snapshots.before(last),
            Files::Backup(_) => Ok(Vec::new()),
        }
    }

    /// Returns some of the entries from `first` to `last`, beginning with the first one that is retained.
    /// Returns none only if that range has none.
    ///
    /// # Errors
    /// The entries are damaged, or cannot be read.
    pub fn entries(&self, first: Index, last: Index) -> Result<Vec<Entry>, WalError> {
        let first = first.max(self.log.base().index.next());
        let last = last.min(self.log.last_index());
        let mut entries = Vec::new();
        match &self.files {
            _ if first > last => {}
            Files::Single(map, _) => reader::read(map, first, last, BATCH_BYTES, &mut entries)?,
            Files::Shared(reader, _) => reader.read(first, last, BATCH_BYTES, &mut entries)?,
            Files::Backup(_) => {}
        }
        Ok(entries)
    }

    fn of_replica(meta: &Meta, replica: ReplicaId, state: State, files: Files) -> Self {
        Self {
            log: state.log,
            term: state.hard_state.term,
            committed: state.hard_state.commit.max(state.snapshot.index),
            damage: None,
            owner: Some((replica, meta.identity.incarnation)),
            files,
        }
    }

    fn of_backup(state: Arc<dyn SnapshotSource>) -> Self {
        let last = state.snapshot().last;
        Self {
            log: TermRuns::starting_after(last),
            term: last.term,
            committed: last.index,
            damage: None,
            owner: None,
            files: Files::Backup(state),
        }
    }
}

fn read_backup(disk: &dyn Disk, path: &Path) -> Result<RetainedGroups, RetainedError> {
    let states = if Archive::is_at(disk, path) {
        Archive::open(disk, path)?.into_states()
    } else {
        vec![(GroupId::ROOT, Arc::new(open_verified(disk, path)?) as _)]
    };
    Ok(states.into_iter().map(|(group, state)| (group, Retained::of_backup(state))).collect())
}

fn read_log(disk: &Arc<dyn Disk>, dir: &Path) -> Result<RetainedGroups, RetainedError> {
    let mut result = Attempt::read(disk, dir);
    for _ in 1..ATTEMPTS {
        if result.as_ref().is_ok_and(Attempt::is_intact) {
            break;
        }
        result = match (result, Attempt::read(disk, dir)) {
            // Real damage would have stopped the later attempt at the same batch.
            (Ok(mut earlier), Ok(later))
                if earlier.is_damage_at_end && later.batch > earlier.batch =>
            {
                earlier.groups.values_mut().for_each(|group| group.damage = None);
                Ok(earlier)
            }
            (_, later) => later,
        };
    }
    Ok(result?.groups)
}

impl Attempt {
    fn read(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, RetainedError> {
        let copies = Copies::read(&**disk, dir)?;
        let has_meta = copies.newest().is_some() || copies.newer(dir).is_some();
        if !has_meta && !holds_batches(&**disk, dir)? {
            return Err(RetainedError::NoLog(dir.to_owned()));
        }
        let meta = copies.usable(dir)?;
        if meta.has_groups() {
            Self::shared(disk, dir, meta)
        } else {
            Self::single(disk, dir, meta)
        }
    }

    fn single(disk: &Arc<dyn Disk>, dir: &Path, meta: &Meta) -> Result<Self, RetainedError> {
        let names = list_dir(&**disk, dir)?;
        let mut replay = Replay::new(&**disk, dir, meta, Access::Read);
        let damage = match replay.run(&names) {
            Ok(_) => None,
            Err(Failure::Corrupt(damage)) if !replay.found.is_empty() => Some(damage),
            Err(other) => return Err(OpenError::from(other).into()),
        };
        let newest = names.iter().filter(|name| name.ends_with(".wal")).max();
        let is_damage_at_end =
            damage.as_ref().zip(newest).is_some_and(|(damage, name)| damage.file.ends_with(name));
        let Replay { mut state, map, .. } = replay;
        // A log that lacks its first segments begins later than its state says.
        let base = map.range().0.prev();
        if let Some(term) = state.log.term_at(base).filter(|_| base > state.log.base().index) {
            state.log.compact(kontiki_core::LogPosition { term, index: base });
        }
        let batch = state.batch;
        let root = ReplicaId { group: GroupId::ROOT, member: meta.identity.node_id };
        let snapshots = Snapshots::new(Arc::clone(disk), dir, meta.first_cluster_id);
        let files = Files::Single(Arc::new(Mutex::new(map)), snapshots);
        let retained = Retained { damage, ..Retained::of_replica(meta, root, state, files) };
        Ok(Self { groups: [(GroupId::ROOT, retained)].into(), batch, is_damage_at_end })
    }

    /// Damage of a segment counts only for the groups that lack an entry.
    fn shared(disk: &Arc<dyn Disk>, dir: &Path, meta: &Meta) -> Result<Self, RetainedError> {
        let replay = SharedReplay::read(&**disk, dir, meta, Access::Read)?;
        let files = GroupFiles::new(Arc::clone(disk), dir, meta.first_identity());
        let mut groups = RetainedGroups::new();
        for (replica, _) in replay.index.sizes() {
            let group = replica.group;
            let mut state =
                replay.catalog.replica(group).expect("the index has only replicas").state;
            let damage = replay.index.missing(group).next().map(|index| {
                state.log.truncate(index.prev());
                Damage::new(dir, 0, format!("entry {index} of group {group} is lost"))
            });
            let own = Files::Shared(files.reader(replica), files.snapshot_dirs().of(replica));
            let retained = Retained::of_replica(meta, replica, state, own);
            groups.insert(group, Retained { damage, ..retained });
        }
        *files.index() = replay.index;
        Ok(Self { groups, batch: replay.catalog.batch, is_damage_at_end: false })
    }

    fn is_intact(&self) -> bool {
        self.groups.values().all(|group| group.damage.is_none())
    }
}

impl From<OpenError> for RetainedError {
    fn from(error: OpenError) -> Self {
        match error {
            // Drop the advice of these errors, which is meant for a node that starts.
            OpenError::Corrupt(damage) | OpenError::VoteLost(damage) => Self::Damaged(damage),
            other => Self::Log(other),
        }
    }
}
