//! The digest of a state with the paths of its fields, and the rules by which its sums count.
//!
//! Invariant: **replicas that have executed the same commands alike never differ in a sum that counts.**
//!
//! | sum | counts |
//! |---|---|
//! | data | always. Once a round trip has rounded a float of the state, all floats count only like order, because `apply` may move that float. |
//! | order | only if both replicas *vouch* for it: their present states have kept it in many round trips |
//!
//! Round trips are expensive, so a replica makes them only if it has a *doubt*: an order sum has differed from that
//! of another replica. A field that fails is not reported again. The types get only bytes that they have written.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{self, AssertUnwindSafe};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::codec::stack::too_deep;
use crate::codec::{CodecError, Decoder, Encoder, Encoding, Hashes, Value, Walk, mix};
use crate::digest::{Class, Digest, Fields, Options, Reader, WHOLE};
use crate::round_trip::Changes;

/// The round trips after which a replica vouches. A hash map with two entries keeps its order in about half of them.
const ROUNDS: usize = 40;
/// The most fields that are remembered as rounded or as unordered.
const NAMES_MAX: usize = 2048;

/// The places of the fields whose order is in doubt.
pub type Doubts = BTreeSet<u64>;

/// The ways in which round trips have changed a state. Its snapshots hold them, because a decoded state stays
/// different from the original.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Normalised {
    /// The paths of the rounded floats. `None` unless a float has ever been rounded.
    pub rounded: Option<BTreeSet<String>>,
    /// True if a list or a text has ever come back in another order.
    pub is_reordered: bool,
}

/// The results of the round trips of one state. Its copies and its captures share them.
#[derive(Debug, Default)]
pub struct Findings(Mutex<(Normalised, Doubts)>);

/// The digest of a state, with the fields to which its sums belong.
#[derive(Clone, Debug, Default, Hash)]
pub struct Survey {
    /// The sums that a replica reports.
    pub digest: Digest,
    /// The number of the field of each sum, and the place and the path of each field. The last one is the whole.
    owners: Vec<u16>,
    fields: Vec<(u64, Box<str>)>,
    /// The approximate size of the state in a compact encoding.
    pub bytes: u64,
    /// False if a recursive type has more fields than a digest has.
    pub has_all_fields: bool,
    version: u32,
    has_floats: bool,
    /// True if every round trip of this state has been exact.
    is_exact: bool,
}

/// A state whose order can be tested without it.
#[derive(Clone, Debug)]
pub struct Sample {
    encoding: Encoding,
    bytes: Vec<u8>,
    decoder: Decoder,
}

/// Computes a survey from the marked bytes of a state.
pub struct Surveyor(Reader<Fields>);

impl Findings {
    /// Returns what a snapshot must hold.
    pub fn normalised(&self) -> Normalised {
        self.0.lock().0.clone()
    }

    /// Adds the result of a round trip.
    pub fn add(&self, changes: Changes) {
        let rounded = Some(changes.rounded).filter(|paths| !paths.is_empty());
        self.merge(Normalised { rounded, is_reordered: changes.is_reordered });
    }

    /// Adds what a snapshot holds, and forgets the fields that its state lacks.
    pub fn restore(&self, named: Normalised, state: &Survey) {
        self.merge(named);
        let rounded = &mut self.0.lock().0.rounded;
        rounded.take_if(|_| !state.has_floats);
        if let Some(paths) = rounded {
            paths.retain(|path| state.fields.iter().any(|(_, own)| **own == **path));
        }
    }

    fn merge(&self, more: Normalised) {
        let (known, _) = &mut *self.0.lock();
        known.is_reordered |= more.is_reordered;
        if let Some(paths) = more.rounded {
            let known = known.rounded.get_or_insert_default();
            known.extend(paths.into_iter().take(NAMES_MAX.saturating_sub(known.len())));
        }
    }
}

impl Sample {
    /// Encodes a state.
    pub fn of(state: &dyn Value, encoding: Encoding) -> Result<Self, CodecError> {
        Ok(Self { encoding, bytes: state.encoded(encoding)?, decoder: state.decoder() })
    }
}

impl Default for Surveyor {
    fn default() -> Self {
        let options = Options { has_types: true, has_order: true, ..Options::default() };
        Self(Reader::new(options, Fields::default()))
    }
}

