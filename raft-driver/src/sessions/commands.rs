//! The commands of a batch, in the buffer that becomes their entries.
//!
//! ```text
//!   length u32 │ label length u8 │ label │ room for the head of a frame │ command │ length u32 │ …
//!                                └───────────────── one entry ───────────────────┘
//! ```
//! A *label* describes the command of an `App`. A *head* has the session, the number and the time
//! of a command. The heads are written in place when the commands get their numbers, and the buffer
//! is copied only if an earlier attempt still shares it. This layout never leaves the process.

use std::convert::Infallible;
use std::mem;
use std::ops::Range;

use bytes::Bytes;

use super::frame::{Head, Order};

const LENGTHS_BYTES: usize = 5;
/// The unused room that is not worth freeing.
const SPARE_BYTES_MAX: usize = 256;

/// Encoded commands that have no numbers yet.
#[derive(Clone, Debug, Default)]
pub struct Commands {
    records: Vec<u8>,
    len: usize,
}

/// Commands whose entries share one buffer.
#[derive(Debug)]
pub(super) struct Records(Bytes);

impl Commands {
    /// Returns one command, whose entry begins with `label`.
    pub fn one(label: &[u8], command: &[u8]) -> Self {
        let mut commands = Self::default();
        let Ok(()) = commands.replace(label, command.len(), |bytes| {
            bytes.extend_from_slice(command);
            Ok::<_, Infallible>(())
        });
        commands
    }

    /// Replaces all commands by one of about `size_bytes`, which `append` writes. Returns its result.
    #[inline]
    pub(crate) fn replace<T, E>(
        &mut self,
        label: &[u8],
        size_bytes: usize,
        append: impl FnOnce(&mut Vec<u8>) -> Result<T, E>,
    ) -> Result<T, E> {
        self.clear();
        let record = &mut self.records;
        let start = LENGTHS_BYTES + label.len() + Head::BYTES;
        record.reserve(start + size_bytes);
        record.extend_from_slice(&[0, 0, 0, 0, label.len().try_into().expect("a label is short")]);
        record.extend_from_slice(label);
        record.extend_from_slice(&[0; Head::BYTES]);
        let appended = append(record)?;
        // No limit allows a larger entry, so it is refused whatever its end is.
        record.truncate(u32::MAX as usize);
        let length = (record.len() - LENGTHS_BYTES) as u32;
        record[..4].copy_from_slice(&length.to_le_bytes());
        self.len = 1;
        Ok(appended)
    }

    /// Replaces the label of the only command by another of the same length.
    #[inline]
    pub(crate) fn relabel(&mut self, label: &[u8]) {
        let (entry, head) = record_at(&self.records, 0);
        self.records[entry.start..head].copy_from_slice(label);
    }

    /// Puts bytes before the label of the only command.
    pub(crate) fn prepend(&mut self, prefix: &[u8]) {
        let (entry, head) = record_at(&self.records, 0);
        let label_bytes = prefix.len() + head - entry.start;
        self.records[4] = label_bytes.try_into().expect("a label is short");
        self.records.splice(entry.start..entry.start, prefix.iter().copied());
        self.records.truncate(u32::MAX as usize);
        let length = (self.records.len() - LENGTHS_BYTES) as u32;
        self.records[..4].copy_from_slice(&length.to_le_bytes());
    }

    /// Moves the commands of `other` to the end.
    #[inline]
    pub fn append(&mut self, other: &mut Self) {
        if self.is_empty() && self.records.capacity() < other.records.len() {
            mem::swap(self, other);
        } else {
            self.records.extend_from_slice(&other.records);
            self.len += other.len;
        }
        other.clear();
    }

    /// Removes up to `len` of the first commands, and returns them.
    pub(super) fn split_to(&mut self, len: usize) -> Self {
        if len >= self.len {
            return mem::take(self);
        }
        let end = (0..len).fold(0, |start, _| record_at(&self.records, start).0.end);
        self.len -= len;
        Self { records: self.records.drain(..end).collect(), len }
    }

    /// Calls `keep` once for each command, and removes the command unless it returns true.
    pub(super) fn retain(&mut self, mut keep: impl FnMut() -> bool) {
        let all = mem::take(self);
        for (entry, _) in records_in(&all.records).filter(|_| keep()) {
            self.records.extend_from_slice(&all.records[entry.start - LENGTHS_BYTES..entry.end]);
            self.len += 1;
        }
    }

    #[inline]
    fn clear(&mut self) {
        self.records.clear();
        self.len = 0;
    }

    /// Makes room for further commands of this size.
    pub fn reserve(&mut self, size_bytes: usize) {
        self.records.reserve(size_bytes);
    }

    /// Returns the number of commands.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there is no command.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the size of the buffer, which is a little more than the size of the entries.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        self.records.len()
    }

    /// Returns the label and the bytes of the first command.
    #[inline]
    pub(crate) fn first(&self) -> (&[u8], &[u8]) {
        let (entry, head) = record_at(&self.records, 0);
        (&self.records[entry.start..head], &self.records[head + Head::BYTES..entry.end])
    }

    /// Frees most of the unused room, which the entries would keep and no limit would count.
    pub(super) fn into_records(mut self) -> Records {
        if self.records.capacity() > 2 * self.records.len() + SPARE_BYTES_MAX {
            self.records.shrink_to_fit();
        }
        Records(self.records.into())
    }
}

impl Records {
    /// Numbers the commands, from the number in `head` on. `order_of` returns the order for each number.
    /// Copies the commands if an earlier attempt still shares the buffer.
    pub(super) fn number(&mut self, mut head: Head, mut order_of: impl FnMut(u64) -> Order) {
        let mut records = Vec::from(mem::take(&mut self.0));
        let mut start = 0;
        while start < records.len() {
            let (entry, at) = record_at(&records, start);
            head.order = order_of(head.number);
            records[at..][..Head::BYTES].copy_from_slice(&head.encode());
            head.number += 1;
            start = entry.end;
        }
        self.0 = records.into();
    }

    /// Returns the entries, which are views into the buffer.
    pub(super) fn entries(&self) -> impl Iterator<Item = Bytes> {
        records_in(&self.0).map(|(entry, _)| self.0.slice(entry))
    }
}

fn records_in(records: &[u8]) -> impl Iterator<Item = (Range<usize>, usize)> {
    let at = |start| (start < records.len()).then(|| record_at(records, start));
    std::iter::successors(at(0), move |(entry, _)| at(entry.end))
}

/// Returns the range of the entry in the record at `start`, and the position of its head.
#[inline]
fn record_at(records: &[u8], start: usize) -> (Range<usize>, usize) {
    let [length @ .., label]: [u8; LENGTHS_BYTES] =
        *records[start..].first_chunk().expect("a record begins here");
    let entry = start + LENGTHS_BYTES;
    (entry..entry + u32::from_le_bytes(length) as usize, entry + usize::from(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_batch_does_not_keep_the_room_of_a_large_one() {
        let mut commands = Commands::one(&[], b"small");
        let size_bytes = commands.size_bytes();
        commands.reserve(1 << 20);
        assert_eq!(Vec::from(commands.into_records().0).capacity(), size_bytes);
    }
}
