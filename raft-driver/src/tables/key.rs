//! Order-preserving (memcomparable) encoding of keys. The encoding is part of the stored format.
//!
//! Integers are big-endian, with the sign inverted. Text and bytes end with `00 00`, and a zero
//! within them becomes `00 ff`. A tuple is the sequence of its parts.

mod untyped;

use std::ops::{
    Bound, Range, RangeBounds, RangeFrom, RangeFull, RangeInclusive, RangeTo, RangeToInclusive,
};

pub(crate) use untyped::KeyType;

/// The type of a table's keys: an integer of a fixed width, `String`, `Vec<u8>`, `[u8; N]`, or a
/// tuple of up to four of them. Rows are in the order of `Ord`. Do not implement it yourself.
#[doc(alias("memcomparable", "primary key"))]
pub trait Key: Sized {
    /// A number that tells the types apart.
    const TYPE: u64;

    /// Takes a key from the beginning of `bytes`.
    fn decode(bytes: &mut &[u8]) -> Option<Self>;
}

/// A key of the type `K`, or a borrowed form of it, such as `&str` or `(&str, u64)`. Do not
/// implement it yourself.
pub trait AsKey<K> {
    /// Returns `bytes` followed by the key.
    fn after(&self, bytes: Vec<u8>) -> Vec<u8>;
}

/// A range of keys, such as `..`, `"a".."b"`, or a pair of [`Bound`]s. Do not implement it yourself.
pub trait KeyRange<K> {
    /// Returns the encoded range in the table with this prefix.
    fn within(&self, prefix: &[u8]) -> Range<Vec<u8>>;
}

impl<K, Q: AsKey<K> + ?Sized> AsKey<K> for &Q {
    fn after(&self, bytes: Vec<u8>) -> Vec<u8> {
        Q::after(self, bytes)
    }
}

macro_rules! integers {
    ($($type:ty = $number:literal),*) => {$(
        impl Key for $type {
            const TYPE: u64 = $number;

            fn decode(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self::from_be_bytes(Key::decode(bytes)?) ^ Self::MIN)
            }
        }

        impl AsKey<$type> for $type {
            fn after(&self, bytes: Vec<u8>) -> Vec<u8> {
                (self ^ Self::MIN).to_be_bytes().after(bytes)
            }
        }
    )*};
}

integers!(
    u8 = 1,
    u16 = 2,
    u32 = 3,
    u64 = 4,
    u128 = 5,
    i8 = 6,
    i16 = 7,
    i32 = 8,
    i64 = 9,
    i128 = 10
);

impl<const N: usize> Key for [u8; N] {
    const TYPE: u64 = 16 + N as u64;

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        bytes.split_off(..N)?.try_into().ok()
    }
}

impl<const N: usize> AsKey<Self> for [u8; N] {
    fn after(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        bytes.extend_from_slice(self);
        bytes
    }
}

impl Key for Vec<u8> {
    const TYPE: u64 = 11;

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut key = Self::with_capacity(bytes.len());
        loop {
            let byte = *bytes.split_off_first()?;
            if byte == 0 && *bytes.split_off_first()? == 0 {
                return Some(key);
            }
            key.push(byte);
        }
    }
}

impl AsKey<Vec<u8>> for [u8] {
    fn after(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        for &byte in self {
            bytes.push(byte);
            bytes.extend((byte == 0).then_some(0xff));
        }
        bytes.extend([0, 0]);
        bytes
    }
}

impl AsKey<Self> for Vec<u8> {
    fn after(&self, bytes: Vec<u8>) -> Vec<u8> {
        self.as_slice().after(bytes)
    }
}

impl Key for String {
    const TYPE: u64 = 12;

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        Self::from_utf8(Key::decode(bytes)?).ok()
    }
}

impl AsKey<String> for str {
    fn after(&self, bytes: Vec<u8>) -> Vec<u8> {
        self.as_bytes().after(bytes)
    }
}

impl AsKey<Self> for String {
    fn after(&self, bytes: Vec<u8>) -> Vec<u8> {
        self.as_bytes().after(bytes)
    }
}

const EMPTY_TUPLE: u64 = 13;

/// Returns the type of a tuple with a further part.
const fn with_part(tuple: u64, part: u64) -> u64 {
    tuple.wrapping_mul(0x100_0000_01b3).wrapping_add(part).rotate_left(17)
}

macro_rules! tuple {
    ($($at:tt: $form:ident as $key:ident),*) => {
        impl<$($key: Key),*> Key for ($($key),*) {
            const TYPE: u64 = {
                let tuple = EMPTY_TUPLE;
                $(let tuple = with_part(tuple, $key::TYPE);)*
                tuple
            };

            fn decode(bytes: &mut &[u8]) -> Option<Self> {
                Some(($($key::decode(bytes)?),*))
            }
        }

        impl<$($key, $form: AsKey<$key>),*> AsKey<($($key),*)> for ($($form),*) {
            fn after(&self, mut bytes: Vec<u8>) -> Vec<u8> {
                $(bytes = self.$at.after(bytes);)*
                bytes
            }
        }
    };
}

tuple!(0: P as A, 1: Q as B);
tuple!(0: P as A, 1: Q as B, 2: R as C);
tuple!(0: P as A, 1: Q as B, 2: R as C, 3: S as D);

macro_rules! ranges {
    ($($range:ty),*) => {$(
        impl<K, Q: AsKey<K>> KeyRange<K> for $range {
            fn within(&self, prefix: &[u8]) -> Range<Vec<u8>> {
                let encode = |key: &Q| Q::after(key, prefix.to_vec());
                half_open(prefix, self.start_bound().map(encode), self.end_bound().map(encode))
            }
        }
    )*};
}

ranges!(
    Range<Q>,
    RangeFrom<Q>,
    RangeInclusive<Q>,
    RangeTo<Q>,
    RangeToInclusive<Q>,
    (Bound<Q>, Bound<Q>)
);

impl<K> KeyRange<K> for RangeFull {
    fn within(&self, prefix: &[u8]) -> Range<Vec<u8>> {
        half_open(prefix, Bound::Unbounded, Bound::Unbounded)
    }
}

fn half_open(prefix: &[u8], start: Bound<Vec<u8>>, end: Bound<Vec<u8>>) -> Range<Vec<u8>> {
    let start = match start {
        Bound::Included(key) => key,
        Bound::Excluded(key) => [0].after(key),
        Bound::Unbounded => prefix.to_vec(),
    };
    let end = match end {
        Bound::Included(key) => [0].after(key),
        Bound::Excluded(key) => key,
        Bound::Unbounded => {
            // UTF-8 has no byte `ff`, so this does not overflow.
            let (last, before) = prefix.split_last().expect("a prefix has its length");
            [before, &[last + 1]].concat()
        }
    };
    start.clone()..end.max(start)
}
