//! The compound serializers of the digest: they hash the parts of a sequence, a map, a tuple or a
//! struct.
//!
//! Each part is hashed with a label, and the results are added, so the order of the visits does not
//! count. The label is the name of a field, the key of an entry, or the position in a tuple or a
//! list. The elements of a set, or of a sequence that is not known to be a list, all have the same
//! label.

use std::any::type_name;

use serde::ser::{self, Serialize};

use super::Rules;
use super::location::{Aspect, Location, hash_name, mix};
use super::order::Meaning;
use super::serializer::{Visited, Visitor};
use super::walk::{Kind, Shape, Walk, Whole};
use crate::codec::json::{NUMBER_NAME, Number};
use crate::codec::packer::{Collection, Length};
use crate::codec::shapes::OpenStruct;
use crate::codec::{CodecError, Encoding, pack_part};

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

pub(super) struct Sequence<'a, 'w, const HAS_SUMS: bool> {
    whole: Visitor<'a, 'w, HAS_SUMS>,
    len: Length,
    meaning: Meaning,
    count: u64,
    is_temporary: bool,
    sum: Sum,
    /// The hash of the elements in their order, if its meaning is unknown.
    ordered: Sum,
}

impl<'a, 'w, const HAS_SUMS: bool> Sequence<'a, 'w, HAS_SUMS> {
    #[inline]
    pub(super) fn new(
        whole: Visitor<'a, 'w, HAS_SUMS>,
        len: Option<usize>,
    ) -> Result<Self, CodecError> {
        whole.walk.descend(whole.location)?;
        let len = whole.walk.begin(Collection::Array, len)?;
        let meaning = whole.walk.order.meaning(whole.walk.rules, whole.type_name);
        let is_temporary = whole.walk.is_temporary(whole.address);
        whole.walk.temporaries += u32::from(is_temporary);
        let [sum, ordered] = Default::default();
        Ok(Self { whole, len, meaning, count: 0, is_temporary, sum, ordered })
    }

    /// Treats a type that is not known by its name as a set, if the condition holds.
    #[inline]
    pub(super) fn ignore_order_if(&mut self, condition: impl FnOnce() -> bool) {
        if matches!(self.meaning, Meaning::Unknown | Meaning::TestedList) && condition() {
            self.meaning = Meaning::Set;
        }
    }
}

impl<const HAS_SUMS: bool> ser::SerializeSeq for Sequence<'_, '_, HAS_SUMS> {
    type Ok = Whole;
    type Error = CodecError;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.count += 1;
        let Visitor { walk, location, .. } = &mut self.whole;
        let (rule, key, position) = match (self.meaning, walk.rules) {
            (Meaning::List, Rules::Comparison { .. }) => (IN_ORDER, self.count, self.count),
            (Meaning::List, _) => (0, self.count, self.count),
            (Meaning::TestedList, _) => {
                walk.add_to_structure(location, Shape::Position);
                (0, 0, self.count)
            }
            (Meaning::Set | Meaning::Unknown, _) => (0, 0, 0),
        };
        let location = if HAS_SUMS { location.element(rule, key) } else { location.unhashed("*") };
        let element = walk.visit(&location, value)?;
        self.sum.add(position, element);
        if self.meaning == Meaning::Unknown {
            self.ordered.add(self.count, element);
        }
        Ok(())
    }

    fn end(mut self) -> Visited {
        self.whole.end(Collection::Array, self.len, self.count)?;
        let Visitor { walk, location, type_name, .. } = &mut self.whole;
        walk.temporaries -= u32::from(self.is_temporary);
        match self.meaning {
            _ if self.count < 2 => {}
            Meaning::Unknown => {
                walk.order.note_unknown(type_name, self.count, self.ordered.0);
                walk.note_suspect(location, self.count, self.ordered.0);
            }
            Meaning::List if self.is_temporary => {
                walk.note_suspect(location, self.count, self.sum.0)
            }
            Meaning::List | Meaning::TestedList | Meaning::Set => {}
        }
        self.whole.add(Aspect::Length, self.count);
        let kind = if self.count == 0 { Kind::Neutral } else { Kind::Sequence };
        Ok(Whole { hash: mix(Kind::Sequence as u64, self.sum.0), kind })
    }
}

