//! One serde traversal that hashes a value, so that replicas can be compared, and may also encode it.
//!
//! The hashes do not depend on whether the walk encodes, and the bytes are those of a plain encoding.
//!
//! A walk always computes a `Summary`, whose hashes are comparable only within one release. With a
//! `Digester`, it also adds the hash of each part to the sum of its *field*, a path such as
//! `accounts.*.balance`. Sums ignore the order of a map, and let a release add empty fields. The
//! parts of a map's key get no fields: their sum identifies the entry. A value that is nested too
//! deeply is an error, not a stack overflow.

use serde::Serialize;

use super::location::{Aspect, Location, mix};
use super::order::Order;
use super::serializer::Visitor;
use super::suspects::{is_float, is_steady};
use super::{Digester, Rules};
use crate::codec::CodecError;
use crate::codec::packer::{Collection, Length, Packer};
use crate::codec::shapes::OpenStruct;
use crate::codec::stack::{Stack, too_deep};

/// The hashes that tell two values of one release apart, if they differ in serde's data model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) whole: u64,
    /// The sum over the names of structs and the widths of numbers, which a release may change.
    pub(crate) types: u64,
}

/// The hashes and the size of one value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) identity: Identity,
    /// The approximate size in a compact encoding.
    pub(crate) bytes: u64,
    /// True if the value contains `Some(None)` or the like, which format 2 cannot write as
    /// MessagePack.
    pub(crate) has_some_nothing: bool,
    /// True if the value contains a number of serde_json that is [not plain](crate::codec::json).
    pub(crate) has_long_number: bool,
    /// True if a walk for the outline has met a negative zero in a text, or a float that another type writes.
    pub(crate) may_be_normalised: bool,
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

/// The part of the structure that a location adds. A release that replaces a text by bytes or by an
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

/// A traversal of a value. Without `HAS_SUMS`, it only computes the [`Summary`], and all other work
/// is compiled out.
pub(super) struct Walk<'a, const HAS_SUMS: bool> {
    pub(super) rules: Rules,
    pub(super) order: &'a mut Order,
    pub(super) summary: Summary,
    /// The destination of the sums.
    digester: Option<&'a mut Digester>,
    /// True if there is a digester, and its rules are those of a comparison.
    is_compared: bool,
    /// The destination of the bytes. Without one, the value is only hashed.
    pub(super) packer: Option<Packer<'a>>,
    /// The sum over the key of a map, while one is visited.
    key: Option<u64>,
    stack: Stack,
    /// True if there is a digester, and it wants the suspects, or the outline.
    is_watched: bool,
    is_outlined: bool,
    /// True if there is a digester, and it adds only the skeleton.
    is_skeletal: bool,
    /// The number of temporary collections around the present part.
    pub(super) temporaries: u32,
}

impl<'a> Walk<'a, true> {
    /// Adds a value to a digester.
    #[inline(always)]
    pub(super) fn add<T: Serialize>(
        value: &T,
        number: u64,
        digester: &'a mut Digester,
        order: &'a mut Order,
        packer: Option<Packer<'a>>,
    ) -> Result<Summary, CodecError> {
        let mut walk = Self::new(digester.rules, order);
        walk.is_compared = matches!(digester.rules, Rules::Comparison { .. });
        walk.is_watched = digester.is_watching;
        walk.is_outlined = digester.outline.is_some();
        walk.is_skeletal = digester.weighing.is_some();
        walk.digester = Some(digester);
        walk.packer = packer;
        walk.run_in_frame(value, number)
    }

    /// Begins the walk in a frame of its own, which separates the value from the temporaries of the walk.
    #[inline(never)]
    fn run_in_frame<T: Serialize>(
        &mut self,
        value: &T,
        number: u64,
    ) -> Result<Summary, CodecError> {
        self.stack = Stack::default();
        self.run_apart(value, number)
    }

    #[inline(never)]
    fn run_apart<T: Serialize>(&mut self, value: &T, number: u64) -> Result<Summary, CodecError> {
        self.run(value, number)
    }
}

impl<'a> Walk<'a, false> {
    #[inline(always)]
    pub(super) fn summarize<T: Serialize>(
        value: &T,
        rules: Rules,
        order: &'a mut Order,
    ) -> Result<Summary, CodecError> {
        Self::new(rules, order).run(value, 0)
    }
}

impl<'a, const HAS_SUMS: bool> Walk<'a, HAS_SUMS> {
    #[inline]
    fn new(rules: Rules, order: &'a mut Order) -> Self {
        Self {
            rules,
            order,
            summary: Summary::default(),
            digester: None,
            is_compared: false,
            packer: None,
            key: None,
            stack: Stack::default(),
            is_watched: false,
            is_outlined: false,
            is_skeletal: false,
            temporaries: 0,
        }
    }

