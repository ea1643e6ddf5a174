//! Log entries, and [`Entries`]: a reference-counted sequence of entries that the log, storage and
//! every peer share. The sequence is copy-on-write, so a change never affects another holder.
//!
//! An entry is empty (a leader's no-op), a command or a configuration. All size limits count an
//! entry as its payload plus a fixed overhead, so that they also bound the number of small entries.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::ops::{Deref, Range};

use bytes::Bytes;

use crate::{Index, LogPosition, Membership, Term};

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Payload {
    /// No content. Every leader begins its term with such an entry (Raft §8).
    #[doc(alias("noop", "no-op"))]
    Empty,
    /// A command for the state machine, opaque to Raft.
    Command(Bytes),
    /// A new configuration. A node uses it as soon as it is in its log (Raft §6).
    Membership(Arc<Membership>),
}

impl Payload {
    /// Returns the size of the payload in bytes.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::Command(bytes) => bytes.len(),
            Self::Membership(membership) => membership.encoded_len(),
        }
    }

    /// Returns whether the payload has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A log entry.
#[doc(alias = "LogEntry")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Entry {
    /// The entry's position in the log.
    pub index: Index,
    /// The term in which a leader created the entry.
    pub term: Term,
    /// The content.
    pub payload: Payload,
}

impl Entry {
    /// The size that all limits count for an entry in addition to its payload: about what an entry
    /// costs in memory, on the network or on disk.
    pub const OVERHEAD_BYTES: usize = 64;

    /// Returns the index and term of the entry.
    pub fn position(&self) -> LogPosition {
        LogPosition { term: self.term, index: self.index }
    }

    /// Returns the size that all limits count for this entry.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        Self::OVERHEAD_BYTES + self.payload.len()
    }
}

/// Consecutive entries, shared by reference count. Cloning does not allocate.
#[derive(Clone, Default)]
pub struct Entries {
    all: Option<Arc<[Entry]>>,
    size_bytes: usize,
}

impl Entries {
    /// An empty sequence.
    pub const EMPTY: Self = Self { all: None, size_bytes: 0 };

    /// Returns entries with these commands for a proposal. The leader sets their indexes and terms
    /// when it appends them.
    pub fn proposal(payloads: impl IntoIterator<Item = Bytes>) -> Self {
        let entry = |bytes| Entry {
            index: Index::ZERO,
            term: Term::ZERO,
            payload: Payload::Command(bytes),
        };
        payloads.into_iter().map(entry).collect()
    }

    /// Returns the entries in `range`, which is relative to the start of the sequence. Their
    /// payloads are shared, not copied.
    ///
    /// # Panics
    /// Panics if `range` reaches past the end.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= self.len(), "the range is too long");
        if range.len() == self.len() { self.clone() } else { self[range].iter().cloned().collect() }
    }

    /// Returns the size that all limits count for these entries.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Replaces the payload at `position`. Copies the entries only if they are shared.
    ///
    /// # Panics
    /// Panics if `position` is past the end.
    pub fn replace_command(&mut self, position: usize, command: Bytes) {
        let entry = &mut self.all.as_mut().map(Arc::make_mut).unwrap_or_default()[position];
        self.size_bytes -= entry.size_bytes();
        entry.payload = Payload::Command(command);
        self.size_bytes += entry.size_bytes();
    }

    /// Sets the indexes, starting at `first`, and the term. Copies the entries only if they are
    /// shared.
    pub(crate) fn stamp(&mut self, first: Index, term: Term) {
        let Some(all) = &mut self.all else { return };
        for (entry, index) in Arc::make_mut(all).iter_mut().zip(first.0..) {
            (entry.index, entry.term) = (Index(index), term);
        }
    }
}

impl Deref for Entries {
    type Target = [Entry];

    #[inline]
    fn deref(&self) -> &[Entry] {
        self.all.as_deref().unwrap_or_default()
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(entries: Vec<Entry>) -> Self {
        Self::from_iter(entries)
    }
}

impl From<Entry> for Entries {
    fn from(entry: Entry) -> Self {
        Self::from_iter([entry])
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        // With a known length, this collects straight into the shared allocation.
        let all: Arc<[Entry]> = entries.into_iter().collect();
        Self { size_bytes: all.iter().map(Entry::size_bytes).sum(), all: Some(all) }
    }
}

impl core::fmt::Debug for Entries {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Entries {}

impl Hash for Entries {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Entries {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Entries {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn some(count: u64) -> Entries {
        Entries::proposal((0..count).map(|byte| Bytes::from(vec![byte as u8])))
    }

    fn bytes(entries: &Entries) -> Vec<u8> {
        let byte = |entry: &Entry| match &entry.payload {
            Payload::Command(bytes) => bytes[0],
            Payload::Empty | Payload::Membership(_) => u8::MAX,
        };
        entries.iter().map(byte).collect()
    }

    #[test]
    fn slices_return_the_entries_in_their_range() {
        for count in 0..5 {
            let all = some(count);
            for start in 0..=all.len() {
                for end in start..=all.len() {
                    let part = all.slice(start..end);
                    assert_eq!(bytes(&part), bytes(&all)[start..end]);
                    let tail = part.slice(part.len().min(1)..part.len());
                    assert_eq!(bytes(&tail), bytes(&part)[part.len().min(1)..]);
                }
            }
        }
    }

    #[test]
    #[should_panic = "the range is too long"]
    fn slicing_past_the_end_panics() {
        let _ = some(3).slice(1..2).slice(0..2);
    }

    #[test]
    fn stamping_does_not_change_shared_entries() {
        for count in 0..4 {
            let mut mine = some(count);
            let theirs = mine.clone();
            mine.stamp(Index(7), Term(2));
            let positions: Vec<_> = mine.iter().map(Entry::position).collect();
            let expected = (7..7 + count).map(|at| LogPosition { term: Term(2), index: Index(at) });
            assert_eq!(positions, expected.collect::<Vec<_>>());
            assert!(
                theirs.iter().all(|entry| entry.index == Index::ZERO),
                "the clone is unchanged"
            );
        }
    }

    #[test]
    fn equality_does_not_depend_on_how_entries_were_built() {
        let collected: Entries = some(3).iter().filter(|_| true).cloned().collect();
        assert_eq!(collected, some(3));
        assert_eq!(Entries::from(some(1).to_vec()), some(1));
        assert_eq!(Entries::from(Vec::new()), Entries::EMPTY);
        assert_eq!(some(2).size_bytes(), 2 * (Entry::OVERHEAD_BYTES + 1));
    }
    #[test]
    fn different_entries_are_not_equal() {
        assert_ne!(some(2), some(3));
        assert_ne!(some(3).slice(1..2), some(3).slice(2..3));
    }

    #[test]
    fn a_payload_without_bytes_is_empty() {
        assert!(Payload::Empty.is_empty() && Payload::Command(Bytes::new()).is_empty());
        assert!(!Payload::Command(Bytes::from_static(b"x")).is_empty());
    }
}
