//! Limits the memory and the stack that the decoder of bincode takes.
//!
//! Bincode allocates a text or bytes before it reads them, so a false length would exhaust the memory of every
//! node. The adapter borrows them from the input instead, and copies them afterwards. Bincode's own limit is
//! a constant of its type, so a limit that follows the input would compile each type several times.
//!
//! Bincode has no limit of depth, and a level takes more stack in decoding than in encoding, so a value that
//! was encoded may still overflow it. The adapter checks the [`Stack`] before each nested value.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};

use super::CodecError;
use super::stack::Stack;
use crate::codec::Reason;

type Names = &'static [&'static str];

/// Decodes the value with which `bytes` begin, and also returns the bytes after it. Without a `stack`,
/// the depth has no limit.
#[inline(never)] // One copy for each type keeps the build of an app short.
pub(super) fn read<T: DeserializeOwned>(
    bytes: &[u8],
    stack: Option<Stack>,
) -> Result<(T, &[u8]), CodecError> {
    let config = bincode::config::standard();
    match bincode::serde::seed_decode_from_slice(Bounded(PhantomData, stack), bytes, config) {
        Ok((value, read)) => Ok((value, &bytes[read..])),
        Err(error) => Err(CodecError::decoding(error)),
    }
}

/// A deserializer, a visitor, a seed or an access, with the start of the pass.
struct Bounded<T>(T, Option<Stack>);

macro_rules! scalars {
    ($($method:ident),*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method(visitor)
        }
    )*};
}

macro_rules! copied {
    ($($method:ident => $borrow:ident),*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.0.$borrow(Bounded(visitor, self.1))
        }
    )*};
}

macro_rules! nested {
    ($error:ty; $($method:ident($($name:ident: $type:ty),*)),*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, $error> {
            if let Some(stack) = self.1
                && stack.is_spent()
            {
                return Err(too_deep());
            }
            self.0.$method($($name,)* Bounded(visitor, self.1))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Bounded<D> {
    type Error = D::Error;

    scalars!(deserialize_u8, deserialize_u16, deserialize_u32, deserialize_u64, deserialize_u128);
    scalars!(deserialize_i8, deserialize_i16, deserialize_i32, deserialize_i64, deserialize_i128);
    scalars!(deserialize_f32, deserialize_f64, deserialize_bool, deserialize_char);
    copied!(deserialize_str => deserialize_str, deserialize_string => deserialize_str);
    copied!(deserialize_bytes => deserialize_bytes, deserialize_byte_buf => deserialize_bytes);
    // Bincode refuses the last three.
    scalars!(deserialize_unit, deserialize_any, deserialize_identifier, deserialize_ignored_any);
    nested!(D::Error;
        deserialize_option(),
        deserialize_seq(),
        deserialize_map(),
        deserialize_tuple(len: usize),
        deserialize_newtype_struct(name: &'static str),
        deserialize_tuple_struct(name: &'static str, len: usize),
        deserialize_struct(name: &'static str, fields: Names),
        deserialize_enum(name: &'static str, variants: Names)
    );

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_unit_struct(name, visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! visits {
    ($($method:ident: $access:ident),*) => {$(
        #[inline]
        fn $method<A: de::$access<'de>>(self, access: A) -> Result<V::Value, A::Error> {
            self.0.$method(Bounded(access, self.1))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Bounded<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    #[inline]
    fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<V::Value, E> {
        self.0.visit_string(text.to_owned())
    }

    #[inline]
    fn visit_borrowed_bytes<E: de::Error>(self, bytes: &'de [u8]) -> Result<V::Value, E> {
        self.0.visit_byte_buf(bytes.to_vec())
    }

    fn visit_none<E: de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    visits!(visit_some: Deserializer, visit_newtype_struct: Deserializer);
    visits!(visit_seq: SeqAccess, visit_map: MapAccess, visit_enum: EnumAccess);
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Bounded<S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Bounded(deserializer, self.1))
    }
}

macro_rules! parts {
    ($($method:ident -> $value:ty),*) => {
        type Error = A::Error;

        $(#[inline]
        fn $method<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<$value, A::Error> {
            self.0.$method(Bounded(seed, self.1))
        })*

        fn size_hint(&self) -> Option<usize> {
            self.0.size_hint()
        }
    };
}

impl<'de, A: de::SeqAccess<'de>> de::SeqAccess<'de> for Bounded<A> {
    parts!(next_element_seed -> Option<S::Value>);
}

impl<'de, A: de::MapAccess<'de>> de::MapAccess<'de> for Bounded<A> {
    parts!(next_key_seed -> Option<S::Value>, next_value_seed -> S::Value);
}

impl<'de, A: de::EnumAccess<'de>> de::EnumAccess<'de> for Bounded<A> {
    type Error = A::Error;
    type Variant = Bounded<A::Variant>;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, contents) = self.0.variant_seed(seed)?;
        Ok((name, Bounded(contents, self.1)))
    }
}

impl<'de, A: de::VariantAccess<'de>> de::VariantAccess<'de> for Bounded<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Bounded(seed, self.1))
    }

    nested!(A::Error; tuple_variant(len: usize), struct_variant(fields: Names));
}

#[cold]
fn too_deep<E: de::Error>() -> E {
    E::custom("it is nested too deeply; remove that part, and limit the depth in `apply`")
}
