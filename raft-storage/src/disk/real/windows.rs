//! The file operations that are specific to Windows.
//!
//! The log renames and removes files that are open. The standard library permits that by opening
//! them with `FILE_SHARE_DELETE`. Replacing an open file, or reusing the name of a removed one that
//! is still open, also needs a file system with POSIX semantics, such as NTFS on a current Windows.
//! Elsewhere these operations return an error.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// The flag of `CreateFileW` without which a directory cannot be opened.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;

/// Takes no lock, because a shared lock on Windows refuses all writes, even those of its holder.
pub(super) fn open(path: &Path, options: &OpenOptions) -> io::Result<File> {
    options.open(path)
}

pub(super) fn create(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.create(true).open(path)
}

pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir(dir)
}

/// Calls `FlushFileBuffers`, which needs write access.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(dir)?.sync_all()
}

/// Also moves the cursor of the file. No operation uses the cursor, so threads can share a file.
pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buffer, offset)
}

pub(super) fn write_at(file: &File, buffer: &[u8], offset: u64) -> io::Result<usize> {
    file.seek_write(buffer, offset)
}

/// Frees the file at once. Without a lock, truncating it in steps could take data from a reader.
pub(super) fn remove_slowly(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
}

/// Compares the times of creation, because the standard library has no stable id of a file here.
pub(super) fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    one.created().ok() == other.created().ok()
}
