//! Visits one part of a value with serde: adds its aspects to their sums, and hashes it as a whole.

use std::any::type_name;

use serde::ser::{self, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::Rules;
use super::parts::{Entries, Fields, Sequence};
use super::place::{Aspect, Place, hash_name, mix};
use super::walk::{Kind, Shape, Walk, Whole};
use crate::app::timers::is_timers;
use crate::codec::{CodecError, read_ahead};

pub(super) type Visited = Result<Whole, CodecError>;

pub(super) struct Visitor<'a, 'w> {
    pub(super) walk: &'a mut Walk<'w>,
    pub(super) place: &'a Place<'a>,
    pub(super) type_name: &'static str,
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

impl<'a, 'w> Visitor<'a, 'w> {
    #[inline]
    pub(super) fn new(
        walk: &'a mut Walk<'w>,
        place: &'a Place<'a>,
        type_name: &'static str,
    ) -> Self {
        Self { walk, place, type_name, somes: 0 }
    }

    #[inline]
    pub(super) fn add(&mut self, aspect: Aspect, value: u64) {
        self.walk.add_aspect(self.place, aspect, value);
    }

    /// Adds a scalar, which is empty if `value` is zero.
    #[inline(always)]
    fn scalar(mut self, class: Scalar, kind: Kind, value: u64, bytes: usize) -> Visited {
        self.walk.summary.bytes += bytes as u64;
        let aspect = match (class, self.walk.rules) {
            (Scalar::Float, Rules::Comparison { .. }) => Aspect::Float,
            _ => Aspect::Scalar,
        };
        self.add(aspect, value);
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
    fn float(self, bits: i64, value: f64) -> Visited {
        // The bits of a NaN depend on the processor.
        self.number(Scalar::Float, bits, if value.is_nan() { u64::MAX } else { value.to_bits() })
    }

    #[inline(always)]
    fn text(self, kind: Kind, value: &[u8]) -> Visited {
        let hash = if value.is_empty() { 0 } else { xxh3_64(value) };
        self.walk.note_type(mix(Scalar::Text as u64, kind as u64));
        self.scalar(Scalar::Text, kind, hash, value.len() + 1)
    }

    /// Adds an option with this many values.
    #[inline]
    fn presence(&mut self, count: u64) {
        // The inner option of `Some(Some(_))` has the same place, and adds a second time.
        self.add(Aspect::Presence, count);
        self.walk.note_type(mix(Aspect::Presence as u64, count));
        if self.somes > 0 {
            self.walk.add_detail(self.place, Aspect::InnerPresence, count * self.somes);
        }
    }

    fn nothing(self) -> Whole {
        Whole { hash: mix(Scalar::Nothing as u64, self.somes), kind: Kind::Neutral }
    }

    /// Adds a variant of the enum `owner`, and returns the hash of its name.
    #[inline]
    fn variant(&mut self, owner: &str, name: &'static str) -> u64 {
        let hash = hash_name(name);
        self.add(Aspect::Variant, hash);
        // The variant has a field of its own too, so that the fields of a command name it.
        let place = self.place.named(name, hash);
        self.walk.add_to_field(place.field, place.exact, &place);
        self.walk.add_to_structure(self.place, Shape::Variant);
        self.walk.summary.bytes += 1;
        self.walk.note_type(hash_name(owner));
        hash
    }

    #[inline]
    fn fields(self, name: &str, kind: Kind) -> Result<Fields<'a, 'w>, CodecError> {
        self.walk.note_type(hash_name(name));
        Ok(Fields::new(self, None, kind))
    }

    #[inline]
    fn variant_fields(mut self, owner: &str, name: &'static str) -> Fields<'a, 'w> {
        let hash = self.variant(owner, name);
        Fields::new(self, Some((name, hash)), Kind::Text)
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty, $bits:literal),*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Visited {
            let value = i128::from(value);
            let class = if value < 0 { Scalar::Negative } else { Scalar::Natural };
            self.number(class, $bits, value as u64)
        }
    )*};
}

impl<'a, 'w> ser::Serializer for Visitor<'a, 'w> {
    type Ok = Whole;
    type Error = CodecError;
    type SerializeSeq = Sequence<'a, 'w>;
    type SerializeTuple = Fields<'a, 'w>;
    type SerializeTupleStruct = Fields<'a, 'w>;
    type SerializeTupleVariant = Fields<'a, 'w>;
    type SerializeMap = Entries<'a, 'w>;
    type SerializeStruct = Fields<'a, 'w>;
    type SerializeStructVariant = Fields<'a, 'w>;

    integers!(serialize_u8: u8, 8, serialize_u16: u16, 16);
    integers!(serialize_u32: u32, 32, serialize_u64: u64, 64);
    integers!(serialize_i8: i8, -8, serialize_i16: i16, -16);
    integers!(serialize_i32: i32, -32, serialize_i64: i64, -64);

    fn serialize_bool(self, value: bool) -> Visited {
        self.scalar(Scalar::Bool, Kind::Bool, value.into(), 1)
    }

    fn serialize_char(self, value: char) -> Visited {
        match self.walk.rules {
            Rules::Comparison { .. } => self.serialize_str(value.encode_utf8(&mut [0; 4])),
            Rules::Format2 | Rules::Fields => {
                self.scalar(Scalar::Text, Kind::Text, value.into(), 4)
            }
        }
    }

    fn serialize_u128(self, value: u128) -> Visited {
        let hash = u64::try_from(value).unwrap_or_else(|_| xxh3_64(&value.to_le_bytes()));
        self.number(Scalar::Natural, 128, hash)
    }

    fn serialize_i128(self, value: i128) -> Visited {
        match i64::try_from(value) {
            Ok(value) => self.serialize_i64(value),
            Err(_) => self.serialize_u128(value.cast_unsigned()),
        }
    }

    fn serialize_f32(self, value: f32) -> Visited {
        self.float(32, value.into())
    }

    fn serialize_f64(self, value: f64) -> Visited {
        self.float(64, value)
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Visited {
        self.text(Kind::Text, value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Visited {
        self.text(Kind::Bytes, value)
    }

    fn serialize_none(mut self) -> Visited {
        self.presence(0);
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Visited {
        self.presence(1);
        value.serialize(Self { somes: self.somes + 1, ..self })
    }

    fn serialize_unit(self) -> Visited {
        self.walk.summary.has_some_nothing |= self.somes > 0;
        self.walk.summary.bytes += 1;
        Ok(self.nothing())
    }

    fn serialize_unit_struct(self, name: &'static str) -> Visited {
        self.walk.note_type(hash_name(name));
        Ok(self.nothing())
    }

    fn serialize_unit_variant(self, owner: &'static str, _: u32, variant: &'static str) -> Visited {
        Ok(self.variant_fields(owner, variant).finish())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Visited {
        self.walk.note_type(hash_name(name));
        value.serialize(Self { type_name: type_name::<T>(), ..self })
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        owner: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Visited {
        let name = self.variant(owner, variant);
        let contents = self.walk.visit(&self.place.named(variant, name), value)?;
        Ok(Whole { hash: mix(name, contents), kind: Kind::Text })
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<Sequence<'a, 'w>, CodecError> {
        Ok(Sequence::new(self))
    }

    fn serialize_tuple(self, _: usize) -> Result<Fields<'a, 'w>, CodecError> {
        self.fields("", Kind::Sequence)
    }

    fn serialize_tuple_struct(
        self,
        name: &'static str,
        _: usize,
    ) -> Result<Fields<'a, 'w>, CodecError> {
        self.fields(name, Kind::Sequence)
    }

    fn serialize_tuple_variant(
        self,
        owner: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'a, 'w>, CodecError> {
        Ok(self.variant_fields(owner, variant))
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Entries<'a, 'w>, CodecError> {
        Ok(Entries::new(self, len))
    }

    #[inline]
    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Visited {
        read_ahead::collect_map(self, entries)
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Fields<'a, 'w>, CodecError> {
        if is_timers(name, self.type_name) {
            self.walk.note_timers();
        }
        self.fields(name, Kind::Neutral)
    }

    fn serialize_struct_variant(
        self,
        owner: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'a, 'w>, CodecError> {
        Ok(self.variant_fields(owner, variant))
    }
}
