//! The *typed walk*: a serde `Serializer` that computes the [`Hashes`] of a value, and may write it as MessagePack.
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

use std::any::type_name;
use std::convert::identity;

use serde::ser::{self, Serialize, SerializeSeq};

use super::hashes::{Kind, is_known_set};
use super::json::NUMBER_NAME;
use super::markers::Marks;
use super::packer::{Collection, EXTENSION_NAME, Length, Packer, somes};
use super::stack::{Stack, too_deep};
use super::{CodecError, Hashes, float_bits, mix, read_ahead, without_sign_of_zero};
use parts::{Elements, Fields};

/// The size from which the buffer is passed to the sink.
const CHUNK_BYTES: usize = 64 << 10;

type Done = Result<(), CodecError>;
/// Takes a buffer with whole items, and leaves an empty one.
type Sink<'a> = &'a mut dyn FnMut(&mut Vec<u8>) -> Done;

/// One pass over a value.
pub struct Encoder<'a> {
    /// The destination of the bytes. Without one, the value is only hashed.
    packer: Option<Packer<'a>>,
    hashes: Hashes,
    /// Takes the buffer whenever it is full. Without it, the buffer keeps all bytes.
    sink: Option<Sink<'a>>,
    /// The number of open collections whose length is not written yet.
    unsized_count: usize,
    /// The number of `Some`s directly around the present part, and the name of its type.
    somes: u8,
    part_type: &'static str,
    stack: Stack,
}

impl<'a> Encoder<'a> {
    /// Returns an encoder that writes to this packer, or only hashes.
    #[inline]
    pub fn new(packer: Option<Packer<'a>>) -> Self {
        Self {
            packer,
            hashes: Hashes::default(),
            sink: None,
            unsized_count: 0,
            somes: 0,
            part_type: "",
            stack: Stack::default(),
        }
    }

    /// Returns an encoder that passes marked bytes to a sink. The last ones stay in the buffer.
    pub(crate) fn streaming(buffer: &'a mut Vec<u8>, sink: Sink<'a>) -> Self {
        Self { sink: Some(sink), ..Self::new(Some(Packer::with_marks(buffer))) }
    }

    #[inline(never)] // One copy for each type keeps the build of an app short.
    pub(super) fn pack<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<Hashes, CodecError> {
        self.visit(value).map(|()| self.hashes)
    }

