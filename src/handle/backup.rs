//! Online backups: a linearizable read, then a snapshot that is copied to a file.
//! [`Builder::found_from_backup`](crate::Builder::found_from_backup) founds (bootstraps) a group
//! from that file.
//!
//! The read ensures that the backup has every command that was acknowledged before the call, so any
//! node can take a backup, but only with a majority. An `App` also waits for the founding of its group. A failed
//! snapshot is retried with backoff until the call timeout. The file replaces an earlier one atomically.

#[cfg(feature = "wal")]
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kontiki_core::{Index, SnapshotSource};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::engine::link::{Link, Request};
use crate::engine::reads::Consistency;
use crate::error::{ReadError, Retry, SnapshotError, error_from};

/// The pause after the first failed snapshot. It doubles after each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// The reason why no backup was written. An earlier file at its path is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The node cannot confirm that it has all acknowledged commands.
    #[error("cannot take a backup: {0}")]
    Read(ReadError),
    /// The node cannot take a snapshot.
    #[error("cannot take a backup: {0}")]
    Snapshot(SnapshotError),
    /// The file cannot be written.
    #[cfg(feature = "wal")]
    #[error(transparent)]
    File(kontiki_storage::BackupError),
}

error_from!(BackupError);

impl BackupError {
    /// Returns whether a retry is useful. It is always safe.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Read(error) => error.retry(),
            Self::Snapshot(error) => error.retry(),
            #[cfg(feature = "wal")]
            Self::File(_) => Retry::Never,
        }
    }
}

#[cfg(feature = "wal")]
impl<R: Send + 'static, C> crate::handle::Handle<R, C> {
    /// Writes a backup with every command that was acknowledged, on any node, before this call.
    /// Any node accepts the call. [`Builder::found_from_backup`](crate::Builder::found_from_backup) founds a new group
    /// from the file.
    ///
    /// The file is durable when the call returns. It replaces an earlier file at `path` atomically,
    /// and its directory must exist. The node first takes a snapshot, so its data directory needs
    /// room for one. An `App` also keeps the snapshot before it for a replay, until its log is next
    /// compacted. Writing has no timeout, and continues if the future is dropped.
    ///
    /// # Errors
    /// See [`BackupError`]. The call needs a majority of the group.
    #[doc(alias("snapshot save", "export"))]
    pub async fn backup(
        &self,
        path: impl AsRef<Path>,
    ) -> Result<kontiki_storage::Backup, BackupError> {
        let path = path.as_ref().to_owned();
        let link = self.link();
        let source = link.backup_source().await?;
        let disk = link.platform.log_options().disk;
        let save = move || kontiki_storage::Backup::save_on(disk, &*source, &path);
        let saved = link.platform.spawn_blocking(save).await;
        saved.map_err(|_| BackupError::Snapshot(SnapshotError::Stopped))?.map_err(BackupError::File)
    }
}

impl<R: Send + 'static> Link<R> {
    /// Returns a snapshot with every command that was acknowledged before this call. It stays
    /// readable after a newer snapshot has replaced it.
    pub(crate) async fn backup_source(&self) -> Result<Arc<dyn SnapshotSource>, BackupError> {
        self.read(Consistency::Linearizable).await.map_err(BackupError::Read)?;
        self.await_founding().await;
        self.fresh_snapshot().await.map_err(|error| BackupError::Snapshot(self.explain(error)))
    }

    /// Waits up to the call timeout until an `App` has the initial state of its group. The log soon drops the entries
    /// of the founding, so it would not continue an earlier backup.
    async fn await_founding(&self) {
        let deadline = self.deadline();
        while self.is_unfounded.load(Ordering::Acquire)
            && self.stopped.borrow().is_none()
            && Instant::now() < deadline
        {
            sleep(FIRST_PAUSE).await;
        }
    }

    /// Returns a snapshot with everything that this node has applied. Retries until the call
    /// timeout, because a state machine may refuse snapshots for a moment.
    pub(crate) async fn fresh_snapshot(&self) -> Result<Arc<dyn SnapshotSource>, SnapshotError> {
        let deadline = self.deadline();
        let mut pause = FIRST_PAUSE;
        loop {
            let opened = match self.build_snapshot_file().await {
                Ok(index) => self.open_snapshot(index).await,
                Err(error) => Err(error),
            };
            match opened {
                Err(SnapshotError::Failed | SnapshotError::Busy)
                    if Instant::now() + pause < deadline => {}
                opened => return opened,
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    async fn build_snapshot_file(&self) -> Result<Index, SnapshotError> {
        let (answer, answered) = oneshot::channel();
        let request = match *self.changed_at.lock() {
            Some(changed_at) => Request::ExtraSnapshotFile(changed_at, answer),
            None => Request::SnapshotFile(answer),
        };
        self.send(request).await;
        answered.await.unwrap_or(Err(SnapshotError::Stopped))
    }

    /// Opens the newest snapshot. Fails if the one up to `index` was removed in the meantime.
    async fn open_snapshot(&self, index: Index) -> Result<Arc<dyn SnapshotSource>, SnapshotError> {
        let store = Arc::clone(&self.snapshots);
        let newest = self.platform.spawn_blocking(move || store.newest()).await;
        let newest = newest.map_err(|_| SnapshotError::Stopped)?.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot open the snapshot for a backup");
            None
        });
        newest.filter(|source| source.snapshot().last.index >= index).ok_or(SnapshotError::Failed)
    }
}
