//! The open log of a start: the built-in one, or the user's.

use std::path::{Path, PathBuf};

use kontiki_core::{Knowledge, LogStore};
use kontiki_storage::{Snapshots, Wal};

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
