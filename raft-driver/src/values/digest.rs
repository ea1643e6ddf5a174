//! Order-independent structural hashes (*digests*) of values, by which replicas are compared.
//!
//! A digest has one sum for each *field*: a path such as `accounts.*.balance`, in which keys and
//! indexes are left out. Two digests are compared in the fields that both have, so a release may
//! add fields. Each value adds a hash of itself and of its location, keys and indexes included, to
//! the sum of its field. Addition ignores the order of hash maps and sets. Empty values (zero,
//! `false`, `""`, `None`, no elements) add nothing, so a sum of zero means that the field holds no
//! data.
//!
//! A digest keeps a limited number of fields, those with the lowest ids, so that all replicas keep
//! the same.
//!
//! The sums do not show which parts of a set belong to one element. So a digest also has a hash of
//! the *whole* value, which takes each element as a unit. A new field changes that hash, so its id
//! is derived from the structure of the value: it is compared only with one of the same structure.
//!
//! The id of a sum also includes the rules by which it was made, so sums of different rules are
//! never compared. Digests are stored in logs and snapshots. Any change of the hashes is a new
//! format.

mod fingerprint;
mod hints;
mod location;
mod order;
mod parts;
mod places;
mod serializer;
mod skeleton;
mod suspects;
mod walk;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::codec::CodecError;
use crate::codec::packer::Packer;
use crate::format::Format;
pub use fingerprint::Fingerprint;
use hints::Hints;
pub(crate) use location::mix;
use location::{Aspect, Location};
use order::{Order, UnknownSequences};
use skeleton::Weighing;
pub(crate) use skeleton::{Skeleton, is_tag};
pub(crate) use suspects::{Suspects, address_of, is_float, is_steady};
use walk::Walk;
pub(crate) use walk::{Identity, Summary};

/// The range of the ids that name a format. Hashes do not fall into it.
const FORMAT_IDS: u64 = 1 << 8;
/// The most fields of a usual command.
const USUAL_FIELDS: usize = 32;

/// The rules by which a digest is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Rules {
    /// The rules of formats 1 and 2, for all purposes. Each key of a flattened map is a field.
    #[default]
    Format2,
    /// Works like `Fields`, but takes a number of serde_json as serde passes it. Formats 3 to 5 name the
    /// fields of snapshots and hash rows by these rules.
    Format3,
    /// The rules for finding the fields that hold data. The ids are those of format 2.
    Fields,
    /// The rules for comparing replicas that run this version of their app. From format 6 on, a number of
    /// serde_json counts as a [plain one](crate::codec::json), and a zero in a text has no sign.
    Comparison { version: u32, has_plain_numbers: bool },
}

impl Rules {
    /// Returns the rules for comparing replicas in the newest format.
    pub(crate) const fn newest(version: u32) -> Self {
        Self::Comparison { version, has_plain_numbers: true }
    }

    pub(crate) fn has_plain_numbers(self) -> bool {
        matches!(self, Self::Fields | Self::Comparison { has_plain_numbers: true, .. })
    }

    /// Returns the most fields in a digest. A value with more keeps those with the lowest ids.
    fn fields_max(self) -> usize {
        match self {
            Self::Format2 | Self::Format3 | Self::Fields => 512,
            Self::Comparison { .. } => 1024,
        }
    }
}

impl Format {
    /// Returns the rules by which replicas of this version are compared.
    pub(crate) fn comparison(self, version: u32) -> Rules {
        if !self.compares_wholes() {
            return Rules::Format2;
        }
        Rules::Comparison { version, has_plain_numbers: self.has_plain_numbers() }
    }

    /// Returns the rules by which a snapshot names its fields.
    pub(crate) fn fields(self) -> Rules {
        if !self.compares_wholes() {
            return Rules::Format2;
        }
        if self.has_plain_numbers() { Rules::Fields } else { Rules::Format3 }
    }
}

/// The digest of one or more values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub struct Digest {
    /// The id and the sum of each field, in the order of the ids.
    fields: Vec<(u64, u64)>,
}

impl Digest {
    /// Returns the id of a field that both digests have, with different sums. The hash of the whole
    /// has a low id, so it is returned only if no field with a name differs.
    pub(crate) fn difference(&self, other: &Self) -> Option<u64> {
        let differs = |(id, sum): &&(u64, u64)| other.sum(*id).is_some_and(|other| other != *sum);
        self.fields.iter().rfind(differs).map(|(id, _)| *id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.fields.iter().map(|(id, _)| *id)
    }

    /// Returns the ids of the fields that hold data.
    #[inline]
    pub(crate) fn used(&self) -> impl Iterator<Item = u64> {
        self.fields.iter().filter(|(_, sum)| *sum != 0).map(|(id, _)| *id)
    }

    pub(crate) fn sum(&self, id: u64) -> Option<u64> {
        Some(self.fields[self.position(id).ok()?].1)
    }

    /// Returns whether the value certainly lacks this field.
    pub(crate) fn lacks(&self, id: u64) -> bool {
        self.position(id).is_err_and(|at| at < Rules::Fields.fields_max())
    }

    /// Keeps at most this many fields.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.fields.truncate(count);
    }

