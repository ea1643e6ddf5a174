//! Decodes a key by the [number of its type](Key::TYPE).
//!
//! Dumps use this, because they lack the Rust types. The number of a tuple is a hash of those of
//! its parts, so a brute-force search finds up to four parts. Nested tuples and arrays above 64
//! bytes are not decoded.

use std::ops::RangeInclusive;

use rmpv::Value;

use super::{EMPTY_TUPLE, Key, with_part};

/// The type of an array without bytes. Each byte adds one.
const ARRAY: u64 = <[u8; 0]>::TYPE;
/// The types that are no tuples, with arrays of up to 64 bytes.
const SIMPLE: RangeInclusive<u64> = 1..=ARRAY + 64;
const PARTS_MAX: usize = 4;

/// The simple types of which a key consists.
pub(crate) struct KeyType(Vec<u64>);

impl KeyType {
    /// Returns `None` for nested tuples and long arrays.
    pub(crate) fn of(number: u64) -> Option<Self> {
        if SIMPLE.contains(&number) {
            return Some(Self(vec![number]));
        }
        remaining_parts(EMPTY_TUPLE, number, PARTS_MAX).map(Self)
    }

    pub(crate) fn decode(&self, mut key: &[u8]) -> Option<Value> {
        let parts = self.0.iter().map(|part| decode_simple(*part, &mut key));
        let mut parts: Vec<Value> = parts.collect::<Option<_>>()?;
        if parts.len() == 1 { parts.pop() } else { Some(parts.into()) }
    }
}

/// Searches for the parts that complete a tuple. The number of a tuple is a hash, but its last part can be
/// computed from the others.
fn remaining_parts(tuple: u64, whole: u64, count_max: usize) -> Option<Vec<u64>> {
    let unrotated = |number: u64| number.rotate_right(17);
    let last = unrotated(whole).wrapping_sub(unrotated(with_part(tuple, 0)));
    if SIMPLE.contains(&last) {
        return Some(vec![last]);
    }
    SIMPLE.take_while(|_| count_max > 1).find_map(|part| {
        let rest = remaining_parts(with_part(tuple, part), whole, count_max - 1)?;
        Some([vec![part], rest].concat())
    })
}

fn decode_simple(number: u64, key: &mut &[u8]) -> Option<Value> {
    Some(match number {
        u8::TYPE => u8::decode(key)?.into(),
        u16::TYPE => u16::decode(key)?.into(),
        u32::TYPE => u32::decode(key)?.into(),
        u64::TYPE => u64::decode(key)?.into(),
        u128::TYPE => u128::decode(key)?.to_string().into(),
        i8::TYPE => i8::decode(key)?.into(),
        i16::TYPE => i16::decode(key)?.into(),
        i32::TYPE => i32::decode(key)?.into(),
        i64::TYPE => i64::decode(key)?.into(),
        i128::TYPE => i128::decode(key)?.to_string().into(),
        String::TYPE => String::decode(key)?.into(),
        <Vec<u8>>::TYPE => Vec::decode(key)?.into(),
        array => key.split_off(..array.checked_sub(ARRAY)? as usize)?.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::AsKey;
    use super::*;

    fn decoded<K: Key + AsKey<K>>(key: K) -> Option<String> {
        Some(KeyType::of(K::TYPE)?.decode(&key.after(Vec::new()))?.to_string())
    }

    #[test]
    fn finds_the_parts_of_a_key_from_its_type() {
        assert_eq!(decoded(-7_i16).as_deref(), Some("-7"));
        assert_eq!(decoded(("a\0b".to_owned(), 7_u64)).as_deref(), Some(r#"["a\0b", 7]"#));
        let four = (1_u8, [2_u8, 3], u128::MAX, "z".to_owned());
        assert_eq!(decoded(four), Some(format!(r#"[1, [2, 3], "{}", "z"]"#, u128::MAX)));
        assert_eq!(decoded(((1_u8, 2_u8), 3_u8)), None);
    }
}
