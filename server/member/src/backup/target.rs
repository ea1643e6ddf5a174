//! The data directory while a restore writes it.
//!
//! The directory may be the mount point of a volume, so it is filled in place. A marker file is
//! durable before the first write and removed after the last one. While it exists, a node refuses
//! to start there, and another restore begins again.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::{RestoreError, continuation, former_members, source};

const MARKER: &str = "restore-incomplete";
/// The directory of the log. It may exist already, as the mount point of another disk.
pub(super) const LOG: &str = "raft";
pub(super) const STORE: &str = "store";
/// The directory that a new file system contains.
const LOST_AND_FOUND: &str = "lost+found";

/// Returns whether a restore into `dir` is running or was interrupted.
pub fn is_incomplete(dir: &Path) -> bool {
    dir.join(MARKER).exists()
}

/// A data directory that this process fills.
pub(super) struct Target<'a> {
    dir: &'a Path,
    is_created: bool,
    /// The marker, whose lock excludes other restores.
    _marker: File,
}

impl<'a> Target<'a> {
    /// Checks that `dir` is missing or empty, or that it contains an incomplete restore.
    pub(super) fn check(dir: &Path) -> Result<(), RestoreError> {
        if dir.is_symlink() && !dir.exists() {
            let reason = "it is a link to nothing; mount the volume, or create the directory";
            return Err(failed(dir)(io::Error::other(reason)));
        }
        let is_empty = || {
            let has_only_log = entries(dir)?.iter().all(|name| name == LOG);
            Ok::<_, io::Error>(has_only_log && entries(&dir.join(LOG))?.is_empty())
        };
        match is_incomplete(dir) || is_empty().map_err(failed(dir))? {
            true => Ok(()),
            false => Err(RestoreError::AlreadyExists(dir.to_owned())),
        }
    }

    /// Creates the directory if it is missing, marks it, and removes the remains of an earlier
    /// attempt.
    pub(super) fn claim(dir: &'a Path) -> Result<Self, RestoreError> {
        Self::check(dir)?;
        let claim = || {
            let is_created = !dir.exists();
            create_durably(&std::path::absolute(dir)?)?;
            let marker = File::options().append(true).create(true).open(dir.join(MARKER))?;
            marker.try_lock().map_err(|error| match error {
                fs::TryLockError::WouldBlock => io::Error::other("another restore is writing it"),
                fs::TryLockError::Error(error) => error,
            })?;
            sync(dir)?;
            let target = Self { dir, is_created, _marker: marker };
            target.clear()?;
            Ok(target)
        };
        claim().map_err(failed(dir))
    }

    /// Declares the directory complete. Its content must be durable.
    pub(super) fn finish(self) -> Result<(), RestoreError> {
        self.unmark().map_err(failed(self.dir))
    }

    /// Removes everything that the restore has written. After an error, the marker stays.
    pub(super) fn abandon(self) -> io::Result<()> {
        self.clear()?;
        self.unmark()?;
        if self.is_created { fs::remove_dir_all(self.dir) } else { Ok(()) }
    }

    /// Removes the store, the notes of the restore, and the content of the log's directory.
    fn clear(&self) -> io::Result<()> {
        let log = self.dir.join(LOG);
        if log.exists() {
            entries(&log)?.iter().try_for_each(|name| fs::remove_file(log.join(name)))?;
            sync(&log)?;
        }
        let notes = [continuation::FILE, former_members::FILE, source::FILE]
            .map(|name| fs::remove_file(self.dir.join(name)));
        notes.into_iter().chain([fs::remove_dir_all(self.dir.join(STORE))]).try_for_each(
            |removed| match removed {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
        )
    }

    fn unmark(&self) -> io::Result<()> {
        sync(self.dir)?;
        fs::remove_file(self.dir.join(MARKER))?;
        sync(self.dir)
    }
}

/// Returns the names in a directory, without `lost+found`. A missing directory has none.
fn entries(dir: &Path) -> io::Result<Vec<OsString>> {
    let mut names: Vec<OsString> = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        all => all?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?,
    };
    names.retain(|name| name != LOST_AND_FOUND);
    Ok(names)
}

/// Creates a directory and its missing parents, with access for this user only.
fn create_durably(dir: &Path) -> io::Result<()> {
    let Some(parent) = dir.parent().filter(|_| !dir.is_dir()) else { return Ok(()) };
    create_durably(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    sync(parent)
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn failed(dir: &Path) -> impl Fn(io::Error) -> RestoreError {
    |error| RestoreError::Disk { path: dir.to_owned(), error }
}
