//! Outage detection: tells a bad sector from a disk that fails all reads for a while, such as a
//! network volume. Both return `EIO`, but only a bad sector is damage.
//!
//! After an `EIO`, a *control read* fetches a meta file from the device, and then the failed read
//! is retried. The caller gets `EIO` only if the same bytes fail before and after a read that
//! succeeds. No single outage can cause that, whatever its length. If the control read fails too,
//! the caller gets an [`Outage`].
//!
//! The error of a single page can be transient as well, so repairs are also reversible
//! (`repair/undo.rs`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::disk::{Access, Disk, DiskFile, DiskLock, is_unreadable};
use crate::files::meta::NAMES;
use crate::options::Options;

/// Returns a disk that tells bad sectors from an outage, by control reads of the meta files of the
/// log in `dir`.
pub fn with_control_reads(disk: Arc<dyn Disk>, dir: &Path) -> Arc<dyn Disk> {
    Arc::new(OutageAwareDisk::new(disk, dir))
}

impl Options {
    /// Returns these options with a disk that tells bad sectors from an outage.
    pub(crate) fn outage_aware(&self, dir: &Path) -> Self {
        Self { disk: with_control_reads(Arc::clone(&self.disk), dir), ..self.clone() }
    }
}

/// The error of a read whose control read has failed too.
#[derive(Debug, thiserror::Error)]
#[error("{0}; the disk fails other reads too, so keep the files, and start again when it works")]
struct Outage(io::Error);

/// A disk that follows each `EIO` of a read with a control read.
#[derive(Clone, Debug)]
pub(crate) struct OutageAwareDisk {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    has_failed: Arc<AtomicBool>,
}

#[derive(Debug)]
struct OutageAwareFile {
    file: Arc<dyn DiskFile>,
    disk: OutageAwareDisk,
}

impl OutageAwareDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, dir: dir.into(), has_failed: Arc::default() }
    }

    /// Returns whether a read has failed with `EIO`. Otherwise all damage found so far consists of wrong bytes.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }

    fn read(&self, mut read: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
        match read() {
            Err(error) if is_unreadable(&error) => {
                tracing::warn!(dir = %self.dir.display(), %error, "a read has failed");
                self.has_failed.store(true, Relaxed);
                if self.can_read() { read() } else { Err(io::Error::other(Outage(error))) }
            }
            other => other,
        }
    }

    fn can_read(&self) -> bool {
        let read =
            |path: PathBuf| self.disk.open(&path, Access::Read)?.read_from_device(&mut [0], 0);
        NAMES.iter().any(|name| matches!(read(self.dir.join(name)), Ok(1)))
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(OutageAwareFile { file, disk: self.clone() })
    }
}

impl Disk for OutageAwareDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.disk.open(path, access)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.disk.create(path)?))
    }

    fn rename(&self, source: &Path, target: &Path) -> io::Result<()> {
        self.disk.rename(source, target)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn remove_slowly(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_slowly(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.disk.free_bytes(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.disk.lock(path)
    }
}

impl DiskFile for OutageAwareFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.read(|| self.file.read_at(buffer, offset))
    }

    fn read_from_device(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.read(|| self.file.read_from_device(buffer, offset))
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.file.write_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.file.reserve(len)
    }

    fn uncache(&self, end: u64) {
        self.file.uncache(end)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }
}