impl Surveyor {
    /// Reads a state. Returns the hashes of the typed walk.
    pub fn read(&mut self, state: &dyn Walk) -> Result<Hashes, CodecError> {
        let mut buffer = Vec::new();
        let mut sink = |chunk: &mut Vec<u8>| self.0.feed(chunk).map(|()| chunk.clear());
        let walked = state.walk(Encoder::streaming(&mut buffer, &mut sink));
        let fed = self.0.feed(&buffer);
        match (walked, self.0.present_field()) {
            (Err(error), Some(field)) if error == too_deep("") => {
                Err(too_deep(&self.0.observer.all[usize::from(field)].path))
            }
            (walked, _) => walked.and_then(|hashes| fed.map(|()| hashes)),
        }
    }

    /// Returns the survey for a release with this version.
    pub fn finish(self, version: u32, findings: &Findings) -> Result<Survey, CodecError> {
        let whole = self.0.finish()?;
        let table = self.0.observer;
        let (Normalised { rounded, is_reordered }, unordered) = findings.0.lock().clone();
        let counts_floats = rounded.is_none();
        let is_rounded = |path: &String| rounded.as_ref().is_some_and(|paths| paths.contains(path));
        let mut sums = Vec::new();
        let mut add = |(id, sum), owner: usize, has_order: bool| {
            if has_order || !Class::of(id).is_order() {
                sums.push((id, sum, owner as u16));
            }
        };
        for (owner, field) in table.all.iter().enumerate() {
            let has_order = !unordered.contains(&field.place) && !is_rounded(&field.path);
            field.sums(version, counts_floats).for_each(|sum| add(sum, owner, has_order));
        }
        for sum in table.sums_of_whole(whole, version, counts_floats) {
            add(sum, table.all.len(), counts_floats && unordered.is_empty());
        }
        sums.sort_unstable();
        let fields = table.all.iter().map(|field| (field.place, field.path.as_str().into()));
        Ok(Survey {
            digest: Digest { fields: sums.iter().map(|(id, sum, _)| (*id, *sum)).collect() },
            owners: sums.iter().map(|(.., owner)| *owner).collect(),
            fields: fields.chain([(WHOLE, "".into())]).collect(),
            bytes: table.bytes,
            has_all_fields: !table.has_overflowed,
            version,
            has_floats: table.all.iter().any(|field| field.has_floats()),
            is_exact: counts_floats && !is_reordered && unordered.is_empty(),
        })
    }
}

impl Survey {
    /// Computes the survey of a state, in a release with this version.
    pub fn of(state: &dyn Walk, version: u32, findings: &Findings) -> Result<Self, CodecError> {
        let mut surveyor = Surveyor::default();
        surveyor.read(state)?;
        surveyor.finish(version, findings)
    }

    /// Works like [`of`](Self::of) for the [marked](Walk::marked) bytes of a state, which another thread may have written.
    pub fn of_marked(marked: &[u8], version: u32, findings: &Findings) -> Result<Self, CodecError> {
        let mut surveyor = Surveyor::default();
        surveyor.0.feed(marked)?;
        surveyor.finish(version, findings)
    }

    /// Returns the path of a field in which another replica certainly differs. It is empty for the whole.
    pub fn difference(&self, other: &Digest) -> Option<&str> {
        outermost(self.sums().filter(|sum| other.contradicts(sum.id, sum.value)))
    }

    /// Works like [`difference`](Self::difference) for a digest that this replica has had itself, and for which it
    /// can no longer vouch. The present vouch suffices if all round trips have been exact.
    pub fn difference_from_earlier(&self, earlier: &Digest) -> Option<&str> {
        let is_certain = |sum: &Sum<'_>| self.is_exact && Class::of(sum.id) == Class::Vouched;
        let reordered = || outermost(self.other_orders(earlier).filter(is_certain));
        self.difference(earlier).or_else(reordered)
    }

    /// Returns false if another digest has other fields, as only that of another release may.
    pub fn has_structure_of(&self, other: &Digest) -> bool {
        self.digest.fields.is_empty()
            || other.fields.is_empty()
            || self.sums().any(|sum| sum.place == WHOLE && other.sum(sum.id).is_some())
    }

