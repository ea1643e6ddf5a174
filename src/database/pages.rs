//! The pages of redb in a file, each with a checksum. Redb verifies its own only during a repair, and
//! would otherwise serve whatever the disk returns.
//!
//! ```text
//!   file:     header │ sums │ 1,023 pages │ sums │ 1,023 pages │ …                4 KiB each
//!   header:   that of redb, 480 bytes │ "KTABLES\0" │ format u32 │ owner u64 │ generation u64 │ CRC u32
//!   sums:     generation u32 │ for each page, its CRC-32C xor its number           little-endian
//! ```
//! Redb never overwrites a page that the header leads to. The header fills one sector, and is written
//! after the pages and their sums are durable. So after any crash, a wrong sum means damage. As sums
//! lie apart from their pages, they also reveal a write that the disk has lost.
//!
//! The *generation* counts the headers. Sums that are too far ahead of the header show a file that was
//! copied while it changed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Mutex};

use bytes::Buf;
use crc_fast::crc32_iscsi;
use kontiki_storage::{DiskFile, read_full, write_full};
use redb::{BackendError, StorageBackend};

use super::Fault;
use super::file::Health;
use crate::sync::lock;

const MAGIC: &[u8; 8] = b"KTABLES\0";
const FORMAT: u32 = 1;
const PAGE_BYTES: usize = 4096;
const PAGE: u64 = PAGE_BYTES as u64;
/// The number of pages after each page of sums.
const RUN: u64 = PAGE / 4 - 1;
const SECTOR_BYTES: usize = 512;
const REDB_HEADER_BYTES: usize = 480;
/// The size of the writes between two syncs. A sync of the log on the same disk may wait for them.
const SYNC_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Pages {
    file: Arc<dyn DiskFile>,
    owner: u64,
    health: Arc<Health>,
    /// The generation at which the file was opened.
    first_generation: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    header: Vec<u8>,
    is_header_new: bool,
    generation: u64,
    /// The sums that were needed so far, by run. They take a thousandth of the size of their pages.
    sums: BTreeMap<u64, Vec<[u8; 4]>>,
    changed_runs: BTreeSet<u64>,
    unsynced_bytes: usize,
}

impl Pages {
    pub(super) fn create(file: Arc<dyn DiskFile>, owner: u64, health: Arc<Health>) -> Self {
        let state = State { header: vec![0; REDB_HEADER_BYTES], ..State::default() };
        Self { file, owner, health, first_generation: 0, state: Mutex::new(state) }
    }

    pub(super) fn open(
        file: Arc<dyn DiskFile>,
        owner: u64,
        health: Arc<Health>,
    ) -> Result<Self, Fault> {
        let mut sector = [0; SECTOR_BYTES];
        read_exact(&*file, &mut sector, 0)?;
        let (checked, check) = sector.split_at(SECTOR_BYTES - 4);
        let (header, rest) = checked.split_at(REDB_HEADER_BYTES);
        let rest = rest.strip_prefix(MAGIC).filter(|_| crc32_iscsi(checked).to_le_bytes() == check);
        let mut rest = rest.ok_or_else(|| Fault::Damaged("its header is invalid".into()))?;
        match rest.get_u32_le() {
            FORMAT if rest.get_u64_le() == owner => {}
            FORMAT => return Err(Fault::Damaged("it belongs to another log".into())),
            other => return Err(Fault::NewerFormat(other)),
        }
        let generation = rest.get_u64_le();
        let state = State { header: header.to_vec(), generation, ..State::default() };
        Ok(Self { file, owner, health, first_generation: generation, state: Mutex::new(state) })
    }

    fn read_page(&self, number: u64, page: &mut [u8]) -> Result<(), Fault> {
        let offset = offset_of(number);
        read_exact(&*self.file, page, offset)?;
        let found = checksum(number, page);
        match *self.sum_of(&mut lock(&self.state), number)? == found {
            true => Ok(()),
            false => Err(Fault::Damaged(format!("the page at byte {offset} has a wrong checksum"))),
        }
    }

