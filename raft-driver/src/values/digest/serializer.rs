//! The serde `Serializer` of the digest, a structural hash by which replicas are compared. It
//! hashes one part of a value as a whole, and may also encode it as MessagePack.
//!
//! It also adds each *aspect* of the part, such as its scalar value, its presence or its variant,
//! to the sum that the digest keeps for that aspect and path. An empty value adds zero, so that a
//! release may add a field. An integer adds the same whatever its width, and all NaNs are equal.
//! The widths and the names of types go into a separate hash, which only the round-trip check
//! compares.

use std::any::type_name;

use serde::ser::{self, Serialize, SerializeSeq};
use xxhash_rust::xxh3::xxh3_64;

use super::Rules;
use super::location::{Aspect, Location, hash_name, mix};
use super::order::has_arbitrary_order;
use super::parts::{Entries, Fields, Sequence};
use super::skeleton::is_tag;
use super::suspects::{address_of, is_float};
use super::walk::{Kind, Shape, Walk, Whole};
use crate::codec::json::NUMBER_NAME;
use crate::codec::packer::{Collection, EXTENSION_NAME, Length, somes};
use crate::codec::{CodecError, pack_part, read_ahead, without_sign_of_zero};
use crate::timers::is_timers;

pub(super) type Visited = Result<Whole, CodecError>;

pub(super) struct Visitor<'a, 'w, const HAS_SUMS: bool> {
    pub(super) walk: &'a mut Walk<'w, HAS_SUMS>,
    pub(super) location: &'a Location<'a>,
    pub(super) type_name: &'static str,
    /// The address of the value, or zero if the value is a reference.
    pub(super) address: usize,
    /// The number of `Some`s directly around the value.
    somes: u64,
}

/// The kinds of scalar that equal bits must not confuse. No [`Kind`] has any of these numbers.
#[derive(Clone, Copy)]
enum Scalar {
    Nothing = 11,
    Bool = 12,
    Natural = 13,
    Negative = 14,
    Float = 15,
    Text = 16,
}

impl<'a, 'w, const HAS_SUMS: bool> Visitor<'a, 'w, HAS_SUMS> {
    #[inline]
    pub(super) fn new<T: ?Sized>(
        walk: &'a mut Walk<'w, HAS_SUMS>,
        location: &'a Location<'a>,
        value: &T,
    ) -> Self {
        Self { walk, location, type_name: type_name::<T>(), address: address_of(value), somes: 0 }
    }

    #[inline]
    pub(super) fn add(&mut self, aspect: Aspect, value: u64) {
        self.walk.add_aspect(self.location, aspect, value);
    }

    /// Adds a scalar, which is empty if `value` is zero.
    #[inline(always)]
    fn scalar(self, class: Scalar, kind: Kind, value: u64, bytes: usize) -> Visited {
        self.walk.summary.bytes += bytes as u64;
        let aspect = match (class, self.walk.rules) {
            (Scalar::Float, Rules::Comparison { .. }) => Aspect::Float,
            _ => Aspect::Scalar,
        };
        let outline = match class {
            Scalar::Text => u64::from(value != 0),
            // A zero may lose its sign.
            Scalar::Float => u64::from(value << 1 != 0),
            _ => value,
        };
        let summed = if self.walk.is_skeletal() { u64::from(value != 0) } else { value };
        self.walk.add_inexact(self.location, aspect, summed, outline);
        let kind = if value == 0 && kind != Kind::Bytes { Kind::Neutral } else { kind };
        Ok(Whole { hash: mix(class as u64, value), kind })
    }

    /// Adds a number of a type with this many bits, counted below zero if it has a sign.
    #[inline(always)]
    fn number(self, class: Scalar, bits: i64, value: u64) -> Visited {
        self.walk.note_type(mix(class as u64, bits.cast_unsigned()));
        self.scalar(class, Kind::Number, value, bits.unsigned_abs() as usize / 8)
    }

    #[inline]
    fn natural(self, bits: i64, value: u64) -> Visited {
        self.number(Scalar::Natural, bits, value)
    }

    #[inline]
    fn integer(self, bits: i64, value: i64) -> Visited {
        let class = if value < 0 { Scalar::Negative } else { Scalar::Natural };
        self.number(class, bits, value.cast_unsigned())
    }

    #[inline]
    fn float(self, bits: i64, value: f64) -> Visited {
        // The bits of a NaN depend on the processor.
        let hash = if value.is_nan() { u64::MAX } else { value.to_bits() };
        self.walk.note_normalisable_if(|| !is_float(self.type_name));
        if self.walk.is_converted_float(self.type_name, self.address) {
            self.walk.note_suspect(self.location, 1, hash);
        }
        self.number(Scalar::Float, bits, hash)
    }

    #[inline(always)]
    fn text(self, kind: Kind, value: &[u8]) -> Visited {
        let hash = if value.is_empty() { 0 } else { xxh3_64(value) };
        self.walk.note_type(mix(Scalar::Text as u64, kind as u64));
        if is_tag(self.type_name) && self.walk.is_skeletal() {
            self.walk.add_aspect(self.location, Aspect::Tag, hash);
        }
        if value.len() > 1 && self.walk.is_suspect(self.type_name, self.address) {
            self.walk.note_suspect(self.location, value.len() as u64, hash);
        }
        self.scalar(Scalar::Text, kind, hash, value.len() + 1)
    }

