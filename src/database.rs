//! The storage engine for tables: the redb file of a node or a host, and its background tasks
//! (checkpoints, compaction, garbage collection and scrubbing).
//!
//! | module | job |
//! |---|---|
//! | `file` | creates and opens the file, and quarantines it if it is damaged |
//! | `read_only` | opens a file without changing it |
//! | `set_aside` | recovers the readable states from quarantined files |
//! | `loss` | starts a replica whose state is lost |
//! | `btree` | keeps ordered rows in redb, and buffers scattered writes |
//! | `pages` | verifies the checksum of each page that redb reads |
//!
//! The rules for checkpoints are in the driver's `tables/database.rs`.

#[cfg_attr(not(feature = "tables"), path = "database/disabled.rs")]
mod btree;
mod file;
mod loss;
#[cfg(feature = "tables")]
mod pages;
mod read_only;
mod set_aside;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kontiki_driver::protocol::{Database, Direction, Saving, Store, StoreView};
use kontiki_platform::{spawn_blocking, spawn_steps};
use kontiki_storage::Disk;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::error::{StartError, StartErrorKind as Kind, StopReason};
use file::TableFile;
pub(crate) use loss::Loss;
pub(crate) use read_only::read_database;
pub(crate) use set_aside::{LogStart, SetAside};

pub(crate) const FILE_NAME: &str = "tables.db";
/// The longest time for which changes wait for a checkpoint.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two rounds of garbage collection, which lets a checkpoint run.
const COLLECT_PAUSE: Duration = Duration::from_millis(50);
/// The pause between two checks that the file still exists. Each write checks that too.
const CHECK_PAUSE: Duration = Duration::from_secs(10);
/// The size of a step of scrubbing and the pause after it, which limit it to 4 MiB per second.
const SCRUB_BYTES: usize = 256 << 10;
const SCRUB_PAUSE: Duration = Duration::from_millis(62);
/// The pause after all pages were read.
const SCRUB_ROUND_PAUSE: Duration = Duration::from_secs(3600);

/// An open database. Dropping it closes the file, even if handles of its replicas live on.
pub(crate) struct OpenDatabase(Worker);

#[derive(Clone)]
struct Worker {
    database: Arc<Database>,
    file: Arc<TableFile>,
    wakeup: Arc<Notify>,
}

/// The space and the key at which scrubbing continues.
type Position = (u64, Vec<u8>);

/// The reason why the file cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[cfg_attr(not(feature = "tables"), allow(dead_code))]
enum Fault {
    #[error("is damaged: {0}")]
    Damaged(String),
    #[error("has format {0}, which this release of Kontiki does not know; upgrade it")]
    NewerFormat(u32),
    #[error("is in use by another process; stop that process")]
    Locked,
    #[error("was changed by its node while it was read; retry, stop the node, or read a backup")]
    Changed,
    #[error("cannot be used: {0}; correct the cause, and start again")]
    Failed(String),
}

impl OpenDatabase {
    /// Opens the file if it exists. `owner` is the incarnation of the log to which it belongs.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        owner: u64,
        cache_bytes: Option<usize>,
    ) -> Result<Self, StartError> {
        loop {
            let wakeup = Arc::new(Notify::new());
            let file = Arc::new(TableFile::open(
                Arc::clone(&disk),
                path.clone(),
                owner,
                cache_bytes,
                Arc::clone(&wakeup),
            ));
            let woken = Arc::clone(&wakeup);
            let message =
                match Database::open(file.clone(), Box::new(move || woken.notify_waiters())) {
                    Ok(database) => {
                        return Ok(Self(Worker { database: Arc::new(database), file, wakeup }));
                    }
                    Err(message) => message,
                };
            let kind = match file.fault() {
                Some(Fault::Damaged(_)) => continue, // The file was quarantined.
                Some(Fault::NewerFormat(_)) => Kind::NewerFormat,
                Some(Fault::Locked | Fault::Changed) => Kind::Locked,
                Some(Fault::Failed(_)) | None => Kind::Storage,
            };
            return Err(kind.error(message));
        }
    }

    pub(crate) fn database(&self) -> &Arc<Database> {
        &self.0.database
    }

    /// Runs the background tasks. Returns when the file has failed, with the reason to stop the
    /// node.
    pub(crate) fn maintain(&self) -> impl Future<Output = StopReason> + Send + use<> {
        let worker = self.0.clone();
        async move {
            let work = async {
                let changing =
                    async { tokio::join!(worker.checkpoint(), worker.merge(), worker.collect()) };
                tokio::join!(changing, worker.scrub(), worker.check())
            };
            tokio::select! {
                biased;
                () = worker.until(|| worker.file.fault().is_some()) => {}
                _ = work => {}
            }
            let message = worker.file.view().err().unwrap_or_default();
            match worker.file.fault() {
                Some(Fault::Damaged(_)) => StopReason::Damaged(message),
                _ => StopReason::Storage(message),
            }
        }
    }

    /// Takes a final checkpoint, so that the next start replays nothing, and closes the file.
    pub(crate) async fn close(self) {
        if self.0.database.has_unsaved() || self.0.file.exists() {
            drop(spawn_blocking(move || self.database().save(Saving::All)).await);
        }
    }

    /// Deletes the file at this path.
    pub(crate) fn delete(disk: &dyn Disk, path: &Path) {
        file::delete(disk, path);
    }
}

