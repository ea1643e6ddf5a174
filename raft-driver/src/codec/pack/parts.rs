//! The compound serializers of the encoder: for the parts of a sequence, a map, a tuple or a struct.

use std::any::type_name;

use serde::ser::{self, Serialize};

use super::{Done, Encoder, Value, pack_part};
use crate::codec::CodecError;
use crate::codec::json::{NUMBER_NAME, Number};
use crate::codec::observer::{Descent, Item, Observer};
use crate::codec::packer::{Collection, Length};
use crate::codec::shapes::OpenStruct;

/// The serializer of the elements of a sequence, or the entries of a map.
pub(super) struct Elements<'a, 'b, O: Observer> {
    encoder: &'a mut Encoder<'b, O>,
    place: O::Place,
    kind: Collection,
    len: Length,
    has_length: bool,
    has_keys: bool,
    count: usize,
    /// The results of the observer for this collection, and for its present entry.
    begun: bool,
    entry: u64,
    to_value: Descent,
}

/// The serializer of the fields of a tuple or a struct.
pub(super) struct Fields<'a, 'b, O: Observer> {
    encoder: &'a mut Encoder<'b, O>,
    place: O::Place,
    len: usize,
    count: usize,
    /// Set for a struct that is written with a shape.
    open: Option<OpenStruct>,
    /// True for a number of serde_json, of which nothing is written yet.
    is_number: bool,
}

impl<'a, 'b, O: Observer> Elements<'a, 'b, O> {
    #[inline]
    pub(super) fn begin(
        Value { encoder, place }: Value<'a, 'b, O>,
        kind: Collection,
        len: Option<usize>,
    ) -> Result<Self, CodecError> {
        let has_length = len.is_some();
        encoder.unsized_count += usize::from(!has_length);
        let len = encoder.begin(kind, len)?;
        let begun = encoder.observer.begin_collection();
        Ok(Self {
            encoder,
            place,
            kind,
            len,
            has_length,
            has_keys: false,
            count: 0,
            begun,
            entry: 0,
            to_value: Descent::Value,
        })
    }

    /// Visits an element or a value, with which an element ends.
    #[inline]
    fn complete<T: Serialize + ?Sized>(&mut self, element: u64, step: Descent, part: &T) -> Done {
        self.encoder.visit(self.place, step, part)?;
        self.encoder.observer.on_item(self.place, Item::Element(element));
        self.count += 1;
        self.encoder.pass_on_if_full()
    }

    #[inline]
    fn finish(self) -> Done {
        let Self { encoder, place, kind, len, has_length, has_keys, count, begun, .. } = self;
        let is_map = matches!(kind, Collection::Map);
        encoder.observer.on_item(place, Item::End { is_map, has_keys, count, begun });
        encoder.unsized_count -= usize::from(!has_length);
        encoder.write(|packer| packer.end(kind, len, count))
    }
}

impl<O: Observer> ser::SerializeSeq for Elements<'_, '_, O> {
    type Ok = ();
    type Error = CodecError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        let element = self.encoder.observer.begin_element();
        self.complete(element, Descent::Element, value)
    }

    #[inline]
    fn end(self) -> Done {
        self.finish()
    }
}

impl<O: Observer> ser::SerializeMap for Elements<'_, '_, O> {
    type Ok = ();
    type Error = CodecError;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        let is_name = !self.has_length && type_name::<T>() == "str";
        self.has_keys |= !is_name;
        self.to_value = if is_name { Descent::NamedValue } else { Descent::Value };
        self.entry = self.encoder.observer.begin_element();
        self.encoder.visit(self.place, Descent::Key, key)
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.complete(self.entry, self.to_value, value)
    }

    #[inline]
    fn end(self) -> Done {
        self.finish()
    }
}

impl<'a, 'b, O: Observer> Fields<'a, 'b, O> {
    #[inline]
    fn new(Value { encoder, place }: Value<'a, 'b, O>, len: usize) -> Self {
        Self { encoder, place, len, count: 0, open: None, is_number: false }
    }

    #[inline]
    pub(super) fn of_tuple(value: Value<'a, 'b, O>, len: usize) -> Result<Self, CodecError> {
        value.encoder.begin(Collection::Array, Some(len))?;
        Ok(Self::new(value, len))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn of_struct(value: Value<'a, 'b, O>, len: usize) -> Result<Self, CodecError> {
        value.encoder.descend()?;
        let open = match &mut value.encoder.packer {
            Some(packer) => packer.begin_struct(len)?,
            None => None,
        };
        Ok(Self { open, ..Self::new(value, len) })
    }

    /// Begins the struct in which serde_json passes a [`Number`].
    #[inline]
    pub(super) fn of_number(value: Value<'a, 'b, O>) -> Self {
        Self { is_number: true, ..Self::new(value, 1) }
    }

    /// Adds a number from its encoded text. A generic method would be compiled for the type of each field.
    #[cold]
    fn add_number(&mut self, text: &[u8]) -> Done {
        self.count += 1;
        if let Some(number) = Number::in_field(text) {
            return number.serialize(Value { encoder: self.encoder, place: self.place });
        }
        self.encoder.observer.on_item(self.place, Item::Opaque(text));
        self.encoder.write(|packer| packer.variant(NUMBER_NAME).map(|()| packer.data(text)))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn finish(self) -> Done {
        let Some(packer) = &mut self.encoder.packer else { return Ok(()) };
        packer.end(Collection::Array, Length::Written(self.len), self.count)?;
        if let Some(open) = self.open {
            packer.end_struct(open, self.count);
        }
        Ok(())
    }
}

macro_rules! tuples {
    ($($name:ident::$method:ident),*) => {$(
        impl<O: Observer> ser::$name for Fields<'_, '_, O> {
            type Ok = ();
            type Error = CodecError;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.count += 1;
                self.encoder.visit(self.place, Descent::Position(self.count), value)
            }

            #[inline]
            fn end(self) -> Done {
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
        impl<O: Observer> ser::$name for Fields<'_, '_, O> {
            type Ok = ();
            type Error = CodecError;

            // The name is a constant only in the caller.
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
                if name == NUMBER_NAME && self.is_number {
                    return self.add_number(&pack_part(value)?);
                }
                if let Some(packer) = &mut self.encoder.packer {
                    packer.name(&mut self.open, name)?;
                }
                self.count += 1;
                self.encoder.visit(self.place, Descent::Name(name), value)
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn skip_field(&mut self, name: &'static str) -> Done {
                self.encoder.observer.on_item(self.place, Item::Skipped(name));
                Ok(())
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn end(self) -> Done {
                self.finish()
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);