    /// Adds an option with this many values.
    #[inline]
    fn presence(&mut self, count: u64) {
        // The inner option of `Some(Some(_))` has the same location, and adds a second time.
        self.add(Aspect::Presence, count);
        self.walk.note_type(mix(Aspect::Presence as u64, count));
        if self.somes > 0 {
            self.walk.add_detail(self.location, Aspect::InnerPresence, count * self.somes);
        }
    }

    #[inline]
    fn nothing(self) -> Whole {
        Whole { hash: mix(Scalar::Nothing as u64, self.somes), kind: Kind::Neutral }
    }

    /// Adds a variant of the enum `owner`, and returns the hash of its name.
    fn variant(&mut self, owner: &str, name: &'static str) -> u64 {
        let hash = hash_name(name);
        self.add(Aspect::Variant, hash);
        // The variant has a field of its own too, so that the fields of a command name it.
        let location = self.location.named(name, hash);
        self.walk.add_to_field(location.field, location.exact, &location);
        self.walk.add_to_structure(self.location, Shape::Variant);
        self.walk.summary.bytes += 1;
        self.walk.note_type(hash_name(owner));
        hash
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn fields(
        self,
        name: &str,
        collection: Collection,
        len: usize,
    ) -> Result<Fields<'a, 'w, HAS_SUMS>, CodecError> {
        self.walk.note_type(hash_name(name));
        Fields::new(self, None, collection, len)
    }

    fn variant_fields(
        mut self,
        owner: &str,
        name: &'static str,
        collection: Collection,
        len: usize,
    ) -> Result<Fields<'a, 'w, HAS_SUMS>, CodecError> {
        let hash = self.variant_with_contents(owner, name)?;
        Fields::new(self, Some((name, hash)), collection, len)
    }

    fn variant_with_contents(
        &mut self,
        owner: &str,
        name: &'static str,
    ) -> Result<u64, CodecError> {
        self.walk.descend(self.location)?;
        self.walk.try_pack(|packer| packer.variant(name))?;
        Ok(self.variant(owner, name))
    }

    /// Visits an extension of MessagePack, whose bytes are not those of its parts.
    #[cold]
    fn extension<T: Serialize + ?Sized>(self, pair: &T) -> Visited {
        self.walk.try_pack(|packer| packer.extension(&pack_part(pair)?))?;
        let packer = self.walk.packer.take();
        let whole = pair.serialize(Visitor { walk: &mut *self.walk, ..self });
        self.walk.packer = packer;
        whole
    }

    /// Ends the encoding of a collection with `count` parts.
    #[inline]
    pub(super) fn end(
        &mut self,
        kind: Collection,
        len: Length,
        count: u64,
    ) -> Result<(), CodecError> {
        self.walk.try_pack(|packer| packer.end(kind, len, count as usize))
    }
}

macro_rules! integers {
    ($write:ident; $($method:ident: $type:ty, $bits:literal),*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Visited {
            self.walk.pack(|packer| packer.$write(value.into()));
            self.$write($bits, value.into())
        }
    )*};
}

impl<'a, 'w, const HAS_SUMS: bool> ser::Serializer for Visitor<'a, 'w, HAS_SUMS> {
    type Ok = Whole;
    type Error = CodecError;
    type SerializeSeq = Sequence<'a, 'w, HAS_SUMS>;
    type SerializeTuple = Fields<'a, 'w, HAS_SUMS>;
    type SerializeTupleStruct = Fields<'a, 'w, HAS_SUMS>;
    type SerializeTupleVariant = Fields<'a, 'w, HAS_SUMS>;
    type SerializeMap = Entries<'a, 'w, HAS_SUMS>;
    type SerializeStruct = Fields<'a, 'w, HAS_SUMS>;
    type SerializeStructVariant = Fields<'a, 'w, HAS_SUMS>;

    integers!(natural; serialize_u8: u8, 8, serialize_u16: u16, 16);
    integers!(natural; serialize_u32: u32, 32, serialize_u64: u64, 64);
    integers!(integer; serialize_i8: i8, -8, serialize_i16: i16, -16);
    integers!(integer; serialize_i32: i32, -32, serialize_i64: i64, -64);

    #[inline]
    fn serialize_bool(self, value: bool) -> Visited {
        self.walk.pack(|packer| packer.bool(value));
        self.scalar(Scalar::Bool, Kind::Bool, value.into(), 1)
    }

    fn serialize_char(self, value: char) -> Visited {
        match self.walk.rules {
            Rules::Comparison { .. } => self.serialize_str(value.encode_utf8(&mut [0; 4])),
            Rules::Format2 | Rules::Format3 | Rules::Fields => {
                self.walk.try_pack(|packer| packer.text(value.encode_utf8(&mut [0; 4])))?;
                self.scalar(Scalar::Text, Kind::Text, value.into(), 4)
            }
        }
    }

