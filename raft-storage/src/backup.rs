//! Backups and disaster recovery. A backup is a snapshot file outside of a log's directory, from
//! which [`Wal::restore`](crate::Wal) bootstraps (*founds*) a new group. [`recover`] instead
//! creates the new group from the log of one surviving member.
//!
//! A backup has the format of a snapshot file, with zero as its cluster id. It is written under a
//! temporary name, synced and renamed, so its path has either the former file or a complete backup.

pub(crate) mod archive;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod restore_groups;
pub(crate) mod successor;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kontiki_core::{Snapshot, SnapshotSource};

use crate::disk::{Access, Disk, DiskError, DiskFile, RealDisk, read_full, sync_dir, write_full};
use crate::error::{CreateError, Damage, SnapshotError};
use crate::format::checksum::Crc32c;
use crate::snapshots::SnapshotFile;
use crate::snapshots::format::{
    BLOCK_BYTES, BLOCK_DATA_BYTES, BLOCK_HEAD_BYTES, Header, MAGIC, Trailer, salt_of, seal,
};

/// The number of blocks written between syncs. A sync of a log on the same disk waits for them.
const SYNC_BLOCKS: u64 = 16;
/// The start of the magic of the key-value store's backups, and its distance from the end of the
/// file.
const STORE_MAGIC: &[u8; 7] = b"KONTIKI";
const STORE_TRAILER_BYTES: u64 = 48;

/// The description of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backup {
    /// The last entry in the backup, and the members of the group at that entry.
    pub snapshot: Snapshot,
    /// The size of the state in bytes.
    pub len_bytes: u64,
    /// The CRC-32C of the state.
    pub check: u32,
}

/// An error from writing, verifying or restoring a backup.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The file does not exist.
    #[error("backup {} does not exist; correct the path", file.display())]
    Missing {
        /// The file.
        file: PathBuf,
    },
    /// The file is not a backup.
    #[error("{} is not a backup of a group; correct the path", file.display())]
    NotBackup {
        /// The file.
        file: PathBuf,
    },
    /// The file is a backup of the key-value store.
    #[error(
        "{} is a backup of the key-value store, not of an embedded group; restore it with \
         `kontiki snapshot restore`", file.display()
    )]
    OfStore {
        /// The file.
        file: PathBuf,
    },
    /// The file is damaged or incomplete.
    #[error(
        "backup {} is damaged at byte {}: {}; copy it again, or use another backup",
        .0.file.display(), .0.offset, .0.reason
    )]
    Damaged(Damage),
    /// The file has a newer format than this version supports.
    #[error(
        "backup {} has format {found}, which this version cannot read; use the newer version that \
         wrote it", file.display()
    )]
    NewerFormat {
        /// The file.
        file: PathBuf,
        /// The format of the file.
        found: u32,
    },
    /// The term of the backup and the time of day leave no term for the new group.
    #[error(
        "no term is left for a group restored from {}; correct the clock of this machine, or use \
         another backup", file.display()
    )]
    NoTermLeft {
        /// The file.
        file: PathBuf,
    },
    /// The time of day is before 2026, so the fencing tokens of the new group could go back.
    #[error(
        "the clock of this machine shows {} s since 1970, which cannot be right; set it, because the \
         fencing tokens of the new group follow from the time of day", now.as_secs()
    )]
    WrongClock {
        /// The time since 1970.
        now: std::time::Duration,
    },
    /// The state to back up cannot be read, or is not the announced one.
    #[error("cannot read the state for the backup: {0}; try again")]
    Source(String),
    /// The log of the new group cannot be created.
    #[error("{0}")]
    Create(#[from] CreateError),
    /// The disk failed.
    #[error("{0}")]
    Disk(#[from] DiskError),
    /// The file is a backup of all groups of a cluster of hosts.
    #[error(
        "{} is a backup of all groups of a cluster, not of one; restore it with Builder::found_from_backup \
         and start_host, or take a group out of it with kontiki snapshot extract",
        file.display()
    )]
    OfAllGroups {
        /// The file.
        file: PathBuf,
    },
}

impl Backup {
    /// Reads and verifies all of a backup, and describes it.
    ///
    /// # Errors
    /// Returns an error if the file is not an intact backup, or cannot be read.
    pub fn verify(path: &Path) -> Result<Self, BackupError> {
        Self::verify_on(&RealDisk, path)
    }

