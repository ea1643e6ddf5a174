//! The *lean walk*: hashes a command or a response as a whole, in the pass that encodes it.
//!
//! The walk keeps no sum for any field. Each part gets the hash of its *path*, which leaves out keys and indexes, and
//! adds a product of that path and its data to these sums:
//!
//! | hash | covers | tells |
//! |---|---|---|
//! | `whole` | all data, without the names and widths of types | whether two replicas have responded alike |
//! | `layout` | for each path: types, variants, lengths, and which scalars are empty | whether the [sums](super::digest) that an earlier value has had for its structure hold for this one |
//! | `outline` | the layout, integers and booleans | whether a value that has changed in a round trip may have lost nothing |
//!
//! The order of all sequences and maps is ignored, but each element counts as a unit. Reports in the log hold sums of
//! `whole`, so a change of that hash is a new format. The other hashes never leave the process.

use std::any::type_name;

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::digest::{Suspects, address_of, is_float, is_steady, is_tag};
use crate::codec::observer::{Descent, Item, Observer};
use crate::codec::packer::Packer;
use crate::codec::stack::Stack;
use crate::codec::{CodecError, Encoder, without_sign_of_zero};

/// Odd constants without a pattern in their bits.
const PATH_FACTOR: u64 = 0xd605_bbb5_8c8a_bbfd;
const DATA_MASK: u64 = 0x9e37_79b9_7f4a_7c15;

/// The hashes of one value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hashes {
    pub(crate) whole: u64,
    layout: u64,
    /// The sum over the integers and booleans.
    numbers: u64,
    /// True if the layout does not determine the structure.
    is_irregular: bool,
    /// True if the value contains `Some(None)` or the like, which format 2 cannot write as MessagePack.
    pub(crate) has_some_nothing: bool,
    /// True if a text is a zero with a sign, which the hashes ignore.
    pub(crate) has_negative_zero: bool,
    /// True if a part may differ from its own round trip: a float, a suspect, or a collection that a conversion has made.
    pub(crate) may_change: bool,
    pub(crate) suspects: Suspects,
}

/// The kinds of item that equal data must not confuse.
#[derive(Clone, Copy)]
enum Kind {
    Bool = 1,
    Natural = 2,
    Negative = 3,
    Float = 4,
    Text = 5,
    Bytes = 6,
    Nothing = 7,
    Presence = 8,
    Type = 9,
    Variant = 10,
    Skipped = 11,
    Sequence = 12,
    Map = 13,
    Element = 14,
    Key = 15,
    Value = 16,
    Position = 17,
    Opaque = 18,
    Tag = 19,
}

/// The observer that computes the hashes.
struct Hasher {
    hashes: Hashes,
    /// The start of the stack that the walk takes, and the number of temporary collections around the present part.
    stack: Stack,
    temporaries: u32,
    /// The type of the last part that was entered, and its address, or zero if it is a reference.
    type_name: &'static str,
    address: usize,
}

impl Hashes {
    /// Hashes a value.
    #[inline]
    pub(crate) fn of<T: Serialize>(value: &T) -> Result<Self, CodecError> {
        Self::pack(value, None)
    }

    /// Hashes a value, and writes it as MessagePack. After an error or a panic, the bytes may end with a part of it.
    // A frame of its own separates the value from the temporaries of the walk.
    #[inline(never)]
    pub(crate) fn pack<T: Serialize>(
        value: &T,
        packer: Option<Packer<'_>>,
    ) -> Result<Self, CodecError> {
        let hasher = Hasher {
            hashes: Self::default(),
            stack: Stack::default(),
            temporaries: 0,
            type_name: "",
            address: 0,
        };
        let mut encoder = Encoder::observed(packer, hasher);
        walk(&mut encoder, value).map(|()| encoder.observer.hashes)
    }

    /// Returns a hash that differs for two values of one release if they differ in serde's data model.
    #[inline]
    pub(crate) fn exact(&self) -> u64 {
        self.whole.wrapping_add(self.layout)
    }

