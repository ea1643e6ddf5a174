//! Writes a value as MessagePack.
//!
//! | value | written as |
//! |---|---|
//! | a struct | a map with the names of the fields |
//! | a variant | its name, or a map from its name to its contents |
//! | `None`, `()` | nil |
//! | `Some(value)` | the value, unless that would be nil |
//! | `Some(None)`, `Some(Some(()))`, … | the extension [`SOME_NIL`], whose byte counts the `Some`s |
//! | a 128-bit number | 16 bytes, big-endian |
//!
//! Apart from the extension, these are the bytes of `rmp-serde` with `with_struct_map`. That crate
//! has no hook for a `Some` around nil.

use std::any::type_name;
use std::io::Write;
use std::mem;

use rmp::encode::{self, ByteBuf};
use serde::ser::{self, Serialize};

use super::stack::{Stack, too_deep};
use super::{CodecError, Encoding, read_ahead};

/// The type of the extension. Applications may use only types from 0 on.
pub(super) const SOME_NIL: i8 = -b'K'.cast_signed();
/// The name under which types such as `rmpv::Value` serialize an extension of their own.
pub(super) const EXTENSION_NAME: &str = "_ExtStruct";
/// The size from which the buffer is passed on.
const CHUNK_BYTES: usize = 64 << 10;

/// Repetitions may make a value this many times as large, plus a chunk. Nested ones multiply.
const GROWTH_MAX: usize = 8;

type Done = Result<(), CodecError>;

/// The destination of a value.
#[derive(Default)]
pub(super) struct Packer<'a> {
    buffer: ByteBuf,
    /// Takes the buffer whenever it is full. Without it, the buffer keeps all bytes.
    sink: Option<&'a mut dyn Write>,
    /// The number of open collections whose length is not written yet.
    unsized_count: usize,
    /// The name of a type whose sequences repeat their first element at their end.
    repeating: Option<&'static str>,
    repeated_bytes: usize,
    stack: Stack,
}

/// Appends a value to `bytes`.
#[inline]
pub(super) fn append<T: Serialize>(value: &T, bytes: &mut Vec<u8>) -> Done {
    /// Gives the bytes back, also in a panic.
    struct Loan<'a>(Packer<'static>, &'a mut Vec<u8>);

    impl Drop for Loan<'_> {
        #[inline]
        fn drop(&mut self) {
            mem::swap(self.0.buffer.as_mut_vec(), self.1);
        }
    }

    Loan(Packer { buffer: mem::take(bytes).into(), ..Packer::default() }, bytes).0.value(value)
}

impl<'a> Packer<'a> {
    pub(super) fn streaming(sink: &'a mut dyn Write) -> Self {
        Self { sink: Some(sink), ..Self::default() }
    }

    pub(super) fn repeating(type_name: &'static str) -> Self {
        Self { repeating: Some(type_name), ..Self::default() }
    }

    /// Writes a value, and returns the bytes that no sink has taken.
    #[inline]
    pub(super) fn pack<T: Serialize>(mut self, value: &T) -> Result<Vec<u8>, CodecError> {
        self.value(value)?;
        self.pass_on()?;
        Ok(self.buffer.into_vec())
    }

    #[inline]
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        if self.stack.is_spent() {
            return Err(too_deep(""));
        }
        value.serialize(Value { packer: self, type_name: type_name::<T>(), somes: 0 })?;
        if self.buffer.as_slice().len() >= CHUNK_BYTES && self.unsized_count == 0 {
            self.pass_on()?;
        }
        Ok(())
    }

    #[inline]
    fn pass_on(&mut self) -> Done {
        if let Some(sink) = &mut self.sink {
            sink.write_all(self.buffer.as_slice()).map_err(CodecError::encoding)?;
            self.buffer.as_mut_vec().clear();
        }
        Ok(())
    }

    #[inline]
    fn text(&mut self, text: &str) -> Done {
        length(text.len())?;
        written(encode::write_str(&mut self.buffer, text))
    }

    /// Begins the map from the name of a variant to its contents.
    fn variant(&mut self, name: &str) -> Done {
        Collection::Map.begin(&mut self.buffer, 1)?;
        self.text(name)
    }
}

