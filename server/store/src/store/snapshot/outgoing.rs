//! Writes a snapshot incrementally while it is read.

use std::io::{self, Read};

use super::Totals;
use super::blocks::{BLOCK_BYTES, BlockWriter};
use crate::store::error::StoreError;
use crate::store::model::format::{Change, Revision};
use crate::store::model::mark::{LocalMark, Mark, encode_mark};
use crate::store::state::State;
use crate::store::state::history::History;

/// A reader that encodes changes as a snapshot. Besides their source, it holds a few blocks or the
/// largest change in memory.
pub(in crate::store) struct Outgoing<C = History> {
    changes: C,
    compacted: i64,
    totals: Totals,
    writer: BlockWriter,
    /// Encoded data that is not in a block yet.
    bytes: Vec<u8>,
    /// Encoded blocks. The part from `position` on has not been read yet.
    ready: Vec<u8>,
    position: usize,
    is_complete: bool,
}

impl Outgoing {
    /// Encodes a view of the store.
    pub fn of_view(view: State) -> Self {
        Self::new(&view.mark.clone(), History::new(view))
    }
}

impl<C: Iterator<Item = Result<Change, StoreError>>> Outgoing<C> {
    /// Encodes `changes`, which must be ordered by revision and retained by a compaction at
    /// `mark.compacted`.
    pub fn new(mark: &Mark, changes: C) -> Self {
        let header = encode_mark(mark, &LocalMark::default());
        let (mut writer, mut bytes, mut ready) = (BlockWriter::default(), Vec::new(), Vec::new());
        writer.start(&mut ready);
        append(&mut bytes, |bytes| bytes.extend_from_slice(&header));
        Self {
            compacted: mark.compacted,
            changes,
            totals: Totals::default(),
            writer,
            bytes,
            ready,
            position: 0,
            is_complete: false,
        }
    }

    /// Encodes the whole snapshot without returning it, and returns its checksum.
    pub fn into_checksum(mut self) -> Result<u32, StoreError> {
        while !self.is_complete {
            self.advance()?;
        }
        Ok(self.writer.sum())
    }

    /// Encodes the next blocks.
    fn advance(&mut self) -> Result<(), StoreError> {
        (self.position, self.is_complete) = (0, true);
        self.ready.clear();
        while self.bytes.len() < BLOCK_BYTES {
            let Some(change) = self.changes.next() else {
                self.bytes.extend_from_slice(&Revision::NONE.row());
                self.bytes.extend_from_slice(&self.totals.encode());
                self.write_blocks();
                self.writer.block(&[], &mut self.ready);
                return Ok(());
            };
            let change = change?;
            self.bytes.extend_from_slice(&change.at.row());
            let row = append(&mut self.bytes, |bytes| change.append_to(bytes));
            self.totals.add(&change, row, self.compacted);
        }
        self.write_blocks();
        // After an error, no end marker is written, so the reader detects a truncated stream.
        self.is_complete = false;
        Ok(())
    }

    fn write_blocks(&mut self) {
        for block in self.bytes.chunks(BLOCK_BYTES) {
            self.writer.block(block, &mut self.ready);
        }
        self.bytes.clear();
    }
}

impl<C: Iterator<Item = Result<Change, StoreError>>> Read for Outgoing<C> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.position == self.ready.len() && !self.is_complete {
            self.advance().map_err(io::Error::other)?;
        }
        let count = (&self.ready[self.position..]).read(into)?;
        self.position += count;
        Ok(count)
    }
}

/// Appends the length of a part, and the part that `write` appends. Returns the part.
fn append(bytes: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) -> &[u8] {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; 4]);
    write(bytes);
    let (length, part) = bytes[start..].split_at_mut(4);
    let part_len = u32::try_from(part.len()).expect("requests are far shorter");
    length.copy_from_slice(&part_len.to_be_bytes());
    part
}
