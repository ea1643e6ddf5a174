//! Visits a value with serde, and adds its parts to the sums of their fields.

use std::any::type_name;
use std::fmt::Display;

use serde::ser::{self, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::Survey;
use crate::codec::CodecError;

type Done = Result<(), CodecError>;

/// The aspects of a value. Each is a field of its own, so that `T` may become `Option<T>`.
#[derive(Clone, Copy)]
enum Aspect {
    Scalar = 1,
    Presence = 2,
    Length = 3,
    Keys = 4,
    Variant = 5,
}

/// The position of a value within the outermost one.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    /// The hash of the path without keys and indexes.
    field: u64,
    /// The hash of the path with them.
    exact: u64,
    parent: Option<&'a Place<'a>>,
    name: &'static str,
}

impl<'a> Place<'a> {
    pub(super) fn root(number: u64) -> Self {
        Self { field: 0, exact: number, parent: None, name: "" }
    }

    /// Returns the place of a part whose name belongs to the type.
    fn named(&'a self, name: &'static str, hash: u64) -> Self {
        let parent = Some(self);
        Self { field: mix(self.field, hash), exact: mix(self.exact, hash), parent, name }
    }

    /// Returns the place of an element of a collection.
    fn element(&'a self, key: u64) -> Self {
        let parent = Some(self);
        Self { field: mix(self.field, 0), exact: mix(self.exact, key), parent, name: "*" }
    }

    pub(super) fn path(&self) -> String {
        match self.parent.map(Place::path) {
            Some(parent) if !parent.is_empty() => format!("{parent}.{}", self.name),
            _ => self.name.to_owned(),
        }
    }
}

/// Combines two hashes, with the finalizer of SplitMix64.
#[inline]
fn mix(first: u64, second: u64) -> u64 {
    let hash = (first.rotate_left(31) ^ 0x9e37_79b9_7f4a_7c15).wrapping_mul(0xd605_bbb5_8c8a_bbfd);
    let hash = hash.wrapping_add(second);
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Returns the hash of a name, which equals that of the same text as the key of a map.
#[inline]
fn hash_name(name: &str) -> u64 {
    mix(Aspect::Scalar as u64, xxh3_64(name.as_bytes()))
}

/// Returns whether the order of a sequence of this type is part of its value. Serde does not tell a
/// list from a set, so only known lists are ordered: a wrong guess must not raise an alarm.
fn is_list(mut name: &str) -> bool {
    loop {
        name = name.trim_start_matches('&');
        let Some((outer, inner)) = name.split_once('<').filter(|_| !name.starts_with('[')) else {
            return name.starts_with('[');
        };
        match outer.rsplit("::").next() {
            Some("Vec" | "VecDeque" | "LinkedList" | "Vector" | "GenericVector") => return true,
            Some("Option" | "Box" | "Arc") => name = inner,
            _ => return false,
        }
    }
}

#[inline]
pub(super) fn visit<T: Serialize + ?Sized>(
    survey: &mut Survey,
    place: Place<'_>,
    value: &T,
) -> Done {
    value.serialize(Visitor { survey, place, type_name: type_name::<T>(), is_in_some: false })
}

struct Visitor<'a> {
    survey: &'a mut Survey,
    place: Place<'a>,
    type_name: &'static str,
    is_in_some: bool,
}

impl<'a> Visitor<'a> {
    /// Adds one aspect of the value. Zero is empty.
    #[inline]
    fn add(&mut self, aspect: Aspect, value: u64) {
        let Place { field, exact, .. } = self.place;
        let hash = if value == 0 { 0 } else { mix(exact.wrapping_add(aspect as u64), value) };
        self.survey.add_to_field(field.wrapping_add(aspect as u64), hash, &self.place);
    }

    #[inline]
    fn scalar(mut self, value: u64, bytes: u64) -> Done {
        self.survey.bytes += bytes;
        self.add(Aspect::Scalar, value);
        Ok(())
    }

    /// Adds a variant, and returns the visitor of its contents.
    fn variant(mut self, name: &'static str) -> Parts<'a> {
        let hash = hash_name(name);
        self.add(Aspect::Variant, hash);
        // The variant has a field of its own too, so that the fields of a command name it.
        let Place { field, exact, .. } = self.place.named(name, hash);
        self.survey.add_to_field(field, exact, &self.place.named(name, hash));
        self.survey.bytes += 1;
        Parts { variant: Some((name, hash)), ..self.parts() }
    }

    fn parts(self) -> Parts<'a> {
        Parts { whole: self, variant: None, count: 0, key: 0, is_positional: true }
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Done {
            self.scalar(value as u64, size_of::<$type>() as u64)
        }
    )*};
}

impl<'a> ser::Serializer for Visitor<'a> {
    type Ok = ();
    type Error = CodecError;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Parts<'a>;

