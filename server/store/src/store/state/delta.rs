//! The changes since the last flush, ordered by revision and indexed by key.
//!
//! The changes are only in memory. After a crash, applying the Raft log again restores them.
//!
//! Small keys and values share blocks, like the rows of a table. Readers must
//! [`detach`](super::base::detach) those that they keep.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};

use bytes::{Bytes, BytesMut};

use super::base::is_small;
use crate::store::model::format::{Change, Revision, Version};
use crate::store::model::span::Span;

/// Marks the oldest change of a key in this delta.
const NONE: u32 = u32::MAX;

/// Estimated memory overhead of a change, in addition to its key and value.
const CHANGE_BYTES: usize = 256;

/// The size of the blocks that hold small keys and values.
const BLOCK_BYTES: usize = 64 << 10;

/// Changes ordered by revision. `older[i]` is the position of the previous change to the key of
/// `changes[i]`, and `newest[n]` that of the last change to the key with the number `n`.
///
/// `numbers` finds a single key with few comparisons. `ordered` is only used for ranges.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Delta {
    changes: Vec<Change>,
    older: Vec<u32>,
    newest: Vec<u32>,
    numbers: HashMap<Bytes, u32>,
    ordered: BTreeMap<OrderedKey, u32>,
    /// Keys have their own blocks, so that searches touch little memory.
    key_blocks: Blocks,
    value_blocks: Blocks,
    bytes: usize,
    /// The number of created keys minus that of deleted keys.
    keys: i64,
}

impl Delta {
    /// Returns an empty delta that reuses the memory of this one. Memory that is freed and allocated
    /// again with each flush costs page faults, and leaves gaps in the heap.
    pub fn recycle(mut self) -> Self {
        self.changes.clear();
        self.older.clear();
        self.newest.clear();
        self.numbers.clear();
        self.ordered.clear();
        self.key_blocks.recycle();
        self.value_blocks.recycle();
        Self { bytes: 0, keys: 0, ..self }
    }

    /// Appends a change, with a copy of its key, and of its value if that is small. Its revision must
    /// be higher than all others.
    pub fn push(&mut self, mut change: Change) {
        let newest = self.changes.last().map_or(Revision::NONE, |change| change.at);
        assert!(newest < change.at, "changes come in order of revision");
        let slot = u32::try_from(self.changes.len()).unwrap_or(NONE);
        assert!(slot < NONE, "a delta is flushed long before it has this many changes");
        let value_len = change.put.as_ref().map_or(0, |put| put.value.len());
        self.bytes += CHANGE_BYTES + change.key.len() + value_len;
        self.keys += match (change.previous.is_none(), &change.put) {
            (true, Some(_)) => 1,
            (false, None) => -1,
            _ => 0,
        };
        if let Some(put) = change.put.as_mut().filter(|put| is_small(&put.value)) {
            put.value = self.value_blocks.copy(&put.value);
        }
        let older = match self.numbers.get_key_value(&change.key) {
            Some((key, number)) => {
                change.key = key.clone();
                std::mem::replace(&mut self.newest[*number as usize], slot)
            }
            None => {
                change.key = self.key_blocks.copy(&change.key);
                let number = self.newest.len() as u32; // At most `slot`.
                self.numbers.insert(change.key.clone(), number);
                self.ordered.insert(OrderedKey::new(change.key.clone()), number);
                self.newest.push(slot);
                NONE
            }
        };
        self.older.push(older);
        self.changes.push(change);
    }

    /// Returns the estimated memory usage in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the difference that the changes make to the number of keys.
    pub fn keys(&self) -> i64 {
        self.keys
    }

    /// Returns the last change of `key` at or before revision `at`.
    pub fn find(&self, key: &[u8], at: i64) -> Option<&Change> {
        self.numbers.get(key).and_then(|number| self.back_to(*number, at))
    }

    /// Returns the last change at or before revision `at` of each key in `span`, ordered by key.
    pub fn scan(&self, span: &Span, at: i64) -> impl Iterator<Item = &Change> {
        let keys = (*span != Span::Empty).then(|| self.ordered.range::<[u8], _>(span.bounds()));
        keys.into_iter().flatten().filter_map(move |(_, number)| self.back_to(*number, at))
    }

    /// Returns a delta in which a [`scan`](Self::scan) of each span at its revision has the same
    /// result. Makes a full copy if the spans overlap so much that this is cheaper.
    pub fn excerpt(&self, selections: &[(Span, i64)]) -> Self {
        let found = selections.iter().flat_map(|(span, at)| self.scan(span, *at));
        let mut found: Vec<&Change> = found.take(self.changes.len() + 1).collect();
        if found.len() > self.changes.len() {
            return self.clone();
        }
        found.sort_unstable_by_key(|change| change.at);
        found.dedup_by_key(|change| change.at);
        let mut excerpt = Self::default();
        found.into_iter().for_each(|change| excerpt.push(change.clone()));
        excerpt
    }

