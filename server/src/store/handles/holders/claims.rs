//! Finds the holders that keep no queue: locks with a time to live, and records of lease electors.

use bytes::Bytes;
use kontiki_client::concurrency::elector::Record;

use super::{Holding, VALUE_BYTES_MAX};
use crate::store::error::StoreError;
use crate::store::model::auth::Access;
use crate::store::model::format::Version;
use crate::store::model::span::Span;
use crate::store::state::base::Base;
use crate::store::state::{NEWEST, Selection, State};

/// Follows the key of a lock with a time to live in the key that counts its acquisitions.
const COUNTER_SUFFIX: &[u8] = b".fence";

/// A noted key and its counter, readable without the lock.
pub(super) struct Claim {
    key: Selection,
    counter: Selection,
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
    state.claims.keys().map(claim).collect()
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
