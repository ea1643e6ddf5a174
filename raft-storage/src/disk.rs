//! The file system abstraction of the log: its file operations as a trait. Tests use a simulated
//! disk that loses, tears and reorders unsynced writes.
//!
//! An implementation guarantees:
//! - The effect of `write_at` is visible to `read_at` at once, but durable only after `sync_data`
//!   has returned `Ok`. A power cut before that keeps any subset of the written 512-byte sectors.
//!   Each sector has either its old or its new content.
//! - `create`, `rename` and `remove` are durable only after `sync_dir` on the directory.

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::sync::Arc;

mod error;
mod real;
mod unreadable;

pub use error::DiskError;
pub use real::RealDisk;
pub use unreadable::{OnDevice, read_stored};
pub(crate) use unreadable::{has_unreadable_page, is_unreadable, pages};

/// A file system.
#[doc(alias("VFS", "file system"))]
pub trait Disk: Debug + Send + Sync + 'static {
    /// Opens an existing file.
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates a file for reading and writing, or truncates an existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file and replaces an existing target.
    fn rename(&self, source: &Path, target: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a file that may be large, without delaying the syncs of other files for long. This
    /// may take much longer than [`remove`](Self::remove), which it calls by default.
    fn remove_slowly(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }
    /// Returns the names of all files and directories in a directory, in no particular order.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates a directory and its missing parents. They are durable when this method returns.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Removes an empty directory. It may return after a power cut. The default leaves it in place,
    /// which does no harm.
    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let _ = dir;
        Ok(())
    }
    /// Returns the free space of the file system that has `path`, in bytes. Transfers and backups of tables
    /// end early if it runs short. The default is `None`, for unknown.
    fn free_bytes(&self, path: &Path) -> Option<u64> {
        let _ = path;
        None
    }
    /// Makes created, renamed and removed names in the directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Locks a file, which is created if it does not exist. Returns `None` if this or another
    /// process already holds the lock. Dropping the result releases the lock.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>>;
}

/// An open file. Offsets are explicit, so readers and the writer can share one handle.
pub trait DiskFile: Debug + Send + Sync {
    /// Reads into `buffer` from `offset`. Returns the number of bytes read, which is zero at the
    /// end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Works like [`read_at`](Self::read_at), but bypasses the page cache where that is possible,
    /// so that it detects damage on the device. The default uses the cache.
    fn read_from_device(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read_at(buffer, offset)
    }
    /// Writes from `buffer` at `offset`. Returns the number of bytes written.
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize>;
    /// Makes the written data and the file length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Extends the file to `len` with space that is allocated and reads as zeros, without writing
    /// them. The default fails, and the log then writes the zeros.
    fn reserve(&self, len: u64) -> io::Result<()> {
        let _ = len;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Advises the system that the synced bytes before `end` will not be read soon, so that it can
    /// use their memory again. The default does nothing.
    fn uncache(&self, end: u64) {
        let _ = end;
    }

    /// Returns whether `path` still leads to this file. The default assumes that it does.
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        let _ = path;
        Ok(true)
    }
}

/// A file lock, released when dropped.
pub trait DiskLock: Debug + Send + Sync {}

/// The access mode of an open file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read only.
    Read,
    /// Read and write.
    ReadWrite,
}

/// Reads until `buffer` is full or the file ends. Returns the number of bytes read.
pub fn read_full(file: &dyn DiskFile, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Writes all of `buffer`.
pub fn write_full(file: &dyn DiskFile, buffer: &[u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < buffer.len() {
        match file.write_at(&buffer[done..], offset + done as u64) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns the names in `dir`, or none if the directory does not exist.
pub fn list_or_empty(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

/// Works like [`list_or_empty`], but returns an error that names the directory.
pub(crate) fn list_dir_or_empty(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, DiskError> {
    list_or_empty(disk, dir).map_err(|error| DiskError::new("list", dir, 0, error))
}

/// Returns the names in `dir`, which must exist.
pub(crate) fn list_dir(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, DiskError> {
    disk.list(dir).map_err(|error| DiskError::new("list", dir, 0, error))
}

pub(crate) fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    disk.sync_dir(dir).map_err(|error| DiskError::new("sync", dir, 0, error))
}

pub(crate) fn remove_file(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    disk.remove(path).map_err(|error| DiskError::new("remove", path, 0, error))
}

/// Reads a file with [`read_stored`], but no more than `bytes_max`.
pub(crate) fn read_file(disk: &dyn Disk, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let file = disk.open(path, Access::Read)?;
    let mut bytes = vec![0; file.len()?.min(bytes_max) as usize];
    let read = read_stored(&*file, &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}
