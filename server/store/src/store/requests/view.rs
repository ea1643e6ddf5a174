//! The state after one log entry. Members compare hashes of it, to find one whose data differs.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kontiki::Index;

use crate::checksum::crc32c_append;
use crate::store::error::StoreError;
use crate::store::model::format::{INLINE_BYTES_MAX, Value, Version};
use crate::store::model::span::Span;
use crate::store::snapshot::Outgoing;
use crate::store::state::{NEWEST, State};

/// The state of the store after one log entry. It stays readable while further entries are applied.
///
/// Clones share the state. Until the last one is dropped, the data stays on disk, and the store
/// cannot be reopened.
#[derive(Clone)]
pub struct StateView(Arc<State>);

impl StateView {
    pub(in crate::store) fn new(state: &mut State) -> Self {
        // A view copies the list of active changes. Freezing them first leaves nothing to copy.
        if state.frozen.is_none() {
            state.freeze();
        }
        Self(Arc::new(state.view()))
    }

    /// Returns the index of the log entry.
    pub fn applied(&self) -> Index {
        self.0.mark.applied
    }

    /// Returns a checksum of everything that is replicated: all retained versions, the current
    /// keys, the leases and the other metadata. It is equal on all members of the same release.
    ///
    /// Reads the whole store once, in small pieces.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn hash(&self) -> Result<u32, StoreError> {
        // Members with equal states write identical snapshots.
        let mut hash = Outgoing::of_view(self.0.view()).into_checksum()?;
        // Snapshots do not contain the table of current keys, from which most reads are served.
        let everything = Span::Range { start: Bytes::new(), end: None };
        for row in self.0.select(everything, NEWEST).rows() {
            let (key, version) = row?;
            hash = append_version(hash, &key, &version);
        }
        Ok(hash)
    }
}

/// Adds a version to a checksum. Long values are not in this table, only their length.
fn append_version(hash: u32, key: &[u8], version: &Version) -> u32 {
    let Version { create, modified, version: number, lease, value } = version;
    let lengths = [key.len() as u64, version.value_len()];
    let numbers = [*create, modified.main, modified.sub.into(), *number, *lease]
        .map(i64::cast_unsigned)
        .into_iter()
        .chain(lengths);
    let hash = numbers.fold(hash, |hash, n| crc32c_append(hash, &n.to_be_bytes()));
    let hash = crc32c_append(hash, key);
    match value {
        Value::Loaded(value) | Value::InBlock(value) if value.len() <= INLINE_BYTES_MAX => {
            crc32c_append(hash, value)
        }
        Value::Loaded(_) | Value::InBlock(_) | Value::Unloaded(_) => hash,
    }
}

impl fmt::Debug for StateView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StateView").field(&self.applied()).finish()
    }
}

/// Two views of one log are equal if they are of the same entry.
impl PartialEq for StateView {
    fn eq(&self, other: &Self) -> bool {
        self.applied() == other.applied()
    }
}