    /// Returns all changes from `from` on, ordered by revision.
    pub fn since(&self, from: Revision) -> &[Change] {
        &self.changes[self.changes.partition_point(|change| change.at < from)..]
    }

    /// Returns the changes of each key, newest first. The keys are in ascending order.
    pub fn histories(&self) -> impl Iterator<Item = impl Iterator<Item = &Change> + Clone> {
        self.ordered.values().map(|number| {
            let newest = self.newest[*number as usize];
            let older = |slot: &u32| Some(self.older[*slot as usize]).filter(|slot| *slot != NONE);
            std::iter::successors(Some(newest), older).map(|slot| &self.changes[slot as usize])
        })
    }

    /// Returns the last change at or before revision `at` of the key with this number.
    fn back_to(&self, number: u32, at: i64) -> Option<&Change> {
        let mut slot = self.newest[number as usize];
        while slot != NONE {
            let change = &self.changes[slot as usize];
            if change.at.main <= at {
                return Some(change);
            }
            slot = self.older[slot as usize];
        }
        None
    }
}

/// A key that sorts like its bytes, with an inline copy of the first sixteen. Keys that differ there
/// are compared without following a pointer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OrderedKey {
    head: u128,
    key: Bytes,
}

impl OrderedKey {
    fn new(key: Bytes) -> Self {
        let mut head = [0; 16];
        let len = key.len().min(head.len());
        head[..len].copy_from_slice(&key[..len]);
        Self { head: u128::from_be_bytes(head), key }
    }
}

impl Borrow<[u8]> for OrderedKey {
    fn borrow(&self) -> &[u8] {
        &self.key
    }
}

/// Allocates small keys or values together. Holds the unused rest of each block.
#[derive(Clone, Debug, Default)]
struct Blocks {
    current: BytesMut,
    full: Vec<BytesMut>,
    /// The blocks of an earlier delta. Readers may still use them.
    spare: Vec<BytesMut>,
}

impl Blocks {
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if !is_small(bytes) {
            return Bytes::copy_from_slice(bytes);
        }
        if self.current.capacity() < bytes.len() {
            let next = self.next_block();
            self.full.push(std::mem::replace(&mut self.current, next));
        }
        self.current.extend_from_slice(bytes);
        self.current.split().freeze()
    }

    fn next_block(&mut self) -> BytesMut {
        while let Some(mut block) = self.spare.pop() {
            // This fails while any part of the block is in use.
            if block.try_reclaim(BLOCK_BYTES) {
                return block;
            }
        }
        BytesMut::with_capacity(BLOCK_BYTES)
    }

    /// Keeps the used blocks as spare ones, and frees the others.
    fn recycle(&mut self) {
        self.spare = std::mem::take(&mut self.full);
        self.spare.push(std::mem::take(&mut self.current));
    }
}

/// The state of a key in a delta: a version, or `None` if the key is deleted.
#[derive(Clone, Debug)]
pub(super) struct Unflushed {
    pub key: Bytes,
    pub version: Option<Version>,
}

impl From<&Change> for Unflushed {
    fn from(change: &Change) -> Self {
        Self { key: change.key.clone(), version: change.version() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::model::format::Put;

    /// Puts a value, and returns the copy in the delta.
    fn put(delta: &mut Delta, key: &'static str, value: &'static str) -> Bytes {
        let put = Some(Put { create: 2, version: 1, lease: 0, value: value.into() });
        let (at, previous) = (Revision { main: 2, sub: 0 }, Revision::NONE);
        delta.push(Change { key: key.into(), at, previous, previous_bytes: 0, put });
        let change = delta.find(key.as_bytes(), at.main).cloned();
        change.and_then(|change| change.put).expect("it was put").value
    }

    #[test]
    fn keys_have_the_order_of_their_bytes_whatever_their_heads_are() {
        let keys = ["", "\0", "a", "a\0", "a\0b", "ab", "b", "sixteen bytes..."];
        let keys = [&keys[..], &["sixteen bytes...\0", "sixteen bytes...a", "t"]].concat();
        let mut ordered: Vec<_> =
            keys.iter().rev().map(|key| OrderedKey::new((*key).into())).collect();
        ordered.sort();
        assert!(ordered.iter().map(|it| &it.key).eq(&keys));
    }

    #[test]
    fn a_recycled_delta_is_empty_and_reuses_only_the_blocks_without_readers() {
        let mut delta = Delta::default();
        let held = put(&mut delta, "a", "first");
        let mut delta = delta.recycle();
        assert_eq!((delta.bytes(), delta.keys(), delta.histories().count()), (0, 0, 0));
        assert_eq!(delta.find(b"a", i64::MAX), None);
        let released = put(&mut delta, "b", "other").as_ptr();
        assert_eq!(held, "first");

        let mut delta = delta.recycle();
        // These would get the blocks from the allocator, if they had been freed.
        let _others = std::hint::black_box([(); 4].map(|()| BytesMut::with_capacity(BLOCK_BYTES)));
        assert_eq!(put(&mut delta, "c", "third").as_ptr(), released);
    }
}
