//! Bulk loading: writes existing data as a backup, from which a group is then bootstrapped. The
//! data never passes through the Raft log.
//!
//! [`Import`] builds the state of an `App`, and keeps the rows of its tables in a temporary file,
//! so the data may exceed the memory. The function `import` saves the snapshot of any state
//! machine. An earlier file at the path is replaced only by a complete backup.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{GroupId, Index, LogPosition, Membership, NodeId, ReplicaId, Snapshot, Term};
use kontiki_driver::protocol::Use;
use kontiki_driver::{App, Runner, StateMachine};
use kontiki_platform::Platform;
use kontiki_storage::{Backup, BackupWriter, Disk};

use crate::database::OpenDatabase;
use crate::error::error_from;

/// Builds the initial state of a group from data that you already have, of any size and in any
/// order. The result is a backup for
/// [`Builder::found_from_backup`](crate::Builder::found_from_backup) or
/// [`Host::restore`](crate::Host::restore), whose active version is that of the app.
///
/// The rows wait in a temporary file beside the backup. All methods block.
#[doc(alias("bulk load", "ingest"))]
pub struct Import<A> {
    machine: Runner<A>,
    writer: BackupWriter,
    _database: OpenDatabase,
    /// Dropped after the database.
    scratch: Scratch,
}

/// The reason why no backup was written. An earlier file at its path is unchanged.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot import into {}: {reason}", file.display())]
#[non_exhaustive]
pub struct ImportError {
    /// The backup.
    pub file: PathBuf,
    /// The cause.
    pub reason: String,
}

error_from!(ImportError);

/// Deletes the temporary file of the backup at `path`.
struct Scratch {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl<A: App> Import<A> {
    /// Begins with the state `app`. The directory of the backup at `path` must exist.
    ///
    /// # Errors
    /// The state cannot be encoded, or the file cannot be written.
    pub fn begin(path: impl AsRef<Path>, app: A) -> Result<Self, ImportError> {
        let path = path.as_ref();
        let machine = Runner::new(app).map_err(at(path))?;
        let writer = writer(path, after(Index::ZERO))?;
        let scratch =
            Scratch { disk: Platform::current().log_options().disk, path: path.to_owned() };
        scratch.delete(); // An earlier import may have been killed.
        let _database = OpenDatabase::open(Arc::clone(&scratch.disk), scratch.file(), 0, None)
            .map_err(at(path))?;
        let id = ReplicaId { group: GroupId::ROOT, member: founder() };
        machine.view().load(_database.database(), id, Use::Replica).map_err(at(path))?;
        let mut import = Self { machine, writer, _database, scratch };
        import.change(|_| ()).map(|()| import)
    }

    /// Changes the state, within the limits of one command.
    ///
    /// # Errors
    /// The disk has failed, or the function has panicked in a state with tables. Later calls fail too.
    pub fn change<T>(&mut self, change: impl FnOnce(&mut A) -> T) -> Result<T, ImportError> {
        self.machine.view().edit(change).map_err(at(&self.scratch.path))
    }

    /// Writes the backup, and replaces the file at its path if there is one.
    ///
    /// # Errors
    /// The state cannot be encoded, or the disk has failed.
    pub fn finish(self) -> Result<Backup, ImportError> {
        write(&self.scratch.path, &self.machine, self.writer)
    }
}

/// Writes the [snapshot](StateMachine::snapshot) of a state machine as a backup for
/// [`Builder::found_from_backup`](crate::Builder::found_from_backup) or [`Host::restore`](crate::Host::restore). The
/// group's indexes continue after the machine's applied index, which may be that of another library.
/// This function blocks.
///
/// # Errors
/// The machine takes no snapshot, or the file cannot be written.
#[doc(alias("migrate", "bulk load"))]
pub fn import(path: impl AsRef<Path>, machine: &impl StateMachine) -> Result<Backup, ImportError> {
    save_at(path.as_ref(), machine, after(machine.applied()))
}

/// Writes the snapshot of a state machine as a backup that ends with the entry `last`.
pub(crate) fn save_at(
    path: &Path,
    machine: &impl StateMachine,
    last: LogPosition,
) -> Result<Backup, ImportError> {
    write(path, machine, writer(path, last)?)
}

/// Returns the last entry of a backup whose data had no log of Kontiki.
fn after(applied: Index) -> LogPosition {
    LogPosition { term: Term(1), index: applied.max(Index(1)) }
}

fn writer(path: &Path, last: LogPosition) -> Result<BackupWriter, ImportError> {
    let disk = Platform::current().log_options().disk;
    if disk.list(path).is_ok() {
        return Err(at(path)("it is a directory; name a file"));
    }
    let snapshot = Snapshot {
        last,
        membership: Arc::new(Membership::founded([(founder(), "")]).expect("one founder")),
        membership_index: Index::ZERO,
    };
    BackupWriter::create_on(disk, path, &snapshot).map_err(at(path))
}

fn write(
    path: &Path,
    machine: &impl StateMachine,
    writer: BackupWriter,
) -> Result<Backup, ImportError> {
    let state: Box<dyn Read> = machine.snapshot().map_err(at(path))?;
    crate::saved::write_backup(state, writer).map_err(at(path))
}

/// Returns the member that the backup names. A restore replaces it.
fn founder() -> NodeId {
    NodeId::new(1).expect("not zero")
}

fn at<E: fmt::Display>(path: &Path) -> impl FnOnce(E) -> ImportError {
    move |error| ImportError { file: path.to_owned(), reason: error.to_string() }
}

impl Scratch {
    fn file(&self) -> PathBuf {
        self.path.with_added_extension("rows.tmp")
    }

    fn delete(&self) {
        OpenDatabase::delete(&*self.disk, &self.file());
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.delete();
    }
}

impl<A> fmt::Debug for Import<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Import").field(&self.scratch.path).finish()
    }
}
