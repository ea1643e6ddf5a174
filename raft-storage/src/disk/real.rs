//! The file system of the operating system.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use super::{Access, Disk, DiskFile, DiskLock};

/// The modes of new directories and files. A log contains all client data, so only the user that
/// runs the node may read it.
const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;
/// The bytes of a removed file that are freed at once. A sync of the log waits for them.
const FREED_BYTES_MAX: u64 = 4 << 20;

/// The file system of the operating system. Syncs with `fdatasync` and locks with `flock`, so the
/// kernel releases a lock when its process ends.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        let write = access == Access::ReadWrite;
        let file = OpenOptions::new().read(true).write(write).open(path)?;
        // The lock keeps `remove_slowly` from truncating the file while it is read.
        let is_being_freed = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        if is_being_freed || file.metadata()?.nlink() == 0 {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Arc::new(RealFile(file)))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(FILE_MODE);
        let file = options.open(path)?;
        Ok(Arc::new(RealFile(file)))
    }

    fn rename(&self, source: &Path, target: &Path) -> io::Result<()> {
        fs::rename(source, target)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_slowly(&self, path: &Path) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path);
        self.remove(path)?;
        // Ignore errors: closing the file frees the rest.
        let _ = file.and_then(|file| free_in_steps(&file));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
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
        let parent = match dir.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            Some(_) | None => Path::new("."),
        };
        self.create_dir(parent)?;
        match DirBuilder::new().mode(DIR_MODE).create(dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
            made => made?,
        }
        self.sync_dir(parent)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
        let file = options.open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(RealLock { _file: file }))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// Frees the blocks of a removed file, unless it has another name or a reader.
fn free_in_steps(file: &File) -> io::Result<()> {
    file.try_lock()?;
    let metadata = file.metadata()?;
    let mut len = metadata.len();
    while metadata.nlink() == 0 && len > FREED_BYTES_MAX {
        len -= FREED_BYTES_MAX;
        file.set_len(len)?;
        file.sync_data()?;
    }
    Ok(())
}

#[derive(Debug)]
struct RealFile(File);

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.0.write_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
}

/// The kernel releases the lock when the file is closed.
#[derive(Debug)]
struct RealLock {
    _file: File,
}

impl DiskLock for RealLock {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_freed_in_steps_only_if_it_has_no_reader_and_no_other_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, link) = (dir.path().join("file"), dir.path().join("link"));
        let len = 3 * FREED_BYTES_MAX;
        // Returns the length that is left, as seen through a handle without a lock.
        let left_after = |prepare: &dyn Fn() -> Option<Arc<dyn DiskFile>>| {
            let file = RealDisk.create(&path).expect("created");
            file.set_len(len).expect("grown");
            let _reader = prepare();
            RealDisk.remove_slowly(&path).expect("removed");
            assert!(!path.exists());
            file.len().expect("open")
        };
        assert_eq!(left_after(&|| None), FREED_BYTES_MAX);
        assert_eq!(left_after(&|| RealDisk.open(&path, Access::Read).ok()), len);
        assert_eq!(left_after(&|| fs::hard_link(&path, &link).ok().and(None)), len);
    }
}
