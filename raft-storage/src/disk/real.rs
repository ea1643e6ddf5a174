//! [`RealDisk`]: the [`Disk`] trait on the file system of the operating system. The simulator
//! replaces it, and the submodule has the parts that differ between Unix and Windows.
//!
//! A sync reaches the device, and a file system that cannot do that causes an error. A new
//! directory is synced into its parent. A dangling link is an error too, so that an unmounted
//! volume never looks like an empty directory. A lock is never waited for, and ends with its
//! process.

#[cfg_attr(unix, path = "real/unix.rs")]
#[cfg_attr(windows, path = "real/windows.rs")]
mod os;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Access, Disk, DiskFile, DiskLock};

/// The file system of the operating system. The kernel releases a lock when its process ends.
///
/// | | Linux | macOS | Windows |
/// |---|---|---|---|
/// | sync of a file | `fdatasync` | `F_FULLFSYNC` | `FlushFileBuffers` |
/// | sync of a directory | `fsync` | `F_FULLFSYNC` | `FlushFileBuffers` |
/// | lock | `flock` | `flock` | `LockFileEx` |
/// | access to new files | only the owner | only the owner | inherited from the directory |
///
/// A file system that cannot sync in this way causes an error. On Windows, use NTFS: the log
/// replaces files that are open.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        let write = access == Access::ReadWrite;
        let file = os::open(path, OpenOptions::new().read(true).write(write))?;
        Ok(Arc::new(RealFile::new(file)))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = os::create(path, OpenOptions::new().read(true).write(true).truncate(true))?;
        Ok(Arc::new(RealFile::new(file)))
    }

    fn rename(&self, source: &Path, target: &Path) -> io::Result<()> {
        fs::rename(source, target)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_slowly(&self, path: &Path) -> io::Result<()> {
        os::remove_slowly(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        // A dangling link to an unmounted volume must not look like an empty directory.
        dir.ancestors().take_while(|it| !it.exists()).try_for_each(check_not_link)?;
        let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
        // Kontiki only creates files with UTF-8 names, so skip all others.
        let utf8_names =
            names.filter_map(|name| name.map(|name| name.into_string().ok()).transpose());
        utf8_names.collect()
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        if dir.is_dir() {
            return Ok(());
        }
        check_not_link(dir)?;
        let parent = match dir.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            Some(_) | None => Path::new("."),
        };
        self.create_dir(parent)?;
        match os::create_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
            made => made?,
        }
        self.sync_dir(parent)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    #[cfg(target_os = "linux")]
    fn free_bytes(&self, path: &Path) -> Option<u64> {
        // Some file systems report no size at all.
        let space = rustix::fs::statvfs(path).ok().filter(|space| space.f_blocks > 0)?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        os::sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        let file = os::create(path, OpenOptions::new().read(true).write(true))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(RealLock(file)))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// Fails if a link stands in the place of a directory that does not exist.
fn check_not_link(dir: &Path) -> io::Result<()> {
    // The components lack a trailing slash, with which the link would be followed.
    let Ok(target) = fs::read_link(dir.components().as_path()) else { return Ok(()) };
    let reason = format!(
        "{} is a link to {}, which is no directory; mount that volume, or correct the link",
        dir.display(),
        target.display()
    );
    Err(io::Error::new(io::ErrorKind::NotADirectory, reason))
}

#[derive(Debug)]
struct RealFile {
    file: File,
    /// Cached, because the log checks after each sync that its path still leads to this file.
    #[cfg(target_os = "linux")]
    inode: std::sync::OnceLock<Option<os::Inode>>,
}

impl RealFile {
    fn new(file: File) -> Self {
        Self {
            file,
            #[cfg(target_os = "linux")]
            inode: Default::default(),
        }
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        os::read_at(&self.file, buffer, offset)
    }

    #[cfg(target_os = "linux")]
    fn read_from_device(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        os::read_from_device(&self.file, buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        os::write_at(&self.file, buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, len: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, len)?)
    }

    #[cfg(target_os = "linux")]
    fn uncache(&self, end: u64) {
        // No length would mean the whole file.
        if let Some(len) = std::num::NonZeroU64::new(end) {
            // Ignore the error: the cache then keeps the bytes.
            let _ = rustix::fs::fadvise(&self.file, 0, Some(len), rustix::fs::Advice::DontNeed);
        }
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        #[cfg(target_os = "linux")]
        if let Some(own) = *self.inode.get_or_init(|| os::Inode::of(&self.file))
            && os::Inode::at(path) == Some(own)
        {
            return Ok(true);
        }
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            found => Ok(os::is_same_file(&self.file.metadata()?, &found?)),
        }
    }
}