    fn write_page(&self, number: u64, page: &[u8]) -> Result<(), Fault> {
        write_full(&*self.file, page, offset_of(number))?;
        let sum = checksum(number, page);
        let mut state = lock(&self.state);
        *self.sum_of(&mut state, number)? = sum;
        state.changed_runs.insert(run_of(number));
        state.unsynced_bytes += page.len();
        if state.unsynced_bytes >= SYNC_BYTES {
            state.unsynced_bytes = 0;
            drop(state);
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn sum_of<'a>(&self, state: &'a mut State, number: u64) -> Result<&'a mut [u8; 4], Fault> {
        let sums = match state.sums.entry(run_of(number)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(self.read_sums(run_of(number))?),
        };
        Ok(&mut sums[1 + ((number - 1) % RUN) as usize])
    }

    fn read_sums(&self, run: u64) -> Result<Vec<[u8; 4]>, Fault> {
        let mut sums = vec![[0; 4]; PAGE_BYTES / 4];
        read_exact(&*self.file, sums.as_flattened_mut(), offset_of_sums(run))?;
        match u64::from(u32::from_le_bytes(sums[0])) <= self.first_generation + 1 {
            true => Ok(sums),
            false => Err(Fault::Damaged("its pages are newer than its header".into())),
        }
    }

    /// Makes the pages and their sums durable, and then the header.
    fn sync(&self) -> Result<(), Fault> {
        let mut state = lock(&self.state);
        let generation = state.generation + 1;
        let runs = mem::take(&mut state.changed_runs);
        let header = mem::take(&mut state.is_header_new).then(|| state.header.clone());
        state.generation += u64::from(header.is_some());
        state.unsynced_bytes = 0;
        drop(state);

        for run in runs {
            let mut sums = lock(&self.state).sums[&run].clone();
            sums[0] = (generation as u32).to_le_bytes();
            write_full(&*self.file, sums.as_flattened(), offset_of_sums(run))?;
        }
        self.file.sync_data()?;

        let Some(mut sector) = header else { return Ok(()) };
        sector.extend(MAGIC);
        sector.extend(FORMAT.to_le_bytes());
        sector.extend(self.owner.to_le_bytes());
        sector.extend(generation.to_le_bytes());
        sector.extend(crc32_iscsi(&sector).to_le_bytes());
        write_full(&*self.file, &sector, 0)?;
        Ok(self.file.sync_data()?)
    }

    /// Records a fault before redb sees it, because redb ignores some and renames others.
    fn report<T>(&self, result: Result<T, impl Into<Fault>>) -> Result<T, BackendError> {
        result.map_err(|fault| BackendError::Other(self.health.fail(fault.into()).into()))
    }
}

impl StorageBackend for Pages {
    fn len(&self) -> Result<u64, BackendError> {
        let pages = self.report(self.file.len())? / PAGE;
        Ok((pages - pages.saturating_sub(1).div_ceil(RUN + 1)) * PAGE)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let pages = len.div_ceil(PAGE);
        let runs = pages.saturating_sub(1).div_ceil(RUN);
        lock(&self.state).changed_runs.retain(|run| *run < runs);
        self.report(self.file.set_len((pages + runs) * PAGE))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let Some(first) = self.report(first_page(offset, out.len()))? else {
            out.copy_from_slice(&lock(&self.state).header[..out.len()]);
            return Ok(());
        };
        let mut pages = (first..).zip(out.chunks_mut(PAGE_BYTES));
        self.report(pages.try_for_each(|(number, page)| self.read_page(number, page)))
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let Some(first) = self.report(first_page(offset, data.len()))? else {
            let mut state = lock(&self.state);
            state.header[..data.len()].copy_from_slice(data);
            state.is_header_new = true;
            return Ok(());
        };
        let mut pages = (first..).zip(data.chunks(PAGE_BYTES));
        self.report(pages.try_for_each(|(number, page)| self.write_page(number, page)))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        // A sync that follows a failed one may succeed, although the kernel has dropped the pages.
        self.health.check().map_err(|message| BackendError::Other(message.into()))?;
        self.report(self.sync())
    }
}