    /// Returns the fields in whose order another digest differs, unless it differs in its data.
    pub fn doubts(&self, other: &Digest) -> Doubts {
        let has_other_data = |sum: Sum<'_>| {
            !Class::of(sum.id).is_order()
                && other.sum(sum.id).is_some_and(|theirs| theirs != sum.value)
        };
        if self.sums().any(has_other_data) {
            return Doubts::new();
        }
        self.other_orders(other).map(|sum| sum.place).collect()
    }

    /// Returns whether this survey has an order sum for one of these fields.
    pub fn has_order_in(&self, doubts: &Doubts) -> bool {
        self.sums().any(|sum| Class::of(sum.id).is_order() && doubts.contains(&sum.place))
    }

    /// Vouches for each order that the state keeps in its round trips. Stops once all doubts are explained.
    pub fn vouch(&mut self, state: &Sample, doubts: &Doubts, findings: &Findings) {
        let mut unordered = Doubts::new();
        let mut open = doubts.clone();
        for _ in 0..ROUNDS {
            let mut compare = |decoded: &dyn Value| {
                let again = Self::of(decoded, self.version, &Findings::default())?.digest;
                let orders = self.sums().filter(|sum| Class::of(sum.id).is_order());
                let changed = orders.filter(|sum| again.order(sum.id) != Some(sum.value));
                unordered.extend(changed.map(|sum| sum.place));
                Ok(())
            };
            let test = || (state.decoder)(state.encoding, &state.bytes, &mut compare);
            if !matches!(panic::catch_unwind(AssertUnwindSafe(test)), Ok(Ok(()))) {
                // Such a state gets no snapshot, which names the cause.
                unordered.extend(doubts);
            }
            open.retain(|place| !unordered.contains(place));
            if !self.has_order_in(&open) {
                break;
            }
        }
        if self.has_order_in(&open) {
            self.vouch_except(&unordered);
        }
        self.is_exact &= unordered.is_empty();
        let (_, known) = &mut *findings.0.lock();
        known.extend(unordered.into_iter().take(NAMES_MAX.saturating_sub(known.len())));
    }

    /// Vouches for all other orders, without a test.
    pub fn vouch_except(&mut self, unordered: &Doubts) {
        for ((id, _), owner) in self.digest.fields.iter_mut().zip(&self.owners) {
            if Class::of(*id).is_order() && !unordered.contains(&self.fields[usize::from(*owner)].0)
            {
                *id = Class::Vouched.apply_to(*id);
            }
        }
    }

    /// Returns one hash of all data, its structure and the version.
    pub fn data_hash(&self) -> u64 {
        self.hash_of_whole(|class| !class.is_order())
    }

    /// Works like [`data_hash`](Self::data_hash), and also covers the order.
    pub fn exact_hash(&self) -> u64 {
        self.hash_of_whole(|_| true)
    }

    /// Returns the path of each field, and whether it holds other data than in the state with this digest.
    pub fn paths(&self, initial: &Digest) -> BTreeMap<String, bool> {
        let mut paths = BTreeMap::new();
        for Sum { id, value, path, .. } in self.sums() {
            let is_new =
                Class::of(id) == Class::Data && value != 0 && initial.sum(id) != Some(value);
            *paths.entry(path.to_owned()).or_default() |= is_new;
        }
        paths
    }

    fn hash_of_whole(&self, counts: impl Fn(Class) -> bool) -> u64 {
        let sums = self.sums().filter(|sum| sum.place == WHOLE && counts(Class::of(sum.id)));
        sums.fold(0, |hash, sum| mix(hash ^ sum.id >> 2, sum.value))
    }

    fn other_orders(&self, other: &Digest) -> impl Iterator<Item = Sum<'_>> {
        self.sums().filter(|sum| {
            Class::of(sum.id).is_order()
                && other.order(sum.id).is_some_and(|theirs| theirs != sum.value)
        })
    }

    fn sums(&self) -> impl Iterator<Item = Sum<'_>> {
        self.digest.fields.iter().zip(&self.owners).map(|((id, value), owner)| {
            let (place, path) = &self.fields[usize::from(*owner)];
            Sum { id: *id, value: *value, place: *place, path }
        })
    }
}

/// Returns whether a value keeps all of its order in round trips.
pub fn keeps_order(value: &dyn Value, encoding: Encoding) -> Result<bool, CodecError> {
    let findings = Findings::default();
    let mut survey = Survey::of(value, 0, &findings)?;
    survey.vouch(&Sample::of(value, encoding)?, &[WHOLE].into(), &findings);
    Ok(survey.is_exact)
}

/// Returns the shortest path among these sums. The whole counts only if no field does.
fn outermost<'a>(sums: impl Iterator<Item = Sum<'a>>) -> Option<&'a str> {
    sums.min_by_key(|sum| (sum.place == WHOLE, sum.path.len())).map(|sum| sum.path)
}

/// A sum with its field.
struct Sum<'a> {
    id: u64,
    value: u64,
    place: u64,
    path: &'a str,
}
