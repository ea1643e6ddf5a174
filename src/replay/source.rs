//! Chooses the snapshots and checkpoints from which a replay can begin.
//!
//! A replay begins with the first of these that applies:
//! 1. the backup that the caller has named, which the log must continue;
//! 2. the newest snapshot, if the log continues it;
//! 3. the bootstrap of the group, if the log is complete;
//! 4. the newer one of the snapshot and the checkpoint of the tables.
//!
//! Without a backup, the replay can also go back to the earlier states that the log continues.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{GroupId, Index};
use kontiki_storage::internal::Retained;

use super::files::{Files, Saved};
use super::{EARLIER, RETENTION, ReplayError};

/// The files of a [`Replay`](super::Replay). A path converts into it.
#[derive(Clone, Debug)]
pub struct Source {
    pub(super) path: PathBuf,
    pub(super) group: GroupId,
    pub(super) backup: Option<PathBuf>,
}

impl Source {
    /// Names the data directory of a node or a host. A backup works too, but has only a single state.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), group: GroupId::ROOT, backup: None }
    }

    /// Chooses a group of a host, instead of its root.
    #[must_use]
    pub fn group(self, group: GroupId) -> Self {
        Self { group, ..self }
    }

    /// Begins with the state in a backup of the same group, instead of the state in the directory. The
    /// directory must still have the entries that follow the backup.
    #[must_use]
    pub fn start_from(self, backup: impl Into<PathBuf>) -> Self {
        Self { backup: Some(backup.into()), ..self }
    }

    /// Returns the latest state to begin with, or `None` for the group's bootstrap. Tables are the
    /// last choice, because they are the newest state.
    pub(super) fn start(&self, files: &Files) -> Result<Option<Saved>, ReplayError> {
        let retained = files.group(self.group)?;
        if let Some(backup) = &self.backup {
            return self.start_in(backup, retained);
        }
        let snapshot = files.snapshot(self.group)?;
        if snapshot.as_ref().is_some_and(|snapshot| snapshot.is_continued_by(retained)) {
            return Ok(snapshot);
        }
        if retained.log.base().index == Index::ZERO {
            return Ok(None);
        }
        let newest = snapshot.into_iter().chain(files.tables(self.group)?).max_by_key(Saved::index);
        newest.map(Some).ok_or_else(|| {
            ReplayError::Unreadable(format!(
                "{} has no state from which its log continues; {EARLIER}",
                self.path.display()
            ))
        })
    }

    /// Returns the states before `last` that the log continues, oldest first.
    pub(super) fn starts_before(
        &self,
        last: Index,
        retained: &Retained,
    ) -> Result<Vec<Option<Saved>>, ReplayError> {
        if self.backup.is_some() || last == Index::ZERO {
            return Ok(Vec::new());
        }
        let founding = (retained.log.base().index == Index::ZERO).then_some(None);
        let files = retained.snapshots_before(last).map_err(ReplayError::unreadable)?;
        let states = files.into_iter().map(|file| Saved::Snapshot(Arc::new(file)));
        let continued = states.filter(|state| state.is_continued_by(retained));
        Ok(founding.into_iter().chain(continued.map(Some)).collect())
    }

    fn start_in(&self, backup: &Path, retained: &Retained) -> Result<Option<Saved>, ReplayError> {
        let files = Files::open(backup)?;
        // The backup of a single group does not name it.
        let group = if files.is_of_host() { self.group } else { GroupId::ROOT };
        let (base, last) = (retained.log.base().index, retained.log.last_index());
        match files.snapshot(group)? {
            Some(state) if (base..=last).contains(&state.index()) => Ok(Some(state)),
            other => Err(ReplayError::Unreadable(format!(
                "{} ends at entry {}, but the log in {} continues only a state from entry {base} \
                 to {last}; use a backup that ends in that range, or open this backup without the \
                 directory; {RETENTION}",
                backup.display(),
                other.map_or(Index::ZERO, |state| state.index()),
                self.path.display()
            ))),
        }
    }
}

impl<P: AsRef<Path>> From<P> for Source {
    fn from(path: P) -> Self {
        Self::new(path.as_ref())
    }
}
