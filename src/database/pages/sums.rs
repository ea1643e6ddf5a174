//! The cache of page checksums, and the offsets of pages and checksums in the file.
//!
//! The file alternates between one page of checksums (*sums*) and an *extent* of 1,023 pages. The
//! sums of an extent are loaded at its first use, and written back at the next sync, stamped with
//! the *generation*, which counts the writes of the file's header.
//!
//! A page that contradicts its sum is damage. So are sums that are more than one generation ahead
//! of the header with which the file was opened. Only pages that were read or written since then
//! can be scrubbed, because a free page may contradict its sum after a crash.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use crc_fast::crc32_iscsi;
use kontiki_storage::DiskFile;

use super::{Fault, PAGE, PAGE_BYTES, read_exact};

/// The number of pages in an *extent*, which follow one page of sums.
const EXTENT: u64 = PAGE / 4 - 1;

pub(super) type Sum = [u8; 4];

/// The checksums that were loaded so far. They take a thousandth of the size of their pages.
#[derive(Debug)]
pub(super) struct Sums {
    file: Arc<dyn DiskFile>,
    /// The generation at which the file was opened.
    first_generation: u64,
    extents: BTreeMap<u64, Extent>,
    /// The extents whose sums differ from those in the file.
    changed: BTreeSet<u64>,
}

/// The checksums of one extent. The first element of each list stands for the page of sums itself.
#[derive(Debug)]
struct Extent {
    sums: Vec<Sum>,
    uses: Vec<Use>,
}

/// The use of a page since the file was opened. After a crash, a free page may contradict its sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    None,
    Read,
    Written,
}

impl Sums {
    pub(super) fn new(file: Arc<dyn DiskFile>, first_generation: u64) -> Self {
        Self { file, first_generation, extents: BTreeMap::new(), changed: BTreeSet::new() }
    }

    pub(super) fn get(&mut self, number: u64) -> Result<(Sum, Use), Fault> {
        let (extent, at) = self.entry(number)?;
        Ok((extent.sums[at], extent.uses[at]))
    }

    pub(super) fn set(&mut self, number: u64, sum: Sum, usage: Use) -> Result<(), Fault> {
        let (extent, at) = self.entry(number)?;
        extent.sums[at] = sum;
        extent.uses[at] = usage;
        self.changed.insert(extent_of(number));
        Ok(())
    }

    /// Verifies the checksum of a page that was read.
    pub(super) fn verify(&mut self, number: u64, found: Sum) -> Result<(), Fault> {
        let (extent, at) = self.entry(number)?;
        if extent.sums[at] != found {
            return Err(wrong_checksum(offset_of(number)));
        }
        extent.uses[at] = extent.uses[at].max(Use::Read);
        Ok(())
    }

    /// Adjusts the checksums after the file was resized from `before` pages to `count`.
    pub(super) fn resize(&mut self, before: u64, count: u64) -> Result<(), Fault> {
        let extents = extents_of(count);
        self.extents.split_off(&extents);
        self.changed.split_off(&extents);
        let zeros = crc32_iscsi(&[0; PAGE_BYTES]);
        let mut first = before.max(1);
        while first < count {
            let number = extent_of(first);
            let end = count.min(1 + (number + 1) * EXTENT);
            if position_of(first) == 1 {
                self.extents.insert(number, Extent::of(vec![[0; 4]; PAGE_BYTES / 4]));
            }
            let (extent, start) = self.entry(first)?;
            for (page, at) in (first..end).zip(start..) {
                extent.sums[at] = seal(page, zeros);
                extent.uses[at] = Use::None;
            }
            self.changed.insert(number);
            first = end;
        }
        Ok(())
    }

    /// Returns the offsets and the bytes of the pages of sums that must be written.
    pub(super) fn take_changed(&mut self, generation: u64) -> Vec<(u64, Vec<u8>)> {
        let stamp = |number| {
            let sums = &mut self.extents.get_mut(&number).expect("it was changed").sums;
            sums[0] = (generation as u32).to_le_bytes();
            (offset_of_sums(number), sums.as_flattened().to_vec())
        };
        mem::take(&mut self.changed).into_iter().map(stamp).collect()
    }

    /// Returns the offset and the bytes of the sums that precede this page in the file, if any.
    pub(super) fn stored_before(&self, number: u64) -> Option<(u64, Vec<u8>)> {
        let extent = extent_of(number);
        let is_stored = (number - 1).is_multiple_of(EXTENT) && !self.changed.contains(&extent);
        let sums = &self.extents.get(&extent).filter(|_| is_stored)?.sums;
        Some((offset_of_sums(extent), sums.as_flattened().to_vec()))
    }

    /// Returns the checksum of a page, if the page was used since the file was opened.
    pub(super) fn of_used(&self, number: u64) -> Option<Sum> {
        let extent = self.extents.get(&extent_of(number))?;
        let at = position_of(number);
        (extent.uses[at] != Use::None).then_some(extent.sums[at])
    }

    fn entry(&mut self, number: u64) -> Result<(&mut Extent, usize), Fault> {
        let extent = match self.extents.entry(extent_of(number)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let mut sums = vec![[0; 4]; PAGE_BYTES / 4];
                read_exact(&*self.file, sums.as_flattened_mut(), offset_of_sums(*place.key()))?;
                if u64::from(u32::from_le_bytes(sums[0])) > self.first_generation + 1 {
                    let reason =
                        "its pages are newer than its header, or their sums are unreadable";
                    return Err(Fault::Damaged(reason.into()));
                }
                place.insert(Extent::of(sums))
            }
        };
        Ok((extent, position_of(number)))
    }
}

impl Extent {
    fn of(sums: Vec<Sum>) -> Self {
        Self { uses: vec![Use::None; sums.len()], sums }
    }
}

pub(super) fn checksum(number: u64, page: &[u8]) -> Sum {
    seal(number, crc32_iscsi(page))
}

pub(super) fn wrong_checksum(offset: u64) -> Fault {
    Fault::Damaged(format!("the page at byte {offset} is unreadable or has a wrong checksum"))
}

/// Returns the offset of a page other than the header.
pub(super) fn offset_of(number: u64) -> u64 {
    (number + extent_of(number) + 1) * PAGE
}

pub(super) fn file_bytes(pages: u64) -> u64 {
    (pages + extents_of(pages)) * PAGE
}

pub(super) fn pages_in(file_bytes: u64) -> u64 {
    let all = file_bytes / PAGE;
    all - all.saturating_sub(1).div_ceil(EXTENT + 1)
}

fn seal(number: u64, crc: u32) -> Sum {
    (crc ^ number as u32).to_le_bytes()
}

fn extents_of(pages: u64) -> u64 {
    pages.saturating_sub(1).div_ceil(EXTENT)
}

fn extent_of(number: u64) -> u64 {
    (number - 1) / EXTENT
}

fn position_of(number: u64) -> usize {
    1 + ((number - 1) % EXTENT) as usize
}

fn offset_of_sums(extent: u64) -> u64 {
    (1 + extent * (EXTENT + 1)) * PAGE
}
