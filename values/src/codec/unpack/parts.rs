//! The accessors through which a visitor reads the parts of a collection, a variant or an extension.

use serde::de::value::BytesDeserializer;
use serde::de::{self, DeserializeSeed, Deserializer, IntoDeserializer, Unexpected, Visitor};
use serde::forward_to_deserialize_any;

use super::{Names, Unpacker, Visited};
use crate::codec::CodecError;

/// The elements of an array, or the entries of a map.
pub(super) struct Parts<'a, 'de> {
    pub(super) unpacker: &'a mut Unpacker<'de>,
    pub(super) left: u32,
    /// The keys that a map probably has.
    pub(super) names: Names,
    /// The remaining names of a struct with a shape. Its bytes have only the values.
    pub(super) shape: &'de [Box<str>],
}

impl<'de> de::SeqAccess<'de> for Parts<'_, 'de> {
    type Error = CodecError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, CodecError> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.unpacker).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, 'de> {
    type Error = CodecError;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, CodecError> {
        if let Some(name) = self.shape.split_off_first() {
            self.unpacker.present_name(name);
        } else {
            self.unpacker.expected = self.names;
            self.names.split_off_first();
        }
        de::SeqAccess::next_element_seed(self, seed)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, CodecError> {
        seed.deserialize(&mut *self.unpacker)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

/// A variant: its name, and perhaps its contents.
pub(super) struct Variant<'a, 'de> {
    pub(super) unpacker: &'a mut Unpacker<'de>,
    pub(super) has_contents: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn contents(self) -> Result<&'a mut Unpacker<'de>, CodecError> {
        let missing = || de::Error::invalid_type(Unexpected::UnitVariant, &"a variant with data");
        self.has_contents.then_some(self.unpacker).ok_or_else(missing)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = CodecError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Self), CodecError> {
        Ok((seed.deserialize(&mut *self.unpacker)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = CodecError;

    fn unit_variant(self) -> Result<(), CodecError> {
        if self.has_contents { de::Deserialize::deserialize(self.unpacker) } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<T::Value, CodecError> {
        seed.deserialize(self.contents()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Visited<'de, V> {
        self.contents()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Visited<'de, V> {
        self.contents()?.deserialize_struct("", names, visitor)
    }
}

/// Visits an integer of up to 64 bits.
pub(super) struct Wide;

impl Visitor<'_> for Wide {
    type Value = i128;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a 128-bit integer")
    }

    fn visit_u64<E>(self, value: u64) -> Result<i128, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<i128, E> {
        Ok(value.into())
    }
}

/// One of the two parts in which serde sees an extension.
pub(super) enum ExtensionPart<'a> {
    Kind(i8),
    Data(&'a [u8]),
}

impl<'de> Deserializer<'de> for ExtensionPart<'_> {
    type Error = CodecError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self {
            Self::Kind(kind) => visitor.visit_i8(kind),
            Self::Data(data) => BytesDeserializer::new(data).deserialize_any(visitor),
        }
    }

    forward_to_deserialize_any! {
        bool u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

impl IntoDeserializer<'_, CodecError> for ExtensionPart<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