    integers!(serialize_bool: bool, serialize_char: char);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);
    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);

    fn serialize_u128(self, value: u128) -> Done {
        let hash = u64::try_from(value).unwrap_or_else(|_| xxh3_64(&value.to_le_bytes()));
        self.scalar(hash, 16)
    }

    fn serialize_i128(self, value: i128) -> Done {
        match i64::try_from(value) {
            Ok(value) => self.serialize_i64(value),
            Err(_) => self.serialize_u128(value.cast_unsigned()),
        }
    }

    fn serialize_f32(self, value: f32) -> Done {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Done {
        // The bits of a NaN depend on the processor.
        self.scalar(if value.is_nan() { u64::MAX } else { value.to_bits() }, 8)
    }

    fn serialize_str(self, value: &str) -> Done {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.scalar(if value.is_empty() { 0 } else { xxh3_64(value) }, value.len() as u64 + 1)
    }

    fn serialize_none(mut self) -> Done {
        self.add(Aspect::Presence, 0);
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Done {
        // The inner option of `Some(Some(_))` has the same place, and adds a second time.
        self.add(Aspect::Presence, 1);
        value.serialize(Self { is_in_some: true, ..self })
    }

    fn serialize_unit(self) -> Done {
        self.survey.has_some_nothing |= self.is_in_some;
        self.survey.bytes += 1;
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Done {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Done {
        self.variant(variant);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Done {
        value.serialize(Self { type_name: type_name::<T>(), ..self })
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Done {
        self.variant(variant).within(|survey, place| visit(survey, *place, value))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'a>, CodecError> {
        let is_positional = !self.survey.is_unordered && is_list(self.type_name);
        Ok(Parts { is_positional, ..self.parts() })
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'a>, CodecError> {
        Ok(self.parts())
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Parts<'a>, CodecError> {
        Ok(self.parts())
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, CodecError> {
        Ok(self.variant(variant))
    }

    fn serialize_map(mut self, len: Option<usize>) -> Result<Parts<'a>, CodecError> {
        // A struct with `flatten` is a map of unknown length, whose keys are the names of fields.
        if len.is_some() {
            self.add(Aspect::Keys, 0);
        }
        Ok(Parts { is_positional: len.is_none(), ..self.parts() })
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Parts<'a>, CodecError> {
        Ok(self.parts())
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a>, CodecError> {
        Ok(self.variant(variant))
    }
}

/// Visits the parts of a value.
struct Parts<'a> {
    whole: Visitor<'a>,
    /// The name of the variant and its hash, if the value is an enum.
    variant: Option<(&'static str, u64)>,
    count: u64,
    /// The hash of the last key of a map.
    key: u64,
    /// True for a sequence that is a list, and for a map that is a struct.
    is_positional: bool,
}

impl Parts<'_> {
    /// Calls `visit` with the place that contains the parts.
    #[inline]
    fn within(&mut self, visit: impl FnOnce(&mut Survey, &Place<'_>) -> Done) -> Done {
        let Visitor { survey, place, .. } = &mut self.whole;
        match self.variant {
            Some((name, hash)) => visit(survey, &place.named(name, hash)),
            None => visit(survey, place),
        }
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, hash: u64, value: &T) -> Done {
        self.within(|survey, place| visit(survey, place.named(name, hash), value))
    }

    /// Records a field that `skip_serializing_if` leaves out as empty.
    fn skipped(&mut self, name: &'static str) -> Done {
        self.within(|survey, place| {
            let place = place.named(name, hash_name(name));
            let mut field = Visitor { survey, place, type_name: "", is_in_some: false };
            for aspect in [Aspect::Presence, Aspect::Length, Aspect::Keys] {
                field.add(aspect, 0);
            }
            Ok(())
        })
    }
}

impl ser::SerializeSeq for Parts<'_> {
    type Ok = ();
    type Error = CodecError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.count += 1;
        let key = if self.is_positional { self.count } else { 0 };
        visit(self.whole.survey, self.whole.place.element(key), value)
    }

    fn end(mut self) -> Done {
        self.whole.add(Aspect::Length, self.count);
        Ok(())
    }
}

impl ser::SerializeMap for Parts<'_> {
    type Ok = ();
    type Error = CodecError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        let survey = &mut *self.whole.survey;
        let outer = survey.key.replace(0);
        visit(survey, Place::root(0), key)?;
        self.key = std::mem::replace(&mut survey.key, outer).unwrap_or_default();
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        if self.is_positional {
            return self.field("?", self.key, value);
        }
        self.whole.add(Aspect::Keys, self.key | 1);
        visit(self.whole.survey, self.whole.place.element(self.key), value)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

macro_rules! tuples {
    ($($name:ident::$method:ident),*) => {$(
        impl ser::$name for Parts<'_> {
            type Ok = ();
            type Error = CodecError;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.count += 1;
                self.field("_", self.count, value)
            }

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

tuples!(
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

macro_rules! structs {
    ($($name:ident),*) => {$(
        impl ser::$name for Parts<'_> {
            type Ok = ();
            type Error = CodecError;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
                self.field(name, hash_name(name), value)
            }

            fn skip_field(&mut self, name: &'static str) -> Done {
                self.skipped(name)
            }

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);

impl ser::Error for CodecError {
    fn custom<T: Display>(reason: T) -> Self {
        Self::encoding(reason)
    }
}
