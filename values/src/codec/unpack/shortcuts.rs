//! Fast paths of the deserializer, which read the most common items straight from a slice.
//!
//! A shortcut either has the effect of the general path, or consumes nothing.

use serde::de::{Deserializer, Visitor};

use super::{Head, Source, Unpacker, Visited};
use crate::codec::markers::{
    FALSE, MAP_16, NIL, SHAPE, SHORT_ARRAY, SHORT_MAP, SHORT_TEXT, TRUE, U8, U16, U32, U64,
};

/// The last marker of the short items.
const SHORT_TEXT_MAX: u8 = NIL - 1;

impl<'de> Unpacker<'de> {
    /// Visits the next value, which is probably a number without a sign.
    #[inline]
    pub(super) fn natural_or_any<V: Visitor<'de>>(&mut self, visitor: V) -> Visited<'de, V> {
        let Some(slice) = self.slice() else { return self.deserialize_any(visitor) };
        if let Some([value]) = take(slice, 0, |marker| marker < SHORT_MAP) {
            visitor.visit_u8(value)
        } else if let Some(bytes) = take(slice, 1, |marker| marker == U16) {
            visitor.visit_u16(u16::from_be_bytes(bytes))
        } else if let Some(bytes) = take(slice, 1, |marker| marker == U32) {
            visitor.visit_u32(u32::from_be_bytes(bytes))
        } else if let Some(bytes) = take(slice, 1, |marker| marker == U64) {
            visitor.visit_u64(u64::from_be_bytes(bytes))
        } else if let Some([value]) = take(slice, 1, |marker| marker == U8) {
            visitor.visit_u8(value)
        } else {
            self.deserialize_any(visitor)
        }
    }

    /// Reads the head of a map that is short enough for a struct, and returns its length.
    #[inline]
    pub(super) fn short_map(&mut self) -> Option<u32> {
        let slice = self.slice()?;
        match take(slice, 0, |marker| (SHORT_MAP..SHORT_ARRAY).contains(&marker)) {
            Some([marker]) => Some((marker - SHORT_MAP).into()),
            None => Some(u16::from_be_bytes(take(slice, 1, |marker| marker == MAP_16)?).into()),
        }
    }

    /// Reads the head of a struct with a shape, and returns the position of that shape.
    #[inline]
    pub(super) fn short_struct(&mut self) -> Option<u8> {
        take(self.slice()?, 1, |marker| marker == SHAPE).map(|[position]| position)
    }

    #[inline]
    pub(super) fn short_bool(&mut self) -> Option<bool> {
        take(self.slice()?, 0, |marker| matches!(marker, FALSE | TRUE))
            .map(|[marker]| marker == TRUE)
    }

    /// Reads a short text, and returns its bytes.
    #[inline]
    pub(super) fn short_text(&mut self) -> Option<&'de [u8]> {
        let slice = self.slice()?;
        let [marker @ SHORT_TEXT..NIL, rest @ ..] = *slice else { return None };
        let (text, rest) = rest.split_at_checked((marker - SHORT_TEXT).into())?;
        *slice = rest;
        Some(text)
    }

    /// Reads the head of a short array, and returns its length.
    #[inline]
    pub(super) fn short_array(&mut self) -> Option<u32> {
        let [marker] =
            take(self.slice()?, 0, |marker| (SHORT_ARRAY..SHORT_TEXT).contains(&marker))?;
        Some((marker - SHORT_ARRAY).into())
    }

    /// Reads up to the name of a variant, and returns whether contents follow that name.
    #[inline]
    pub(super) fn short_variant(&mut self) -> Option<bool> {
        let slice = self.slice()?;
        if let [SHORT_TEXT..NIL, ..] = slice {
            return Some(false);
        }
        take::<1>(slice, 0, |marker| marker == SHORT_MAP + 1).map(|_| true)
    }

    /// Reads the next value if it is a name from a shape, or one of the expected names.
    #[inline]
    pub(super) fn expected_name(&mut self) -> Option<&'de str> {
        if let Some(Head::Name) = self.peeked {
            self.peeked = None;
            return Some(self.name);
        }
        let expected = self.expected;
        let slice = self.slice()?;
        let [marker @ SHORT_TEXT..NIL, rest @ ..] = slice else { return None };
        let (text, rest) = rest.split_at_checked((marker - SHORT_TEXT).into())?;
        let name = expected.iter().find(|name| are_equal(name.as_bytes(), text))?;
        *slice = rest;
        Some(name)
    }

    #[inline]
    pub(super) fn skip_nil(&mut self) -> bool {
        self.slice().and_then(|slice| take::<1>(slice, 0, |marker| marker == NIL)).is_some()
    }

    /// Returns true only if the next value is neither nil nor a `Some` around nil.
    #[inline]
    pub(super) fn is_at_plain_value(&mut self) -> bool {
        matches!(self.slice(), Some([..=SHORT_TEXT_MAX | SHAPE | U8..=U64 | MAP_16, ..]))
    }

    /// Returns the bytes from the next value on, unless they are in a stream, or its head was read.
    #[inline]
    fn slice(&mut self) -> Option<&mut &'de [u8]> {
        match (&mut self.source, &self.peeked) {
            (Source::Slice(slice), None) => Some(slice),
            _ => None,
        }
    }
}

/// Consumes an item if its marker fits, and returns its bytes from `start` on.
#[inline]
fn take<const N: usize>(
    slice: &mut &[u8],
    start: usize,
    fits: impl FnOnce(u8) -> bool,
) -> Option<[u8; N]> {
    if !fits(*slice.first()?) {
        return None;
    }
    let (bytes, rest) = slice[start..].split_first_chunk()?;
    *slice = rest;
    Some(*bytes)
}

/// Compares two short texts by their overlapping ends, which is quicker than a call of `memcmp`.
#[inline]
fn are_equal(one: &[u8], other: &[u8]) -> bool {
    #[inline]
    fn have_equal_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
    }
    match one.len() {
        len if len != other.len() => false,
        4..8 => have_equal_ends::<4>(one, other),
        8..=16 => have_equal_ends::<8>(one, other),
        _ => one == other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_differ_in_any_byte_and_in_their_length() {
        for len in 0..32 {
            let name = vec![b'a'; len];
            assert!(are_equal(&name, &name));
            assert!(!are_equal(&name, &vec![b'a'; len + 1]));
            for at in 0..len {
                let mut other = name.clone();
                other[at] = b'b';
                assert!(!are_equal(&name, &other), "byte {at} of {len}");
            }
        }
    }
}
