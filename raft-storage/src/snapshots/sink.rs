//! Writes a snapshot block by block to a temporary file, and publishes it atomically: syncs the
//! file, renames it, and syncs the directory.
//!
//! A received snapshot is published only if it has the offered length and checksum, and no newer
//! transfer has begun. An interrupted transfer keeps its file, and resumes after the last valid
//! block. Any other unfinished file is removed, as is one whose sync has failed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{LogPosition, Snapshot, SnapshotOffer, SnapshotSink, SnapshotStoreError};

use crate::disk::{Access, DiskError, DiskFile, read_stored, write_full};
use crate::error::SnapshotError;
use crate::format::checksum::Crc32c;
use crate::snapshots::directory::Directory;
use crate::snapshots::format::{
    BLOCK_BYTES, BLOCK_DATA_BYTES, BLOCK_HEAD_BYTES, Header, Name, Trailer, is_valid, salt_of, seal,
};
use crate::snapshots::source::read_header;

/// The number of bytes written between syncs. A sync of the log on the same disk waits for them.
const SYNC_BYTES: u64 = 1 << 20;

/// A snapshot that is being written.
pub(super) struct Sink {
    directory: Arc<Directory>,
    path: PathBuf,
    last: LogPosition,
    file: Arc<dyn DiskFile>,
    purpose: Purpose,
    /// The offset of the first block.
    start: u64,
    salt: u32,
    /// The number of blocks written.
    blocks: u64,
    /// The next block, including its header.
    block: Vec<u8>,
    check: Crc32c,
    /// The number of bytes written since the last sync.
    unsynced: u64,
    /// Determines what happens to the file when the sink is dropped.
    on_drop: OnDrop,
}