#[inline]
fn written<T>(result: Result<T, impl std::fmt::Display>) -> Done {
    result.map(drop).map_err(CodecError::encoding)
}

#[inline]
fn length(len: usize) -> Result<u32, CodecError> {
    u32::try_from(len).map_err(|_| CodecError::encoding("a length in it exceeds 32 bits"))
}

#[derive(Clone, Copy)]
enum Collection {
    Array,
    Map,
}

impl Collection {
    #[inline]
    fn begin(self, buffer: &mut ByteBuf, len: usize) -> Done {
        match self {
            Self::Array => written(encode::write_array_len(buffer, length(len)?)),
            Self::Map => written(encode::write_map_len(buffer, length(len)?)),
        }
    }
}

/// The serializer of one value.
struct Value<'a, 'b> {
    packer: &'a mut Packer<'b>,
    type_name: &'static str,
    /// The number of `Some`s directly around the value.
    somes: u8,
}

impl<'a, 'b> Value<'a, 'b> {
    #[inline]
    fn begin(self, kind: Collection, len: Option<usize>) -> Result<Parts<'a, 'b>, CodecError> {
        let packer = self.packer;
        match len {
            Some(len) => kind.begin(&mut packer.buffer, len)?,
            None => packer.unsized_count += 1,
        }
        let start = packer.buffer.as_slice().len();
        Ok(Parts { packer, kind, len, count: 0, start, first_end: start, repeats: false })
    }
}

macro_rules! numbers {
    ($($method:ident: $type:ty => $write:ident),*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Done {
            written(encode::$write(&mut self.packer.buffer, value.into()))
        }
    )*};
}

impl<'a, 'b> ser::Serializer for Value<'a, 'b> {
    type Ok = ();
    type Error = CodecError;
    type SerializeSeq = Parts<'a, 'b>;
    type SerializeTuple = Parts<'a, 'b>;
    type SerializeTupleStruct = Parts<'a, 'b>;
    type SerializeTupleVariant = Parts<'a, 'b>;
    type SerializeMap = Parts<'a, 'b>;
    type SerializeStruct = Parts<'a, 'b>;
    type SerializeStructVariant = Parts<'a, 'b>;

    numbers!(serialize_u8: u8 => write_uint, serialize_u16: u16 => write_uint);
    numbers!(serialize_u32: u32 => write_uint, serialize_u64: u64 => write_uint);
    numbers!(serialize_i8: i8 => write_sint, serialize_i16: i16 => write_sint);
    numbers!(serialize_i32: i32 => write_sint, serialize_i64: i64 => write_sint);
    numbers!(serialize_f32: f32 => write_f32, serialize_f64: f64 => write_f64);
    numbers!(serialize_bool: bool => write_bool);

    fn serialize_u128(self, value: u128) -> Done {
        self.serialize_bytes(&value.to_be_bytes())
    }

    fn serialize_i128(self, value: i128) -> Done {
        self.serialize_bytes(&value.to_be_bytes())
    }

