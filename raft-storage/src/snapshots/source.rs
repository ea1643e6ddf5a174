//! Reads a snapshot and verifies it block by block.
//!
//! Opening verifies only the header, the trailer and the length. A read verifies the checksum of
//! each block before it returns any of its data.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{LogPosition, Snapshot, SnapshotSource, SnapshotStoreError};
use parking_lot::Mutex;

use crate::disk::{Access, Disk, DiskError, DiskFile, OnDevice, RealDisk, read_stored};
use crate::error::{Damage, SnapshotError};
use crate::format::checksum::Crc32c;
use crate::format::preamble::FORMAT;
use crate::format::sector::SECTOR_BYTES;
use crate::snapshots::format::{
    BLOCK_BYTES, BLOCK_DATA_BYTES, BLOCK_HEAD_BYTES, Header, HeaderError, TRAILER_BYTES, Trailer,
    blocks_bytes, is_valid, salt_of,
};

/// A complete snapshot. The file stays open, so it can be read to the end even after a newer
/// snapshot has replaced it. Holds one block in memory.
#[derive(Debug)]
pub struct SnapshotFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    header: Header,
    /// The offset of the first block.
    start: u64,
    salt: u32,
    trailer: Trailer,
    /// The last block read. Most reads continue where the previous one ended.
    block: Mutex<Block>,
}

#[derive(Debug, Default)]
struct Block {
    number: Option<u64>,
    bytes: Vec<u8>,
}

impl SnapshotFile {
    /// Opens a snapshot file in any directory and of any cluster. Verifies its header and trailer.
    ///
    /// # Errors
    /// Returns an error if the disk fails, the file does not exist or is damaged, or it has a newer
    /// format.
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        Self::open_on(&RealDisk, path)
    }

    /// Opens a snapshot file on the given disk.
    ///
    /// # Errors
    /// See [`open`](Self::open).
    pub fn open_on(disk: &dyn Disk, path: &Path) -> Result<Self, SnapshotError> {
        let failed = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::NotFound => SnapshotError::Missing { file: path.to_owned() },
            _ => DiskError::new("read", path, 0, error).into(),
        };
        let file = disk.open(path, Access::Read).map_err(failed)?;
        let (header, bytes) = read_header(&*file, path)?;
        let (start, length) = (bytes.len() as u64, file.len().map_err(failed)?);
        let damage = |offset, reason: &str| damage(path, header.snapshot.last, offset, reason);
        let end = length
            .checked_sub(TRAILER_BYTES as u64)
            .filter(|end| *end >= start)
            .ok_or_else(|| damage(length, "the file is too short"))?;
        let trailer = read_trailer(&*file, path, header.snapshot.last, end)?;
        if trailer.len_bytes > length || start + blocks_bytes(trailer.len_bytes) != end {
            return Err(damage(end, "the file length does not match the trailer"));
        }
        let (salt, block) = (salt_of(&bytes), Mutex::default());
        Ok(Self { file, path: path.to_owned(), header, start, salt, trailer, block })
    }

    /// Returns the id of the cluster in which the snapshot was written. It stays the same after
    /// [`force_new_cluster`](crate::force_new_cluster).
    pub fn first_cluster_id(&self) -> u64 {
        self.header.first_cluster_id
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the number of blocks.
    pub(crate) fn blocks(&self) -> u64 {
        self.trailer.len_bytes.div_ceil(BLOCK_DATA_BYTES as u64)
    }

    /// Reads and verifies all data.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the data is damaged.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        let mut crc32c = Crc32c::new();
        let mut bytes = Vec::new();
        for number in 0..self.blocks() {
            self.read_block(&*self.file, number, &mut bytes)?;
            crc32c.update(&bytes[BLOCK_HEAD_BYTES..]);
        }
        if crc32c.finish() != self.trailer.check {
            let offset = self.start + blocks_bytes(self.trailer.len_bytes);
            let reason = "the checksum of all blocks does not match";
            return Err(damage(&self.path, self.header.snapshot.last, offset, reason));
        }
        Ok(())
    }

    /// Verifies a block on the device, with the header and the trailer if it is next to them. After damage,
    /// other readers do not get the cached bytes either.
    pub(crate) fn scrub_block(
        &self,
        number: u64,
        bytes: &mut Vec<u8>,
    ) -> Result<(), SnapshotError> {
        let device = OnDevice(&*self.file);
        let mut scrub = || {
            if number == 0 {
                read_header(&device, &self.path)?;
            }
            if number + 1 == self.blocks() {
                let end = self.start + blocks_bytes(self.trailer.len_bytes);
                read_trailer(&device, &self.path, self.header.snapshot.last, end)?;
            }
            self.read_block(&device, number, bytes)
        };
        scrub().inspect_err(|_| self.file.uncache(i64::MAX as u64))
    }

    /// Reads a block, including its header, and verifies it.
    fn read_block(
        &self,
        file: &dyn DiskFile,
        number: u64,
        bytes: &mut Vec<u8>,
    ) -> Result<(), SnapshotError> {
        let offset = self.start + number * BLOCK_BYTES as u64;
        let data = self.trailer.len_bytes - number * BLOCK_DATA_BYTES as u64;
        let length = (data as usize).min(BLOCK_DATA_BYTES) + BLOCK_HEAD_BYTES;
        bytes.resize(length, 0);
        let read = read_stored(file, bytes, offset)
            .map_err(|error| DiskError::new("read", &self.path, offset, error))?;
        if read != length || !is_valid(bytes, self.salt, number) {
            let reason = "the block is not what was written";
            return Err(damage(&self.path, self.header.snapshot.last, offset, reason));
        }
        Ok(())
    }
}

