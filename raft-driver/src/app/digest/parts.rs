//! Visits the parts of a sequence, a map, a tuple or a struct.

use std::any::type_name;

use serde::ser::{self, Serialize};

use super::Rules;
use super::place::{Aspect, Place, hash_name, mix};
use super::serializer::{Visited, Visitor};
use super::walk::{Kind, Walk, Whole};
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
    /// `None` if it is unknown whether the order counts. It is then ignored.
    is_list: Option<bool>,
    /// The name of the type, if the first element is hashed again at the end.
    repeated: Option<&'static str>,
    count: u64,
    first: u64,
    sum: Sum,
}

impl<'a, 'w> Sequence<'a, 'w> {
    #[inline]
    pub(super) fn new(whole: Visitor<'a, 'w>) -> Self {
        let Walk { order, rules, .. } = whole.walk;
        let is_list = order.counts(*rules, whole.type_name);
        let repeated = order.repeating.take_if(|name| *name == whole.type_name);
        Self { whole, is_list, repeated, count: 0, first: 0, sum: Sum::default() }
    }
}

impl ser::SerializeSeq for Sequence<'_, '_> {
    type Ok = Whole;
    type Error = CodecError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.count += 1;
        let Visitor { walk, place, .. } = &mut self.whole;
        let (rule, position) = match (self.is_list, walk.rules) {
            (Some(true), Rules::Comparison { .. }) => (IN_ORDER, self.count),
            (Some(true), _) => (0, self.count),
            (Some(false) | None, _) => (0, 0),
        };
        let element = walk.visit(&place.element(rule, position), value)?;
        self.sum.add(position, element);
        if self.count == 1 {
            self.first = element;
        }
        Ok(())
    }

    #[inline]
    fn end(mut self) -> Visited {
        let order = &mut *self.whole.walk.order;
        if self.is_list.is_none() && self.count > 1 {
            order.note_untested(self.whole.type_name);
        }
        if self.repeated.is_some() {
            order.repeating = self.repeated;
            if self.count > 1 {
                self.sum.add(self.count + 1, self.first);
            }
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
