//! Errors that name a file of the store, and tell damage from a failure of the disk.
//!
//! A file is damaged if it is missing, its content is wrong, or the disk can read other files but not this
//! one. After any other failure, the files are intact.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki::kontiki_storage::internal::{read_full, with_control_reads};
use kontiki::kontiki_storage::{Access, DiskFile, RealDisk};
use rustix::io::Errno;

use super::StoreError;

/// A problem with a file or directory. [`StoreError::Tables`] carries it as an I/O error.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("{path} is damaged: {reason}")]
    Damaged { path: PathBuf, reason: String },
    #[error("cannot access {path}: {error}; {}", advice(error))]
    Disk { path: PathBuf, error: io::Error },
}

impl StoreError {
    /// Returns true if the content of the store is damaged, so that it must be rebuilt. Returns false
    /// for a failure of the disk, such as a lack of space.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt(_) => true,
            Self::Tables(error) => matches!(fault_in(error), Some(Fault::Damaged { .. })),
            _ => false,
        }
    }

    /// Returns true if the disk is full.
    pub(in crate::store) fn is_lack_of_space(&self) -> bool {
        let Self::Tables(error) = self else { return false };
        matches!(fault_in(error), Some(Fault::Disk { error, .. }) if is_full(error))
    }

    /// Turns an `EIO` into damage if a file can be opened but not read, as at a bad sector, or at a wrong
    /// checksum in btrfs or ZFS. `verify` reads all files, and so finds that one. The log in `log_dir`
    /// shows whether the disk can read anything else.
    pub fn examine(self, log_dir: &Path, verify: impl FnOnce() -> Result<(), Self>) -> Self {
        let disk = with_control_reads(Arc::new(RealDisk), log_dir);
        let is_unreadable = |path: &&Path| {
            let read = disk.open(path, Access::Read).map(|file| read_to_end(&*file));
            matches!(read, Ok(Err(error)) if is_eio(&error))
        };
        let found = self.path_with_eio().and_then(|_| verify().err());
        match found.as_ref().and_then(Self::path_with_eio).filter(is_unreadable) {
            Some(path) => Self::damaged(path, "the disk cannot read it"),
            None => self,
        }
    }

    fn path_with_eio(&self) -> Option<&Path> {
        let Self::Tables(error) = self else { return None };
        match fault_in(error)? {
            Fault::Disk { path, error } if is_eio(error) => Some(path),
            Fault::Disk { .. } | Fault::Damaged { .. } => None,
        }
    }

    /// Returns the error for a damaged file or directory.
    pub fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        let fault = Fault::Damaged { path: path.to_owned(), reason: reason.into() };
        Self::Tables(Arc::new(io::Error::new(ErrorKind::InvalidData, fault)))
    }
}

/// Adds the path to the error of an operation on a file or directory.
pub trait At<T> {
    fn at(self, path: &Path) -> Result<T, StoreError>;
}

impl<T, E: Into<lsm_tree::Error>> At<T> for Result<T, E> {
    fn at(self, path: &Path) -> Result<T, StoreError> {
        self.map_err(|error| StoreError::Tables(Arc::new(name(path, error.into()))))
    }
}

/// Classifies an error of `path`. Keeps an error that already names a file.
pub(in crate::store) fn name(path: &Path, error: lsm_tree::Error) -> io::Error {
    let damaged = |reason: &str| {
        let fault = Fault::Damaged { path: path.to_owned(), reason: reason.to_owned() };
        io::Error::new(ErrorKind::InvalidData, fault)
    };
    let error = match error {
        lsm_tree::Error::Io(error) => error,
        lsm_tree::Error::ChecksumMismatch { .. } => return damaged("a checksum does not match"),
        _ => return damaged("its content is invalid"),
    };
    match error.kind() {
        _ if error.get_ref().is_some_and(|inner| inner.is::<Fault>()) => error,
        ErrorKind::NotFound => damaged("a file is missing"),
        ErrorKind::UnexpectedEof => damaged("a file ends too early"),
        kind => io::Error::new(kind, Fault::Disk { path: path.to_owned(), error }),
    }
}

/// Returns the message of [`StoreError::Tables`].
pub(super) fn describe(error: &io::Error) -> String {
    fault_in(error).map_or_else(|| format!("the key-value store failed: {error}"), Fault::to_string)
}

fn fault_in(error: &io::Error) -> Option<&Fault> {
    error.get_ref()?.downcast_ref()
}

fn advice(error: &io::Error) -> &'static str {
    match is_full(error) {
        true => "free some space on its disk",
        // ENFILE and EMFILE, which have no `ErrorKind`.
        false if matches!(error.raw_os_error(), Some(23 | 24)) => "raise the limit (ulimit -n)",
        false => "check its disk and its permissions",
    }
}

fn read_to_end(file: &dyn DiskFile) -> io::Result<()> {
    let mut chunk = vec![0; 64 << 10];
    let mut offsets = (0..file.len()?).step_by(chunk.len());
    offsets.try_for_each(|offset| read_full(file, &mut chunk, offset).map(drop))
}

fn is_eio(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
