//! Latent sector errors: turns a page that the disk cannot read into bytes that fail their
//! checksum.
//!
//! A bad sector fails with `EIO`, and so does a wrong checksum in btrfs or ZFS. Every file format
//! has checksums of its own, and a repair for bytes that fail them, so the same repair then covers
//! an unreadable page. A page counts as unreadable only if it fails again when it is read alone. An
//! outage of the whole disk arrives here as another error (`files/outage.rs`).

use std::io;
use std::iter::successors;
use std::ops::Range;

use super::{DiskFile, read_full};

/// The unit in which a file system fails to read.
const PAGE_BYTES: u64 = 4096;
/// The content of an unreadable page. Zeros would look like a sector that was never written.
const FILLING: u8 = 0xa5;

/// Reads like [`read_full`], but fills the pages that are unreadable with bytes that fail their checksum.
///
/// # Errors
/// Returns an error if the disk fails in another way, or if the read error does not recur page by
/// page.
pub fn read_stored(file: &dyn DiskFile, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let error = match read_full(file, buffer, offset) {
        Err(error) if is_unreadable(&error) => error,
        read => return read,
    };
    let len = file.len()?.saturating_sub(offset).min(buffer.len() as u64) as usize;
    let mut has_damage = false;
    for page in pages(offset, len) {
        let at = offset + page.start as u64;
        match read_full(file, &mut buffer[page.clone()], at) {
            Err(error) if is_unreadable(&error) => {
                tracing::error!(offset = at, %error, "the disk cannot read a page; it counts as damaged");
                buffer[page].fill(FILLING);
                has_damage = true;
            }
            read => drop(read?),
        }
    }
    if has_damage { Ok(len) } else { Err(error) }
}

/// Splits a buffer for `len` bytes at `offset` into the ranges that lie in one page each.
pub(crate) fn pages(offset: u64, len: usize) -> impl Iterator<Item = Range<usize>> {
    let page_from = move |start: usize| {
        let left_in_page = PAGE_BYTES - (offset + start as u64) % PAGE_BYTES;
        (start < len).then(|| start..len.min(start + left_in_page as usize))
    };
    successors(page_from(0), move |page| page_from(page.end))
}

/// Reads all of a small file, and returns whether the disk fails at that.
pub(crate) fn has_unreadable_page(file: &dyn DiskFile) -> bool {
    let read = file.len().map(|len| read_full(file, &mut vec![0; len as usize], 0));
    matches!(read, Ok(Err(error)) if is_unreadable(&error))
}

pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    /// `EIO`, or `ERROR_CRC` on Windows.
    const CODE: i32 = if cfg!(windows) { 23 } else { 5 };
    error.raw_os_error() == Some(CODE)
}

/// A file whose reads [bypass the cache](DiskFile::read_from_device) of the operating system.
#[derive(Debug)]
pub struct OnDevice<'a>(pub &'a dyn DiskFile);

impl DiskFile for OnDevice<'_> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_from_device(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.0.write_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
}
