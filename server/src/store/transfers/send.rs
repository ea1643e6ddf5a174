//! Sends a view of the store as a snapshot, without writing it.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Mutex;

use kontiki::kontiki_core::{Snapshot, SnapshotSink, SnapshotSource, SnapshotStoreError};

use super::super::snapshot::Outgoing;
use super::{Complete, Kept, Transfers, lock};

/// The bytes that can be read again without starting over. This covers the chunks that are in flight
/// when a connection breaks.
const RECENT_BYTES: usize = 1 << 20;

/// Takes the length and the checksum of a snapshot, which its offer must state.
pub(super) struct Measure {
    pub transfers: Transfers,
    pub complete: Complete,
}

impl SnapshotSink for Measure {
    fn offset(&self) -> u64 {
        self.complete.sum.len_bytes
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotStoreError> {
        self.complete.sum.add(bytes);
        Ok(())
    }

    fn publish(self: Box<Self>) -> Result<(), SnapshotStoreError> {
        // The engine now truncates its log up to the snapshot, so the tables must have its entries.
        self.transfers.0.shared.flush()?;
        self.transfers.keep(Kept { complete: self.complete, is_spare: false });
        Ok(())
    }
}

/// Encodes a snapshot while it is read.
pub(super) struct Source {
    complete: Complete,
    cursor: Mutex<Option<Cursor>>,
}

struct Cursor {
    bytes: Outgoing,
    /// The number of bytes that were encoded.
    end: u64,
    /// The last of them.
    recent: VecDeque<u8>,
}

impl Source {
    pub fn new(complete: Complete) -> Self {
        Self { complete, cursor: Mutex::new(None) }
    }

    fn start(&self) -> Cursor {
        let bytes = Outgoing::of_view(self.complete.view.view());
        Cursor { bytes, end: 0, recent: VecDeque::new() }
    }
}

impl SnapshotSource for Source {
    fn snapshot(&self) -> &Snapshot {
        &self.complete.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.complete.sum.len_bytes
    }

    fn check(&self) -> u32 {
        self.complete.sum.check
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError> {
        let mut slot = lock(&self.cursor);
        let cursor = slot.take().filter(|cursor| cursor.end - cursor.recent.len() as u64 <= offset);
        let mut cursor = cursor.unwrap_or_else(|| self.start());
        let count = cursor.read_at(offset, into)?;
        *slot = Some(cursor);
        Ok(count)
    }
}

impl Cursor {
    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        if offset < self.end {
            let start = self.recent.len() - (self.end - offset) as usize;
            return (&self.recent.make_contiguous()[start..]).read(into);
        }
        if offset > self.end {
            self.recent.clear();
            self.end += io::copy(&mut (&mut self.bytes).take(offset - self.end), &mut io::sink())?;
        }
        let mut count = 0;
        while let read @ 1.. = self.bytes.read(&mut into[count..])? {
            count += read;
        }
        self.end += count as u64;
        let newest = &into[count.saturating_sub(RECENT_BYTES)..count];
        self.recent.drain(..(self.recent.len() + newest.len()).saturating_sub(RECENT_BYTES));
        self.recent.extend(newest);
        Ok(count)
    }
}
