//! Idempotency keys: the table of recent keys, from which a retry by any process gets the first
//! response. Another command with a known key is refused; hashes of the commands tell the two
//! apart.
//!
//! Invariants:
//! - A key is forgotten only when its time has passed. A full table refuses new keys instead.
//! - The member that proposes a command decides whether the table has space for its key, and the
//!   entry carries that [verdict](crate::app::entry::key::set_verdict) and the retention. Replicas
//!   measure different sizes during a rollout.
//! - A rejected command has had no effect, and leaves no key. Nor does a response that the app
//!   [exempts](crate::App::uses_key).

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

use crate::app::entry::key::{CommandKey, Fingerprint, KeyRefusal};

/// The memory that a key takes besides its name and its response.
const OVERHEAD_BYTES: usize = 128;

/// The keys that a group remembers. It is serialized as its records.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    records: BTreeMap<Name, Record>,
    by_expiry: BTreeMap<Expiry, Vec<Name>>,
    size_bytes: u64,
}

/// The name of a key. Its hash is compared first, so that a search reads only the nodes of the tree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    hash: u64,
    bytes: Arc<[u8]>,
}

/// The key of a command that must be executed.
pub(crate) struct NewKey {
    name: Name,
    fingerprint: Fingerprint,
    expiry: Expiry,
}

/// A key without a fingerprint is of an earlier format, and matches by its name alone.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record(Expiry, Option<Fingerprint>, Bytes);

/// The last millisecond in which a key is remembered.
type Expiry = u64;

impl Keys {
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Returns whether the keys that have not expired at this time are below a limit.
    pub(crate) fn has_room(&self, clock_ms: u64, bytes_max: u64) -> bool {
        let mut expired = self.by_expiry.range(..clock_ms).flat_map(|(_, names)| names);
        let mut size_bytes = self.size_bytes;
        while size_bytes >= bytes_max {
            let Some(name) = expired.next() else { return false };
            size_bytes -= self.records[name].size_bytes(name);
        }
        true
    }

    /// Breaks with the stored response or a refusal, unless the command must be executed. It is not executed
    /// whatever `keeps_order` returns, so replicas that disagree on that keep the same state.
    pub(crate) fn look_up(
        &mut self,
        key: CommandKey<'_>,
        clock_ms: u64,
        keeps_order: impl FnOnce() -> bool,
    ) -> ControlFlow<&[u8], NewKey> {
        self.expire(clock_ms);
        let name = Name::new(key.name);
        match self.records.get(&name) {
            Some(Record(_, Some(first), _)) if !key.fingerprint.repeats(*first, keeps_order) => {
                Break(&[KeyRefusal::Reused as u8])
            }
            Some(Record(.., response)) => Break(response),
            None if self.size_bytes >= key.memory_bytes => Break(&[KeyRefusal::Full as u8]),
            None => {
                let expiry = clock_ms.saturating_add(key.retention_ms);
                Continue(NewKey { name, fingerprint: key.fingerprint, expiry })
            }
        }
    }

    /// Stores the response to the command with this key.
    pub(crate) fn insert(&mut self, key: NewKey, response: &[u8]) {
        let record = Record(key.expiry, Some(key.fingerprint), Bytes::copy_from_slice(response));
        self.add(key.name, record);
    }

    /// Forgets the fingerprints of commands, which an earlier format has computed in another way.
    pub(crate) fn forget_fingerprints(&mut self) {
        for Record(_, fingerprint, _) in self.records.values_mut() {
            fingerprint.take_if(|fingerprint| !fingerprint.is_of_request());
        }
    }

    pub(crate) fn expire(&mut self, clock_ms: u64) {
        while let Some(first) = self.by_expiry.first_entry().filter(|first| *first.key() < clock_ms)
        {
            for name in first.remove() {
                let record = self.records.remove(&name).expect("each expiry has its record");
                self.size_bytes -= record.size_bytes(&name);
            }
        }
    }

    fn add(&mut self, name: Name, record: Record) {
        self.size_bytes += record.size_bytes(&name);
        self.by_expiry.entry(record.0).or_default().push(name.clone());
        self.records.insert(name, record);
    }
}

impl Name {
    fn new(bytes: &[u8]) -> Self {
        Self { hash: xxh3_64(bytes), bytes: bytes.into() }
    }
}

impl Record {
    fn size_bytes(&self, name: &Name) -> u64 {
        let Self(.., response) = self;
        (OVERHEAD_BYTES + name.bytes.len() + response.len()) as u64
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.bytes)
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
        for (name, record) in BTreeMap::<Bytes, _>::deserialize(deserializer)? {
            keys.add(Name::new(&name), record);
        }
        Ok(keys)
    }
}