    /// Adds a field with the number of a format as its id, and the index of a repair or zero as its sum. No digest
    /// of a value has that field, so it is never compared.
    pub(crate) fn name_format(&mut self, number: u8, repaired_at: u64) {
        self.fields.insert(0, (number.into(), repaired_at));
    }

    /// Returns the index that [`name_format`](Self::name_format) has added, or zero.
    pub(crate) fn named_repair(&self) -> u64 {
        self.fields.first().filter(|(id, _)| *id < FORMAT_IDS).map_or(0, |(_, sum)| *sum)
    }

    fn position(&self, id: u64) -> Result<usize, usize> {
        if self.fields.len() > USUAL_FIELDS {
            return self.fields.binary_search_by_key(&id, |(id, _)| *id);
        }
        // A linear search is faster for few fields, because its loads do not depend on each other.
        match self.fields.iter().position(|(other, _)| *other >= id) {
            Some(at) if self.fields[at].0 == id => Ok(at),
            later => Err(later.unwrap_or(self.fields.len())),
        }
    }
}

/// Accumulates the [`Digest`] of values, with their total hashes, their size, and the paths of
/// their fields.
#[derive(Clone, Debug, Default)]
pub(crate) struct Digester {
    pub(crate) digest: Digest,
    /// The place and the path of each field of the digest. `None` if paths are not wanted.
    paths: Option<Vec<(u64, Box<str>)>>,
    hints: Hints,
    /// True if only the total is wanted, and the digest stays empty.
    omits_fields: bool,
    pub(crate) rules: Rules,
    /// True if the order of all sequences is ignored.
    is_unordered: bool,
    /// The collection types that are not known by their names. `None` ignores their order.
    order: Option<Box<Order>>,
    /// True if the suspects are wanted.
    is_watching: bool,
    pub(crate) suspects: Suspects,
    /// The hash of all that a [round trip](super::fidelity) must keep. `None` if it is not wanted.
    outline: Option<u64>,
    /// Set while a skeleton is added.
    weighing: Option<Box<Weighing>>,
    /// The places of the fields that the completed digest leaves out.
    left_out: Box<[u64]>,
    /// The number of the unstable fields and types that were known. Only two digests with the same
    /// number have comparable [seals](Self::seal).
    pub(crate) findings: u16,
    /// The number of [`Timers`](crate::Timers) in the values.
    pub(crate) timers: u8,
    /// The sum over all fields, including those beyond the limit.
    pub(crate) total: u64,
    /// The hash of the values as a whole.
    pub(crate) whole: u64,
    /// The sum of the hashed paths of all parts.
    pub(crate) structure: u64,
    /// The approximate size of the values in a compact encoding.
    pub(crate) bytes: u64,
}

impl Digester {
    /// Returns an empty digester that names its fields.
    pub(crate) fn new(rules: Rules) -> Self {
        Self { paths: Some(Vec::new()), ..Self::without_paths(rules) }
    }

    #[inline]
    pub(crate) fn without_paths(rules: Rules) -> Self {
        Self { rules, ..Self::default() }
    }

    /// Returns an empty digester without a digest.
    #[inline]
    pub(crate) fn for_total(rules: Rules) -> Self {
        Self { omits_fields: true, ..Self::without_paths(rules) }
    }

    /// Returns an empty digester for responses. It ignores the order of lists, because a response
    /// that lists the keys of a hash map does no harm.
    pub(crate) fn for_responses(rules: Rules) -> Self {
        Self { is_unordered: true, ..Self::new(rules) }
    }

    /// Returns an empty digester that also finds the suspects and the sequences of unknown types.
    pub(crate) fn for_test(rules: Rules) -> Self {
        Self::with_lists(rules, Vec::new()).watching()
    }

    /// Returns an empty digester in whose hash of the whole the order of these types counts.
    pub(crate) fn with_lists(rules: Rules, lists: Vec<&'static str>) -> Self {
        let mut order = Box::<Order>::default();
        order.lists = lists;
        Self { order: Some(order), ..Self::new(rules) }
    }

    #[inline]
    pub(crate) fn watching(self) -> Self {
        Self { is_watching: true, ..self }
    }

    /// Spares the work of naming the fields.
    pub(crate) fn unnamed(self) -> Self {
        Self { paths: None, ..self }
    }

    pub(crate) fn outlining(self) -> Self {
        Self { outline: Some(0), ..self }
    }

    pub(crate) fn outline(&self) -> u64 {
        self.outline.unwrap_or_default()
    }

    pub(crate) fn unknown_sequences(&self) -> impl Iterator<Item = UnknownSequences> {
        self.order.iter().flat_map(|order| &order.unknown).copied()
    }

    /// Adds a value. `number` tells it from the other values.
    #[inline]
    pub(crate) fn add<T: Serialize>(
        &mut self,
        number: u64,
        value: &T,
    ) -> Result<Summary, CodecError> {
        self.add_and_pack(number, value, None)
    }

