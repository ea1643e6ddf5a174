//! One pass over a value, and its results.

use std::any::type_name;

use serde::Serialize;

use super::order::Order;
use super::place::{Aspect, Place, mix};
use super::serializer::Visitor;
use super::{Rules, Survey};
use crate::codec::CodecError;
use crate::codec::stack::{Stack, too_deep};

/// The hashes that tell two values of one release apart, if they differ in serde's data model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::app) struct Identity {
    pub(in crate::app) whole: u64,
    /// The sum over the names of structs and the widths of numbers, which a release may change.
    types: u64,
}

/// The facts about one value.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::app) struct Summary {
    pub(in crate::app) identity: Identity,
    /// The approximate size in a compact encoding.
    pub(in crate::app) bytes: u64,
    /// True if the value contains `Some(None)` or the like, which format 2 cannot write as
    /// MessagePack.
    pub(in crate::app) has_some_nothing: bool,
}

/// The kind of a value. It tells the forms of an untagged enum or of JSON apart, which have no
/// other aspect in common.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// An empty value or a struct. `skip_serializing_if` may leave these out in some releases only.
    Neutral = 0,
    Bool = 1,
    Number = 2,
    Text = 3,
    Sequence = 4,
    Map = 5,
    /// Bytes, whose kind is not compared: they may replace a text or a sequence in any release.
    Bytes = 6,
}

/// The part of the structure that a place adds. A release that replaces a text by bytes or by an
/// enum reads the same data, so it must get another structure.
pub(super) enum Shape {
    Part,
    Bytes,
    Variant,
    /// An element of a tested list.
    Position,
}

/// A part of a value, as a unit.
#[derive(Clone, Copy)]
pub(super) struct Whole {
    pub(super) hash: u64,
    pub(super) kind: Kind,
}

pub(super) struct Walk<'a> {
    pub(super) rules: Rules,
    pub(super) order: &'a mut Order,
    pub(super) summary: Summary,
    /// The destination of the sums. Without one, only the summary is made.
    survey: Option<&'a mut Survey>,
    /// The position of the field that was used last.
    cursor: usize,
    /// The sum over the key of a map, while one is visited.
    key: Option<u64>,
    stack: Stack,
}

impl<'a> Walk<'a> {
    /// Adds a value to a survey.
    #[inline(always)]
    pub(super) fn add<T: Serialize>(
        value: &T,
        number: u64,
        survey: &'a mut Survey,
        order: &'a mut Order,
    ) -> Result<Summary, CodecError> {
        let walk = Self::new(survey.rules, order);
        Self { survey: Some(survey), ..walk }.run(value, number)
    }

    #[inline(always)]
    pub(super) fn summarize<T: Serialize>(
        value: &T,
        rules: Rules,
        order: &'a mut Order,
    ) -> Result<Summary, CodecError> {
        Self::new(rules, order).run(value, 0)
    }

    #[inline]
    fn new(rules: Rules, order: &'a mut Order) -> Self {
        Self {
            rules,
            order,
            summary: Summary::default(),
            survey: None,
            cursor: 0,
            key: None,
            stack: Stack::default(),
        }
    }

    #[inline(always)]
    fn run<T: Serialize>(mut self, value: &T, number: u64) -> Result<Summary, CodecError> {
        self.summary.identity.whole = self.visit_inline(&Place::root(self.rules, number), value)?;
        Ok(self.summary)
    }

    /// Visits a part, and returns its hash as a whole.
    #[inline]
    pub(super) fn visit<T: Serialize + ?Sized>(
        &mut self,
        place: &Place<'_>,
        value: &T,
    ) -> Result<u64, CodecError> {
        if self.stack.is_spent() {
            return Err(too_deep(&place.path()));
        }
        self.visit_inline(place, value)
    }

