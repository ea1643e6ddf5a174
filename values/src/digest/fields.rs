//! The sums of each *field* of a state: a path such as `accounts.*.balance`, without keys and positions.
//!
//! Each value adds a hash of itself and of the keys above it to its field. An empty value adds nothing. Each
//! *aspect* of a value has a sum of its own, so that a release may wrap a field in an option, or give it another
//! type together with a new version.
//!
//! The fields do not show which parts belong to one element. So there are also the sums of the *whole*. A new
//! field changes those, so their ids depend on the structure of the state.

use rustc_hash::FxHashMap;

use super::Class;
use super::reader::{Observer, Spot};
use super::sums::Sums;
use crate::codec::markers::Marks;
use crate::codec::mix;
use crate::tokens::{Head, Token};

/// The place that stands for the whole.
pub(crate) const WHOLE: u64 = u64::MAX;
/// The most fields and the longest path, which only a recursive type reaches. The whole covers the rest.
const FIELDS_MAX: usize = 1024;
const PATH_BYTES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Aspect {
    Number,
    Float,
    Text,
    Variant,
    Length,
    Presence,
    /// A field that `skip_serializing_if` leaves out, which may stand for a default that is not empty.
    Skipped,
    /// The kind of the value, which tells the forms of JSON apart. It is compared only within one version.
    Kind,
    /// The same for texts and lists. A release may replace those by bytes, which lack this aspect.
    Sequence,
}

const ASPECTS: [Aspect; 9] = {
    use Aspect::{Float, Kind, Length, Number, Presence, Sequence, Skipped, Text, Variant};
    [Number, Float, Text, Variant, Length, Presence, Skipped, Kind, Sequence]
};

/// The fields that a pass has met. A field is kept from its first value on, or never, so no sum is partial.
#[derive(Default)]
pub(crate) struct Fields {
    pub(crate) all: Vec<Field>,
    by_place: FxHashMap<u64, u16>,
    /// The sum over the places of all values, and the hashes of all known sets.
    structure: u64,
    sets: u64,
    /// The approximate size of the values in a compact encoding.
    pub(crate) bytes: u64,
    pub(crate) has_overflowed: bool,
}

#[derive(Default)]
pub(crate) struct Field {
    pub(crate) place: u64,
    pub(crate) path: String,
    /// The sum of each aspect, and a bit for each aspect that a value has had.
    sums: [u64; ASPECTS.len()],
    aspects: u16,
    order: u64,
    sets: u64,
    /// The sum over the aspects of the values that are parts of tuples. A release may give one part another type.
    tuples: u64,
}

impl Fields {
    /// Returns the ids and the sums of the whole, which has these sums.
    pub(crate) fn sums_of_whole(
        &self,
        whole: Sums,
        version: u32,
        counts_floats: bool,
    ) -> impl Iterator<Item = (u64, u64)> {
        let structure = mix(self.structure, version.into());
        let id = |class: Class, salt| class.apply_to(mix(structure, salt) >> 16);
        let data = counts_floats.then_some((id(Class::Form, 1), whole.data));
        [(id(Class::Form, 0), whole.outline), (id(Class::Order, self.sets), whole.order)]
            .into_iter()
            .chain(data)
    }
}

impl Field {
    /// Returns the ids and the sums of this field.
    pub(crate) fn sums(
        &self,
        version: u32,
        counts_floats: bool,
    ) -> impl Iterator<Item = (u64, u64)> {
        let version = u64::from(version);
        let counts =
            move |aspect: &Aspect| self.has(*aspect) && (counts_floats || *aspect != Aspect::Float);
        let data = ASPECTS.into_iter().filter(counts).map(move |aspect| {
            let id = mix(self.place, aspect as u64);
            let id = match aspect {
                Aspect::Kind | Aspect::Sequence => Class::Form.apply_to(mix(id, version)),
                Aspect::Skipped => Class::Form.apply_to(id),
                Aspect::Presence => Class::Data.apply_to(id),
                _ => Class::Data.apply_to(mix(id, self.tuples)),
            };
            (id, self.sums[aspect as usize])
        });
        // An order is comparable only between the same types.
        let types = mix(version << 16 | u64::from(self.aspects), self.sets);
        let order = (Class::Order.apply_to(mix(self.place, types)), self.order);
        data.chain((self.order != 0).then_some(order))
    }