/// The entries of a map. A struct with `flatten` is a map of unknown length, in which the names of
/// fields are keys of the type `str`.
pub(super) struct Entries<'a, 'w, const HAS_SUMS: bool> {
    whole: Visitor<'a, 'w, HAS_SUMS>,
    len: Length,
    count: u64,
    has_length: bool,
    /// The sum over the last key, and its hash as a whole.
    key: [u64; 2],
    is_key_a_name: bool,
    is_temporary: bool,
    kind: Kind,
    sum: Sum,
}

impl<'a, 'w, const HAS_SUMS: bool> Entries<'a, 'w, HAS_SUMS> {
    pub(super) fn new(
        mut whole: Visitor<'a, 'w, HAS_SUMS>,
        len: Option<usize>,
    ) -> Result<Self, CodecError> {
        let has_length = len.is_some();
        if has_length || matches!(whole.walk.rules, Rules::Comparison { .. }) {
            whole.add(Aspect::Keys, 0);
        }
        let sum = Sum::default();
        whole.walk.descend(whole.location)?;
        let len = whole.walk.begin(Collection::Map, len)?;
        let is_temporary = whole.walk.is_temporary(whole.address);
        whole.walk.temporaries += u32::from(is_temporary);
        Ok(Self {
            whole,
            len,
            count: 0,
            has_length,
            key: [0; 2],
            is_key_a_name: false,
            is_temporary,
            kind: Kind::Neutral,
            sum,
        })
    }
}

impl<const HAS_SUMS: bool> ser::SerializeMap for Entries<'_, '_, HAS_SUMS> {
    type Ok = Whole;
    type Error = CodecError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        let walk = &mut *self.whole.walk;
        self.is_key_a_name =
            !self.has_length && (walk.rules == Rules::Format2 || type_name::<T>() == "str");
        self.key = walk.visit_key(key, self.is_key_a_name)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.count += 1;
        let [key_sum, key] = self.key;
        let location = if self.is_key_a_name {
            self.whole.location.named("?", key_sum)
        } else {
            self.kind = Kind::Map;
            self.whole.location.element(0, self.whole.walk.add_key(self.whole.location, key_sum))
        };
        self.sum.add(key, self.whole.walk.visit(&location, value)?);
        Ok(())
    }

    fn end(mut self) -> Visited {
        self.whole.end(Collection::Map, self.len, self.count)?;
        self.whole.walk.temporaries -= u32::from(self.is_temporary);
        Ok(Whole { hash: mix(Kind::Map as u64, self.sum.0), kind: self.kind })
    }
}

/// The fields of a tuple or a struct, which may be a variant.
pub(super) struct Fields<'a, 'w, const HAS_SUMS: bool> {
    walk: &'a mut Walk<'w, HAS_SUMS>,
    /// The location of the value, or of its variant.
    location: Location<'a>,
    /// The hash of the name of the variant, or else the kind.
    label: u64,
    kind: Kind,
    collection: Collection,
    len: usize,
    /// Set for a struct that is written with a shape.
    open: Option<OpenStruct>,
    count: u64,
    sum: Sum,
    /// Set for a number of serde_json, whose only field decides how it is hashed and written.
    number: Option<Whole>,
}

