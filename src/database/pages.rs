//! Page checksums for redb. Redb verifies its own checksums only during a repair, and would
//! otherwise serve corrupt data from the disk.
//!
//! ```text
//!   file:     header │ sums │ 1,023 pages │ sums │ 1,023 pages │ …                4 KiB each
//!   header:   that of redb, 480 bytes │ "KTABLES\0" │ format u32 │ owner u64 │ generation u64 │ CRC u32
//!   sums:     generation u32 │ for each page, its CRC-32C xor its number           little-endian
//! ```
//! Redb is copy-on-write: its design document promises that it never overwrites a page that is
//! reachable from its header. The header fills one sector, and is written after the pages and their
//! sums are durable. So after any crash, a wrong sum means damage. The sums are stored apart from
//! their pages, so they also reveal a lost write.
//!
//! The *generation* counts the writes of the header. Sums whose generation is too far ahead of the
//! header reveal a file that was copied while it changed.
//!
//! Format 2 may contain sorted runs and received snapshots, which format 1 lacks. The first header
//! that this release writes converts the file.

mod backend;
mod scrub;
mod sums;

use std::mem;
use std::sync::Arc;

use bytes::Buf;
use crc_fast::crc32_iscsi;
use kontiki_driver::threshold::Threshold;
use kontiki_storage::DiskFile;
use kontiki_storage::internal::{read_stored, write_full};
use parking_lot::Mutex;

use super::Fault;
pub(super) use backend::Backend;
use sums::{Sums, Use, checksum, file_bytes, offset_of, pages_in};

const MAGIC: &[u8; 8] = b"KTABLES\0";
const FORMAT: u32 = 2;
const PAGE_BYTES: usize = 4096;
const PAGE: u64 = PAGE_BYTES as u64;
const SECTOR_BYTES: usize = 512;
/// The part of page 0 that is stored. Redb's header has 320 bytes, and the rest of its page is padding.
const REDB_HEADER_BYTES: usize = 480;
/// The most bytes that are written between two syncs. A sync of the log on the same disk may have
/// to wait for them.
const SYNC_BYTES: Threshold = Threshold { usual: 8 << 20, shrunk: 128 << 10 };

#[derive(Debug)]
pub(super) struct Pages {
    file: Arc<dyn DiskFile>,
    owner: u64,
    /// Locked while the file changes. It is taken before `sums`.
    writer: Mutex<Writer>,
    sums: Mutex<Sums>,
}

#[derive(Debug, Default)]
struct Writer {
    /// The header of redb, which may be newer than `sector`.
    header: Vec<u8>,
    is_header_new: bool,
    /// The first sector of the file.
    sector: Vec<u8>,
    generation: u64,
    unsynced_bytes: usize,
}

impl Pages {
    pub(super) fn create(file: Arc<dyn DiskFile>, owner: u64) -> Self {
        Self::new(file, owner, Writer { header: vec![0; REDB_HEADER_BYTES], ..Writer::default() })
    }

    pub(super) fn open(file: Arc<dyn DiskFile>, owner: u64) -> Result<Self, Fault> {
        let mut sector = vec![0; SECTOR_BYTES];
        read_exact(&*file, &mut sector, 0)?;
        let (checked, check) = sector.split_at(SECTOR_BYTES - 4);
        let (header, rest) = checked.split_at(REDB_HEADER_BYTES);
        let rest = rest.strip_prefix(MAGIC).filter(|_| crc32_iscsi(checked).to_le_bytes() == check);
        let mut rest = rest.ok_or_else(|| Fault::Damaged("its header is invalid".into()))?;
        match rest.get_u32_le() {
            1..=FORMAT if rest.get_u64_le() == owner => {}
            1..=FORMAT => return Err(Fault::Damaged("it belongs to another log".into())),
            other => return Err(Fault::NewerFormat(other)),
        }
        let generation = rest.get_u64_le();
        let writer = Writer { header: header.to_vec(), sector, generation, ..Writer::default() };
        Ok(Self::new(file, owner, writer))
    }