impl SnapshotSource for SnapshotFile {
    fn snapshot(&self) -> &Snapshot {
        &self.header.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.trailer.len_bytes
    }

    fn check(&self) -> u32 {
        self.trailer.check
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError> {
        let mut block = self.block.lock();
        let mut done = 0;
        while done < into.len() && offset + (done as u64) < self.trailer.len_bytes {
            let at = offset + done as u64;
            let number = at / BLOCK_DATA_BYTES as u64;
            if block.number != Some(number) {
                block.number = None;
                self.read_block(&*self.file, number, &mut block.bytes)?;
                block.number = Some(number);
            }
            let within = BLOCK_HEAD_BYTES + (at % BLOCK_DATA_BYTES as u64) as usize;
            let piece = &block.bytes[within..];
            let count = piece.len().min(into.len() - done);
            into[done..done + count].copy_from_slice(&piece[..count]);
            done += count;
        }
        Ok(done)
    }
}

/// Reads the header of a snapshot file. Returns it decoded and as bytes.
pub(super) fn read_header(
    file: &dyn DiskFile,
    path: &Path,
) -> Result<(Header, Vec<u8>), SnapshotError> {
    let failed = |error| DiskError::new("read", path, 0, error);
    let mut wanted = SECTOR_BYTES;
    loop {
        let length = file.len().map_err(failed)?;
        // The file size limits how much memory a damaged length can allocate.
        let mut bytes = vec![0; wanted.min(usize::try_from(length).unwrap_or(wanted))];
        let read = read_stored(file, &mut bytes, 0).map_err(failed)?;
        match Header::decode(&bytes[..read]) {
            Ok(header) => return Ok((header, bytes)),
            Err(HeaderError::Longer(length)) if length > wanted && read == wanted => {
                wanted = length;
            }
            Err(HeaderError::Newer(found)) => {
                let file = path.to_owned();
                return Err(SnapshotError::NewerFormat { file, found, known: FORMAT });
            }
            Err(HeaderError::Longer(_) | HeaderError::Bad) => {
                return Err(damage(path, LogPosition::ZERO, 0, "the header is corrupt"));
            }
        }
    }
}

fn read_trailer(
    file: &dyn DiskFile,
    path: &Path,
    last: LogPosition,
    offset: u64,
) -> Result<Trailer, SnapshotError> {
    let mut trailer = [0; TRAILER_BYTES];
    let read = read_stored(file, &mut trailer, offset)
        .map_err(|error| DiskError::new("read", path, offset, error))?;
    let trailer = Trailer::decode(&trailer).filter(|_| read == TRAILER_BYTES);
    trailer.ok_or_else(|| damage(path, last, offset, "the trailer is corrupt"))
}

fn damage(path: &Path, intact: LogPosition, offset: u64, reason: &str) -> SnapshotError {
    SnapshotError::Damaged(Damage { intact, ..Damage::new(path, offset, reason) })
}