#[derive(Debug)]
struct RealLock(File);

impl DiskLock for RealLock {}

impl Drop for RealLock {
    fn drop(&mut self) {
        // Closing the file is not enough while a child process that is starting has a copy of it.
        drop(self.0.unlock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(file: &dyn DiskFile) -> Vec<u8> {
        let mut buffer = vec![0; 16];
        let count = file.read_at(&mut buffer, 0).expect("read");
        buffer[..count].to_vec()
    }

    #[test]
    fn a_file_with_a_reader_is_written_at_any_offset() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("file");
        RealDisk.create(&path).expect("created");
        let reader = RealDisk.open(&path, Access::Read).expect("opened");
        let writer = RealDisk.open(&path, Access::ReadWrite).expect("opened");
        assert_eq!(writer.write_at(b"cd", 3).expect("written"), 2);
        assert_eq!(writer.write_at(b"ab", 0).expect("written"), 2);
        writer.sync_data().expect("synced");
        assert_eq!(content(&*reader), b"ab\0cd");
        assert_eq!(reader.read_at(&mut [0], 9).expect("read"), 0);
    }

    #[test]
    fn any_range_is_read_from_the_device() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = RealDisk.create(&dir.path().join("file")).expect("created");
        let bytes: Vec<u8> = (0..10_000_u32).map(|at| (at % 251) as u8).collect();
        file.write_at(&bytes, 0).expect("written");
        for range in [0..4096, 5..9, 4000..8500, 9990..10_000] {
            let mut read = vec![0; range.len()];
            let count = file.read_from_device(&mut read, range.start as u64).expect("read");
            assert_eq!(read[..count], bytes[range]);
        }
        assert_eq!(file.read_from_device(&mut [0; 30], 9990).expect("read"), 10);
        assert_eq!(file.read_from_device(&mut [0; 30], 10_001).expect("read"), 0);
    }

    #[test]
    fn an_open_file_is_renamed_and_removed() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = root.path().join("new").join("log");
        RealDisk.create_dir(&dir).expect("created");
        let file = RealDisk.create(&dir.join("a")).expect("created");
        file.write_at(b"data", 0).expect("written");
        RealDisk.rename(&dir.join("a"), &dir.join("b")).expect("renamed");
        RealDisk.sync_dir(&dir).expect("synced");
        assert_eq!(RealDisk.list(&dir).expect("listed"), ["b"]);
        RealDisk.remove_slowly(&dir.join("b")).expect("removed");
        assert_eq!(content(&*file), b"data");
        drop(file);
        assert!(RealDisk.list(&dir).expect("listed").is_empty());
    }

    #[test]
    fn a_reader_keeps_the_content_of_a_replaced_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        RealDisk.create(&old).and_then(|file| file.write_at(b"old", 0)).expect("written");
        RealDisk.create(&new).and_then(|file| file.write_at(b"new", 0)).expect("written");
        let reader = RealDisk.open(&old, Access::Read).expect("opened");
        RealDisk.rename(&new, &old).expect("replaced");
        assert_eq!(content(&*reader), b"old");
        assert_eq!(content(&*RealDisk.open(&old, Access::Read).expect("opened")), b"new");
    }

    #[test]
    fn a_lock_is_exclusive_until_it_is_dropped() {
        let dir = tempfile::tempdir().expect("a directory");
        let lock = || RealDisk.lock(&dir.path().join("lock")).expect("no error");
        let first = lock().expect("free");
        assert!(lock().is_none());
        drop(first);
        assert!(lock().is_some());
    }
}
