//! The keys of recent commands, by which a repetition from any process gets the first response.
//!
//! Invariants:
//! - A key is forgotten only when its time has passed. A full table refuses new keys instead.
//! - The member that proposes a command decides whether its key has room, and the entry carries that
//!   [verdict](set_verdict) and the retention. Replicas measure different sizes during a rollout.
//! - A rejected command has had no effect, and leaves no key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

use crate::app::App;
use crate::codec::CodecError;
use crate::values::digest::{Rules, Survey};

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
pub(crate) struct CommandKey<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) fingerprint: Fingerprint,
    retention_ms: u64,
    /// The size of the table at which a new key is refused. A verdict makes it zero or unlimited. Entries
    /// that 0.1.4 has proposed have the limit itself.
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
pub(crate) struct Keys {
    records: BTreeMap<Bytes, Record>,
    by_expiry: BTreeSet<(u64, Bytes)>,
    size_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record(Expiry, Fingerprint, Bytes, #[serde(skip)] OwnHash);

/// The hash of a command as this release decodes it. A snapshot has none, because another release may read it.
type OwnHash = Option<u64>;

/// The last millisecond in which a key is remembered.
type Expiry = u64;

/// The [hashes](crate::values::digest) of a command: the sum of its fields, its structure, and the whole.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Fingerprint(u64, u64, u64);

impl Fingerprint {
    pub(crate) fn of_command<A: App>(command: &A::Command) -> Result<Self, CodecError> {
        let survey = Survey::of(command, Rules::Comparison { version: 0 })?;
        Ok(Self(survey.total, survey.structure, survey.whole))
    }

    /// Returns the fingerprint of any command that was built from this request. Bytes have no structure.
    pub(crate) fn of_request(request: &[u8]) -> Self {
        Self(xxh3_64(request), 0, 0)
    }

    pub(crate) fn is_of_request(&self) -> bool {
        matches!(self, Self(_, 0, 0))
    }
}

/// Writes into an encoded key whether the table has room for it. A key that the table has needs no room.
pub(crate) fn set_verdict(key: &mut [u8], has_room: bool) {
    let Some((_, rest)) = CommandKey::decode(key) else { return };
    let end = key.len() - rest.len();
    key[end - size_of::<u64>()..end].fill(if has_room { u8::MAX } else { 0 });
}

/// Returns whether a key has from 1 to 128 bytes. An empty one is most likely a missing one.
pub fn is_valid_key(name: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}

impl<'a> CommandKey<'a> {
    /// `name` must be [valid](is_valid_key).
    pub(crate) fn of<A: App>(name: &'a [u8], fingerprint: Fingerprint) -> Self {
        let retention_ms = A::KEY_RETENTION.as_millis().try_into().unwrap_or(u64::MAX);
        Self { name, fingerprint, retention_ms, memory_bytes: A::KEY_MEMORY_BYTES }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let Fingerprint(total, structure, whole) = self.fingerprint;
        let numbers = [total, structure, whole, self.retention_ms, self.memory_bytes];
        [&[self.name.len() as u8], self.name, numbers.map(u64::to_le_bytes).as_flattened()].concat()
    }

    /// Returns the key with which the bytes begin, and the rest.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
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
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Returns whether the keys that have not expired at this time are below a limit.
    pub(crate) fn has_room(&self, clock_ms: u64, bytes_max: u64) -> bool {
        let mut expired = self.by_expiry.iter().take_while(|(expiry, _)| *expiry < clock_ms);
        let mut size_bytes = self.size_bytes;
        while size_bytes >= bytes_max {
            let Some((_, name)) = expired.next() else { return false };
            size_bytes -= self.records[name].size_bytes(name);
        }
        true
    }

    /// Returns the response to a command that must not be executed.
    pub(crate) fn response(
        &mut self,
        key: CommandKey<'_>,
        clock_ms: u64,
        hash: impl FnOnce() -> OwnHash,
    ) -> Option<&[u8]> {
        self.expire(clock_ms);
        match self.records.get(key.name) {
            Some(first @ Record(_, _, response, _)) if first.matches(key.fingerprint, hash) => {
                Some(response)
            }
            Some(_) => Some(&[KeyRefusal::Reused as u8]),
            None if self.size_bytes >= key.memory_bytes => Some(&[KeyRefusal::Full as u8]),
            None => None,
        }
    }

    /// Remembers the response to a command that had none.
    pub(crate) fn insert(
        &mut self,
        key: CommandKey<'_>,
        clock_ms: u64,
        hash: OwnHash,
        response: &[u8],
    ) {
        let expiry = clock_ms.saturating_add(key.retention_ms);
        let record = Record(expiry, key.fingerprint, Bytes::copy_from_slice(response), hash);
        self.add(Bytes::copy_from_slice(key.name), record);
    }

    pub(crate) fn expire(&mut self, clock_ms: u64) {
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
    /// Returns whether a command repeats the first one. Neither is executed, whatever a replica answers.
    fn matches(
        &self,
        Fingerprint(total, structure, whole): Fingerprint,
        hash: impl FnOnce() -> OwnHash,
    ) -> bool {
        let Self(_, first, _, first_hash) = *self;
        if first.1 == structure {
            return (first.0, first.2) == (total, whole);
        }
        // Either a release has added an empty field, or the commands differ in empty values.
        first.0 == total && (first_hash.is_none() || first_hash == hash())
    }

    fn size_bytes(&self, name: &[u8]) -> u64 {
        let Self(_, _, response, _) = self;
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
