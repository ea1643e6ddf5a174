//! The keys of recent commands, by which a repetition from any process gets the first response.
//!
//! Invariants:
//! - A key is forgotten only when its time has passed. A full table refuses new keys instead.
//! - The limits come with each entry, so replicas agree although their releases have other constants.
//! - A rejected command has had no effect, and leaves no key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::App;
use super::digest::{Rules, Survey};
use crate::codec::CodecError;

/// The longest key.
const NAME_BYTES_MAX: usize = 128;
/// The memory that a key takes besides its name and its response.
const OVERHEAD_BYTES: usize = 128;

/// The key in the entry of a command.
///
/// ```text
///   length u8 │ name │ fingerprint 3 × u64 │ retention ms u64 │ memory bytes u64        little-endian
/// ```
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandKey<'a> {
    pub(super) name: &'a [u8],
    fingerprint: Fingerprint,
    retention_ms: u64,
    memory_bytes: u64,
}

/// The reason why a command with a key was not executed. Its number is the whole response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyRefusal {
    /// The key belongs to another command.
    Reused = 0xfd,
    /// The keys have reached their limit.
    Full = 0xfc,
}

/// The keys that a group remembers. It is serialized as its records.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    records: BTreeMap<Bytes, Record>,
    by_expiry: BTreeSet<(u64, Bytes)>,
    size_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record(Expiry, Fingerprint, Bytes);

/// The last millisecond in which a key is remembered.
type Expiry = u64;

/// The [hashes](super::digest) of a command: the sum of its fields, its structure, and the whole.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Fingerprint(u64, u64, u64);

impl Fingerprint {
    /// A release may have added an empty field since the first call. Only the sum is then comparable.
    fn matches(self, Self(total, structure, whole): Self) -> bool {
        self.0 == total && (self.1 != structure || self.2 == whole)
    }
}

/// Returns whether a key has from 1 to 128 bytes. An empty one is most likely a missing one.
pub fn is_valid_key(name: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}

impl<'a> CommandKey<'a> {
    /// `name` must be [valid](is_valid_key).
    pub(super) fn of<A: App>(name: &'a [u8], command: &A::Command) -> Result<Self, CodecError> {
        let survey = Survey::of(command, Rules::Comparison { version: 0 })?;
        Ok(Self {
            name,
            fingerprint: Fingerprint(survey.total, survey.structure, survey.whole),
            retention_ms: A::KEY_RETENTION.as_millis().try_into().unwrap_or(u64::MAX),
            memory_bytes: A::KEY_MEMORY_BYTES,
        })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let Fingerprint(total, structure, whole) = self.fingerprint;
        let numbers = [total, structure, whole, self.retention_ms, self.memory_bytes];
        [&[self.name.len() as u8], self.name, numbers.map(u64::to_le_bytes).as_flattened()].concat()
    }

    /// Returns the key with which the bytes begin, and the rest.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (len, rest) = bytes.split_first()?;
        let (name, mut rest) = rest.split_at_checked((*len).into())?;
        let mut next = || rest.try_get_u64_le().ok();
        let fingerprint = Fingerprint(next()?, next()?, next()?);
        let retention_ms = next()?;
        let memory_bytes = next()?;
        is_valid_key(name).then_some((Self { name, fingerprint, retention_ms, memory_bytes }, rest))
    }
}

impl KeyRefusal {
    /// Returns the refusal, if this response is one.
    #[inline]
    pub fn in_response(response: &[u8]) -> Option<Self> {
        [Self::Reused, Self::Full].into_iter().find(|refusal| response == [*refusal as u8])
    }
}

impl Keys {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Returns the response to a command that must not be executed.
    pub(super) fn response(&mut self, key: CommandKey<'_>, clock_ms: u64) -> Option<&[u8]> {
        self.expire(clock_ms);
        match self.records.get(key.name) {
            Some(Record(_, first, response)) if first.matches(key.fingerprint) => Some(response),
            Some(_) => Some(&[KeyRefusal::Reused as u8]),
            None if self.size_bytes >= key.memory_bytes => Some(&[KeyRefusal::Full as u8]),
            None => None,
        }
    }

    /// Remembers the response to a command that had none.
    pub(super) fn insert(&mut self, key: CommandKey<'_>, clock_ms: u64, response: &[u8]) {
        let expiry = clock_ms.saturating_add(key.retention_ms);
        let record = Record(expiry, key.fingerprint, Bytes::copy_from_slice(response));
        self.add(Bytes::copy_from_slice(key.name), record);
    }

    pub(super) fn expire(&mut self, clock_ms: u64) {
        while self.by_expiry.first().is_some_and(|(expiry, _)| *expiry < clock_ms) {
            let (_, name) = self.by_expiry.pop_first().expect("it is not empty");
            let record = self.records.remove(&name).expect("each expiry has its record");
            self.size_bytes -= record.size_bytes(&name);
        }
    }

    fn add(&mut self, name: Bytes, record: Record) {
        self.size_bytes += record.size_bytes(&name);
        self.by_expiry.insert((record.0, name.clone()));
        self.records.insert(name, record);
    }
}

impl Record {
    fn size_bytes(&self, name: &[u8]) -> u64 {
        let Self(_, _, response) = self;
        (OVERHEAD_BYTES + name.len() + response.len()) as u64
    }
}

impl Serialize for Keys {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.records.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Keys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut keys = Self::default();
        for (name, record) in BTreeMap::deserialize(deserializer)? {
            keys.add(name, record);
        }
        Ok(keys)
    }
}
