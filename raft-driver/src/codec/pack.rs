//! A serde `Serializer` for MessagePack.
//!
//! | value | written as |
//! |---|---|
//! | a struct | a map with the names of the fields |
//! | a variant | its name, or a map from its name to its contents |
//! | `None`, `()` | nil |
//! | `Some(value)` | the value, unless that would be nil |
//! | `Some(None)`, `Some(Some(()))`, … | the extension `SOME_NIL`, whose byte counts the `Some`s |
//! | a 128-bit number | 16 bytes, big-endian |
//! | a [number of serde_json](super::json) | a number, whatever the features of that crate |
//!
//! Apart from the extension and those numbers, these are the bytes of `rmp-serde` with `with_struct_map`. That crate
//! has no hook for a `Some` around nil.

use std::io::Write;

use serde::ser::{self, Serialize};

use super::json::{NUMBER_NAME, Number};
use super::packer::{Collection, EXTENSION_NAME, Length, Packer, somes};
use super::stack::{Stack, too_deep};
use super::{CodecError, read_ahead};

/// The size from which the buffer is flushed to the sink.
const CHUNK_BYTES: usize = 64 << 10;

type Done = Result<(), CodecError>;

/// One pass that encodes a value.
pub(super) struct Encoder<'a> {
    packer: Packer<'a>,
    /// Takes the buffer whenever it is full. Without it, the buffer keeps all bytes.
    sink: Option<&'a mut dyn Write>,
    /// The number of open collections whose length is not written yet.
    unsized_count: usize,
    stack: Stack,
}

impl<'a> Encoder<'a> {
    #[inline]
    pub(super) fn new(buffer: &'a mut Vec<u8>) -> Self {
        Self { packer: Packer::new(buffer), sink: None, unsized_count: 0, stack: Stack::default() }
    }

    pub(super) fn streaming(self, sink: &'a mut dyn Write) -> Self {
        Self { sink: Some(sink), ..self }
    }

    /// Writes a value to the sink, or else appends it to the buffer.
    #[inline]
    pub(super) fn pack<T: Serialize>(mut self, value: &T) -> Done {
        self.value(value)?;
        self.pass_on()
    }

    #[inline]
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        if self.stack.is_spent() {
            return Err(too_deep(""));
        }
        value.serialize(Value { encoder: self, somes: 0 })?;
        if self.sink.is_some()
            && self.packer.buffer().len() >= CHUNK_BYTES
            && self.unsized_count == 0
        {
            self.pass_on()?;
        }
        Ok(())
    }

    fn pass_on(&mut self) -> Done {
        if let Some(sink) = &mut self.sink {
            sink.write_all(self.packer.buffer()).map_err(CodecError::encoding)?;
            self.packer.buffer().clear();
        }
        Ok(())
    }
}

/// Encodes a part that is not written as it is, such as the input of [`Packer::extension`].
pub(crate) fn pack_part<T: Serialize + ?Sized>(part: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    Encoder::new(&mut bytes).value(part)?;
    Ok(bytes)
}

/// The serializer of one value.
struct Value<'a, 'b> {
    encoder: &'a mut Encoder<'b>,
    /// The number of `Some`s directly around the value.
    somes: u8,
}

impl<'a, 'b> Value<'a, 'b> {
    #[inline]
    fn begin(self, kind: Collection, len: Option<usize>) -> Result<Parts<'a, 'b>, CodecError> {
        let encoder = self.encoder;
        encoder.unsized_count += usize::from(len.is_none());
        let len = encoder.packer.begin(kind, len)?;
        Ok(Parts { encoder, kind, len, count: 0, is_number: false })
    }
}

macro_rules! numbers {
    ($($method:ident: $type:ty => $write:ident),*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Done {
            self.encoder.packer.$write(value.into());
            Ok(())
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

    numbers!(serialize_u8: u8 => natural, serialize_u16: u16 => natural);
    numbers!(serialize_u32: u32 => natural, serialize_u64: u64 => natural);
    numbers!(serialize_i8: i8 => integer, serialize_i16: i16 => integer);
    numbers!(serialize_i32: i32 => integer, serialize_i64: i64 => integer);
    numbers!(serialize_f32: f32 => f32, serialize_f64: f64 => f64);
    numbers!(serialize_bool: bool => bool, serialize_u128: u128 => wide);

    fn serialize_i128(self, value: i128) -> Done {
        self.serialize_u128(value.cast_unsigned())
    }

    fn serialize_char(self, value: char) -> Done {
        self.encoder.packer.text(value.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Done {
        self.encoder.packer.text(value)
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.encoder.packer.bytes(value)
    }

    fn serialize_none(self) -> Done {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        value.serialize(Self { somes: somes(u64::from(self.somes) + 1)?, ..self })
    }

    fn serialize_unit(self) -> Done {
        self.encoder.packer.nil(self.somes);
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Done {
        self.serialize_tuple(0).map(drop)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Done {
        self.encoder.packer.text(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Done {
        if name == EXTENSION_NAME {
            return self.encoder.packer.extension(&pack_part(value)?);
        }
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Done {
        self.encoder.packer.variant(variant)?;
        self.encoder.value(value)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Parts<'a, 'b>, CodecError> {
        self.begin(Collection::Array, len)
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
        self.encoder.packer.variant(variant)?;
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

    fn serialize_struct(self, name: &'static str, len: usize) -> Result<Parts<'a, 'b>, CodecError> {
        if name == NUMBER_NAME && len == 1 {
            let Self { encoder, .. } = self;
            let len = Length::Written(len);
            return Ok(Parts { encoder, kind: Collection::Map, len, count: 0, is_number: true });
        }
        self.serialize_map(Some(len))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Parts<'a, 'b>, CodecError> {
        self.encoder.packer.variant(variant)?;
        self.serialize_map(Some(len))
    }
}

/// The serializer of the elements of an array, or the entries of a map.
struct Parts<'a, 'b> {
    encoder: &'a mut Encoder<'b>,
    kind: Collection,
    len: Length,
    count: usize,
    /// True for a number of serde_json, of which nothing is written yet.
    is_number: bool,
}

impl Parts<'_, '_> {
    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.encoder.value(value)?;
        self.count += 1;
        Ok(())
    }

    #[cold]
    fn add_number<T: Serialize + ?Sized>(&mut self, text: &T) -> Done {
        if let Some(number) = Number::in_field(text) {
            return self.add(&number);
        }
        self.encoder.packer.variant(NUMBER_NAME)?;
        self.add(text)
    }

    fn finish(self) -> Done {
        if let Length::DueAt(_) = self.len {
            self.encoder.unsized_count -= 1;
        }
        self.encoder.packer.end(self.kind, self.len, self.count)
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
                if self.is_number {
                    return self.add_number(value);
                }
                self.encoder.packer.text(name)?;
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
        self.encoder.value(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.add(value)
    }

    fn end(self) -> Done {
        self.finish()
    }
}