    /// Verifies a backup on the given disk.
    ///
    /// # Errors
    /// See [`verify`](Self::verify).
    pub fn verify_on(disk: &dyn Disk, path: &Path) -> Result<Self, BackupError> {
        open_verified(disk, path).map(|file| Self::of(&file))
    }

    /// Writes a snapshot as a backup, and replaces the file at `path` if there is one.
    ///
    /// # Errors
    /// Returns an error if the snapshot cannot be read or the file cannot be written.
    pub fn save(source: &dyn SnapshotSource, path: &Path) -> Result<Self, BackupError> {
        Self::save_on(Arc::new(RealDisk), source, path)
    }

    /// Writes a backup to the given disk.
    ///
    /// # Errors
    /// See [`save`](Self::save).
    pub fn save_on(
        disk: Arc<dyn Disk>,
        source: &dyn SnapshotSource,
        path: &Path,
    ) -> Result<Self, BackupError> {
        let mut writer = BackupWriter::create_on(disk, path, source.snapshot())?;
        writer.copy(source)?;
        writer.finish_checked(source.len_bytes(), source.check())
    }

    fn of(source: &dyn SnapshotSource) -> Self {
        let snapshot = source.snapshot().clone();
        Self { snapshot, len_bytes: source.len_bytes(), check: source.check() }
    }
}

/// Writes a backup from a stream, and holds one block of 64 KiB in memory. Dropping it before it is
/// finished removes the temporary file.
pub struct BackupWriter {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    temporary: PathBuf,
    file: Arc<dyn DiskFile>,
    snapshot: Snapshot,
    salt: u32,
    /// The number of bytes in the file.
    end: u64,
    blocks: u64,
    /// The next block, including its header.
    block: Vec<u8>,
    len_bytes: u64,
    check: Crc32c,
    /// The first error of the disk. A later sync could succeed although data was lost.
    poison: Option<DiskError>,
}

impl BackupWriter {
    /// Begins the backup of the state that `snapshot` describes. The directory must exist.
    ///
    /// # Errors
    /// Returns an error if a temporary file cannot be written next to `path`.
    pub fn create(path: &Path, snapshot: &Snapshot) -> Result<Self, BackupError> {
        Self::create_on(Arc::new(RealDisk), path, snapshot)
    }

    /// Begins a backup on the given disk.
    ///
    /// # Errors
    /// See [`create`](Self::create).
    pub fn create_on(
        disk: Arc<dyn Disk>,
        path: &Path,
        snapshot: &Snapshot,
    ) -> Result<Self, BackupError> {
        // Concurrent backups to one path must not share a file.
        static WRITERS: AtomicU64 = AtomicU64::new(0);
        let number = WRITERS.fetch_add(1, Ordering::Relaxed);
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{}-{number}.tmp", std::process::id()));
        let header = Header { first_cluster_id: 0, snapshot: snapshot.clone() };
        Self::begin(disk, path, temporary.into(), header)
    }

    fn begin(
        disk: Arc<dyn Disk>,
        path: &Path,
        temporary: PathBuf,
        header: Header,
    ) -> Result<Self, BackupError> {
        let file = disk.create(&temporary).map_err(|e| DiskError::new("create", path, 0, e))?;
        let bytes = header.encode();
        let writer = Self {
            disk,
            path: path.to_owned(),
            temporary,
            file,
            snapshot: header.snapshot,
            salt: salt_of(&bytes),
            end: bytes.len() as u64,
            blocks: 0,
            block: vec![0; BLOCK_HEAD_BYTES],
            len_bytes: 0,
            check: Crc32c::new(),
            poison: None,
        };
        write_full(&*writer.file, &bytes, 0).map_err(|error| writer.error("write", error))?;
        Ok(writer)
    }

