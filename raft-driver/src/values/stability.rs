//! Finds the fields that differ from their own round trip, and leaves them out of the comparison of
//! replicas.
//!
//! Invariant: two replicas that have executed the same commands alike report no different sum.
//!
//! | a field is | example | it is found by |
//! |---|---|---|
//! | *normalised* by its parser | a decimal in a float | the check of each snapshot, savepoint, response and row; round trips of values with suspects |
//! | *unordered*: written differently each time | a hash map in the bytes of protobuf | further round trips of values with suspects |
//!
//! Two digests are compared in the fields that both have, so it suffices that one replica knows a field. A
//! replica never forgets one while it has data there, and its snapshots name it, because a state that was
//! decoded stays different from the original. The types get only bytes that they have written themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest::{Digester, Fingerprint, Rules, Suspects};
use super::fidelity::{Fidelity, check_row};
use super::subject::Subject;
use crate::codec::{CodecError, Encoding};
use crate::format::Format;
use crate::panics::without_panic;

/// The round trips that test a value. A map with two entries keeps its order in about half of them.
const ROUNDS: u64 = 16;
/// The round trips that test a row. All replicas must get the same result for each row.
const ROW_ROUNDS: u64 = 40;
/// The size that the round trips of one value have together. A larger value gets fewer, but at least one.
const ROUNDS_BYTES_MAX: u64 = 1 << 20;
/// The elements of a collection type that must keep their order, in all rounds together, before it counts as a
/// list. A set passes that about once in a thousand times, and an alarm needs two replicas on which it does.
const LIST_ELEMENTS_MIN: u64 = 24;
/// The most fields and the most sizes of suspects that are remembered.
const FIELDS_MAX: usize = 1024;
const SIZES_MAX: u64 = 1024;
/// A tested value counts as one more size for each of this many bytes, which limits the time of all tests.
const BYTES_PER_SIZE: u64 = 16 << 10;

/// The paths of fields, by the hashes of their places.
pub(crate) type Places = BTreeMap<u64, String>;

/// The unstable parts of a state. Its copies and its captures share it.
#[derive(Debug, Default)]
pub(crate) struct StateStability(Mutex<Findings>);

#[derive(Clone, Debug, Default)]
struct Findings {
    fields: Places,
    /// The unknown collection types that have kept their order in the last test, and those that have ever changed it.
    lists: Vec<&'static str>,
    sets: Vec<&'static str>,
    /// The suspects that the last complete test has covered.
    tested: Suspects,
}

impl StateStability {
    pub(crate) fn fields(&self) -> Places {
        self.findings().fields.clone()
    }

    pub(crate) fn add(&self, fields: Places) {
        extend(&mut self.findings().fields, fields);
    }

    /// Adds the fields that a snapshot names, and forgets all in which its state has nothing.
    pub(crate) fn restore(&self, named: Places, state: &Digester) {
        let fields = &mut self.findings().fields;
        extend(fields, named);
        fields.retain(|place, _| state.may_have(*place));
    }

    /// Computes the digest of a state, without its unstable fields.
    pub(crate) fn digest(
        &self,
        state: &dyn Subject,
        rules: Rules,
        encoding: Encoding,
    ) -> Result<Digester, CodecError> {
        let mut digester = Digester::for_test(rules);
        state.add_to(&mut digester)?;
        if digester.suspects.exist() && digester.suspects != self.findings().tested {
            // Ignore the error: such a state gets no snapshot, which names the cause.
            let _ = without_panic(|| self.test(state, &digester, encoding));
        }
        let Findings { fields, lists, sets, .. } = self.findings().clone();
        if digester.unknown_sequences().any(|(name, ..)| lists.contains(&name)) {
            digester = Digester::with_lists(rules, lists);
            state.add_to(&mut digester)?;
        }
        digester.leave_out(&fields);
        digester.findings = (fields.len() + sets.len()) as u16;
        Ok(digester.completed())
    }