impl<'a, 'w, const HAS_SUMS: bool> Fields<'a, 'w, HAS_SUMS> {
    /// Begins `len` fields. A variant is given as its name and the hash of that name.
    #[inline]
    pub(super) fn new(
        Visitor { walk, location, .. }: Visitor<'a, 'w, HAS_SUMS>,
        variant: Option<(&'static str, u64)>,
        collection: Collection,
        len: usize,
    ) -> Result<Self, CodecError> {
        walk.descend(location)?;
        let open = match collection {
            Collection::Array => walk.begin(collection, Some(len)).map(|_| None)?,
            Collection::Map => walk.begin_struct(len)?,
        };
        let kind = match (variant, collection) {
            (Some(_), _) => Kind::Text,
            (None, Collection::Array) => Kind::Sequence,
            (None, Collection::Map) => Kind::Neutral,
        };
        let location = variant.map_or(*location, |(name, hash)| location.named(name, hash));
        let label = variant.map_or(kind as u64, |(_, hash)| hash);
        let sum = Sum::default();
        Ok(Self { walk, location, label, kind, collection, len, open, count: 0, sum, number: None })
    }

    /// Begins the struct in which serde_json passes a [`Number`].
    pub(super) fn of_number(Visitor { walk, location, .. }: Visitor<'a, 'w, HAS_SUMS>) -> Self {
        let kind = Kind::Neutral;
        Self {
            walk,
            location: *location,
            label: kind as u64,
            kind,
            collection: Collection::Map,
            len: 1,
            open: None,
            count: 0,
            sum: Sum::default(),
            number: Some(Whole { hash: 0, kind }),
        }
    }

    /// Adds a number from its encoded text. A generic method would be compiled for the type of each field.
    #[cold]
    fn number(&mut self, encoded: &[u8]) -> Done {
        let number = Number::in_field(encoded);
        if let Some(number) = number.filter(|_| self.walk.rules.has_plain_numbers()) {
            self.number =
                Some(number.serialize(Visitor::new(self.walk, &self.location, &number))?);
            return Ok(());
        }
        let text: String = Encoding::MessagePack.decode(encoded)?;
        self.number = None;
        self.walk.summary.has_long_number |= number.is_none();
        self.walk.note_type(hash_name(NUMBER_NAME));
        // The bytes do not depend on the rules.
        self.walk.try_pack(|packer| match number {
            Some(number) => pack_part(&number).map(|bytes| packer.data(&bytes)),
            None => packer.variant(NUMBER_NAME),
        })?;
        let packer = self.walk.packer.take_if(|_| number.is_some());
        let added = self.field(NUMBER_NAME, hash_name(NUMBER_NAME), &text);
        if packer.is_some() {
            self.walk.packer = packer;
        }
        added
    }

    #[inline]
    fn finish(&mut self) -> Visited {
        if let Some(number) = self.number {
            return Ok(number);
        }
        let len = Length::Written(self.len);
        self.walk.try_pack(|packer| packer.end(self.collection, len, self.count as usize))?;
        if let Some(open) = self.open {
            self.walk.pack(|packer| packer.end_struct(open, self.len));
        }
        Ok(Whole { hash: mix(!self.label, self.sum.0), kind: self.kind })
    }

    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, hash: u64, value: &T) -> Done {
        let Self { walk, location, .. } = self;
        let location = if HAS_SUMS { location.named(name, hash) } else { location.unhashed(name) };
        self.sum.add(hash, walk.visit(&location, value)?);
        self.count += 1;
        Ok(())
    }

    /// Records a field that `skip_serializing_if` leaves out as empty.
    fn skipped(&mut self, name: &'static str) {
        let location = &self.location.named(name, hash_name(name));
        for aspect in [Aspect::Presence, Aspect::Length, Aspect::Keys] {
            self.walk.add_aspect(location, aspect, 0);
        }
        self.walk.add_kind(location, Kind::Neutral);
        self.walk.add_detail(location, Aspect::Skipped, 1);
    }
}

macro_rules! tuples {
    ($($name:ident::$method:ident),*) => {$(
        impl<const HAS_SUMS: bool> ser::$name for Fields<'_, '_, HAS_SUMS> {
            type Ok = Whole;
            type Error = CodecError;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                self.field("_", self.count + 1, value)
            }

            #[inline]
            fn end(mut self) -> Visited {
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
        impl<const HAS_SUMS: bool> ser::$name for Fields<'_, '_, HAS_SUMS> {
            type Ok = Whole;
            type Error = CodecError;

            // The name is a constant only in the caller.
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
                if name == NUMBER_NAME && self.number.is_some() {
                    return self.number(&pack_part(value)?);
                }
                if let Some(packer) = self.walk.packer() {
                    packer.name(&mut self.open, name)?;
                }
                self.field(name, hash_name(name), value)
            }

            fn skip_field(&mut self, name: &'static str) -> Done {
                self.skipped(name);
                Ok(())
            }

            #[inline]
            fn end(mut self) -> Visited {
                self.finish()
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);