    pub(crate) fn has_floats(&self) -> bool {
        self.has(Aspect::Float)
    }

    fn has(&self, aspect: Aspect) -> bool {
        self.aspects & 1 << aspect as u8 != 0
    }

    #[inline(always)]
    fn add(&mut self, aspect: Aspect, spot: &Spot, value: u64) {
        self.aspects |= 1 << aspect as u8;
        if value != 0 {
            let sum = &mut self.sums[aspect as usize];
            *sum = sum.wrapping_add(mix(spot.keys, value));
        }
    }
}

impl Fields {
    #[cold]
    fn insert(&mut self, parent: Option<u16>, place: u64, name: &[u8]) -> Option<u16> {
        let above = match parent {
            Some(parent) => &self.all[usize::from(parent)].path,
            None if self.all.is_empty() => "",
            None => return None,
        };
        if self.all.len() == FIELDS_MAX || above.len() + name.len() > PATH_BYTES_MAX {
            self.has_overflowed = true;
            return None;
        }
        let dot = if above.is_empty() || name.is_empty() { "" } else { "." };
        let path = format!("{above}{dot}{}", String::from_utf8_lossy(name));
        let number = self.all.len() as u16;
        self.all.push(Field { place, path, ..Field::default() });
        self.by_place.insert(place, number);
        Some(number)
    }
}

#[expect(private_interfaces, reason = "see the trait")]
impl Observer for Fields {
    #[inline(always)]
    fn enter(&mut self, parent: Option<u16>, place: u64, name: &[u8]) -> Option<u16> {
        self.by_place.get(&place).copied().or_else(|| self.insert(parent, place, name))
    }

    #[inline(always)]
    fn on_value(&mut self, spot: &Spot, Head { marks, token }: Head<'_>, own: u64, order: u64) {
        let is_some = marks.has(Marks::SOME);
        let is_variant = marks.has(Marks::VARIANT);
        let (aspect, kind, bytes) = match token {
            _ if is_variant => (Aspect::Variant, Some(3), 1),
            Token::Bool(_) => (Aspect::Number, Some(1), 1),
            Token::Integer(number) => (Aspect::Number, Some(2), if number < 256 { 1 } else { 8 }),
            Token::Float(_) | Token::NarrowFloat(_) => (Aspect::Float, Some(6), 8),
            Token::Text(text) => (Aspect::Text, Some(3), text.len() + 1),
            Token::Bytes(data) | Token::Extension(data) => (Aspect::Text, None, data.len() + 1),
            Token::Array(_) => (Aspect::Length, Some(4), 1),
            Token::Map(_) | Token::Flat => (Aspect::Length, Some(5), 1),
            Token::Nil(_) => (Aspect::Presence, Some(0), 1),
            Token::Skipped => (Aspect::Skipped, Some(0), 0),
            Token::Struct | Token::Shaped(_) | Token::End => (Aspect::Kind, Some(0), 0),
        };
        let is_skipped = aspect == Aspect::Skipped;
        let form = [is_some, is_variant, is_skipped, kind.is_none()];
        let form = form.into_iter().fold(0, |bits, is_set| bits << 1 | u64::from(is_set));
        self.structure = self.structure.wrapping_add(mix(spot.place, form));
        self.sets |= spot.sets;
        self.bytes += bytes as u64;
        let Some(field) = spot.field.map(|field| &mut self.all[usize::from(field)]) else { return };
        field.add(aspect, spot, own | u64::from(is_skipped));
        if spot.is_in_tuple {
            field.tuples = field.tuples.wrapping_add(mix(aspect as u64, 0));
        }
        field.add(Aspect::Kind, spot, 0);
        if let Some(kind) = kind {
            let is_sequence = is_variant || matches!(token, Token::Text(_) | Token::Array(_));
            field.add(Aspect::Sequence, spot, 0);
            let aspect = if is_sequence { Aspect::Sequence } else { Aspect::Kind };
            field.add(aspect, spot, if own == 0 { 0 } else { kind });
        }
        if is_some || is_skipped {
            field.add(Aspect::Presence, spot, is_some.into());
        }
        if is_skipped {
            field.add(Aspect::Length, spot, 0);
        }
        if own != 0 || is_some {
            field.order = field.order.wrapping_add(mix(spot.position, order));
            field.sets |= spot.sets;
        }
    }
}