    #[inline]
    pub(crate) fn outline(&self) -> u64 {
        self.numbers.wrapping_add(self.layout)
    }

    /// Returns the layout, if all values that have it also have the same structure.
    #[inline]
    pub(crate) fn layout(&self) -> Option<u64> {
        (!self.is_irregular).then_some(self.layout)
    }
}

#[inline(never)]
fn walk<T: Serialize>(encoder: &mut Encoder<'_, Hasher>, value: &T) -> Result<(), CodecError> {
    encoder.visit(PATH_FACTOR, Descent::Inside, value)
}

impl Hasher {
    /// Adds a fact to the layout.
    #[inline(always)]
    fn add_fact(&mut self, path: u64, kind: Kind, fact: u64) -> u64 {
        let hash = product(path, kind, fact);
        self.hashes.layout = self.hashes.layout.wrapping_add(hash);
        hash
    }

    #[inline(always)]
    fn add_to_whole(&mut self, hash: u64) {
        self.hashes.whole = self.hashes.whole.wrapping_add(hash);
    }

    /// Adds a scalar whose type has this many bits, and returns its hash.
    #[inline(always)]
    fn add_scalar(&mut self, path: u64, kind: Kind, bits: u8, data: u64, is_empty: bool) -> u64 {
        // The sign of a number is no part of its layout.
        let class = if let Kind::Negative = kind { Kind::Natural } else { kind };
        self.add_fact(path, class, u64::from(bits) << 1 | u64::from(is_empty));
        let hash = product(path.rotate_left(32), kind, data);
        self.add_to_whole(hash);
        hash
    }

    #[inline(always)]
    fn add_number(&mut self, path: u64, kind: Kind, bits: u8, data: u64) {
        let hash = self.add_scalar(path, kind, bits, data, data == 0);
        self.hashes.numbers = self.hashes.numbers.wrapping_add(hash);
    }

    #[inline]
    fn add_float(&mut self, path: u64, value: f64, bits: u8) {
        // The bits of a NaN depend on the processor.
        let data = if value.is_nan() { u64::MAX } else { value.to_bits() };
        // A zero may lose its sign in a round trip, but the sums count a negative zero as data.
        self.hashes.is_irregular |= value == 0.0 && data != 0;
        self.add_scalar(path, Kind::Float, bits, data, value == 0.0);
        self.hashes.may_change = true;
        if !is_float(self.type_name) || self.is_temporary() {
            self.hashes.suspects.add(path, 1, data);
        }
    }

    #[inline]
    fn add_text(&mut self, path: u64, kind: Kind, text: &[u8]) {
        let data = xxh3_64(text);
        self.add_scalar(path, kind, 0, data, text.is_empty());
        if is_tag(self.type_name) {
            self.add_fact(path, Kind::Tag, data);
        }
        if text.len() > 1 && (!is_steady(self.type_name) || self.is_temporary()) {
            self.hashes.may_change = true;
            self.hashes.suspects.add(path, text.len() as u64, data);
        }
    }

    /// Returns whether a conversion has made the present part during the walk.
    #[inline]
    fn is_temporary(&self) -> bool {
        self.temporaries > 0 || self.address != 0 && self.stack.holds(self.address)
    }
}

impl Observer for Hasher {
    type Place = u64;

