//! Finds the holders that keep no queue: locks with a time to live, and records of lease electors.

use bytes::Bytes;
use kontiki_client::concurrency::elector::Record;
use kontiki_client::concurrency::ttl_lock::OWNER_PREFIX;

use super::{Holding, VALUE_BYTES_MAX};
use crate::store::error::StoreError;
use crate::store::model::auth::Access;
use crate::store::model::format::Version;
use crate::store::model::span::Span;
use crate::store::state::base::Base;
use crate::store::state::{NEWEST, Selection, State};

/// A noted key, readable without the lock.
pub(super) struct Claim(Selection);

/// Selects the noted keys that the caller may read.
pub(super) fn select(state: &State, access: Access<'_>) -> Vec<Claim> {
    let readable = state.claims.keys().filter(|key| access.check_read(key, &[]).is_ok());
    readable.map(|key| Claim(state.select(Span::Point(key.clone()), NEWEST))).collect()
}

impl Claim {
    /// Returns the key and its holder, if it has one.
    pub(super) fn read(self, base: &Base) -> Result<Option<(Bytes, Holding)>, StoreError> {
        let Some((key, version, value)) = read(base, self.0)? else { return Ok(None) };
        let holding = match serde_json::from_slice::<Record>(&value) {
            Ok(record) => (!record.holder_identity.is_empty()).then_some(Holding::Record(record)),
            Err(_) => value
                .starts_with(OWNER_PREFIX.as_bytes())
                .then_some(Holding::TtlLock { lease: version.lease, token: version.create }),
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
