//! Backup files: a snapshot of the store, followed by a trailer and a hash.
//!
//! ```text
//!   snapshot (store/snapshot.rs)
//!   the cluster of the backup (backup/source.rs), unless it is an import or older than 0.1.6
//!   zeros, up to 16 bytes before the end of a 512-byte block
//!   magic "KONTIKIB", or "KONTIKII" for an import   length of the snapshot:8
//!   SHA-256 of all preceding bytes:32
//! ```
//! Numbers are big-endian. The length and the hash match those of etcd's backups, so etcd's clients
//! can save the file, but etcd cannot restore it. A backup is verified completely before it is
//! used.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::store::{Renumbering, SnapshotStatus, StoreError, snapshot_status};

mod continuation;
pub(crate) mod former_members;
pub mod recovery;
mod restore;
pub(crate) mod source;
mod target;

pub use continuation::{Continuation, LONG_REVISION, Resumption};
pub use restore::{ImportedHistory, restore_with};
pub use restore::{Restoration, RestoreError, Restored, restore};
pub use source::Source;
pub use target::is_incomplete;

/// etcd's clients accept a backup if its length is a multiple of this, plus the hash.
const BLOCK_BYTES: u64 = 512;
const TRAILER_BYTES: u64 = 16;
pub const HASH_BYTES: u64 = 32;
const BUFFER_BYTES: usize = 256 << 10;
/// The most bytes after the snapshot in which a reader looks for the source.
const SOURCE_BYTES_MAX: u64 = 1 << 20;

/// An error while reading a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The file does not start with a valid snapshot.
    #[error("{}: {error}", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: StoreError,
    },
    /// The trailer is missing.
    #[error("{} is truncated; copy it again or use another backup", path.display())]
    Truncated {
        /// The file.
        path: PathBuf,
    },
    /// The hash does not match the content.
    #[error("{} is damaged: its hash does not match; use another copy", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
    },
}

/// The origin of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A cluster or an etcd that may have continued after the backup.
    Cluster,
    /// An etcd that had no later write, and that the new cluster replaces. A restore keeps its revisions.
    Import,
}

impl Origin {
    fn magic(self) -> &'static [u8; 8] {
        match self {
            Self::Cluster => b"KONTIKIB",
            Self::Import => b"KONTIKII",
        }
    }
}

/// Converts a snapshot into the bytes of a backup while it is read.
pub struct Sealed<R> {
    snapshot: R,
    origin: Origin,
    source: Option<Source>,
    len: u64,
    hash: Sha256,
    /// The source, padding, trailer and hash, once the snapshot has been read.
    end: Option<io::Cursor<Vec<u8>>>,
}

impl<R: Read> Sealed<R> {
    /// Creates a backup of `snapshot`.
    pub fn new(snapshot: R, origin: Origin) -> Self {
        Self { snapshot, origin, source: None, len: 0, hash: Sha256::new(), end: None }
    }

    /// Creates a backup of `snapshot` that names its cluster.
    pub(crate) fn of_cluster(snapshot: R, source: Option<Source>) -> Self {
        Self { source, ..Self::new(snapshot, Origin::Cluster) }
    }

    fn finish(&mut self) -> io::Cursor<Vec<u8>> {
        let mut end = self.source.as_ref().map(Source::encode).unwrap_or_default();
        let unpadded = self.len + end.len() as u64 + TRAILER_BYTES;
        let padding = unpadded.next_multiple_of(BLOCK_BYTES) - unpadded;
        end.resize(end.len() + usize::try_from(padding).expect("less than a block"), 0);
        end.extend_from_slice(self.origin.magic());
        end.extend_from_slice(&self.len.to_be_bytes());
        self.hash.update(&end);
        end.extend_from_slice(&self.hash.finalize_reset());
        io::Cursor::new(end)
    }
}

impl<R: Read> Read for Sealed<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(end) = &mut self.end {
            return end.read(into);
        }
        let count = self.snapshot.read(into)?;
        if count == 0 && !into.is_empty() {
            let mut end = self.finish();
            let count = end.read(into)?;
            self.end = Some(end);
            return Ok(count);
        }
        self.len += count as u64;
        self.hash.update(&into[..count]);
        Ok(count)
    }
}

