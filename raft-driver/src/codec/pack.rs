//! A serde `Serializer` for MessagePack. An [`Observer`] may hash the value in the same pass, or instead.
//!
//! | value | written as |
//! |---|---|
//! | a struct | a map with the names of the fields, or their values after a [shape](super::shapes) |
//! | a variant | its name, or a map from its name to its contents |
//! | `None`, `()` | nil |
//! | `Some(value)` | the value, unless that would be nil |
//! | `Some(None)`, `Some(Some(()))`, … | the extension `SOME_NIL`, whose byte counts the `Some`s |
//! | a 128-bit number | 16 bytes, big-endian |
//! | a [number of serde_json](super::json) | a number, whatever the features of that crate |
//!
//! Apart from shapes, the extension and those numbers, these are the bytes of `rmp-serde` with `with_struct_map`. That crate
//! has no hook for a `Some` around nil.

mod parts;

use std::io::Write;

use serde::ser::{self, Serialize};

use super::json::NUMBER_NAME;
use super::observer::{Descent, Item, Observer};
use super::packer::{Collection, EXTENSION_NAME, Length, Packer, somes};
use super::stack::{Stack, too_deep};
use super::{CodecError, read_ahead};
use parts::{Elements, Fields};

/// The size from which the buffer is flushed to the sink.
const CHUNK_BYTES: usize = 64 << 10;

type Done = Result<(), CodecError>;

/// One pass over a value.
pub(crate) struct Encoder<'a, O = ()> {
    /// The destination of the bytes. Without one, the value is only observed.
    packer: Option<Packer<'a>>,
    pub(crate) observer: O,
    /// Takes the buffer whenever it is full. Without it, the buffer keeps all bytes.
    sink: Option<&'a mut dyn Write>,
    /// The number of open collections whose length is not written yet.
    unsized_count: usize,
    /// The number of `Some`s directly around the present part.
    somes: u8,
    stack: Stack,
}

impl<'a> Encoder<'a> {
    #[inline]
    pub(super) fn new(buffer: &'a mut Vec<u8>) -> Self {
        Self::observed(Some(Packer::new(buffer)), ())
    }

    pub(super) fn streaming(self, sink: &'a mut dyn Write) -> Self {
        Self { sink: Some(sink), ..self }
    }

    /// Writes a value to the sink, or else appends it to the buffer.
    #[inline]
    pub(super) fn pack<T: Serialize + ?Sized>(mut self, value: &T) -> Done {
        self.visit((), Descent::Inside, value)?;
        self.pass_on()
    }
}

impl<'a, O: Observer> Encoder<'a, O> {
    #[inline]
    pub(crate) fn observed(packer: Option<Packer<'a>>, observer: O) -> Self {
        Self { packer, observer, sink: None, unsized_count: 0, somes: 0, stack: Stack::default() }
    }

    /// Visits a part. Unless it is the outermost value, its parent must have called [`descend`](Self::descend).
    // Without optimisation, each copy would take stack space at each level of a nested value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn visit<T: Serialize + ?Sized>(
        &mut self,
        parent: O::Place,
        step: Descent,
        part: &T,
    ) -> Done {
        let place = self.observer.enter(parent, step, part);
        self.somes = 0;
        part.serialize(Value { encoder: self, place })
    }

    /// Fails if the stack has no space for the parts of a value.
    #[inline]
    fn descend(&self) -> Done {
        if self.stack.is_spent() { Err(too_deep("")) } else { Ok(()) }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn write(&mut self, write: impl FnOnce(&mut Packer<'a>) -> Done) -> Done {
        let Some(packer) = &mut self.packer else { return Ok(()) };
        write(packer)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn begin(&mut self, kind: Collection, len: Option<usize>) -> Result<Length, CodecError> {
        self.descend()?;
        let Some(packer) = &mut self.packer else { return Ok(Length::Written(0)) };
        packer.begin(kind, len)
    }

    #[inline]
    fn pass_on_if_full(&mut self) -> Done {
        let is_full = |packer: &mut Packer<'_>| packer.buffer().len() >= CHUNK_BYTES;
        if self.sink.is_some()
            && self.unsized_count == 0
            && self.packer.as_mut().is_some_and(is_full)
        {
            self.pass_on()?;
        }
        Ok(())
    }

    fn pass_on(&mut self) -> Done {
        if let (Some(sink), Some(packer)) = (&mut self.sink, &mut self.packer) {
            sink.write_all(packer.buffer()).map_err(CodecError::encoding)?;
            packer.buffer().clear();
        }
        Ok(())
    }
}

/// Encodes a part that is not written as it is, such as the input of [`Packer::extension`].
pub(crate) fn pack_part<T: Serialize + ?Sized>(part: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    Encoder::new(&mut bytes).pack(part)?;
    Ok(bytes)
}

/// The serializer of one value. Its two words are passed in registers.
struct Value<'a, 'b, O: Observer> {
    encoder: &'a mut Encoder<'b, O>,
    place: O::Place,
}

impl<O: Observer> Value<'_, '_, O> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn note(&mut self, item: Item<'_>) {
        self.encoder.observer.on_item(self.place, item);
    }

    /// Begins a variant with contents, and returns the serializer of those.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn variant(mut self, owner: &'static str, name: &'static str) -> Result<Self, CodecError> {
        self.note(Item::Type(owner));
        self.note(Item::Variant(name));
        self.encoder.descend()?;
        self.encoder.write(|packer| packer.variant(name))?;
        let place = self.encoder.observer.enter(self.place, Descent::Name(name), &());
        Ok(Self { encoder: self.encoder, place })
    }
}