    // The compiler computes the hash of a constant name.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn enter<T: ?Sized>(&mut self, parent: u64, step: Descent, part: &T) -> u64 {
        self.type_name = type_name::<T>();
        self.address = address_of(part);
        let below = |step: u64| fold(parent ^ step, PATH_FACTOR);
        match step {
            Descent::Inside => parent,
            Descent::Name(name) => below(xxh3_64(name.as_bytes())),
            Descent::Position(position) => {
                below(mask(Kind::Position).wrapping_add(position as u64))
            }
            Descent::Element => below(mask(Kind::Element)),
            Descent::Key => below(mask(Kind::Key)),
            Descent::Value => below(mask(Kind::Value)),
            // The entry has begun with its key.
            Descent::NamedValue => below(self.hashes.whole),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn on_item(&mut self, path: u64, item: Item<'_>) {
        match item {
            Item::Bool(value) => self.add_number(path, Kind::Bool, 1, value.into()),
            Item::Natural(value, bits) => self.add_number(path, Kind::Natural, bits, value),
            Item::Integer(value, bits) => {
                let kind = if value < 0 { Kind::Negative } else { Kind::Natural };
                self.add_number(path, kind, bits + 1, value.cast_unsigned());
            }
            Item::Wide(value) => {
                let data = u64::try_from(value).unwrap_or_else(|_| xxh3_64(&value.to_le_bytes()));
                self.add_number(path, Kind::Natural, 128, data);
            }
            Item::Float(value, bits) => self.add_float(path, value, bits),
            Item::Char(value) => {
                let data = xxh3_64(value.encode_utf8(&mut [0; 4]).as_bytes());
                self.add_scalar(path, Kind::Text, 32, data, value == '\0');
            }
            Item::Text(text) => {
                // A replica that has restarted has lost the sign of a zero.
                let plain = without_sign_of_zero(text.as_bytes());
                self.hashes.has_negative_zero |= plain.len() < text.len();
                self.add_text(path, Kind::Text, plain);
            }
            Item::Bytes(bytes) => self.add_text(path, Kind::Bytes, bytes),
            Item::Presence(count) => _ = self.add_fact(path, Kind::Presence, count.into()),
            Item::Type(name) => _ = self.add_fact(path, Kind::Type, xxh3_64(name.as_bytes())),
            Item::Skipped(name) => _ = self.add_fact(path, Kind::Skipped, xxh3_64(name.as_bytes())),
            Item::Nothing(somes) | Item::UnitStruct(somes) => {
                self.hashes.has_some_nothing |= somes > 0 && matches!(item, Item::Nothing(_));
                let hash = self.add_fact(path, Kind::Nothing, somes.into());
                self.add_to_whole(hash);
            }
            Item::Variant(name) => {
                let hash = self.add_fact(path, Kind::Variant, xxh3_64(name.as_bytes()));
                self.add_to_whole(hash);
            }
            Item::Element(outer) => {
                let element = fold(self.hashes.whole ^ DATA_MASK, PATH_FACTOR);
                self.hashes.whole = outer.wrapping_add(fold(element, DATA_MASK));
            }
            Item::End { is_map, has_keys, count, begun: is_temporary } => {
                self.temporaries -= u32::from(is_temporary);
                self.hashes.may_change |= is_temporary && count > 1;
                let kind = if is_map { Kind::Map } else { Kind::Sequence };
                self.add_fact(path, kind, (count as u64) << 1 | u64::from(has_keys));
                self.add_to_whole(product(path.rotate_left(32), kind, count as u64));
            }
            Item::Opaque(bytes) => {
                self.hashes.is_irregular = true;
                self.add_scalar(path, Kind::Opaque, 0, xxh3_64(bytes), false);
            }
        }
    }

    #[inline]
    fn begin_collection(&mut self) -> bool {
        let is_temporary = self.is_temporary();
        self.temporaries += u32::from(is_temporary);
        is_temporary
    }

    #[inline]
    fn begin_element(&mut self) -> u64 {
        std::mem::take(&mut self.hashes.whole)
    }
}

#[inline(always)]
fn product(path: u64, kind: Kind, data: u64) -> u64 {
    fold(path, data ^ mask(kind))
}

#[inline(always)]
fn mask(kind: Kind) -> u64 {
    DATA_MASK.wrapping_mul(kind as u64)
}

/// Multiplies two numbers, and folds the halves of the result.
#[inline(always)]
fn fold(one: u64, other: u64) -> u64 {
    let product = u128::from(one) * u128::from(other);
    product as u64 ^ (product >> 64) as u64
}
