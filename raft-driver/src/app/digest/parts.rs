//! Visits the parts of a sequence, a map, a tuple or a struct.

use std::any::type_name;

use serde::ser::{self, Serialize};

use super::Rules;
use super::order::Meaning;
use super::place::{Aspect, Place, hash_name, mix};
use super::serializer::{Visited, Visitor};
use super::walk::{Kind, Shape, Walk, Whole};
use crate::codec::CodecError;

type Done = Result<(), CodecError>;

/// The rule of the elements of a list in a comparison. No tuple has an element with this number.
const IN_ORDER: u64 = u64::MAX;

/// The hash of parts whose order does not count. Each has a label: a name, a key or a position.
#[derive(Default)]
struct Sum(u64);

impl Sum {
    #[inline]
    fn add(&mut self, label: u64, part: u64) {
        self.0 = self.0.wrapping_add(mix(label, part));
    }
}

pub(super) struct Sequence<'a, 'w> {
    whole: Visitor<'a, 'w>,
    meaning: Meaning,
    count: u64,
    first: u64,
    sum: Sum,
}

impl<'a, 'w> Sequence<'a, 'w> {
    #[inline]
    pub(super) fn new(whole: Visitor<'a, 'w>) -> Self {
        let meaning = whole.walk.order.meaning(whole.walk.rules, whole.type_name);
        Self { whole, meaning, count: 0, first: 0, sum: Sum::default() }
    }
}

impl ser::SerializeSeq for Sequence<'_, '_> {
    type Ok = Whole;
    type Error = CodecError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.count += 1;
        let Visitor { walk, place, .. } = &mut self.whole;
        let (rule, key, position) = match (self.meaning, walk.rules) {
            (Meaning::List, Rules::Comparison { .. }) => (IN_ORDER, self.count, self.count),
            (Meaning::List, _) => (0, self.count, self.count),
            (Meaning::TestedList, _) => {
                walk.add_to_structure(place, Shape::Position);
                (0, 0, self.count)
            }
            (Meaning::Set | Meaning::Unknown, _) => (0, 0, 0),
        };
        let element = walk.visit(&place.element(rule, key), value)?;
        self.sum.add(position, element);
        if self.count == 1 {
            self.first = element;
        }
        Ok(())
    }

    #[inline]
    fn end(mut self) -> Visited {
        let order = &mut *self.whole.walk.order;
        if self.meaning == Meaning::Unknown && self.count > 1 {
            order.note_untested(self.whole.type_name);
        }
        if order.repeating == Some(self.whole.type_name) && self.count > 1 {
            self.sum.add(self.count + 1, self.first);
        }
        self.whole.add(Aspect::Length, self.count);
        let kind = if self.count == 0 { Kind::Neutral } else { Kind::Sequence };
        Ok(Whole { hash: mix(Kind::Sequence as u64, self.sum.0), kind })
    }
}

/// The entries of a map. A struct with `flatten` is a map of unknown length, in which the names of
/// fields are keys of the type `str`.
pub(super) struct Entries<'a, 'w> {
    whole: Visitor<'a, 'w>,
    has_length: bool,
    /// The sum over the last key, and its hash as a whole.
    key: [u64; 2],
    is_key_a_name: bool,
    kind: Kind,
    sum: Sum,
}

impl<'a, 'w> Entries<'a, 'w> {
    pub(super) fn new(mut whole: Visitor<'a, 'w>, len: Option<usize>) -> Self {
        let has_length = len.is_some();
        if has_length || matches!(whole.walk.rules, Rules::Comparison { .. }) {
            whole.add(Aspect::Keys, 0);
        }
        let sum = Sum::default();
        Self { whole, has_length, key: [0; 2], is_key_a_name: false, kind: Kind::Neutral, sum }
    }
}

impl ser::SerializeMap for Entries<'_, '_> {
    type Ok = Whole;
    type Error = CodecError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        let walk = &mut *self.whole.walk;
        self.key = walk.visit_key(key)?;
        self.is_key_a_name =
            !self.has_length && (walk.rules == Rules::Format2 || type_name::<T>() == "str");
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        let [key_sum, key] = self.key;
        let place = if self.is_key_a_name {
            self.whole.place.named("?", key_sum)
        } else {
            self.kind = Kind::Map;
            self.whole.add(Aspect::Keys, key_sum | 1);
            self.whole.place.element(0, key_sum)
        };
        self.sum.add(key, self.whole.walk.visit(&place, value)?);
        Ok(())
    }

    fn end(self) -> Visited {
        Ok(Whole { hash: mix(Kind::Map as u64, self.sum.0), kind: self.kind })
    }
}

/// The fields of a tuple or a struct, which may be a variant.
pub(super) struct Fields<'a, 'w> {
    whole: Visitor<'a, 'w>,
    /// The name of the variant and its hash.
    variant: Option<(&'static str, u64)>,
    kind: Kind,
    count: u64,
    sum: Sum,
}

impl<'a, 'w> Fields<'a, 'w> {
    #[inline]
    pub(super) fn new(
        whole: Visitor<'a, 'w>,
        variant: Option<(&'static str, u64)>,
        kind: Kind,
    ) -> Self {
        Self { whole, variant, kind, count: 0, sum: Sum::default() }
    }

    #[inline]
    pub(super) fn finish(self) -> Whole {
        let label = self.variant.map_or(self.kind as u64, |(_, hash)| hash);
        Whole { hash: mix(!label, self.sum.0), kind: self.kind }
    }

    /// Calls `visit` with the place of a field.
    #[inline]
    fn at<R>(
        &mut self,
        name: &'static str,
        hash: u64,
        visit: impl FnOnce(&mut Walk<'w>, &Place<'_>) -> R,
    ) -> R {
        let Visitor { walk, place, .. } = &mut self.whole;
        match self.variant {
            Some((variant, its_hash)) => {
                visit(walk, &place.named(variant, its_hash).named(name, hash))
            }
            None => visit(walk, &place.named(name, hash)),
        }
    }

    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, hash: u64, value: &T) -> Done {
        let value = self.at(name, hash, |walk, place| walk.visit(place, value))?;
        self.sum.add(hash, value);
        Ok(())
    }

    /// Records a field that `skip_serializing_if` leaves out as empty.
    fn skipped(&mut self, name: &'static str) {
        self.at(name, hash_name(name), |walk, place| {
            for aspect in [Aspect::Presence, Aspect::Length, Aspect::Keys] {
                walk.add_aspect(place, aspect, 0);
            }
            walk.add_kind(place, Kind::Neutral);
            walk.add_detail(place, Aspect::Skipped, 1);
        });
    }
}

macro_rules! tuples {
    ($($name:ident::$method:ident),*) => {$(
        impl ser::$name for Fields<'_, '_> {
            type Ok = Whole;
            type Error = CodecError;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.count += 1;
                self.field("_", self.count, value)
            }

            fn end(self) -> Visited {
                Ok(self.finish())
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
            type Ok = Whole;
            type Error = CodecError;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
                self.field(name, hash_name(name), value)
            }

            fn skip_field(&mut self, name: &'static str) -> Done {
                self.skipped(name);
                Ok(())
            }

            fn end(self) -> Visited {
                Ok(self.finish())
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);
