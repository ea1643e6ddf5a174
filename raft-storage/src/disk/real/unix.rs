//! The file operations that are specific to Unix.
//!
//! Only the owner may access new files. A large file is freed in steps, so that it does not delay
//! the syncs of the log; the shared lock of a reader prevents that. On Linux, reads that look for
//! damage bypass the page cache.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// The modes of new directories and files. A log contains all client data, so only the user that
/// runs the node may read it.
const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;
/// The bytes of a removed file that are freed at once. A sync of the log waits for them.
const FREED_BYTES_MAX: u64 = 4 << 20;

pub(super) fn open(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let file = options.open(path)?;
    // The lock keeps `remove_slowly` from truncating the file while it is read.
    let is_being_freed = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    if is_being_freed || file.metadata()?.nlink() == 0 {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(file)
}

pub(super) fn create(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.create(true).mode(FILE_MODE).open(path)
}

pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().mode(DIR_MODE).create(dir)
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

/// Reads with `O_DIRECT`. If the file system lacks that, or ignores it as ext4 with `data=journal`
/// does, the range is evicted from the page cache before it is read.
#[cfg(target_os = "linux")]
pub(super) fn read_from_device(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    use std::os::fd::AsRawFd;
    /// Direct reads need addresses, offsets and lengths that are multiples of the device's sectors.
    const ALIGNMENT: usize = 4096;

    let skipped = (offset % ALIGNMENT as u64) as usize;
    let start = offset - skipped as u64;
    let len = (skipped + buffer.len()).next_multiple_of(ALIGNMENT);
    let mut memory = vec![0; len + ALIGNMENT];
    let padding = memory.as_ptr().align_offset(ALIGNMENT);
    let aligned = &mut memory[padding..][..len];
    // The flag would affect all users of the descriptor, so this opens the file again.
    let direct = OpenOptions::new()
        .read(true)
        .custom_flags(rustix::fs::OFlags::DIRECT.bits() as i32)
        .open(format!("/proc/self/fd/{}", file.as_raw_fd()));
    let before = bytes_from_devices();
    let count = match direct.map(|direct| direct.read_at(aligned, start)) {
        Ok(Ok(count)) if before.is_some() && bytes_from_devices() > before => count,
        Ok(Err(error)) if error.kind() != io::ErrorKind::InvalidInput => return Err(error),
        Ok(_) | Err(_) => {
            let len = std::num::NonZeroU64::new(len as u64);
            // Ignore the error: the read is then served from the cache.
            let _ = rustix::fs::fadvise(file, start, len, rustix::fs::Advice::DontNeed);
            file.read_at(aligned, start)?
        }
    };
    let count = count.saturating_sub(skipped).min(buffer.len());
    buffer[..count].copy_from_slice(&aligned[skipped..][..count]);
    Ok(count)
}

/// Returns the bytes that this thread has read from devices, if the kernel counts them.
#[cfg(target_os = "linux")]
fn bytes_from_devices() -> Option<u64> {
    let counts = fs::read_to_string("/proc/thread-self/io").ok()?;
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: "))?.parse().ok()
}

pub(super) fn write_at(file: &File, buffer: &[u8], offset: u64) -> io::Result<usize> {
    file.write_at(buffer, offset)
}

pub(super) fn remove_slowly(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path);
    fs::remove_file(path)?;
    // Ignore errors: closing the file frees the rest.
    let _ = file.and_then(|file| free_in_steps(&file));
    Ok(())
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

pub(super) fn is_same_file(one: &fs::Metadata, other: &fs::Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// The device and the number of a file.
#[cfg(target_os = "linux")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Inode(u32, u32, u64);

#[cfg(target_os = "linux")]
impl Inode {
    pub(super) fn of(file: &File) -> Option<Self> {
        Self::find(file, Path::new(""), rustix::fs::AtFlags::EMPTY_PATH)
    }

    pub(super) fn at(path: &Path) -> Option<Self> {
        Self::find(rustix::fs::CWD, path, rustix::fs::AtFlags::empty())
    }

    /// Does not ask for the file's times: Linux would then record the exact time of the next write,
    /// which makes that write slower by half.
    fn find(base: impl std::os::fd::AsFd, path: &Path, flags: rustix::fs::AtFlags) -> Option<Self> {
        let found = rustix::fs::statx(base, path, flags, rustix::fs::StatxFlags::INO).ok()?;
        Some(Self(found.stx_dev_major, found.stx_dev_minor, found.stx_ino))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::disk::{Access, Disk, DiskFile, RealDisk};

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