#[derive(Clone, Copy)]
enum Purpose {
    Build,
    /// The offered length and checksum, and the generation of the transfer.
    Receive {
        len_bytes: u64,
        check: u32,
        generation: u64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDrop {
    /// The file is published, or the transfer can resume later.
    Keep,
    Remove,
}

impl Sink {
    pub(super) fn building(
        directory: Arc<Directory>,
        path: PathBuf,
        snapshot: &Snapshot,
    ) -> Result<Self, DiskError> {
        let header = directory.header(snapshot);
        Self::begin(&directory, &path, &header, Purpose::Build).inspect_err(|_| {
            // Ignore the error: the next attempt overwrites the file.
            let _ = directory.disk.remove(&path);
            directory.busy().remove(&path);
        })
    }

    /// Resumes a transfer after its last valid block, if there is one. The existing blocks are
    /// rewritten unchanged: after a failed sync, the kernel may have dropped their dirty pages but
    /// still return their content, and the next sync would succeed without writing them.
    pub(super) fn receiving(
        directory: Arc<Directory>,
        path: PathBuf,
        offer: &SnapshotOffer,
        generation: u64,
    ) -> Result<Self, DiskError> {
        let header = directory.header(&offer.snapshot);
        let (len_bytes, check) = (offer.len_bytes, offer.check);
        let purpose = Purpose::Receive { len_bytes, check, generation };
        let Ok(file) = directory.disk.open(&path, Access::ReadWrite) else {
            return Self::begin(&directory, &path, &header, purpose);
        };
        match read_header(&*file, &path) {
            Ok((found, bytes)) if found == header => {
                let mut sink = Self::new(&directory, &path, &header, file, &bytes, purpose);
                write_full(&*sink.file, &bytes, 0)
                    .map_err(|error| sink.error("write", 0, error))?;
                sink.resume()?;
                Ok(sink)
            }
            Ok(_) | Err(_) => Self::begin(&directory, &path, &header, purpose),
        }
    }

    fn begin(
        directory: &Arc<Directory>,
        path: &Path,
        header: &Header,
        purpose: Purpose,
    ) -> Result<Self, DiskError> {
        let error = |verb| move |error| DiskError::new(verb, path, 0, error);
        let file = directory.disk.create(path).map_err(error("create"))?;
        let bytes = header.encode();
        write_full(&*file, &bytes, 0).map_err(error("write"))?;
        if let Purpose::Receive { .. } = purpose {
            // The transfer can then resume after a power cut.
            file.sync_data().map_err(error("sync"))?;
            directory.sync_dir()?;
        }
        Ok(Self::new(directory, path, header, file, &bytes, purpose))
    }

    fn new(
        directory: &Arc<Directory>,
        path: &Path,
        header: &Header,
        file: Arc<dyn DiskFile>,
        header_bytes: &[u8],
        purpose: Purpose,
    ) -> Self {
        let on_drop = match purpose {
            Purpose::Build => OnDrop::Remove,
            Purpose::Receive { .. } => OnDrop::Keep,
        };
        Self {
            directory: Arc::clone(directory),
            path: path.to_owned(),
            last: header.snapshot.last,
            file,
            purpose,
            start: header_bytes.len() as u64,
            salt: salt_of(header_bytes),
            blocks: 0,
            block: vec![0; BLOCK_HEAD_BYTES],
            check: Crc32c::new(),
            unsynced: 0,
            on_drop,
        }
    }

    /// Verifies and rewrites the full blocks that an earlier attempt has written.
    fn resume(&mut self) -> Result<(), DiskError> {
        let mut bytes = vec![0; BLOCK_BYTES];
        while let Purpose::Receive { len_bytes, .. } = self.purpose
            && (self.blocks + 1) * BLOCK_DATA_BYTES as u64 <= len_bytes
        {
            let offset = self.end();
            let read = read_stored(&*self.file, &mut bytes, offset)
                .map_err(|error| self.error("read", offset, error))?;
            if read != BLOCK_BYTES || !is_valid(&bytes, self.salt, self.blocks) {
                break;
            }
            write_full(&*self.file, &bytes, offset)
                .map_err(|error| self.error("write", offset, error))?;
            self.check.update(&bytes[BLOCK_HEAD_BYTES..]);
            self.blocks += 1;
            self.unsynced += BLOCK_BYTES as u64;
            if self.unsynced >= SYNC_BYTES {
                self.sync()?;
            }
        }
        Ok(())
    }

    /// Returns the offset of the next block.
    fn end(&self) -> u64 {
        self.start + self.blocks * BLOCK_BYTES as u64
    }

    fn len_bytes(&self) -> u64 {
        let begun = self.block.len() - BLOCK_HEAD_BYTES;
        self.blocks * BLOCK_DATA_BYTES as u64 + begun as u64
    }

    fn flush_block(&mut self) -> Result<(), DiskError> {
        let offset = self.end();
        seal(&mut self.block, self.salt, self.blocks);
        self.check.update(&self.block[BLOCK_HEAD_BYTES..]);
        write_full(&*self.file, &self.block, offset)
            .map_err(|error| self.error("write", offset, error))?;
        self.unsynced += self.block.len() as u64;
        self.block.truncate(BLOCK_HEAD_BYTES);
        self.blocks += 1;
        if self.unsynced >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.unsynced = 0;
        self.file.sync_data().map_err(|error| {
            // The unsynced data may still be readable, and a second sync could succeed although it
            // is lost.
            self.on_drop = OnDrop::Remove;
            self.error("sync", 0, error)
        })
    }

    fn append(&mut self, mut bytes: &[u8]) -> Result<(), SnapshotError> {
        self.check_not_replaced()?;
        if let Purpose::Receive { len_bytes, .. } = self.purpose
            && self.len_bytes() + bytes.len() as u64 > len_bytes
        {
            self.on_drop = OnDrop::Remove;
            return Err(self.not_offered("it is longer than offered"));
        }
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at((BLOCK_BYTES - self.block.len()).min(bytes.len()));
            self.block.extend_from_slice(now);
            bytes = later;
            if self.block.len() == BLOCK_BYTES {
                self.flush_block()?;
            }
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), SnapshotError> {
        self.check_not_replaced()?;
        let len_bytes = self.len_bytes();
        let mut offset = self.end();
        if self.block.len() > BLOCK_HEAD_BYTES {
            offset += self.block.len() as u64;
            self.flush_block()?;
        }
        let trailer = Trailer { len_bytes, check: self.check.finish() };
        if let Purpose::Receive { len_bytes, check, .. } = self.purpose
            && trailer != (Trailer { len_bytes, check })
        {
            // Any of the blocks may be wrong, so the transfer must start over.
            self.on_drop = OnDrop::Remove;
            return Err(self.not_offered("its length or checksum differs"));
        }
        write_full(&*self.file, &trailer.encode(), offset)
            .map_err(|error| self.error("write", offset, error))?;
        let end = offset + trailer.encode().len() as u64;
        self.file.set_len(end).map_err(|error| self.error("resize", end, error))?;
        self.sync()?;
        let target = self.directory.dir.join(Name::Complete(self.last).file());
        let renamed = self.directory.disk.rename(&self.path, &target);
        renamed.map_err(|error| self.error("rename", 0, error))?;
        self.on_drop = OnDrop::Keep;
        Ok(self.directory.sync_dir()?)
    }

    /// Fails if a newer transfer has started, so that two transfers never write to the same file.
    fn check_not_replaced(&self) -> Result<(), SnapshotError> {
        match self.purpose {
            Purpose::Receive { generation, .. } if generation != *self.directory.generation() => {
                Err(SnapshotError::Replaced { file: self.path.clone() })
            }
            Purpose::Receive { .. } | Purpose::Build => Ok(()),
        }
    }

    fn not_offered(&self, reason: &'static str) -> SnapshotError {
        SnapshotError::NotOffered { file: self.path.clone(), reason }
    }

    fn error(&self, verb: &'static str, offset: u64, error: std::io::Error) -> DiskError {
        DiskError::new(verb, &self.path, offset, error)
    }
}

impl SnapshotSink for Sink {
    fn offset(&self) -> u64 {
        self.len_bytes()
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotStoreError> {
        Ok(self.append(bytes)?)
    }

    fn publish(mut self: Box<Self>) -> Result<(), SnapshotStoreError> {
        Ok(self.finish()?)
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Purpose::Build = self.purpose {
            self.directory.busy().remove(&self.path);
        }
        // A transfer that was replaced no longer owns the file.
        if self.on_drop == OnDrop::Remove
            && self.check_not_replaced().is_ok()
            && let Err(error) = self.directory.disk.remove(&self.path)
        {
            tracing::debug!(
                file = %self.path.display(),
                %error,
                "cannot remove an unfinished snapshot"
            );
        }
    }
}