/// Returns the number of the first page of an access, or `None` for the header.
fn first_page(offset: u64, len: usize) -> Result<Option<u64>, Fault> {
    match offset {
        0 if len <= REDB_HEADER_BYTES => Ok(None),
        1.. if offset.is_multiple_of(PAGE) && len.is_multiple_of(PAGE_BYTES) => {
            Ok(Some(offset / PAGE))
        }
        _ => Err(Fault::Failed("this version of redb accesses parts of pages".into())),
    }
}

fn run_of(number: u64) -> u64 {
    (number - 1) / RUN
}

fn offset_of(number: u64) -> u64 {
    (number + run_of(number) + 1) * PAGE
}

fn offset_of_sums(run: u64) -> u64 {
    (1 + run * (RUN + 1)) * PAGE
}

fn checksum(number: u64, page: &[u8]) -> [u8; 4] {
    (crc32_iscsi(page) ^ number as u32).to_le_bytes()
}

fn read_exact(file: &dyn DiskFile, into: &mut [u8], offset: u64) -> Result<(), Fault> {
    match read_full(file, into, offset)? == into.len() {
        true => Ok(()),
        false => Err(Fault::Damaged(format!("it ends before byte {}", offset + into.len() as u64))),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_storage::{Access, Disk};
    use kontiki_testkit::disk::SimDisk;

    use super::*;

    const FILE: &str = "/data/pages";

    fn health(disk: &SimDisk) -> Arc<Health> {
        Health::new(Arc::new(disk.clone()), FILE.into(), Arc::default())
    }

    /// Returns a file whose header leads to page 1.
    fn create(disk: &SimDisk) -> Pages {
        disk.create_dir("/data".as_ref()).expect("created");
        let file = disk.create(FILE.as_ref()).expect("created");
        disk.sync_dir("/data".as_ref()).expect("synced");
        let pages = Pages::create(file, 7, health(disk));
        pages.set_len(4 * PAGE).expect("resized");
        commit(&pages, 1).expect("durable");
        pages
    }

    /// Fills a page with its number, and names it in the header.
    fn commit(pages: &Pages, number: u8) -> Result<(), BackendError> {
        pages.write(u64::from(number) * PAGE, &[number; PAGE_BYTES])?;
        pages.write(0, &[number])?;
        pages.sync_data()
    }

    /// Returns the last byte of the page that the header names.
    fn committed(disk: &SimDisk) -> Result<u8, Fault> {
        let pages = Pages::open(disk.open(FILE.as_ref(), Access::Read)?, 7, health(disk))?;
        let number = lock(&pages.state).header[0];
        let mut page = [0; PAGE_BYTES];
        pages.read_page(number.into(), &mut page)?;
        Ok(page[PAGE_BYTES - 1])
    }

    #[test]
    fn a_power_cut_never_leaves_a_header_without_its_pages() {
        let mut found = BTreeSet::new();
        for seed in 0..600 {
            let disk = SimDisk::new();
            let pages = create(&disk);
            disk.cut_after(seed % 6);
            let is_durable = commit(&pages, 2).is_ok();
            let page = committed(&disk.power_cut(seed))
                .unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
            found.insert((is_durable, page));
        }
        assert_eq!(found, [(false, 1), (false, 2), (true, 2)].into());
    }

    #[test]
    fn a_header_is_refused_once_its_pages_may_have_been_reused() {
        let disk = SimDisk::new();
        let pages = create(&disk);
        let mut old_header = [0; SECTOR_BYTES];
        read_exact(&*pages.file, &mut old_header, 0).expect("read");
        let with_old_header = |number| {
            commit(&pages, number).expect("durable");
            write_full(&*pages.file, &old_header, 0).expect("written");
            committed(&disk)
        };
        assert_eq!(with_old_header(2).expect("a crash leaves the same"), 1);
        let fault = with_old_header(3).expect_err("two commits behind");
        assert!(fault.to_string().contains("newer than its header"), "{fault}");
    }
}