    fn serialize_char(self, value: char) -> Done {
        self.packer.text(value.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Done {
        self.packer.text(value)
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        length(value.len())?;
        written(encode::write_bin(&mut self.packer.buffer, value))
    }

    fn serialize_none(self) -> Done {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        let too_deep = || CodecError::encoding("it has more than 255 nested options");
        value.serialize(Self { somes: self.somes.checked_add(1).ok_or_else(too_deep)?, ..self })
    }

    fn serialize_unit(self) -> Done {
        let buffer = &mut self.packer.buffer;
        if self.somes == 0 {
            return written(encode::write_nil(buffer));
        }
        written(encode::write_ext_meta(buffer, 1, SOME_NIL))?;
        buffer.as_mut_vec().push(self.somes);
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Done {
        Collection::Array.begin(&mut self.packer.buffer, 0)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Done {
        self.packer.text(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Done {
        if name == EXTENSION_NAME {
            return extension(&mut self.packer.buffer, &Packer::default().pack(&value)?);
        }
        value.serialize(Self { type_name: type_name::<T>(), ..self })
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Done {
        self.packer.variant(variant)?;
        self.packer.value(value)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Parts<'a, 'b>, CodecError> {
        let repeats = self.packer.repeating == Some(self.type_name);
        let parts = self.begin(Collection::Array, len.filter(|_| !repeats))?;
        Ok(Parts { repeats, ..parts })
    }

    fn serialize_tuple(self, len: usize) -> Result<Parts<'a, 'b>, CodecError> {
        self.begin(Collection::Array, Some(len))
    }

    fn serialize_tuple_struct(
        self,
        _: &'static str,
        len: usize,
    ) -> Result<Parts<'a, 'b>, CodecError> {
        self.serialize_tuple(len)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Parts<'a, 'b>, CodecError> {
        self.packer.variant(variant)?;
        self.serialize_tuple(len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Parts<'a, 'b>, CodecError> {
        self.begin(Collection::Map, len)
    }

    #[inline]
    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Done {
        read_ahead::collect_map(self, entries)
    }

    fn serialize_struct(self, _: &'static str, len: usize) -> Result<Parts<'a, 'b>, CodecError> {
        self.serialize_map(Some(len))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Parts<'a, 'b>, CodecError> {
        self.packer.variant(variant)?;
        self.serialize_map(Some(len))
    }
}

/// Writes an extension, whose type and data are given as an encoded pair.
fn extension(buffer: &mut ByteBuf, pair: &[u8]) -> Done {
    let (kind, data): (i8, bytes::Bytes) = Encoding::MessagePack.decode(pair)?;
    written(encode::write_ext_meta(buffer, length(data.len())?, kind))?;
    buffer.as_mut_vec().extend_from_slice(&data);
    Ok(())
}

/// The serializer of the elements of an array, or the entries of a map.
struct Parts<'a, 'b> {
    packer: &'a mut Packer<'b>,
    kind: Collection,
    /// The length that was written. Without one, it is inserted at `start` in the end.
    len: Option<usize>,
    count: usize,
    start: usize,
    first_end: usize,
    /// True if the first element is repeated.
    repeats: bool,
}

impl Parts<'_, '_> {
    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.packer.value(value)?;
        self.count += 1;
        if self.count == 1 {
            self.first_end = self.packer.buffer.as_slice().len();
        }
        Ok(())
    }

    fn finish(mut self) -> Done {
        let buffer = self.packer.buffer.as_mut_vec();
        if self.repeats && self.count > 1 {
            let original_bytes = buffer.len() - self.packer.repeated_bytes;
            self.packer.repeated_bytes += self.first_end - self.start;
            if self.packer.repeated_bytes > GROWTH_MAX * original_bytes + CHUNK_BYTES {
                return Err(CodecError::encoding("its repetitions are too large"));
            }
            buffer.extend_from_within(self.start..self.first_end);
            self.count += 1;
        }
        match self.len {
            Some(len) if len == self.count => Ok(()),
            Some(len) => Err(CodecError::encoding(format!(
                "a collection announces {len} elements, but has {}",
                self.count
            ))),
            None => {
                let mut head = ByteBuf::new();
                self.kind.begin(&mut head, self.count)?;
                buffer.splice(self.start..self.start, head.into_vec());
                self.packer.unsized_count -= 1;
                Ok(())
            }
        }
    }
}

macro_rules! arrays {
    ($($name:ident::$method:ident),*) => {$(
        impl ser::$name for Parts<'_, '_> {
            type Ok = ();
            type Error = CodecError;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.add(value)
            }

            fn end(self) -> Done {
                self.finish()
            }
        }
    )*};
}

arrays!(SerializeSeq::serialize_element, SerializeTuple::serialize_element);
arrays!(SerializeTupleStruct::serialize_field, SerializeTupleVariant::serialize_field);

macro_rules! structs {
    ($($name:ident),*) => {$(
        impl ser::$name for Parts<'_, '_> {
            type Ok = ();
            type Error = CodecError;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
                self.packer.text(name)?;
                self.add(value)
            }

            fn end(self) -> Done {
                self.finish()
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Parts<'_, '_> {
    type Ok = ();
    type Error = CodecError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        self.packer.value(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.add(value)
    }

    fn end(self) -> Done {
        self.finish()
    }
}
