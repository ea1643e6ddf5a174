//! A serde `Deserializer` for the MessagePack that [`pack`](super::pack) writes, from a slice or a
//! stream.
//!
//! Stored data was also written and read by `rmp-serde`, so this reader calls the same methods of a
//! visitor as that crate does. Malformed input is an error: the nesting is limited by its depth and
//! by its stack use, and a false length of a text allocates no more than the source has.

mod parts;
mod shortcuts;
mod source;

use std::any::type_name;

use rmp::Marker;
use serde::de::value::SeqDeserializer;
use serde::de::{self, Deserializer, Unexpected, Visitor};
use serde::forward_to_deserialize_any;

use super::CodecError;
use super::json::{RAW_VALUE_NAME, raw_value};
use super::packer::{EXTENSION_NAME, SOME_NIL};
use super::shapes::{ReadTable, Shape};
use super::stack::Stack;
use crate::codec::Reason;
use parts::{ExtensionPart, Parts, Variant, Wide};
use source::Data;
pub(super) use source::Source;

/// The deepest nesting of arrays and maps.
const DEPTH_MAX: u16 = 1024;

type Names = &'static [&'static str];

/// The deserializer.
pub(super) struct Unpacker<'de> {
    source: Source<'de>,
    /// The head of the next value, if it was read already.
    peeked: Option<Head>,
    /// The names of the fields that probably come next. A text that equals one needs no check of its UTF-8.
    expected: Names,
    /// The shapes of the value's structs, and the name for [`Head::Name`].
    table: ReadTable<'de>,
    name: &'de str,
    depth: u16,
    stack: Stack,
}

/// The beginning of a value.
#[derive(Clone, Copy)]
enum Head {
    /// Nil inside this many `Some`s.
    Nil(u8),
    /// A number or a boolean.
    Scalar(Marker),
    Text(u32),
    Bytes(u32),
    Array(u32),
    Map(u32),
    /// A struct, with the position of its shape.
    Struct(u8),
    /// The name of a field, which comes from a shape.
    Name,
    Extension(i8, u32),
}

enum Scalar {
    Bool(bool),
    U8(u8),
    U16(u16),
    U32(u32),
    U64(u64),
    I8(i8),
    I16(i16),
    I32(i32),
    I64(i64),
    F32(f32),
    F64(f64),
    Reserved,
}

impl<'de> Unpacker<'de> {
    #[inline]
    pub(super) fn new(source: Source<'de>) -> Self {
        let stack = Stack::default();
        let table = ReadTable::Owned(&[]);
        Self { source, peeked: None, expected: &[], table, name: "", depth: 0, stack }
    }

    /// Lets the structs refer to these [shapes](super::shapes).
    #[inline]
    pub(super) fn with_shapes(self, table: ReadTable<'de>) -> Self {
        Self { table, ..self }
    }