    #[inline(always)]
    fn run<T: Serialize>(&mut self, value: &T, number: u64) -> Result<Summary, CodecError> {
        self.summary.identity.whole = self.visit(&Location::root(self.rules, number), value)?;
        Ok(self.summary)
    }

    /// Fails if the stack has no space for the parts of the value at this location.
    #[inline]
    pub(super) fn descend(&self, location: &Location<'_>) -> Result<(), CodecError> {
        if self.stack.is_spent() { Err(too_deep_at(location)) } else { Ok(()) }
    }

    /// Visits a part, and returns its hash as a whole. Its parent must have called [`descend`](Self::descend).
    // Without optimisation, each copy would take stack space at each level of a nested value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn visit<T: Serialize + ?Sized>(
        &mut self,
        location: &Location<'_>,
        value: &T,
    ) -> Result<u64, CodecError> {
        let Whole { hash, kind } = value.serialize(Visitor::new(self, location, value))?;
        if HAS_SUMS && self.is_compared {
            self.add_part(location, kind);
        }
        Ok(hash)
    }

    #[inline]
    fn add_part(&mut self, location: &Location<'_>, kind: Kind) {
        self.add_to_structure(
            location,
            if kind == Kind::Bytes { Shape::Bytes } else { Shape::Part },
        );
        self.add_kind(location, kind);
    }

    #[inline(always)]
    fn digester(&mut self) -> Option<&mut Digester> {
        if HAS_SUMS { self.digester.as_deref_mut() } else { None }
    }

    /// Returns the writer, if this walk encodes.
    #[inline(always)]
    pub(super) fn packer(&mut self) -> Option<&mut Packer<'a>> {
        if HAS_SUMS { self.packer.as_mut() } else { None }
    }

    /// Writes an item, if this walk encodes.
    #[inline]
    pub(super) fn pack(&mut self, write: impl FnOnce(&mut Packer<'a>)) {
        if let Some(packer) = self.packer() {
            write(packer);
        }
    }

    #[inline]
    pub(super) fn try_pack(
        &mut self,
        write: impl FnOnce(&mut Packer<'a>) -> Result<(), CodecError>,
    ) -> Result<(), CodecError> {
        let Some(packer) = self.packer() else { return Ok(()) };
        write(packer)
    }

    /// Begins to write a collection, if this walk encodes.
    #[inline]
    pub(super) fn begin(
        &mut self,
        kind: Collection,
        len: Option<usize>,
    ) -> Result<Length, CodecError> {
        self.packer().map_or(Ok(Length::Written(0)), |packer| packer.begin(kind, len))
    }

    /// Begins to write a struct, if this walk encodes.
    #[inline]
    pub(super) fn begin_struct(&mut self, len: usize) -> Result<Option<OpenStruct>, CodecError> {
        self.packer().map_or(Ok(None), |packer| packer.begin_struct(len))
    }

    /// Visits the key of a map. Returns the sum over its fields, and its hash as a whole.
    pub(super) fn visit_key<T: Serialize + ?Sized>(
        &mut self,
        key: &T,
        is_name: bool,
    ) -> Result<[u64; 2], CodecError> {
        let outer = self.key.replace(0);
        // The text of a name is part of a skeleton.
        let was_skeletal = self.is_skeletal;
        self.is_skeletal &= !is_name;
        let whole = self.visit(&Location::root(self.rules, 0), key)?;
        self.is_skeletal = was_skeletal;
        Ok([std::mem::replace(&mut self.key, outer).unwrap_or_default(), whole])
    }

    /// Adds a key with this sum to its map. Returns the hash that tells the entry from the others.
    #[inline]
    pub(super) fn add_key(&mut self, map: &Location<'_>, key_sum: u64) -> u64 {
        if !self.is_skeletal() {
            self.add_inexact(map, Aspect::Keys, key_sum | 1, 1);
            return key_sum;
        }
        // A layout does not show which parts belong to one key, so the sum stays linear.
        self.add_aspect(map, Aspect::Keys, 1);
        self.add_to_field(map.field.wrapping_add(Aspect::Keys as u64), key_sum, map);
        0
    }

    /// Returns whether the present part adds only its skeleton.
    #[inline]
    pub(super) fn is_skeletal(&self) -> bool {
        HAS_SUMS && self.is_skeletal
    }

    /// Records a detail of the type, such as the name of a struct.
    #[inline]
    pub(super) fn note_type(&mut self, hash: u64) {
        self.summary.identity.types = self.summary.identity.types.wrapping_add(hash);
    }

    /// Returns whether the walk looks for suspects, and a conversion has made the part at this address.
    #[inline]
    pub(super) fn is_temporary(&self, address: usize) -> bool {
        HAS_SUMS
            && self.is_watched
            && (self.temporaries > 0 || address != 0 && self.stack.holds(address))
    }

    /// Returns whether the walk looks for suspects, and the text or the bytes of this part are one.
    #[inline]
    pub(super) fn is_suspect(&self, type_name: &str, address: usize) -> bool {
        HAS_SUMS && self.is_watched && (!is_steady(type_name) || self.is_temporary(address))
    }

    /// Returns whether the walk looks for suspects in a comparison, and a conversion has made this float.
    #[inline]
    pub(super) fn is_converted_float(&self, type_name: &str, address: usize) -> bool {
        HAS_SUMS
            && self.is_watched
            && self.is_compared
            && (!is_float(type_name) || self.is_temporary(address))
    }

    /// Notes a part that its parser may normalise, if the walk is for the outline and the condition holds.
    #[inline]
    pub(super) fn note_normalisable_if(&mut self, condition: impl FnOnce() -> bool) {
        if HAS_SUMS && self.is_outlined && condition() {
            self.summary.may_be_normalised = true;
        }
    }

    pub(super) fn note_suspect(&mut self, location: &Location<'_>, len: u64, hash: u64) {
        if let Some(digester) = self.digester().filter(|digester| digester.is_watching) {
            digester.suspects.add(location.field, len, hash);
        }
    }

    pub(super) fn note_timers(&mut self) {
        if let Some(digester) = self.digester() {
            digester.timers = digester.timers.saturating_add(1);
        }
    }

    #[inline]
    pub(super) fn add_to_structure(&mut self, location: &Location<'_>, shape: Shape) {
        if let Some(digester) = self.digester() {
            digester.structure = digester.structure.wrapping_add(mix(location.field, shape as u64));
        }
    }

    /// Adds the kind of a value. A release with another version may give a field another type.
    #[inline]
    pub(super) fn add_kind(&mut self, location: &Location<'_>, kind: Kind) {
        if let Rules::Comparison { version, .. } = self.rules
            && kind != Kind::Bytes
            && self.key.is_none()
        {
            self.add_value(location, Aspect::Kind as u64 + u64::from(version), kind as u64);
        }
    }

    /// Adds one aspect of a value. Zero is empty.
    #[inline]
    pub(super) fn add_aspect(&mut self, location: &Location<'_>, aspect: Aspect, value: u64) {
        self.add_inexact(location, aspect, value, value);
    }

    /// Adds an aspect of which a round trip must keep only `outline`.
    #[inline]
    pub(super) fn add_inexact(
        &mut self,
        location: &Location<'_>,
        aspect: Aspect,
        value: u64,
        outline: u64,
    ) {
        if HAS_SUMS && self.is_outlined {
            self.add_to_outline(location.field.wrapping_add(aspect as u64), outline);
        }
        self.add_value(location, aspect as u64, value);
    }

    #[inline]
    fn add_to_outline(&mut self, id: u64, value: u64) {
        if let Some(outline) = self.digester().and_then(|digester| digester.outline.as_mut())
            && value != 0
        {
            *outline = outline.wrapping_add(mix(id, value));
        }
    }

    /// Adds an aspect that the digests of earlier releases lack. It stays out of the sums that they have.
    pub(super) fn add_detail(&mut self, location: &Location<'_>, aspect: Aspect, value: u64) {
        let (Rules::Comparison { .. }, Some(digester)) = (self.rules, &mut self.digester) else {
            return;
        };
        let id = location.field.wrapping_add(aspect as u64);
        // The keys of all maps share their locations, and a release may add a map.
        if self.key.is_none()
            && let Some(at) = digester.find(id, location)
            && value != 0
        {
            let hash = digester.weigh(id, mix(location.exact, value));
            let (_, sum) = &mut digester.digest.fields[at];
            *sum = sum.wrapping_add(hash);
        }
    }

    #[inline(always)]
    fn add_value(&mut self, location: &Location<'_>, aspect: u64, value: u64) {
        let hash = if value == 0 { 0 } else { mix(location.exact.wrapping_add(aspect), value) };
        self.add_to_field(location.field.wrapping_add(aspect), hash, location);
    }

    /// Adds `hash` to a field, and creates the field if it is new.
    #[inline]
    pub(super) fn add_to_field(&mut self, id: u64, hash: u64, location: &Location<'_>) {
        let (true, Some(digester)) = (HAS_SUMS, &mut self.digester) else { return };
        if let Some(key) = &mut self.key {
            *key = key.wrapping_add(hash);
            return;
        }
        digester.total = digester.total.wrapping_add(hash);
        let hash = digester.weigh(id, hash);
        digester.add_to_field(id, hash, location);
    }
}

#[cold]
fn too_deep_at(location: &Location<'_>) -> CodecError {
    too_deep(&location.path())
}
