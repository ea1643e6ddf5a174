//! Finds the holders that keep no queue: locks with a time to live, and records of lease electors.
//!
//! Their keys can have any name, so the store notes a key when it gets a value of their form. The
//! notes are only in memory. Holders write their key with each renewal, so they are found again
//! soon after a restart.

use std::collections::BTreeSet;

use bytes::Bytes;
use kontiki_client::concurrency::elector::Record;

use super::{Holding, VALUE_BYTES_MAX};
use crate::store::auth::Access;
use crate::store::base::Base;
use crate::store::error::StoreError;
use crate::store::format::Version;
use crate::store::span::Span;
use crate::store::state::{NEWEST, Selection, State};

/// The maximum number of noted keys.
const CLAIMS_MAX: usize = 500;
/// The maximum size of a noted key.
const KEY_BYTES_MAX: usize = 1024;
const RECORD_START: &[u8] = br#"{"holderIdentity":"#;
/// The number of hexadecimal digits that identify the owner of a lock with a time to live.
const OWNER_DIGITS: usize = 32;
/// Follows the key of such a lock in the key that counts its acquisitions.
const COUNTER_SUFFIX: &[u8] = b".fence";

/// The keys whose newest value may name a holder.
#[derive(Default)]
pub(in crate::store) struct Claims(BTreeSet<Bytes>);

/// A noted key and its counter, readable without the lock.
pub(super) struct Claim {
    key: Selection,
    counter: Selection,
}

impl Claims {
    pub fn on_put(&mut self, key: &[u8], value: &[u8], lease: i64) {
        let is_owner = || value.len() == OWNER_DIGITS && value.iter().all(u8::is_ascii_hexdigit);
        if !(value.starts_with(RECORD_START) || lease != 0 && is_owner()) {
            self.on_delete(key);
        } else if !self.is_full() && key.len() <= KEY_BYTES_MAX {
            self.0.insert(Bytes::copy_from_slice(key));
        }
    }

    pub fn on_delete(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    /// Returns true if further keys are not noted.
    pub(super) fn is_full(&self) -> bool {
        self.0.len() == CLAIMS_MAX
    }
}

/// Selects the noted keys that the caller may read. A lock also needs its counter.
pub(super) fn select(state: &State, access: Access<'_>) -> Vec<Claim> {
    let select = |key: Bytes| {
        let is_readable = access.check_read(&key, &[]).is_ok();
        state.select(if is_readable { Span::Point(key) } else { Span::Empty }, NEWEST)
    };
    let claim = |key: &Bytes| Claim {
        key: select(key.clone()),
        counter: select([key, COUNTER_SUFFIX].concat().into()),
    };
    state.claims.0.iter().map(claim).collect()
}

impl Claim {
    /// Returns the key and its holder, if it has one.
    pub(super) fn read(self, base: &Base) -> Result<Option<(Bytes, Holding)>, StoreError> {
        let Some((key, version, value)) = read(base, self.key)? else { return Ok(None) };
        let holding = match serde_json::from_slice::<Record>(&value) {
            Ok(record) => (!record.holder_identity.is_empty()).then_some(Holding::Record(record)),
            Err(_) => {
                read(base, self.counter)?.filter(|(_, _, last_owner)| *last_owner == value).map(
                    |(_, count, _)| Holding::TtlLock { lease: version.lease, token: count.version },
                )
            }
        };
        Ok(holding.map(|holding| (key, holding)))
    }
}

/// Returns the selected key, unless it is missing or its value is too large.
fn read(base: &Base, key: Selection) -> Result<Option<(Bytes, Version, Bytes)>, StoreError> {
    let row = key.rows().next().transpose()?;
    let row = row.filter(|(_, version)| version.value_len() <= VALUE_BYTES_MAX);
    row.map(|(key, version)| base.value(&version).map(|value| (key, version, value))).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_a_limited_number_of_keys_and_forgets_those_that_change() {
        let mut claims = Claims::default();
        claims.on_put(&[7; KEY_BYTES_MAX + 1], RECORD_START, 0);
        claims.on_put(b"without a lease", &[b'a'; OWNER_DIGITS], 0);
        assert!(claims.0.is_empty());
        (0..CLAIMS_MAX + 1).for_each(|key| claims.on_put(&key.to_be_bytes(), RECORD_START, 0));
        assert_eq!(claims.0.len(), CLAIMS_MAX);
        claims.on_put(&0_usize.to_be_bytes(), b"other", 0);
        claims.on_delete(&1_usize.to_be_bytes());
        assert_eq!(claims.0.len(), CLAIMS_MAX - 2);
    }
}