macro_rules! scalars {
    ($($method:ident: $type:ty => $write:ident, $item:ident $(, $bits:literal)?;)*) => {$(
        #[cfg_attr(not(debug_assertions), inline(always))]
        fn $method(mut self, value: $type) -> Done {
            self.note(Item::$item(value.into() $(, $bits)?));
            if let Some(packer) = &mut self.encoder.packer {
                packer.$write(value.into());
            }
            Ok(())
        }
    )*};
}

impl<'a, 'b, O: Observer> ser::Serializer for Value<'a, 'b, O> {
    type Ok = ();
    type Error = CodecError;
    type SerializeSeq = Elements<'a, 'b, O>;
    type SerializeMap = Elements<'a, 'b, O>;
    type SerializeTuple = Fields<'a, 'b, O>;
    type SerializeTupleStruct = Fields<'a, 'b, O>;
    type SerializeTupleVariant = Fields<'a, 'b, O>;
    type SerializeStruct = Fields<'a, 'b, O>;
    type SerializeStructVariant = Fields<'a, 'b, O>;

    scalars! {
        serialize_u8: u8 => natural, Natural, 8;
        serialize_u16: u16 => natural, Natural, 16;
        serialize_u32: u32 => natural, Natural, 32;
        serialize_u64: u64 => natural, Natural, 64;
        serialize_i8: i8 => integer, Integer, 8;
        serialize_i16: i16 => integer, Integer, 16;
        serialize_i32: i32 => integer, Integer, 32;
        serialize_i64: i64 => integer, Integer, 64;
        serialize_f32: f32 => f32, Float, 32;
        serialize_f64: f64 => f64, Float, 64;
        serialize_bool: bool => bool, Bool;
        serialize_u128: u128 => wide, Wide;
    }

    fn serialize_i128(mut self, value: i128) -> Done {
        let wide = value.cast_unsigned();
        self.note(
            i64::try_from(value).map_or(Item::Wide(wide), |narrow| Item::Integer(narrow, 128)),
        );
        self.encoder.packer.iter_mut().for_each(|packer| packer.wide(wide));
        Ok(())
    }

    fn serialize_char(mut self, value: char) -> Done {
        self.note(Item::Char(value));
        self.encoder.write(|packer| packer.text(value.encode_utf8(&mut [0; 4])))
    }

    #[inline]
    fn serialize_str(mut self, value: &str) -> Done {
        self.note(Item::Text(value));
        self.encoder.write(|packer| packer.text(value))
    }

    #[inline]
    fn serialize_bytes(mut self, value: &[u8]) -> Done {
        self.note(Item::Bytes(value));
        self.encoder.write(|packer| packer.bytes(value))
    }

    #[inline]
    fn serialize_none(mut self) -> Done {
        self.note(Item::Presence(0));
        self.serialize_unit()
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Done {
        self.note(Item::Presence(1));
        self.encoder.somes = somes(u64::from(self.encoder.somes) + 1)?;
        value.serialize(self)
    }

    #[inline]
    fn serialize_unit(mut self) -> Done {
        let somes = self.encoder.somes;
        self.note(Item::Nothing(somes));
        if let Some(packer) = &mut self.encoder.packer {
            packer.nil(somes);
        }
        Ok(())
    }

    fn serialize_unit_struct(mut self, name: &'static str) -> Done {
        self.note(Item::Type(name));
        self.note(Item::UnitStruct(self.encoder.somes));
        self.encoder.begin(Collection::Array, Some(0)).map(drop)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_unit_variant(mut self, owner: &'static str, _: u32, name: &'static str) -> Done {
        self.note(Item::Type(owner));
        self.note(Item::Variant(name));
        self.encoder.write(|packer| packer.text(name))
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        mut self,
        name: &'static str,
        value: &T,
    ) -> Done {
        if name == EXTENSION_NAME {
            let pair = pack_part(value)?;
            self.note(Item::Opaque(&pair));
            return self.encoder.write(|packer| packer.extension(&pair));
        }
        self.note(Item::Type(name));
        let place = self.encoder.observer.enter(self.place, Descent::Inside, value);
        value.serialize(Self { place, ..self })
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        owner: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Done {
        let Self { encoder, place } = self.variant(owner, name)?;
        encoder.visit(place, Descent::Inside, value)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Elements<'a, 'b, O>, CodecError> {
        Elements::begin(self, Collection::Array, len)
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Elements<'a, 'b, O>, CodecError> {
        Elements::begin(self, Collection::Map, len)
    }

    #[inline]
    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Done {
        read_ahead::collect_map(self, entries)
    }

    #[inline]
    fn serialize_tuple(self, len: usize) -> Result<Fields<'a, 'b, O>, CodecError> {
        self.serialize_tuple_struct("", len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_tuple_struct(
        mut self,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b, O>, CodecError> {
        self.note(Item::Type(name));
        Fields::of_tuple(self, len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_tuple_variant(
        self,
        owner: &'static str,
        _: u32,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b, O>, CodecError> {
        Fields::of_tuple(self.variant(owner, name)?, len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_struct(
        mut self,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b, O>, CodecError> {
        if name == NUMBER_NAME && len == 1 {
            return Ok(Fields::of_number(self));
        }
        self.note(Item::Type(name));
        Fields::of_struct(self, len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_struct_variant(
        self,
        owner: &'static str,
        _: u32,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b, O>, CodecError> {
        Fields::of_struct(self.variant(owner, name)?, len)
    }
}
