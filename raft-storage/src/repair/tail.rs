//! Torn-write cleanup: makes the end of the newest segment durable before a log of either format is
//! written again.
//!
//! 1. The last batch is rewritten unchanged. It may never have been synced, and after a failed sync
//!    the kernel may have dropped its dirty pages but still return their content.
//! 2. A torn tail is overwritten with zeros.
//! 3. Both are synced.

use std::sync::Arc;

use kontiki_core::LogPosition;

use crate::disk::{DiskError, is_unreadable, pages, read_full, write_full};
use crate::files::segment::{Segment, chunks};
use crate::format::sector::SECTOR_BYTES;

/// The state of the log after its last complete batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tail {
    /// No data follows the last batch.
    Clean,
    /// These sectors contain parts of an incomplete, never acknowledged batch.
    Torn { first_sector: u64, end_sector: u64 },
}

/// A segment, as far as it was read.
#[derive(Debug)]
pub(crate) struct ReplayedSegment {
    pub(crate) segment: Arc<Segment>,
    pub(crate) batches: u64,
    pub(crate) entries: u64,
    /// The positions of the first and the last entry in the file.
    pub(crate) span: Option<(LogPosition, LogPosition)>,
    /// The first sector of the last complete batch.
    pub(crate) last_batch: u64,
    /// The sector after the last complete batch.
    pub(crate) end: u64,
}

impl ReplayedSegment {
    pub(crate) fn empty(segment: Arc<Segment>) -> Self {
        let start = segment.start;
        Self { segment, batches: 0, entries: 0, span: None, last_batch: start, end: start }
    }
}

/// Performs the steps of the module comment. Returns a description of a torn tail.
pub(crate) fn make_tail_durable(
    last: &ReplayedSegment,
    tail: &Tail,
) -> Result<Option<String>, DiskError> {
    rewrite_last_batch(last)?;
    let repair = zero_torn_tail(last, tail)?;
    last.segment.file.sync_data().map_err(|error| last.segment.error("sync", 0, error))?;
    Ok(repair)
}

/// Rewrites the last batch unchanged; the module comment explains why.
fn rewrite_last_batch(last: &ReplayedSegment) -> Result<(), DiskError> {
    let segment = &*last.segment;
    let mut chunk = Vec::new();
    for (offset, length) in chunks(last.last_batch, last.end) {
        chunk.resize(length, 0);
        if rewrite(segment, &mut chunk, offset)? {
            continue;
        }
        // An unreadable page is in no cache, so it needs no rewrite. Leave it, because it may
        // become readable.
        for page in pages(offset, length) {
            let at = offset + page.start as u64;
            rewrite(segment, &mut chunk[page], at)?;
        }
    }
    Ok(())
}

/// Reads bytes into `buffer`, and writes them back. Returns false if the disk cannot read them.
fn rewrite(segment: &Segment, buffer: &mut [u8], offset: u64) -> Result<bool, DiskError> {
    let read = match read_full(&*segment.file, buffer, offset) {
        Err(error) if is_unreadable(&error) => return Ok(false),
        read => read.map_err(|error| segment.error("read", offset, error))?,
    };
    write_full(&*segment.file, &buffer[..read], offset)
        .map_err(|error| segment.error("write", offset, error))?;
    Ok(true)
}

/// Overwrites a torn tail with zeros. Returns a description of the repair.
fn zero_torn_tail(last: &ReplayedSegment, tail: &Tail) -> Result<Option<String>, DiskError> {
    let Tail::Torn { first_sector, end_sector } = *tail else { return Ok(None) };
    let segment = &*last.segment;
    for (offset, length) in chunks(first_sector, end_sector) {
        write_full(&*segment.file, &vec![0; length], offset)
            .map_err(|error| segment.error("zero", offset, error))?;
    }
    let offset = first_sector * SECTOR_BYTES as u64;
    Ok(Some(format!(
        "{}: removed a torn, never acknowledged batch at byte {offset}",
        segment.path.display()
    )))
}