    /// Appends bytes of the state.
    ///
    /// # Errors
    /// Returns an error if the disk fails now or failed earlier.
    pub fn write(&mut self, mut bytes: &[u8]) -> Result<(), BackupError> {
        self.poison.clone().map_or(Ok(()), Err)?;
        self.check.update(bytes);
        self.len_bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at((BLOCK_BYTES - self.block.len()).min(bytes.len()));
            self.block.extend_from_slice(now);
            bytes = later;
            if self.block.len() == BLOCK_BYTES {
                self.flush_block().inspect_err(|error| self.poison = Some(error.clone()))?;
            }
        }
        Ok(())
    }

    /// Makes the backup durable at its path, and replaces the file there if there is one.
    ///
    /// # Errors
    /// Returns an error if the disk fails now or failed earlier.
    pub fn finish(mut self) -> Result<Backup, BackupError> {
        self.poison.clone().map_or(Ok(()), Err)?;
        if self.block.len() > BLOCK_HEAD_BYTES {
            self.flush_block()?;
        }
        let (len_bytes, check) = (self.len_bytes, self.check.finish());
        let trailer = Trailer { len_bytes, check }.encode();
        write_full(&*self.file, &trailer, self.end).map_err(|error| self.error("write", error))?;
        self.file.sync_data().map_err(|error| self.error("sync", error))?;
        let renamed = self.disk.rename(&self.temporary, &self.path);
        renamed.map_err(|error| DiskError::new("replace", &self.path, 0, error))?;
        let dir = self.path.parent().filter(|dir| !dir.as_os_str().is_empty());
        let dir = dir.unwrap_or(Path::new("."));
        sync_dir(&*self.disk, dir)?;
        Ok(Backup { snapshot: self.snapshot.clone(), len_bytes, check })
    }

    /// [Finishes](Self::finish) the backup if the state has this length and this CRC-32C.
    ///
    /// # Errors
    /// Returns an error if the state differs or the disk fails.
    pub fn finish_checked(self, len_bytes: u64, check: u32) -> Result<Backup, BackupError> {
        if (self.len_bytes, self.check.finish()) != (len_bytes, check) {
            return Err(BackupError::Source("its length or checksum has changed".into()));
        }
        self.finish()
    }

    /// Appends all bytes of `source`.
    fn copy(&mut self, source: &dyn SnapshotSource) -> Result<(), BackupError> {
        let mut chunk = vec![0; BLOCK_DATA_BYTES];
        loop {
            match source.read_at(self.len_bytes, &mut chunk) {
                Ok(0) => return Ok(()),
                Ok(count) => self.write(&chunk[..count])?,
                Err(error) => return Err(BackupError::Source(error.to_string())),
            }
        }
    }

    fn flush_block(&mut self) -> Result<(), DiskError> {
        seal(&mut self.block, self.salt, self.blocks);
        write_full(&*self.file, &self.block, self.end).map_err(|e| self.error("write", e))?;
        self.end += self.block.len() as u64;
        self.block.truncate(BLOCK_HEAD_BYTES);
        self.blocks += 1;
        if self.blocks.is_multiple_of(SYNC_BLOCKS) {
            self.file.sync_data().map_err(|error| self.error("sync", error))?;
        }
        Ok(())
    }

    fn error(&self, verb: &'static str, error: io::Error) -> DiskError {
        DiskError::new(verb, &self.path, self.end, error)
    }
}

impl std::fmt::Debug for BackupWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("BackupWriter").field(&self.path).finish()
    }
}

impl Drop for BackupWriter {
    fn drop(&mut self) {
        // Ignore the error: a finished backup no longer has this name.
        let _ = self.disk.remove(&self.temporary);
    }
}

/// Opens a backup, and verifies all of it.
pub(crate) fn open_verified(disk: &dyn Disk, path: &Path) -> Result<SnapshotFile, BackupError> {
    let file = path.to_owned();
    let opened = SnapshotFile::open_on(disk, path).and_then(|it| it.verify().map(|()| it));
    match opened {
        Ok(opened) if opened.snapshot().last.index.0 > 0 => Ok(opened),
        Err(SnapshotError::Missing { .. }) => Err(BackupError::Missing { file }),
        Err(SnapshotError::NewerFormat { found, .. }) => {
            Err(BackupError::NewerFormat { file, found })
        }
        Err(SnapshotError::Disk(error)) => Err(error.into()),
        Err(SnapshotError::Damaged(damage)) => {
            Err(classify(disk, damage)
                .unwrap_or_else(|e| DiskError::new("read", file, 0, e).into()))
        }
        Ok(_) | Err(_) => Err(BackupError::NotBackup { file }),
    }
}

/// Tells a damaged backup from a file of another kind.
fn classify(disk: &dyn Disk, damage: Damage) -> io::Result<BackupError> {
    let opened = disk.open(&damage.file, Access::Read)?;
    let mut magic = [0; MAGIC.len()];
    read_full(&*opened, &mut magic, 0)?;
    if magic == MAGIC {
        return Ok(BackupError::Damaged(damage));
    }
    read_full(&*opened, &mut magic, opened.len()?.saturating_sub(STORE_TRAILER_BYTES))?;
    let file = damage.file;
    Ok(match magic.starts_with(STORE_MAGIC) {
        true => BackupError::OfStore { file },
        false => BackupError::NotBackup { file },
    })
}