/// A verified backup.
#[derive(Debug)]
pub struct Backup {
    path: PathBuf,
    file: File,
    /// The length of the snapshot.
    len: u64,
    /// The summary of the snapshot.
    pub status: SnapshotStatus,
    /// The origin.
    pub origin: Origin,
    source: Option<Source>,
}

impl Backup {
    /// Opens a backup and verifies all of it.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not a valid backup.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let unreadable = |error| BackupError::Read { path: path.to_owned(), error };
        let mut file = File::open(path).map_err(unreadable)?;
        let trailer = trailer(&mut file).map_err(unreadable)?;
        file.seek(SeekFrom::Start(0)).map_err(unreadable)?;
        let inner = BufReader::with_capacity(BUFFER_BYTES, &file);
        let mut hashing = Hashing { inner, hash: Sha256::new() };
        // Without a trailer, read the whole file: an invalid snapshot is a more precise error than
        // a truncated file.
        let len = trailer.as_ref().map_or(u64::MAX, |trailer| trailer.len);
        let status = snapshot_status((&mut hashing).take(len))
            .map_err(|error| BackupError::Snapshot { path: path.to_owned(), error })?;
        let Some(Trailer { hashed, hash, origin, .. }) = trailer else {
            return Err(BackupError::Truncated { path: path.to_owned() });
        };
        let mut rest = (&mut hashing).take(hashed - len);
        let mut padded = Vec::new();
        let padded_bytes = (hashed - TRAILER_BYTES - len).min(SOURCE_BYTES_MAX);
        (&mut rest).take(padded_bytes).read_to_end(&mut padded).map_err(unreadable)?;
        io::copy(&mut rest, &mut io::sink()).map_err(unreadable)?;
        if hashing.hash.finalize()[..] != hash {
            return Err(BackupError::Damaged { path: path.to_owned() });
        }
        Ok(Self {
            path: path.to_owned(),
            file,
            len,
            status,
            origin,
            source: Source::decode(&padded),
        })
    }

    /// Returns a reader for the snapshot.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn snapshot(&mut self) -> Result<impl Read + '_, BackupError> {
        let unreadable = |error| BackupError::Read { path: self.path.clone(), error };
        self.file.seek(SeekFrom::Start(0)).map_err(unreadable)?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, &self.file).take(self.len))
    }

    /// Writes a copy in which low revisions replace those that a clock has raised.
    pub fn renumber(&mut self, copy: &mut File) -> Result<(), Box<dyn std::error::Error>> {
        let renumbering = Renumbering::plan(&mut self.snapshot()?, continuation::CLOCK_MIN)?;
        let source = self.source.clone();
        let mut snapshot = self.snapshot()?;
        io::copy(&mut Sealed::of_cluster(renumbering.apply(&mut snapshot)?, source), copy)?;
        Ok(())
    }

    /// Returns the length of the file.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn bytes(&self) -> Result<u64, BackupError> {
        let length = self.file.metadata().map(|metadata| metadata.len());
        length.map_err(|error| BackupError::Read { path: self.path.clone(), error })
    }
}

/// The trailer and hash of a backup.
struct Trailer {
    /// The length of the snapshot.
    len: u64,
    /// The number of hashed bytes.
    hashed: u64,
    hash: [u8; HASH_BYTES as usize],
    origin: Origin,
}

/// Reads the trailer of a file. Returns `None` if the file has no valid one.
fn trailer(file: &mut File) -> io::Result<Option<Trailer>> {
    let bytes = file.metadata()?.len();
    let Some(hashed) = bytes.checked_sub(HASH_BYTES) else { return Ok(None) };
    if hashed == 0 || hashed % BLOCK_BYTES != 0 {
        return Ok(None);
    }
    let (mut end, mut hash) = ([0; TRAILER_BYTES as usize], [0; HASH_BYTES as usize]);
    file.seek(SeekFrom::Start(hashed - TRAILER_BYTES))?;
    file.read_exact(&mut end)?;
    file.read_exact(&mut hash)?;
    let (magic, rest) = end.split_at(8);
    let origin = [Origin::Cluster, Origin::Import].into_iter().find(|it| it.magic() == magic);
    let len = rest.first_chunk().map_or(0, |len| u64::from_be_bytes(*len));
    let origin = origin.filter(|_| len <= hashed - TRAILER_BYTES);
    Ok(origin.map(|origin| Trailer { len, hashed, hash, origin }))
}

/// A reader that hashes all bytes it returns.
struct Hashing<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(into)?;
        self.hash.update(&into[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