    fn new(file: Arc<dyn DiskFile>, owner: u64, writer: Writer) -> Self {
        let sums = Mutex::new(Sums::new(Arc::clone(&file), writer.generation));
        Self { file, owner, writer: Mutex::new(writer), sums }
    }

    /// Returns the number of pages, including the header page.
    fn count(&self) -> Result<u64, Fault> {
        Ok(pages_in(self.file.len()?))
    }

    /// Removes the pages from `count` on, or adds pages of zeros.
    fn resize(&self, count: u64) -> Result<(), Fault> {
        let _writer = self.writer.lock();
        let before = self.count()?;
        self.file.set_len(file_bytes(count))?;
        self.sums.lock().resize(before, count)
    }

    fn read_page(&self, number: u64, page: &mut [u8]) -> Result<(), Fault> {
        if number == 0 {
            page.fill(0);
            page[..REDB_HEADER_BYTES].copy_from_slice(&self.writer.lock().header);
            return Ok(());
        }
        read_exact(&*self.file, page, offset_of(number))?;
        let found = checksum(number, page);
        self.sums.lock().verify(number, found)
    }

    /// Changes the header of redb. The next sync makes it durable.
    fn write_header(&self, offset: usize, bytes: &[u8]) {
        let mut writer = self.writer.lock();
        writer.header[offset..offset + bytes.len()].copy_from_slice(bytes);
        writer.is_header_new = true;
    }

    fn write_page(&self, number: u64, page: &[u8]) -> Result<(), Fault> {
        let sum = checksum(number, page);
        let mut writer = self.writer.lock();
        // Skip unchanged pages. Each commit writes the whole allocator of redb, of which little
        // changes.
        if self.sums.lock().get(number)? == (sum, Use::Written) && self.has(number, page)? {
            return Ok(());
        }
        write_full(&*self.file, page, offset_of(number))?;
        self.sums.lock().set(number, sum, Use::Written)?;
        writer.unsynced_bytes += page.len();
        if writer.unsynced_bytes >= SYNC_BYTES.get() {
            writer.unsynced_bytes = 0;
            drop(writer);
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn has(&self, number: u64, page: &[u8]) -> Result<bool, Fault> {
        let mut stored = [0; PAGE_BYTES];
        read_exact(&*self.file, &mut stored, offset_of(number))?;
        Ok(stored == page)
    }

    /// Makes the pages and their sums durable, and then the header.
    fn sync(&self) -> Result<(), Fault> {
        let mut writer = self.writer.lock();
        let generation = writer.generation + 1;
        let changed = self.sums.lock().take_changed(generation);
        for (offset, sums) in changed {
            write_full(&*self.file, &sums, offset)?;
        }
        writer.unsynced_bytes = 0;
        let header = mem::take(&mut writer.is_header_new).then(|| writer.header.clone());
        drop(writer); // A read may write a page, to evict it from the cache of redb.
        self.file.sync_data()?;

        let Some(mut sector) = header else { return Ok(()) };
        sector.extend(MAGIC);
        sector.extend(FORMAT.to_le_bytes());
        sector.extend(self.owner.to_le_bytes());
        sector.extend(generation.to_le_bytes());
        sector.extend(crc32_iscsi(&sector).to_le_bytes());
        let mut writer = self.writer.lock();
        write_full(&*self.file, &sector, 0)?;
        writer.sector = sector;
        writer.generation = generation;
        drop(writer);
        Ok(self.file.sync_data()?)
    }
}

fn read_exact(file: &dyn DiskFile, into: &mut [u8], offset: u64) -> Result<(), Fault> {
    match read_stored(file, into, offset)? == into.len() {
        true => Ok(()),
        false => Err(Fault::Damaged(format!("it ends before byte {}", offset + into.len() as u64))),
    }
}

#[cfg(test)]
mod tests;
