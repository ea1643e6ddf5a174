//! The sums of a scalar, and those of a collection from its parts.

use xxhash_rust::xxh3::xxh3_64;

use super::Options;
use crate::codec::{float_bits, mix, without_sign_of_zero};
use crate::tokens::Token;

/// The amount that each byte adds to the data sum of a text.
const WEIGHTS: [u64; 256] = {
    let mut weights = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        weights[byte] = mix(mix(byte as u64, 1), 2);
        byte += 1;
    }
    weights
};

/// The sums of one value.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sums {
    /// The data sum without the floats.
    pub(crate) outline: u64,
    pub(crate) data: u64,
    pub(crate) order: u64,
    /// False for nil, zero, `false`, an empty text or collection, and a struct that has only such fields.
    pub(crate) has_data: bool,
    /// True for a text, which as a key without marks may be the name of a field.
    pub(super) is_text: bool,
}

impl Sums {
    #[inline(always)]
    pub(super) fn of_scalar(token: Token<'_>, options: Options) -> Self {
        match token {
            Token::Integer(number) => {
                let high = (number >> 64) as u64;
                Self { has_data: number != 0, ..Self::of_bits(mix(1, high), number as u64) }
            }
            Token::Text(text) => {
                Self { is_text: true, ..Self::of_bytes(without_sign_of_zero(text), options) }
            }
            Token::Bytes(bytes) | Token::Extension(bytes) => Self::of_bytes(bytes, options),
            Token::Float(number) => Self::of_float(number, options),
            Token::NarrowFloat(number) => Self::of_float(number.into(), options),
            Token::Bool(is_true) => Self::of_bits(2, is_true.into()),
            Token::Nil(somes) => Self::of_bits(5, somes.into()),
            _ => Self::default(),
        }
    }

    /// Adds an entry, or an element whose key is its position.
    #[inline(always)]
    pub(super) fn add(&mut self, key: Self, value: Self, is_data: bool) {
        self.outline = self.outline.wrapping_add(mix(key.outline, value.outline));
        self.data = self.data.wrapping_add(mix(key.data, value.data));
        self.order = self.order.wrapping_add(mix(key.order, value.order));
        self.has_data |= is_data;
    }

    /// Returns the sums of a collection whose parts have all been added.
    #[inline(always)]
    pub(super) fn of_collection(parts: Self, is_array: bool) -> Self {
        let kind = if is_array { 6 } else { 7 };
        Self {
            outline: mix(kind, parts.outline),
            data: mix(kind, parts.data),
            order: mix(kind, parts.order),
            has_data: parts.has_data,
            is_text: false,
        }
    }

    #[inline(always)]
    fn of_bits(kind: u64, bits: u64) -> Self {
        let hash = mix(kind, bits);
        Self { outline: hash, data: hash, order: hash, has_data: bits != 0, is_text: false }
    }

    #[inline(always)]
    fn of_float(float: f64, options: Options) -> Self {
        let float = if options.is_coarse { (float as f32).into() } else { float };
        Self { outline: 3, ..Self::of_bits(3, float_bits(float)) }
    }

    #[inline(always)]
    fn of_bytes(bytes: &[u8], options: Options) -> Self {
        let order = if options.has_order { order_of(bytes) } else { 0 };
        Self { order, ..Self::of_bits(4, weight_of(bytes)) }
    }
}

#[inline(never)]
fn order_of(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

#[inline(never)]
fn weight_of(bytes: &[u8]) -> u64 {
    let add = |sum: u64, byte: &u8| sum.wrapping_add(WEIGHTS[usize::from(*byte)]);
    let (words, rest) = bytes.as_chunks::<8>();
    let of_word = |word: &[u8; 8]| word.iter().fold(0, add);
    rest.iter().fold(words.iter().map(of_word).fold(0, u64::wrapping_add), add)
}