    /// Reads the value that fills a slice.
    ///
    /// A lenient parser may swallow an error, and leave items unread, which the next fields then take. As many
    /// items remain at the end, so this one check finds all such shifts.
    #[inline(never)] // One copy for each type keeps the build of an app short.
    pub(super) fn read<T: de::Deserialize<'de>>(&mut self) -> Result<T, CodecError> {
        let value = T::deserialize(&mut *self)?;
        match (&self.source, self.peeked) {
            (Source::Slice([]), None) => Ok(value),
            _ => Err(left_unread()),
        }
    }

    // Without optimisation, each copy would take stack space at each level of a nested value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn head(&mut self) -> Result<Head, CodecError> {
        if let Some(head) = self.peeked.take() {
            return Ok(head);
        }
        let [byte] = self.source.array()?;
        Ok(match Marker::from_u8(byte) {
            Marker::FixStr(len) => Head::Text(len.into()),
            Marker::FixMap(len) => Head::Map(len.into()),
            Marker::Bin8 => Head::Bytes(self.length::<1>()?),
            marker @ (Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64) => {
                Head::Scalar(marker)
            }
            marker => self.rarer_head(marker)?,
        })
    }

    fn rarer_head(&mut self, marker: Marker) -> Result<Head, CodecError> {
        Ok(match marker {
            Marker::Null => Head::Nil(0),
            Marker::Reserved if self.table.get(0).is_some() => {
                Head::Struct(self.source.array::<1>()?[0])
            }
            Marker::Str8 => Head::Text(self.length::<1>()?),
            Marker::Str16 => Head::Text(self.length::<2>()?),
            Marker::Str32 => Head::Text(self.length::<4>()?),
            Marker::Bin16 => Head::Bytes(self.length::<2>()?),
            Marker::Bin32 => Head::Bytes(self.length::<4>()?),
            Marker::FixArray(len) => Head::Array(len.into()),
            Marker::Array16 => Head::Array(self.length::<2>()?),
            Marker::Array32 => Head::Array(self.length::<4>()?),
            Marker::Map16 => Head::Map(self.length::<2>()?),
            Marker::Map32 => Head::Map(self.length::<4>()?),
            Marker::FixExt1 => self.extension(1)?,
            Marker::FixExt2 => self.extension(2)?,
            Marker::FixExt4 => self.extension(4)?,
            Marker::FixExt8 => self.extension(8)?,
            Marker::FixExt16 => self.extension(16)?,
            Marker::Ext8 => self.length::<1>().and_then(|len| self.extension(len))?,
            Marker::Ext16 => self.length::<2>().and_then(|len| self.extension(len))?,
            Marker::Ext32 => self.length::<4>().and_then(|len| self.extension(len))?,
            marker => Head::Scalar(marker),
        })
    }

    #[inline]
    fn peek(&mut self) -> Result<Head, CodecError> {
        let head = self.head()?;
        Ok(*self.peeked.insert(head))
    }

    #[inline]
    fn length<const N: usize>(&mut self) -> Result<u32, CodecError> {
        Ok(self.source.array::<N>()?.into_iter().fold(0, |len, byte| len << 8 | u32::from(byte)))
    }

    fn extension(&mut self, len: u32) -> Result<Head, CodecError> {
        Ok(match (i8::from_be_bytes(self.source.array()?), len) {
            (SOME_NIL, 1) => Head::Nil(u8::from_be_bytes(self.source.array()?)),
            (kind, len) => Head::Extension(kind, len),
        })
    }

    /// Reads a number or a boolean. Unlike [`scalar`](Self::scalar), this is not compiled for each visitor.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn read_scalar(&mut self, marker: Marker) -> Result<Scalar, CodecError> {
        let source = &mut self.source;
        Ok(match marker {
            Marker::False => Scalar::Bool(false),
            Marker::True => Scalar::Bool(true),
            Marker::FixPos(value) => Scalar::U8(value),
            Marker::FixNeg(value) => Scalar::I8(value),
            Marker::U8 => Scalar::U8(u8::from_be_bytes(source.array()?)),
            Marker::U16 => Scalar::U16(u16::from_be_bytes(source.array()?)),
            Marker::U32 => Scalar::U32(u32::from_be_bytes(source.array()?)),
            Marker::U64 => Scalar::U64(u64::from_be_bytes(source.array()?)),
            Marker::I8 => Scalar::I8(i8::from_be_bytes(source.array()?)),
            Marker::I16 => Scalar::I16(i16::from_be_bytes(source.array()?)),
            Marker::I32 => Scalar::I32(i32::from_be_bytes(source.array()?)),
            Marker::I64 => Scalar::I64(i64::from_be_bytes(source.array()?)),
            Marker::F32 => Scalar::F32(f32::from_be_bytes(source.array()?)),
            Marker::F64 => Scalar::F64(f64::from_be_bytes(source.array()?)),
            _ => Scalar::Reserved,
        })
    }

    #[inline]
    fn scalar<V: Visitor<'de>>(&mut self, marker: Marker, visitor: V) -> Visited<'de, V> {
        match self.read_scalar(marker)? {
            Scalar::Bool(value) => visitor.visit_bool(value),
            Scalar::U8(value) => visitor.visit_u8(value),
            Scalar::U16(value) => visitor.visit_u16(value),
            Scalar::U32(value) => visitor.visit_u32(value),
            Scalar::U64(value) => visitor.visit_u64(value),
            Scalar::I8(value) => visitor.visit_i8(value),
            Scalar::I16(value) => visitor.visit_i16(value),
            Scalar::I32(value) => visitor.visit_i32(value),
            Scalar::I64(value) => visitor.visit_i64(value),
            Scalar::F32(value) => visitor.visit_f32(value),
            Scalar::F64(value) => visitor.visit_f64(value),
            Scalar::Reserved => {
                Err(de::Error::invalid_type(Unexpected::Other("a reserved byte"), &visitor))
            }
        }
    }

    /// Visits the `len` elements or entries of a collection, all of which must be read.
    #[inline]
    fn parts<T>(
        &mut self,
        len: u32,
        visit: impl FnOnce(&mut Parts<'_, 'de>) -> Result<T, CodecError>,
    ) -> Result<T, CodecError> {
        self.depth += 1;
        if self.depth >= DEPTH_MAX || self.stack.is_spent() {
            return Err(nested_too_deeply(self.depth));
        }
        let mut parts = Parts { unpacker: self, left: len, names: &[], shape: &[] };
        let value = visit(&mut parts);
        let left = parts.left;
        self.depth -= 1;
        match (value?, left) {
            (value, 0) => Ok(value),
            _ => Err(de::Error::invalid_length(len as usize, &"fewer elements")),
        }
    }

    fn elements<V: Visitor<'de>>(&mut self, len: u32, visitor: V) -> Visited<'de, V> {
        self.parts(len, |parts| visitor.visit_seq(parts))
    }

    /// Visits a map whose keys are probably `names`, or a struct with this shape.
    fn entries<V: Visitor<'de>>(
        &mut self,
        len: u32,
        names: Names,
        shape: &'de [Box<str>],
        visitor: V,
    ) -> Visited<'de, V> {
        self.parts(len, |parts| {
            parts.names = names;
            parts.shape = shape;
            visitor.visit_map(parts)
        })
    }

    #[inline]
    fn shape(&self, position: u8) -> Result<&'de Shape, CodecError> {
        let unknown = || CodecError::decoding("a struct in it has no shape");
        self.table.get(position).ok_or_else(unknown)
    }

    /// Makes this name the next value.
    #[inline]
    fn present_name(&mut self, name: &'de str) {
        self.name = name;
        self.peeked = Some(Head::Name);
    }

    /// Reads the head of the map around a variant with contents. Returns whether there is one.
    #[inline]
    fn begin_variant(&mut self) -> Result<bool, CodecError> {
        self.short_variant().map_or_else(|| self.begin_any_variant(), Ok)
    }

    fn begin_any_variant(&mut self) -> Result<bool, CodecError> {
        match self.peek()? {
            Head::Map(1) => self.peeked = None,
            Head::Struct(position) if let [name] = self.shape(position)?.names() => {
                self.present_name(name)
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads a 128-bit number, which an earlier release of the service may have had as a smaller one.
    fn wide(&mut self) -> Result<i128, CodecError> {
        match self.peek()? {
            Head::Bytes(16) => {
                self.peeked = None;
                Ok(i128::from_be_bytes(self.source.array()?))
            }
            Head::Scalar(marker) => {
                self.peeked = None;
                self.scalar(marker, Wide)
            }
            _ => self.deserialize_any(Wide),
        }
    }
}

type Visited<'de, V> = Result<<V as Visitor<'de>>::Value, CodecError>;

macro_rules! sequences {
    ($($method:ident($($type:ty),*)),*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $(_: $type,)* visitor: V) -> Visited<'de, V> {
            self.deserialize_seq(visitor)
        }
    )*};
}

