//! Scrubbing: compares the pages on the device with their checksums, bypassing the caches of redb
//! and of the operating system.
//!
//! Only redb knows which pages are free. Scrubbing therefore covers the pages that were used since
//! the file was opened, and all rows must have been read once before.

use kontiki_driver::threshold::Threshold;
use kontiki_storage::internal::OnDevice;

use super::sums::{checksum, offset_of, wrong_checksum};
use super::{Fault, PAGE_BYTES, Pages, read_exact};

/// The number of pages in one step: 256 KiB.
const STEP_PAGES: usize = 64;
/// The most unused pages that one step skips. The step still verifies their stored sums.
const SKIPPED_PAGES_MAX: Threshold<u64> = Threshold { usual: 16 << 10, shrunk: 128 };

impl Pages {
    /// Verifies some pages from `first` on. Returns the next page, or `None` at the end.
    pub(in crate::database) fn scrub(&self, first: u64) -> Result<Option<u64>, Fault> {
        let writer = self.writer.lock();
        if first == 0 {
            self.compare(0, &writer.sector)?;
        }
        let count = self.count()?;
        let is_used = |number: &u64| self.sums.lock().of_used(*number).is_some();
        let ahead = first.max(1)..count.min(first + SKIPPED_PAGES_MAX.get());
        let Some(start) = ahead.clone().find(is_used).or(ahead.last()) else { return Ok(None) };
        let end = count.min(start + STEP_PAGES as u64);
        for number in first.max(1)..end {
            let stored = self.sums.lock().stored_before(number);
            stored.map_or(Ok(()), |(offset, sums)| self.compare(offset, &sums))?;
        }

        let mut bytes = vec![0; (offset_of(end - 1) - offset_of(start)) as usize + PAGE_BYTES];
        read_exact(&OnDevice(&*self.file), &mut bytes, offset_of(start))?;
        for number in start..end {
            let page = &bytes[(offset_of(number) - offset_of(start)) as usize..][..PAGE_BYTES];
            if self.sums.lock().of_used(number).is_some_and(|sum| sum != checksum(number, page)) {
                return Err(wrong_checksum(offset_of(number)));
            }
        }
        Ok(Some(end))
    }

    fn compare(&self, offset: u64, expected: &[u8]) -> Result<(), Fault> {
        let mut found = vec![0; expected.len()];
        read_exact(&OnDevice(&*self.file), &mut found, offset)?;
        if found == expected { Ok(()) } else { Err(wrong_checksum(offset)) }
    }
}