impl Worker {
    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let wakeup = self.wakeup.notified();
            if holds() {
                return;
            }
            wakeup.await;
        }
    }

    async fn checkpoint(&self) {
        loop {
            self.until(|| self.database.has_unsaved()).await;
            // Checkpoint when it becomes urgent or when the interval ends, whichever comes first.
            let _ = timeout(CHECKPOINT_INTERVAL, self.until(|| self.database.is_urgent())).await;
            let database = Arc::clone(&self.database);
            drop(spawn_steps(database.save_in_steps(Saving::Worthwhile)).await);
        }
    }

    async fn merge(&self) {
        loop {
            self.until(|| self.file.needs_merge()).await;
            let file = Arc::clone(&self.file);
            drop(spawn_blocking(move || file.merge()).await); // The file records the error.
        }
    }

    async fn collect(&self) {
        loop {
            self.until(|| self.database.has_garbage()).await;
            let database = Arc::clone(&self.database);
            drop(spawn_blocking(move || database.collect()).await);
            sleep(COLLECT_PAUSE).await;
        }
    }

    /// Detects the deletion of a file to which no replica writes, while other members still have
    /// its rows.
    async fn check(&self) {
        self.until(|| self.file.exists()).await;
        loop {
            sleep(CHECK_PAUSE).await;
            let file = Arc::clone(&self.file);
            drop(spawn_blocking(move || file.check()).await); // The file records the error.
        }
    }

    /// Reads all pages slowly and repeatedly, to find damage while other members still have the rows.
    async fn scrub(&self) {
        self.until(|| self.file.exists()).await;
        // Read all rows first, because that is the only way to learn which pages are in use.
        self.in_steps(|file, position| read_from(&*file.view().ok()?, position).ok()?).await;
        loop {
            self.in_steps(TableFile::scrub).await;
            sleep(SCRUB_ROUND_PAUSE).await;
        }
    }

    /// Repeats a step of scrubbing until it returns no further position. The file records any
    /// error.
    async fn in_steps<P: Default + Send + 'static>(&self, step: fn(&TableFile, P) -> Option<P>) {
        let mut next = Some(P::default());
        while let Some(position) = next {
            sleep(SCRUB_PAUSE).await;
            let file = Arc::clone(&self.file);
            next = spawn_blocking(move || step(&file, position)).await.ok().flatten();
        }
    }
}

/// Reads the rows of one scrubbing step. Returns the next position, or `None` at the end.
fn read_from(
    view: &dyn StoreView,
    (mut space, mut first): Position,
) -> Result<Option<Position>, String> {
    let mut bytes = 0;
    loop {
        for next in view.range(space, &first[..]..&[0xff], Direction::Ascending)? {
            let (key, row) = next?;
            if bytes >= SCRUB_BYTES {
                return Ok(Some((space, key.to_vec())));
            }
            bytes += key.len() + row.len();
        }
        let Some(next) = view.space_from(space + 1)? else { return Ok(None) };
        space = next;
        first.clear();
    }
}

impl Drop for OpenDatabase {
    fn drop(&mut self) {
        self.0.database.close();
        self.0.file.close();
    }
}

impl fmt::Debug for OpenDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenDatabase").finish_non_exhaustive()
    }
}

impl From<std::io::Error> for Fault {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

#[cfg(all(test, feature = "tables"))]
mod tests;
