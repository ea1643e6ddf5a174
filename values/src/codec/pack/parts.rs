//! The compound serializers of the encoder: for the parts of a sequence, a map, a tuple or a struct.

use std::mem;

use serde::ser::{self, Serialize};

use super::{Done, Encoder, pack_part};
use crate::codec::hashes::Kind;
use crate::codec::json::{NUMBER_NAME, Number};
use crate::codec::markers::Marks;
use crate::codec::packer::{Collection, Length, OpenStruct};
use crate::codec::shapes::NameHashes;
use crate::codec::{CodecError, mix};

/// The serializer of the elements of a sequence, or the entries of a map.
pub struct Elements<'a, 'b> {
    encoder: &'a mut Encoder<'b>,
    kind: Collection,
    len: Length,
    count: usize,
    is_ordered: bool,
    /// The hashes of the data and of the structure: before the collection, and of its elements so far.
    outer: (u64, u64),
    sums: (u64, u64),
}

/// The serializer of the fields of a tuple or a struct.
pub struct Fields<'a, 'b> {
    encoder: &'a mut Encoder<'b>,
    len: usize,
    count: usize,
    names: NameHashes,
    /// Set for a struct that is written with a shape.
    open: Option<OpenStruct>,
    /// True for a number of serde_json, of which nothing is written yet.
    is_number: bool,
}

impl<'a, 'b> Elements<'a, 'b> {
    #[inline]
    pub(super) fn of_sequence(
        encoder: &'a mut Encoder<'b>,
        len: Option<usize>,
        is_set: impl FnOnce() -> bool,
    ) -> Result<Self, CodecError> {
        let is_set = !matches!(len, Some(0 | 1)) && is_set();
        if is_set {
            encoder.mark(Marks::SET);
        }
        Self::begin(encoder, Collection::Array, len).map(|all| Self { is_ordered: !is_set, ..all })
    }

    #[inline]
    pub(super) fn of_map(
        encoder: &'a mut Encoder<'b>,
        len: Option<usize>,
    ) -> Result<Self, CodecError> {
        Self::begin(encoder, Collection::Map, len)
    }

    #[inline]
    fn begin(
        encoder: &'a mut Encoder<'b>,
        kind: Collection,
        len: Option<usize>,
    ) -> Result<Self, CodecError> {
        let len = encoder.begin(kind, len)?;
        encoder.unsized_count += usize::from(matches!(len, Length::DueAt(_)));
        let outer = (mem::take(&mut encoder.hashes.data), mem::take(&mut encoder.hashes.structure));
        Ok(Self { encoder, kind, len, count: 0, is_ordered: false, outer, sums: (0, 0) })
    }

    /// Visits an element or a value, with which an element ends.
    #[inline]
    fn complete<T: Serialize + ?Sized>(&mut self, part: &T) -> Done {
        self.encoder.visit(part)?;
        self.encoder.hashes.end_element(&mut self.sums, self.is_ordered);
        self.count += 1;
        self.encoder.pass_on_if_full()
    }

    #[inline]
    fn finish(self, kind_of_item: Kind) -> Done {
        let Self { encoder, kind, len, count, outer, sums, .. } = self;
        encoder.hashes.data = mix(outer.0, sums.0);
        encoder.hashes.structure = mix(outer.1, sums.1);
        encoder.hashes.add_scalar(kind_of_item, 0, count as u64);
        encoder.unsized_count -= usize::from(matches!(len, Length::DueAt(_)));
        encoder.write(|packer| packer.end(kind, len, count))
    }
}

impl ser::SerializeSeq for Elements<'_, '_> {
    type Ok = ();
    type Error = CodecError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.complete(value)
    }

    #[inline]
    fn end(self) -> Done {
        self.finish(Kind::Sequence)
    }
}

impl ser::SerializeMap for Elements<'_, '_> {
    type Ok = ();
    type Error = CodecError;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        self.encoder.visit(key)
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.complete(value)
    }

    #[inline]
    fn end(self) -> Done {
        self.finish(Kind::Map)
    }
}

impl<'a, 'b> Fields<'a, 'b> {
    #[inline]
    fn new(encoder: &'a mut Encoder<'b>, len: usize) -> Self {
        Self { encoder, len, count: 0, names: NameHashes::default(), open: None, is_number: false }
    }

    #[inline]
    pub(super) fn of_tuple(encoder: &'a mut Encoder<'b>, len: usize) -> Result<Self, CodecError> {
        encoder.mark(Marks::TUPLE);
        encoder.begin(Collection::Array, Some(len))?;
        Ok(Self::new(encoder, len))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn of_struct(encoder: &'a mut Encoder<'b>, len: usize) -> Result<Self, CodecError> {
        encoder.descend()?;
        let open = match &mut encoder.packer {
            Some(packer) => packer.begin_struct(len)?,
            None => None,
        };
        Ok(Self { open, ..Self::new(encoder, len) })
    }

    /// Begins the struct in which serde_json passes a [`Number`].
    #[inline]
    pub(super) fn of_number(encoder: &'a mut Encoder<'b>) -> Self {
        Self { is_number: true, ..Self::new(encoder, 1) }
    }

    /// Adds a number from its encoded text. A generic method would be compiled for the type of each field.
    #[cold]
    fn add_number(&mut self, text: &[u8]) -> Done {
        self.count += 1;
        if let Some(number) = Number::in_field(text) {
            return number.serialize(&mut *self.encoder);
        }
        self.encoder.hashes.add_text(Kind::Opaque, text);
        self.encoder.mark(Marks::NUMBER);
        self.encoder.write(|packer| packer.variant(NUMBER_NAME).map(|()| packer.data(text)))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn finish(&mut self) -> Done {
        self.encoder.hashes.end_fields(self.names);
        self.encoder
            .write(|packer| packer.end(Collection::Array, Length::Written(self.len), self.count))
    }
}

macro_rules! tuples {
    ($($name:ident::$method:ident),*) => {$(
        impl ser::$name for Fields<'_, '_> {
            type Ok = ();
            type Error = CodecError;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.count += 1;
                self.encoder.visit(value)
            }

            #[inline]
            fn end(mut self) -> Done {
                self.finish()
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
        impl ser::$name for Fields<'_, '_> {
            type Ok = ();
            type Error = CodecError;

            // The name is a constant only in the caller.
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
                if name == NUMBER_NAME && self.is_number {
                    return self.add_number(&pack_part(value)?);
                }
                self.names.add(name);
                if let Some(packer) = &mut self.encoder.packer {
                    packer.name(self.open, name)?;
                }
                self.count += 1;
                self.encoder.visit(value)
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn skip_field(&mut self, name: &'static str) -> Done {
                self.names.skip(name);
                self.encoder.hashes.add_scalar(Kind::Skipped, 0, 0);
                self.encoder.write(|packer| packer.skip(name))
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn end(mut self) -> Done {
                if self.is_number {
                    return Ok(());
                }
                self.finish()?;
                if let Some(packer) = &mut self.encoder.packer {
                    packer.end_struct(self.open, self.names, self.count);
                }
                Ok(())
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);