    fn test(
        &self,
        state: &dyn Subject,
        original: &Digester,
        encoding: Encoding,
    ) -> Result<(), CodecError> {
        let bytes = state.encode(encoding)?;
        let rounds = rounds(ROUNDS, bytes.len());
        let mut fields = Places::new();
        let mut sets = BTreeSet::new();
        for _ in 0..rounds {
            let mut decoded = Digester::for_test(original.rules).unnamed();
            state.add_decoded(encoding, &bytes, &mut decoded)?;
            fields.append(&mut original.changed_places(&decoded));
            let is_kept =
                |sequence: &_| decoded.unknown_sequences().any(|other| other == *sequence);
            let reordered = original.unknown_sequences().filter(|sequence| !is_kept(sequence));
            sets.extend(reordered.map(|(name, ..)| name));
        }
        let findings = &mut *self.findings();
        extend(&mut findings.fields, fields);
        sets.extend(&findings.sets);
        if let Rules::Comparison { .. } = original.rules {
            let lists = original.unknown_sequences().filter(|(name, elements, _)| {
                elements * rounds >= LIST_ELEMENTS_MIN && !sets.contains(name)
            });
            findings.lists = lists.map(|(name, ..)| name).collect();
            findings.sets = Vec::from_iter(sets);
            findings.tested =
                if rounds == ROUNDS { original.suspects } else { Suspects::default() };
        }
        Ok(())
    }

    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.0.lock()
    }
}

/// The unstable fields in the responses of a replica.
#[derive(Debug, Default)]
pub(crate) struct ResponseStability {
    pub(crate) fields: Places,
    tested: Sizes,
}

impl ResponseStability {
    /// Handles a response with these suspects and about this size, which has had one round trip.
    #[inline]
    pub(crate) fn on_response(
        &mut self,
        response: &dyn Subject,
        (suspects, size_bytes): (Suspects, u64),
        fidelity: Fidelity,
        encoding: Encoding,
        rules: Rules,
    ) {
        let is_new = suspects.exist() && self.tested.insert(suspects, size_bytes);
        // A response that varies may pass the next round trip, so one change is tested as thoroughly.
        if is_new || fidelity == Fidelity::Changed && self.fields.is_empty() {
            self.test(response, fidelity, encoding, rules, ROUNDS);
        } else if fidelity == Fidelity::Changed {
            self.test(response, fidelity, encoding, rules, 1);
        }
    }

    #[cold]
    fn test(
        &mut self,
        response: &dyn Subject,
        fidelity: Fidelity,
        encoding: Encoding,
        rules: Rules,
        rounds_max: u64,
    ) {
        // Ignore the error: a response that cannot be decoded is lost alike on all replicas.
        let _ = without_panic(|| {
            let bytes = response.encode(encoding)?;
            let mut original = Digester::for_responses(rules);
            // The data that a refused response loses is the same on all replicas, and is still compared.
            if fidelity == Fidelity::Refused {
                response.add_decoded(encoding, &bytes, &mut original)?;
            } else {
                response.add_to(&mut original)?;
            }
            for _ in 0..rounds(rounds_max, bytes.len()) {
                let mut decoded = Digester::for_responses(rules).unnamed();
                response.add_decoded(encoding, &bytes, &mut decoded)?;
                extend(&mut self.fields, original.changed_places(&decoded));
            }
            Ok(())
        });
    }
}

/// The unstable rows in the tables of a replica.
///
/// The hash of a row is stored, and is part of the state. So it must follow from the row alone: it is the hash of
/// the decoded row, or only of its outline if two decodings differ.
#[derive(Debug, Default)]
pub(crate) struct RowStability {
    has_plain_numbers: AtomicBool,
    /// True if a row must come back exactly, because a member of an earlier release would refuse it.
    is_strict: AtomicBool,
    /// The sizes that were tested, and the tables that have had an unordered row.
    findings: Mutex<(Sizes, BTreeSet<&'static str>)>,
}

impl RowStability {
    /// Tells the rows the format of their group. Returns whether that has changed the
    /// [rules](Rules::Format3) for their hashes.
    #[inline]
    pub(crate) fn set_format(&self, format: Format) -> bool {
        let is_changed = self.has_plain_numbers.load(Relaxed) != format.has_plain_numbers();
        self.has_plain_numbers.store(format.has_plain_numbers(), Relaxed);
        self.is_strict.store(!format.names_unstable_fields(), Relaxed);
        is_changed
    }

    pub(crate) fn unordered_tables(&self) -> BTreeSet<&'static str> {
        self.findings().1.clone()
    }

