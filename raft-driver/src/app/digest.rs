//! Digests of values, by which replicas are compared.
//!
//! A digest has one sum for each *field*: a path such as `accounts.*.balance`, in which keys and
//! indexes are left out. Two digests are compared in the fields that both have, so a release may
//! add fields. Each value adds a hash of itself and of its place, keys and indexes included, to the
//! sum of its field. Addition ignores the order of hash maps and sets. Empty values (zero, `false`,
//! `""`, `None`, no elements) add nothing, so a sum of zero means that the field holds no data.
//!
//! Digests are stored in logs and snapshots. Any change of the hashes is a new format.

mod serializer;

use serde::{Deserialize, Serialize};

use crate::codec::CodecError;
use serializer::Place;

/// The most fields in a digest. A value with more is compared in those with the lowest ids.
const FIELDS_MAX: usize = 512;

/// The digest of one or more values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The id and the sum of each field, in the order of the ids.
    fields: Vec<(u64, u64)>,
}

impl Digest {
    /// Returns the id of a field that both digests have, with different sums.
    pub(super) fn difference(&self, other: &Self) -> Option<u64> {
        let differs = |(id, sum): &&(u64, u64)| other.sum(*id).is_some_and(|other| other != *sum);
        self.fields.iter().find(differs).map(|(id, _)| *id)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.fields.iter().map(|(id, _)| *id)
    }

    /// Returns the ids of the fields that hold data.
    pub(super) fn used(&self) -> impl Iterator<Item = u64> {
        self.fields.iter().filter(|(_, sum)| *sum != 0).map(|(id, _)| *id)
    }

    pub(super) fn sum(&self, id: u64) -> Option<u64> {
        let at = self.fields.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.fields[at].1)
    }

    /// Returns whether the value certainly lacks this field.
    pub(super) fn lacks(&self, id: u64) -> bool {
        self.fields.binary_search_by_key(&id, |(id, _)| *id).is_err_and(|at| at < FIELDS_MAX)
    }

    /// Keeps at most this many fields.
    pub(super) fn truncate(&mut self, count: usize) {
        self.fields.truncate(count);
    }
}

/// A digest, and other facts about its values.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    pub(super) digest: Digest,
    /// The path of each field of the digest, for messages. `None` if paths are not wanted.
    paths: Option<Vec<String>>,
    /// The sum over all fields, including those beyond the limit.
    pub(super) total: u64,
    /// The approximate size of the values in a compact encoding.
    pub(super) bytes: u64,
    /// True if a value contains `Some(None)` or the like, which MessagePack cannot represent.
    pub(super) has_some_nothing: bool,
    /// True if the order of all sequences is ignored.
    is_unordered: bool,
    /// The position of the field that was used last.
    cursor: usize,
    /// The hash of the key of a map, while one is visited.
    key: Option<u64>,
}

impl Survey {
    /// Surveys a state.
    pub(super) fn of(state: &impl Serialize) -> Result<Self, CodecError> {
        let mut survey = Self { paths: Some(Vec::new()), ..Self::default() };
        survey.add(0, state)?;
        Ok(survey)
    }

    /// Surveys a value whose fields need not be named.
    pub(super) fn without_paths(value: &impl Serialize) -> Result<Self, CodecError> {
        let mut survey = Self::default();
        survey.add(0, value)?;
        Ok(survey)
    }

    /// Returns an empty survey for responses. It ignores the order of lists, because a response
    /// that lists the keys of a hash map does no harm.
    pub(super) fn for_responses() -> Self {
        Self { paths: Some(Vec::new()), is_unordered: true, ..Self::default() }
    }

    /// Adds a value. `number` tells it from the other values.
    pub(super) fn add<T: Serialize>(&mut self, number: u64, value: &T) -> Result<(), CodecError> {
        self.key = None;
        serializer::visit(self, Place::root(number), value)
    }

    /// Returns the path of a field for a message.
    pub(super) fn path(&self, id: u64) -> &str {
        let at = self.digest.fields.binary_search_by_key(&id, |(id, _)| *id).ok();
        at.and_then(|at| self.paths.as_ref()?.get(at)).map_or("?", String::as_str)
    }

    /// Adds `hash` to a field, and creates the field if it is new.
    #[inline]
    fn add_to_field(&mut self, id: u64, hash: u64, place: &Place<'_>) {
        if let Some(key) = &mut self.key {
            *key = key.wrapping_add(hash);
            return;
        }
        self.total = self.total.wrapping_add(hash);
        if self.digest.fields.get(self.cursor).is_none_or(|(last, _)| *last != id) {
            let Some(at) = self.find(id, place) else { return };
            self.cursor = at;
        }
        let (_, sum) = &mut self.digest.fields[self.cursor];
        *sum = sum.wrapping_add(hash);
    }

    /// Returns the position of a field, or `None` if it is beyond the limit. A field that was
    /// dropped never returns, because the highest id only falls. So no sum is partial.
    fn find(&mut self, id: u64, place: &Place<'_>) -> Option<usize> {
        let fields = &mut self.digest.fields;
        let at = match fields.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(at) => return Some(at),
            Err(FIELDS_MAX) => return None,
            Err(at) => at,
        };
        if let Some(paths) = &mut self.paths {
            // Every replica of a host keeps several surveys with paths.
            fields.reserve_exact(1);
            paths.reserve_exact(1);
            paths.insert(at, place.path());
            paths.truncate(FIELDS_MAX);
        }
        fields.insert(at, (id, 0));
        fields.truncate(FIELDS_MAX);
        Some(at)
    }
}

/// A digest with the names of its fields, by which the simulator compares values as replicas do.
#[derive(Clone, Debug, Default)]
pub struct Fingerprint(Survey);

impl Fingerprint {
    /// Returns the fingerprint of a state.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_state(state: &impl Serialize) -> Result<Self, CodecError> {
        Survey::of(state).map(Self)
    }

    /// Returns the fingerprint of a response, which ignores the order of lists.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_response(response: &impl Serialize) -> Result<Self, CodecError> {
        let mut survey = Survey::for_responses();
        survey.add(0, response).map(|()| Self(survey))
    }

    /// Returns the path of a field that both values have, and in which they differ.
    pub fn difference(&self, other: &Self) -> Option<&str> {
        self.0.digest.difference(&other.0.digest).map(|id| self.0.path(id))
    }
}

#[cfg(test)]
mod tests;