    fn serialize_u128(self, value: u128) -> Visited {
        self.walk.pack(|packer| packer.wide(value));
        let hash = u64::try_from(value).unwrap_or_else(|_| xxh3_64(&value.to_le_bytes()));
        self.natural(128, hash)
    }

    fn serialize_i128(self, value: i128) -> Visited {
        let Ok(narrow) = i64::try_from(value) else {
            return self.serialize_u128(value.cast_unsigned());
        };
        self.walk.pack(|packer| packer.wide(value.cast_unsigned()));
        self.integer(-64, narrow)
    }

    fn serialize_f32(self, value: f32) -> Visited {
        self.walk.pack(|packer| packer.f32(value));
        self.float(32, value.into())
    }

    fn serialize_f64(self, value: f64) -> Visited {
        self.walk.pack(|packer| packer.f64(value));
        self.float(64, value)
    }

    fn serialize_str(self, value: &str) -> Visited {
        self.walk.try_pack(|packer| packer.text(value))?;
        self.walk
            .note_normalisable_if(|| without_sign_of_zero(value.as_bytes()).len() < value.len());
        let text = match self.walk.rules {
            // A replica that has restarted has lost the sign, wherever commands have moved the zero since.
            Rules::Comparison { has_plain_numbers: true, .. } => {
                without_sign_of_zero(value.as_bytes())
            }
            _ => value.as_bytes(),
        };
        self.text(Kind::Text, text)
    }

    fn serialize_bytes(self, value: &[u8]) -> Visited {
        self.walk.try_pack(|packer| packer.bytes(value))?;
        self.text(Kind::Bytes, value)
    }

    #[inline]
    fn serialize_none(mut self) -> Visited {
        self.presence(0);
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Visited {
        self.presence(1);
        self.walk.try_pack(|_| somes(self.somes + 1).map(drop))?;
        value.serialize(Self { somes: self.somes + 1, ..self })
    }

    #[inline]
    fn serialize_unit(self) -> Visited {
        self.walk.pack(|packer| packer.nil(self.somes as u8));
        self.walk.summary.has_some_nothing |= self.somes > 0;
        self.walk.summary.bytes += 1;
        Ok(self.nothing())
    }

    fn serialize_unit_struct(self, name: &'static str) -> Visited {
        self.walk.note_type(hash_name(name));
        self.walk.begin(Collection::Array, Some(0))?;
        Ok(self.nothing())
    }

    fn serialize_unit_variant(
        mut self,
        owner: &'static str,
        _: u32,
        variant: &'static str,
    ) -> Visited {
        self.walk.try_pack(|packer| packer.text(variant))?;
        // The hash is that of a variant with no fields.
        Ok(Whole { hash: mix(!self.variant(owner, variant), 0), kind: Kind::Text })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        mut self,
        name: &'static str,
        value: &T,
    ) -> Visited {
        self.walk.note_type(hash_name(name));
        self.type_name = type_name::<T>();
        self.address = address_of(value);
        if name == EXTENSION_NAME { self.extension(value) } else { value.serialize(self) }
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        owner: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Visited {
        let name = self.variant_with_contents(owner, variant)?;
        let contents = self.walk.visit(&self.location.named(variant, name), value)?;
        Ok(Whole { hash: mix(name, contents), kind: Kind::Text })
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Sequence<'a, 'w, HAS_SUMS>, CodecError> {
        Sequence::new(self, len)
    }

    #[inline]
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Visited {
        let mut elements = elements.into_iter();
        let (len_min, len_max) = elements.size_hint();
        let mut sequence = Sequence::new(self, len_max.filter(|len| *len == len_min))?;
        sequence.ignore_order_if(|| has_arbitrary_order(type_name::<I>()));
        elements.try_for_each(|element| sequence.serialize_element(&element))?;
        sequence.end()
    }

    fn serialize_tuple(self, len: usize) -> Result<Fields<'a, 'w, HAS_SUMS>, CodecError> {
        self.fields("", Collection::Array, len)
    }

    fn serialize_tuple_struct(
        self,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'w, HAS_SUMS>, CodecError> {
        self.fields(name, Collection::Array, len)
    }

    fn serialize_tuple_variant(
        self,
        owner: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'w, HAS_SUMS>, CodecError> {
        self.variant_fields(owner, variant, Collection::Array, len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Entries<'a, 'w, HAS_SUMS>, CodecError> {
        Entries::new(self, len)
    }

    #[inline]
    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Visited {
        read_ahead::collect_map(self, entries)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_struct(
        self,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'w, HAS_SUMS>, CodecError> {
        if is_timers(name, self.type_name) {
            self.walk.note_timers();
        }
        if name == NUMBER_NAME && len == 1 {
            return Ok(Fields::of_number(self));
        }
        self.fields(name, Collection::Map, len)
    }

    fn serialize_struct_variant(
        self,
        owner: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'w, HAS_SUMS>, CodecError> {
        self.variant_fields(owner, variant, Collection::Map, len)
    }
}
