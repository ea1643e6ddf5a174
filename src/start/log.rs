//! An enum over the two kinds of open log during a start: the built-in write-ahead log, and the
//! user's log. Snapshots and tables are local files with both, but only the built-in log holds
//! other groups.
//!
//! The file also finds the newest and the newest committed membership of a recovered log. Both skip
//! the empty membership of a node that has not joined yet. A snapshot counts as committed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{Index, Knowledge, LogStore, Membership};
use kontiki_storage::{Recovered, Snapshots, Wal};

use super::causes::storage_error;
use super::own_log::OwnLog;
use crate::error::StartError;
use crate::handle::launch::OpenLog;

#[derive(Debug)]
pub(super) enum Log {
    BuiltIn(Box<Wal>),
    /// The snapshots and the tables are in `dir`.
    Own {
        log: OwnLog,
        snapshots: Snapshots,
        dir: PathBuf,
    },
}

impl Log {
    pub(super) fn built_in(&self) -> Option<&Wal> {
        match self {
            Self::BuiltIn(log) => Some(log),
            Self::Own { .. } => None,
        }
    }

    pub(super) fn built_in_mut(&mut self) -> Option<&mut Wal> {
        match self {
            Self::BuiltIn(log) => Some(log),
            Self::Own { .. } => None,
        }
    }

    /// Returns the directory of the snapshots and the tables.
    pub(super) fn dir(&self) -> &Path {
        match self {
            Self::BuiltIn(log) => log.dir(),
            Self::Own { dir, .. } => dir,
        }
    }

    pub(super) fn snapshots(&self) -> Snapshots {
        match self {
            Self::BuiltIn(log) => log.snapshots(),
            Self::Own { snapshots, .. } => snapshots.clone(),
        }
    }

    pub(super) fn knowledge(&self) -> Knowledge {
        match self {
            Self::BuiltIn(log) => log.knowledge(),
            Self::Own { log, .. } => log.knowledge(),
        }
    }

    pub(super) fn remember(&mut self, knowledge: &Knowledge) -> Result<(), StartError> {
        match self {
            Self::BuiltIn(log) => log.remember(knowledge).map_err(storage_error),
            Self::Own { log, .. } => log.remember(knowledge).map_err(storage_error),
        }
    }

    pub(super) fn for_engine<R: Send + 'static>(self) -> OpenLog<R> {
        match self {
            Self::BuiltIn(log) => OpenLog::new(*log, Wal::persist_groups),
            Self::Own { log, .. } => OpenLog::new(log, |log, writes, _| log.persist(writes)),
        }
    }
}

/// Returns the newest membership with members that the log knows to be committed.
#[cfg(feature = "grpc-plaintext")]
pub(super) fn committed_membership(recovered: &Recovered) -> Option<(Index, &Arc<Membership>)> {
    let commit = recovered.hard_state.commit.max(recovered.snapshot.index);
    known_memberships(recovered).rfind(|(index, _)| *index <= commit)
}

/// Returns the newest membership with members.
pub(super) fn newest_membership(recovered: &Recovered) -> Option<&Arc<Membership>> {
    known_memberships(recovered).next_back().map(|(_, membership)| membership)
}

fn known_memberships(
    recovered: &Recovered,
) -> impl DoubleEndedIterator<Item = (Index, &Arc<Membership>)> {
    let all = recovered.memberships.iter().map(|(index, membership)| (*index, membership));
    all.filter(|(_, membership)| !membership.members().is_empty())
}