    /// Adds a value, and writes it as MessagePack in the same walk. After an error or a panic, the
    /// bytes may end with a part of it.
    #[inline(never)] // One copy for each type keeps the build of an app short.
    pub(crate) fn add_and_pack<T: Serialize>(
        &mut self,
        number: u64,
        value: &T,
        packer: Option<Packer<'_>>,
    ) -> Result<Summary, CodecError> {
        let mut own = self.order.take();
        let mut usual = self.order();
        let summary =
            Walk::add(value, number, self, own.as_deref_mut().unwrap_or(&mut usual), packer);
        self.order = own;
        let summary = summary?;
        self.whole = self.whole.wrapping_add(mix(number, summary.identity.whole));
        self.bytes += summary.bytes;
        Ok(summary)
    }

    /// Returns what [`add`](Self::add) would return, and adds nothing.
    #[inline(never)]
    pub(crate) fn summarize<T: Serialize>(&self, value: &T) -> Result<Summary, CodecError> {
        Walk::summarize(value, self.rules, &mut self.order())
    }

    /// Adds the hash of the whole to the digest, or removes the fields that are left out, which that hash
    /// would cover. No value may be added afterwards.
    pub(crate) fn completed(mut self) -> Self {
        if self.is_partial() {
            self.remove_left_out();
        } else if let Rules::Comparison { version, .. } = self.rules {
            let id = mix(self.structure, version.into()) >> 16 | FORMAT_IDS;
            if let Some(at) = self.find(id, &Location::root(self.rules, 0)) {
                self.digest.fields[at].1 = self.whole;
            }
        }
        Self { hints: Hints::default(), order: None, ..self }
    }

    /// Returns the path of a field for a message.
    pub(crate) fn path(&self, id: u64) -> &str {
        let at = self.digest.position(id).ok();
        at.and_then(|at| self.paths.as_ref()?.get(at)).map_or("?", |(_, path)| path)
    }

    /// Returns the name of a value's type, with the name of its variant, or else with those of its fields.
    pub(crate) fn kind(&self, type_name: &str) -> String {
        let outermost = self.paths.iter().flatten().filter_map(|(_, path)| path.split('.').next());
        let names: BTreeSet<&str> = outermost.filter(|name| !["", "*"].contains(name)).collect();
        let names = Vec::from_iter(names).join(", ");
        let variant = Location::root(self.rules, 0).field.wrapping_add(Aspect::Variant as u64);
        match self.digest.sum(variant) {
            Some(_) => format!("{type_name}::{names}"),
            None if names.is_empty() => type_name.to_owned(),
            None => format!("{type_name} {{ {names} }}"),
        }
    }

    #[inline]
    fn order(&self) -> Order {
        if self.is_unordered { Order::ignored() } else { Order::default() }
    }

    /// Returns the amount that a hash adds to the sum of a field.
    #[inline]
    fn weigh(&mut self, id: u64, hash: u64) -> u64 {
        self.weighing.as_mut().map_or(hash, |weighing| weighing.weigh(id, hash))
    }

    /// Adds `hash` to the sum of a field.
    #[inline]
    fn add_to_field(&mut self, id: u64, hash: u64, location: &Location<'_>) {
        match self.digest.fields.get_mut(self.hints.position(id)) {
            Some((hinted, sum)) if *hinted == id => *sum = sum.wrapping_add(hash),
            _ if self.omits_fields => {}
            _ => self.search_and_add(id, hash, location),
        }
    }

    #[inline(never)]
    fn search_and_add(&mut self, id: u64, hash: u64, location: &Location<'_>) {
        let Some(at) = self.find(id, location) else { return };
        self.hints.on_found(id, at);
        let (_, sum) = &mut self.digest.fields[at];
        *sum = sum.wrapping_add(hash);
    }

    /// Returns the position of a field, which is created if it is new, or `None` if it is beyond the
    /// limit. A field that was dropped never returns, because the highest id only falls. So no sum
    /// is partial.
    #[inline]
    fn find(&mut self, id: u64, location: &Location<'_>) -> Option<usize> {
        match self.digest.position(id) {
            Ok(at) => Some(at),
            Err(at) => self.insert(at, id, location),
        }
    }

    fn insert(&mut self, at: usize, id: u64, location: &Location<'_>) -> Option<usize> {
        let fields_max = self.rules.fields_max();
        if at == fields_max {
            return None;
        }
        let fields = &mut self.digest.fields;
        if let Some(paths) = &mut self.paths {
            // Every replica of a host keeps several digesters with paths.
            fields.reserve_exact(1);
            paths.reserve_exact(1);
            paths.insert(at, (location.place(), location.path().into()));
            paths.truncate(fields_max);
        } else if fields.len() == fields.capacity() {
            fields.reserve(USUAL_FIELDS);
        }
        fields.insert(at, (id, 0));
        fields.truncate(fields_max);
        Some(at)
    }
}

#[cfg(test)]
mod tests;