macro_rules! scalars {
    ($($method:ident),*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
            self.natural_or_any(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Unpacker<'de> {
    type Error = CodecError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.head()? {
            Head::Nil(0) => visitor.visit_unit(),
            Head::Nil(somes) => {
                self.peeked = Some(Head::Nil(somes - 1));
                visitor.visit_some(self)
            }
            Head::Scalar(marker) => self.scalar(marker, visitor),
            Head::Text(len) => match self.source.data(len)? {
                Data::Lasting(bytes) => visitor.visit_borrowed_str(text(bytes)?),
                Data::Passing(bytes) => visitor.visit_str(text(bytes)?),
            },
            Head::Bytes(len) => match self.source.data(len)? {
                Data::Lasting(bytes) => visitor.visit_borrowed_bytes(bytes),
                Data::Passing(bytes) => visitor.visit_bytes(bytes),
            },
            Head::Array(len) => self.elements(len, visitor),
            Head::Map(len) => self.entries(len, &[], &[], visitor),
            Head::Struct(position) => {
                let shape = self.shape(position)?.names();
                self.entries(shape.len() as u32, &[], shape, visitor)
            }
            Head::Name => visitor.visit_borrowed_str(self.name),
            Head::Extension(kind, len) => {
                let data = self.source.data(len)?;
                let pair = [ExtensionPart::Kind(kind), ExtensionPart::Data(data.bytes())];
                visitor.visit_newtype_struct(SeqDeserializer::new(pair.into_iter()))
            }
        }
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        if self.skip_nil() {
            return visitor.visit_none();
        }
        if self.is_at_plain_value() {
            return visitor.visit_some(self);
        }
        match self.peek()? {
            Head::Nil(0) => {
                self.peeked = None;
                visitor.visit_none()
            }
            Head::Nil(_) => self.deserialize_any(visitor),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Visited<'de, V> {
        if let Head::Array(0) = self.peek()? {
            self.peeked = Some(Head::Nil(0));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &str,
        visitor: V,
    ) -> Visited<'de, V> {
        match name {
            EXTENSION_NAME => self.deserialize_any(visitor),
            RAW_VALUE_NAME => Err(raw_value()),
            _ => visitor.visit_newtype_struct(self),
        }
    }

    /// Also accepts bytes, so that `Bytes` and `Vec<u8>` read each other.
    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        if let Some(len) = self.short_array() {
            return self.elements(len, visitor);
        }
        let Head::Bytes(len) = self.peek()? else { return self.deserialize_any(visitor) };
        self.peeked = None;
        visitor.visit_seq(SeqDeserializer::new(self.source.data(len)?.bytes().iter().copied()))
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Visited<'de, V> {
        if let Some(position) = self.short_struct() {
            let shape = self.shape(position)?;
            if shape.fits(type_name::<V>(), names) {
                return self.elements(names.len() as u32, visitor);
            }
            return self.entries(shape.names().len() as u32, &[], shape.names(), visitor);
        }
        match self.short_map() {
            Some(len) => self.entries(len, names, &[], visitor),
            None => self.deserialize_seq(visitor),
        }
    }

    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.expected_name() {
            Some(name) => visitor.visit_borrowed_str(name),
            None => self.deserialize_any(visitor),
        }
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Visited<'de, V> {
        self.expected = names;
        let has_contents = self.begin_variant()?;
        visitor.visit_enum(Variant { unpacker: self, has_contents })
    }

    #[inline]
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.short_bool() {
            Some(value) => visitor.visit_bool(value),
            None => self.deserialize_any(visitor),
        }
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.short_text() {
            Some(bytes) => visitor.visit_borrowed_str(text(bytes)?),
            None => self.deserialize_any(visitor),
        }
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        self.deserialize_str(visitor)
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        visitor.visit_i128(self.wide()?)
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        let is_narrow = matches!(self.peek()?, Head::Scalar(_));
        match self.wide()? {
            negative @ ..0 if is_narrow => visitor.visit_i64(negative as i64),
            wide => visitor.visit_u128(wide.cast_unsigned()),
        }
    }

    sequences!(deserialize_tuple(usize), deserialize_tuple_struct(&str, usize));
    scalars!(deserialize_u8, deserialize_u16, deserialize_u32, deserialize_u64);
    scalars!(deserialize_i8, deserialize_i16, deserialize_i32, deserialize_i64);
    forward_to_deserialize_any!(f32 f64 char bytes byte_buf unit map ignored_any);
}

#[cold]
fn left_unread() -> CodecError {
    CodecError::decoding("more bytes follow it, or a `Deserialize` has left a part of it unread")
}

#[cold]
fn nested_too_deeply(depth: u16) -> CodecError {
    CodecError::decoding(format!("it is nested {depth} levels deep"))
}

#[inline]
fn text(bytes: &[u8]) -> Result<&str, CodecError> {
    str::from_utf8(bytes).map_err(CodecError::decoding)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde::de::IgnoredAny;

    use super::*;

    #[test]
    fn the_depth_is_limited() {
        let decodes = |bytes| {
            let mut unpacker =
                Unpacker { depth: DEPTH_MAX - 3, ..Unpacker::new(Source::Slice(bytes)) };
            IgnoredAny::deserialize(&mut unpacker).is_ok()
        };
        assert!(decodes(&[0x92, 0x90, 0x90]));
        assert!(!decodes(&[0x91, 0x91, 0x90]));
    }
}