    /// Encodes the value of a row after `gap` zeros. Also returns a hash of its data, which depends neither
    /// on empty fields nor on the order of hash maps.
    pub(crate) fn encode<T: Serialize + DeserializeOwned>(
        &self,
        table: &'static str,
        value: &T,
        gap: usize,
    ) -> Result<(Vec<u8>, u64), CodecError> {
        let rules =
            if self.has_plain_numbers.load(Relaxed) { Rules::Fields } else { Rules::Format3 };
        let mut digester = Digester::for_total(rules).watching();
        let (row, fidelity) = check_row(value, gap, &mut digester)?;
        if fidelity == Fidelity::Changed && self.is_strict.load(Relaxed) {
            let reason = "it would come back changed; upgrade Kontiki on all members";
            return Err(CodecError::new(reason.into()));
        }
        let needs_test = digester.suspects.exist() && {
            let (tested, unordered) = &mut *self.findings();
            unordered.contains(table) || tested.insert(digester.suspects, digester.bytes)
        };
        if fidelity == Fidelity::Exact && !needs_test {
            return Ok((row, digester.total));
        }
        let decode = || {
            let mut decoded = Digester::for_total(rules).outlining();
            decoded.add(0, &Encoding::MessagePack.decode::<T>(&row[gap..])?).map(|_| decoded)
        };
        let first = decode()?;
        let rounds = if digester.suspects.exist() { ROW_ROUNDS } else { 0 };
        for _ in 0..rounds {
            if decode()?.total != first.total {
                self.findings().1.insert(table);
                return Ok((row, first.outline()));
            }
        }
        Ok((row, first.total))
    }

    fn findings(&self) -> MutexGuard<'_, (Sizes, BTreeSet<&'static str>)> {
        self.findings.lock()
    }
}

/// The sizes of the suspects that were tested. A map that has grown has another size, so it is tested again.
#[derive(Debug, Default)]
struct Sizes {
    tested: BTreeSet<u64>,
    count: u64,
}

impl Sizes {
    /// Returns whether a value with these suspects and this many bytes needs a test.
    fn insert(&mut self, suspects: Suspects, bytes: u64) -> bool {
        let is_new = self.count < SIZES_MAX && self.tested.insert(suspects.sizes);
        if is_new {
            self.count += 1 + bytes / BYTES_PER_SIZE;
        }
        is_new
    }
}

impl Digester {
    /// Computes the digest of a value of which nothing is known yet.
    pub(crate) fn of<T: Serialize + DeserializeOwned>(
        value: &T,
        rules: Rules,
    ) -> Result<Self, CodecError> {
        StateStability::default().digest(value, rules, Encoding::MessagePack)
    }
}

impl Fingerprint {
    /// Returns the fingerprint of a state, in a release with this version.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_state<T>(state: &T, version: u32) -> Result<Self, CodecError>
    where
        T: Serialize + DeserializeOwned,
    {
        Digester::of(state, Rules::newest(version)).map(Self)
    }

    /// Works like [`of_response`](Self::of_response), and leaves out the fields that differ from their own round
    /// trip.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_tested_response<T>(
        response: &T,
        version: u32,
        encoding: Encoding,
    ) -> Result<Self, CodecError>
    where
        T: Serialize + DeserializeOwned,
    {
        let mut digester = Digester::for_responses(Rules::newest(version));
        digester.add(0, response)?;
        let mut stability = ResponseStability::default();
        stability.test(response, Fidelity::Changed, encoding, digester.rules, ROUNDS);
        digester.leave_out(&stability.fields);
        Ok(Self(digester.completed()))
    }
}

fn rounds(rounds_max: u64, bytes: usize) -> u64 {
    (ROUNDS_BYTES_MAX / bytes.max(1) as u64).clamp(1, rounds_max)
}

fn extend(fields: &mut Places, more: Places) {
    for (place, path) in more {
        if fields.len() < FIELDS_MAX {
            fields.insert(place, path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tests_of_sizes_and_the_fields_are_limited() {
        for (bytes, expected) in [(0, SIZES_MAX), (BYTES_PER_SIZE, SIZES_MAX / 2)] {
            let mut sizes = Sizes::default();
            let all = (0..4 * SIZES_MAX).map(|number| Suspects { contents: 0, sizes: number / 2 });
            assert_eq!(all.filter(|it| sizes.insert(*it, bytes)).count() as u64, expected);
        }
        let stability = StateStability::default();
        stability.add((0..2 * FIELDS_MAX as u64).map(|place| (place, String::new())).collect());
        assert_eq!(stability.fields().len(), FIELDS_MAX);
    }
}