    // Without optimisation, each copy would take stack space at each level of a nested value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn visit_inline<T: Serialize + ?Sized>(
        &mut self,
        place: &Place<'_>,
        value: &T,
    ) -> Result<u64, CodecError> {
        let Whole { hash, kind } = value.serialize(Visitor::new(self, place, type_name::<T>()))?;
        if self.survey.is_some() && matches!(self.rules, Rules::Comparison { .. }) {
            self.add_to_structure(
                place,
                if kind == Kind::Bytes { Shape::Bytes } else { Shape::Part },
            );
            self.add_kind(place, kind);
        }
        Ok(hash)
    }

    /// Visits the key of a map. Returns the sum over its fields, and its hash as a whole.
    pub(super) fn visit_key<T: Serialize + ?Sized>(
        &mut self,
        key: &T,
    ) -> Result<[u64; 2], CodecError> {
        let outer = self.key.replace(0);
        let whole = self.visit(&Place::root(self.rules, 0), key)?;
        Ok([std::mem::replace(&mut self.key, outer).unwrap_or_default(), whole])
    }

    /// Records a detail of the type, such as the name of a struct.
    #[inline]
    pub(super) fn note_type(&mut self, hash: u64) {
        self.summary.identity.types = self.summary.identity.types.wrapping_add(hash);
    }

    pub(super) fn note_timers(&mut self) {
        if let Some(survey) = &mut self.survey {
            survey.timers = survey.timers.saturating_add(1);
        }
    }

    #[inline]
    pub(super) fn add_to_structure(&mut self, place: &Place<'_>, shape: Shape) {
        if let Some(survey) = &mut self.survey {
            survey.structure = survey.structure.wrapping_add(mix(place.field, shape as u64));
        }
    }

    /// Adds the kind of a value. A release with another version may give a field another type.
    #[inline]
    pub(super) fn add_kind(&mut self, place: &Place<'_>, kind: Kind) {
        if let Rules::Comparison { version } = self.rules
            && kind != Kind::Bytes
            && self.key.is_none()
        {
            self.add_value(place, Aspect::Kind as u64 + u64::from(version), kind as u64);
        }
    }

    /// Adds one aspect of a value. Zero is empty.
    #[inline]
    pub(super) fn add_aspect(&mut self, place: &Place<'_>, aspect: Aspect, value: u64) {
        self.add_value(place, aspect as u64, value);
    }

    /// Adds an aspect that the digests of earlier releases lack. It stays out of the sums that they have.
    pub(super) fn add_detail(&mut self, place: &Place<'_>, aspect: Aspect, value: u64) {
        let (Rules::Comparison { .. }, Some(survey)) = (self.rules, &mut self.survey) else {
            return;
        };
        // The keys of all maps share their places, and a release may add a map.
        if self.key.is_none()
            && let Some(at) = survey.find(place.field.wrapping_add(aspect as u64), place)
            && value != 0
        {
            let (_, sum) = &mut survey.digest.fields[at];
            *sum = sum.wrapping_add(mix(place.exact, value));
        }
    }

    #[inline(always)]
    fn add_value(&mut self, place: &Place<'_>, aspect: u64, value: u64) {
        let hash = if value == 0 { 0 } else { mix(place.exact.wrapping_add(aspect), value) };
        self.add_to_field(place.field.wrapping_add(aspect), hash, place);
    }

    /// Adds `hash` to a field, and creates the field if it is new.
    #[inline]
    pub(super) fn add_to_field(&mut self, id: u64, hash: u64, place: &Place<'_>) {
        let Some(survey) = &mut self.survey else { return };
        if let Some(key) = &mut self.key {
            *key = key.wrapping_add(hash);
            return;
        }
        survey.total = survey.total.wrapping_add(hash);
        // The aspects of one place are neighbours.
        let is_at = |at: &usize| survey.digest.fields.get(*at).is_some_and(|(it, _)| *it == id);
        let near =
            [self.cursor, self.cursor + 1, self.cursor.wrapping_sub(1)].into_iter().find(is_at);
        let Some(at) = near.or_else(|| survey.find(id, place)) else { return };
        self.cursor = at;
        let (_, sum) = &mut survey.digest.fields[at];
        *sum = sum.wrapping_add(hash);
    }
}