    /// Visits a part. Unless it is the outermost value, its parent must have called [`descend`](Self::descend).
    // Without optimisation, each copy would take stack space at each level of a nested value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn visit<T: Serialize + ?Sized>(&mut self, part: &T) -> Done {
        self.somes = 0;
        self.visit_inside(part)
    }

    /// Visits the contents of an option or a newtype.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn visit_inside<T: Serialize + ?Sized>(&mut self, part: &T) -> Done {
        self.part_type = type_name::<T>();
        part.serialize(self)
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

    #[inline]
    fn mark(&mut self, mark: Marks) {
        if let Some(packer) = &mut self.packer {
            packer.mark(mark);
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn begin(&mut self, kind: Collection, len: Option<usize>) -> Result<Length, CodecError> {
        self.descend()?;
        let Some(packer) = &mut self.packer else { return Ok(Length::Written(0)) };
        packer.begin(kind, len)
    }

    /// Begins a variant with contents.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn begin_variant(&mut self, owner: &'static str, name: &'static str) -> Done {
        self.note_variant(owner, name);
        self.descend()?;
        self.write(|packer| packer.variant(name))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn note_variant(&mut self, owner: &'static str, name: &'static str) {
        self.hashes.add_name(owner);
        self.hashes.add_name(name);
        self.mark(Marks::VARIANT);
    }

    #[inline]
    fn pass_on_if_full(&mut self) -> Done {
        if let (Some(sink), Some(packer)) = (&mut self.sink, &mut self.packer)
            && self.unsized_count == 0
            && packer.buffer().len() >= CHUNK_BYTES
        {
            return sink(packer.buffer());
        }
        Ok(())
    }
}

/// Encodes a part that is not written as it is, such as the input of [`Packer::extension`].
fn pack_part<T: Serialize + ?Sized>(part: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    Hashes::pack(part, Some(Packer::new(&mut bytes)))?;
    Ok(bytes)
}

fn fold_wide(value: u128) -> u64 {
    if value == 0 { 0 } else { mix((value >> 64) as u64, value as u64) }
}

macro_rules! scalars {
    ($($method:ident: $type:ty => $write:ident, $kind:ident, $hash:expr;)*) => {$(
        #[cfg_attr(not(debug_assertions), inline(always))]
        fn $method(self, value: $type) -> Done {
            self.hashes.add_scalar(Kind::$kind, size_of::<$type>() as u8, $hash(value.into()));
            if let Some(packer) = &mut self.packer {
                packer.$write(value.into());
            }
            Ok(())
        }
    )*};
}

impl<'a, 'b> ser::Serializer for &'a mut Encoder<'b> {
    type Ok = ();
    type Error = CodecError;
    type SerializeSeq = Elements<'a, 'b>;
    type SerializeMap = Elements<'a, 'b>;
    type SerializeTuple = Fields<'a, 'b>;
    type SerializeTupleStruct = Fields<'a, 'b>;
    type SerializeTupleVariant = Fields<'a, 'b>;
    type SerializeStruct = Fields<'a, 'b>;
    type SerializeStructVariant = Fields<'a, 'b>;

    scalars! {
        serialize_u8: u8 => natural, Natural, identity;
        serialize_u16: u16 => natural, Natural, identity;
        serialize_u32: u32 => natural, Natural, identity;
        serialize_u64: u64 => natural, Natural, identity;
        serialize_i8: i8 => integer, Integer, i64::cast_unsigned;
        serialize_i16: i16 => integer, Integer, i64::cast_unsigned;
        serialize_i32: i32 => integer, Integer, i64::cast_unsigned;
        serialize_i64: i64 => integer, Integer, i64::cast_unsigned;
        serialize_f32: f32 => f32, Float, float_bits;
        serialize_f64: f64 => f64, Float, float_bits;
        serialize_bool: bool => bool, Bool, identity;
        serialize_u128: u128 => wide, Natural, fold_wide;
    }

    fn serialize_i128(self, value: i128) -> Done {
        self.hashes.add_name("i128");
        self.serialize_u128(value.cast_unsigned())
    }

    fn serialize_char(self, value: char) -> Done {
        self.hashes.add_scalar(Kind::Char, 0, u64::from(value) + 1);
        self.write(|packer| packer.text(value.encode_utf8(&mut [0; 4])))
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Done {
        let hash = self.hashes.add_text(Kind::Text, without_sign_of_zero(value.as_bytes()));
        if self.part_type == "str" {
            self.hashes.add_to_structure(hash);
            self.mark(Marks::LITERAL);
        }
        self.write(|packer| packer.text(value))
    }

    #[inline]
    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.hashes.add_text(Kind::Bytes, value);
        self.write(|packer| packer.bytes(value))
    }

    #[inline]
    fn serialize_none(self) -> Done {
        self.hashes.add_scalar(Kind::Present, 0, 0);
        self.serialize_unit()
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        self.hashes.add_scalar(Kind::Present, 1, 1);
        self.somes = somes(u64::from(self.somes) + 1)?;
        self.mark(Marks::SOME);
        self.visit_inside(value)
    }

    #[inline]
    fn serialize_unit(self) -> Done {
        self.hashes.add_to_structure(Kind::Nothing.fact(true));
        if let Some(packer) = &mut self.packer {
            packer.nil(self.somes);
        }
        Ok(())
    }

    fn serialize_unit_struct(self, name: &'static str) -> Done {
        self.hashes.add_name(name);
        self.begin(Collection::Array, Some(0)).map(drop)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_unit_variant(self, owner: &'static str, _: u32, name: &'static str) -> Done {
        self.note_variant(owner, name);
        self.write(|packer| packer.text(name))
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Done {
        if name == EXTENSION_NAME {
            let pair = pack_part(value)?;
            self.hashes.add_text(Kind::Opaque, &pair);
            return self.write(|packer| packer.extension(&pair));
        }
        self.hashes.add_name(name);
        self.visit_inside(value)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        owner: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Done {
        self.begin_variant(owner, name)?;
        self.visit(value)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Elements<'a, 'b>, CodecError> {
        let type_name = self.part_type;
        Elements::of_sequence(self, len, || is_known_set(type_name))
    }

    #[inline]
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Done {
        let mut elements = elements.into_iter();
        let (len_min, len_max) = elements.size_hint();
        let len = len_max.filter(|len| *len == len_min);
        let mut sequence = Elements::of_sequence(self, len, || is_known_set(type_name::<I>()))?;
        elements.try_for_each(|element| sequence.serialize_element(&element))?;
        sequence.end()
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Elements<'a, 'b>, CodecError> {
        Elements::of_map(self, len)
    }

    #[inline]
    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Done {
        read_ahead::collect_map(self, entries)
    }

    #[inline]
    fn serialize_tuple(self, len: usize) -> Result<Fields<'a, 'b>, CodecError> {
        self.serialize_tuple_struct("", len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_tuple_struct(
        self,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b>, CodecError> {
        self.hashes.add_name(name);
        Fields::of_tuple(self, len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_tuple_variant(
        self,
        owner: &'static str,
        _: u32,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b>, CodecError> {
        self.begin_variant(owner, name)?;
        Fields::of_tuple(self, len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_struct(
        self,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b>, CodecError> {
        if name == NUMBER_NAME && len == 1 {
            return Ok(Fields::of_number(self));
        }
        self.hashes.add_leading_name(name);
        Fields::of_struct(self, len)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_struct_variant(
        self,
        owner: &'static str,
        _: u32,
        name: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b>, CodecError> {
        self.begin_variant(owner, name)?;
        Fields::of_struct(self, len)
    }
}
