//! A blocked Bloom filter, in which each key sets five bits of one word.
//!
//! It takes two bytes per key, and its false positive rate is about 1 in 200. It is stored in
//! files, so its hash function must never change.

use xxhash_rust::xxh3::xxh3_64;

const KEYS_PER_WORD: usize = 4;
const BITS_PER_KEY: u32 = 5;

pub(super) struct Filter(Box<[u64]>);

/// The hash of a key, for any number of filters.
#[derive(Clone, Copy)]
pub(super) struct KeyHash {
    word: u32,
    bits: u64,
}

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        let hash = xxh3_64(key);
        let bits = (0..BITS_PER_KEY).fold(0, |bits, at| bits | 1 << (hash >> (6 * at) & 63));
        Self { word: (hash >> 32) as u32, bits }
    }
}

impl Filter {
    pub(super) fn of<'a>(keys: impl ExactSizeIterator<Item = &'a [u8]>) -> Self {
        let mut filter = Self(vec![0; keys.len() / KEYS_PER_WORD + 1].into());
        for hash in keys.map(KeyHash::of) {
            filter.0[filter.position(hash)] |= hash.bits;
        }
        filter
    }

    pub(super) fn may_have(&self, hash: KeyHash) -> bool {
        self.0[self.position(hash)] & hash.bits == hash.bits
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend(self.0.iter().flat_map(|word| word.to_le_bytes()));
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (words @ [_, ..], []) = bytes.as_chunks() else { return None };
        Some(Self(words.iter().copied().map(u64::from_le_bytes).collect()))
    }

    fn position(&self, hash: KeyHash) -> usize {
        ((u64::from(hash.word) * self.0.len() as u64) >> 32) as usize
    }
}
