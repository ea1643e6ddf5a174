//! Decides whether the texts, bytes and floats of a value have kept their data in a round trip.
//!
//! Serde cannot tell a parser that normalises from one that truncates, or that falls back to another variant.
//! The audit therefore accepts only these changes:
//!
//! | a part | may come back as |
//! |---|---|
//! | a text with a decimal number | the same text, or a zero without its sign |
//! | any other text, or bytes | the same bytes in another order, as a hash map writes them |
//! | a float | one that differs by rounding |
//!
//! Bincode does not mark its parts, so there only the order of the bytes may change. A value in bincode that may be
//! normalised is therefore checked in MessagePack.

use rmp::Marker;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Encoding;

/// The error that rounding may cause: some hundred units in the last place, or the nanosecond of a time.
const RELATIVE_ERROR_MAX: f64 = 1e-13;
const NARROW_RELATIVE_ERROR_MAX: f64 = 1e-6;
const ABSOLUTE_ERROR_MAX: f64 = 2e-9;

/// The texts, bytes and floats in one encoded value, in no order.
#[derive(Default)]
struct Audit {
    sum: u64,
    /// Each float, with the relative error that its width allows.
    floats: Vec<(f64, f64)>,
}

impl Encoding {
    /// Returns whether `again`, the encoding of a decoded value, has the texts, bytes and floats of `original`.
    pub(crate) fn keeps_data(self, original: &[u8], again: &[u8]) -> bool {
        match self {
            Self::Bincode => unordered_hash(original) == unordered_hash(again),
            Self::MessagePack => Audit::of(original)
                .zip(Audit::of(again))
                .is_some_and(|(one, other)| one.matches(&other)),
        }
    }
}

/// Removes the sign from a text such as `-0.00`.
#[inline]
pub(crate) fn without_sign_of_zero(text: &[u8]) -> &[u8] {
    match text {
        [b'-', zero @ ..]
            if is_decimal(zero) && zero.iter().all(|byte| matches!(byte, b'0' | b'.')) =>
        {
            zero
        }
        _ => text,
    }
}

impl Audit {
    /// Scans MessagePack. The elements of a collection follow its head, so the nesting does not matter.
    fn of(mut bytes: &[u8]) -> Option<Self> {
        let mut audit = Self::default();
        let rest = &mut bytes;
        while let Some(marker) = rest.split_off_first() {
            let len = match Marker::from_u8(*marker) {
                Marker::FixStr(len) => len.into(),
                Marker::Str8 | Marker::Bin8 => take_number(rest, 1)?,
                Marker::Str16 | Marker::Bin16 => take_number(rest, 2)?,
                Marker::Str32 | Marker::Bin32 => take_number(rest, 4)?,
                // An extension also has the byte of its type.
                Marker::Ext8 => take_number(rest, 1)? + 1,
                Marker::Ext16 => take_number(rest, 2)? + 1,
                Marker::Ext32 => take_number(rest, 4)? + 1,
                Marker::FixExt1 => 2,
                Marker::FixExt2 => 3,
                Marker::FixExt4 => 5,
                Marker::FixExt8 => 9,
                Marker::FixExt16 => 17,
                Marker::F32 => {
                    let float = f32::from_bits(take_number(rest, 4)? as u32);
                    audit.floats.push((float.into(), NARROW_RELATIVE_ERROR_MAX));
                    continue;
                }
                Marker::F64 => {
                    audit.floats.push((f64::from_bits(take_number(rest, 8)?), RELATIVE_ERROR_MAX));
                    continue;
                }
                other => {
                    rest.split_off(..fixed_len(other))?;
                    continue;
                }
            };
            audit.add_data(rest.split_off(..usize::try_from(len).ok()?)?);
        }
        audit.floats.sort_by(|one, other| one.0.total_cmp(&other.0));
        Some(audit)
    }

    fn add_data(&mut self, data: &[u8]) {
        let is_number = is_decimal(data.strip_prefix(b"-").unwrap_or(data));
        let hash =
            if is_number { xxh3_64(without_sign_of_zero(data)) } else { unordered_hash(data) };
        self.sum = self.sum.wrapping_add(hash);
    }

    fn matches(&self, again: &Self) -> bool {
        let is_close = |(&(one, error), &(other, _)): (&(f64, f64), &(f64, f64))| {
            one.total_cmp(&other).is_eq()
                || (one - other).abs() <= ABSOLUTE_ERROR_MAX.max(error * one.abs())
        };
        self.sum == again.sum
            && self.floats.len() == again.floats.len()
            && self.floats.iter().zip(&again.floats).all(is_close)
    }
}

fn is_decimal(text: &[u8]) -> bool {
    text.first().is_some_and(u8::is_ascii_digit)
        && text.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.')
}

fn unordered_hash(data: &[u8]) -> u64 {
    let sum = data.iter().fold(0_u64, |sum, byte| sum.wrapping_add(xxh3_64(&[*byte])));
    xxh3_64_with_seed(&sum.to_le_bytes(), 1)
}

/// Takes a big-endian number of this many bytes.
fn take_number(rest: &mut &[u8], len: usize) -> Option<u64> {
    Some(rest.split_off(..len)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// Returns the number of bytes after a marker of an integer or a collection.
fn fixed_len(marker: Marker) -> usize {
    match marker {
        Marker::U8 | Marker::I8 => 1,
        Marker::U16 | Marker::I16 | Marker::Array16 | Marker::Map16 => 2,
        Marker::U32 | Marker::I32 | Marker::Array32 | Marker::Map32 => 4,
        Marker::U64 | Marker::I64 => 8,
        _ => 0,
    }
}
