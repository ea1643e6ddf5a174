//! Finds the holders of locks and elections with a bounded effort.
//!
//! The store has no list of them. Each client in the queue `NAME` has the key `NAME/LEASE`, which is
//! attached to that lease, and the oldest key holds it. So only the keys of leases are examined,
//! which are in memory. Holders without a queue are found by their [values](claims).

mod claims;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_client::concurrency::elector::Record;

use super::reader::StoreReader;
use crate::store::error::{Failure, KvError, StoreError};
use crate::store::model::auth::{Access, Caller};
use crate::store::model::span::Span;
use crate::store::state::base::Base;
use crate::store::state::{NEWEST, Selection, State};

/// The maximum number of leases and keys that a search examines while it delays writes.
const EXAMINED_MAX: usize = 5000;
/// The maximum number of examined keys of one lease, so that it cannot hide all others.
const EXAMINED_PER_LEASE_MAX: usize = 1000;
/// The maximum number of returned holders.
const HOLDERS_MAX: usize = 50;
/// The maximum number of keys that are read, beyond one for each queue.
const WAITERS_MAX: usize = 500;
/// The maximum size of a value that is read.
const VALUE_BYTES_MAX: u64 = 4096;

/// The start of the value that `kontiki lock` publishes. The name of the holder follows.
pub const LOCK_MARK: &str = "lock:";

/// The locks and elections that a caller may read.
pub struct Holders {
    /// The first ones with their names, ordered by name.
    pub list: Vec<(Bytes, Holding)>,
    /// The number found.
    pub total: usize,
    /// True if keys were skipped. Holders may then be missing, or a queue may have an older key.
    pub is_partial: bool,
}

/// The holder of a lock or an election.
pub enum Holding {
    Queue {
        lease: i64,
        /// The revision at which the holder entered the queue.
        token: i64,
        /// The value of the holder, which is empty for a mutex. `None` if it is too large.
        value: Option<Bytes>,
        /// The number of other clients.
        waiting: usize,
    },
    TtlLock {
        lease: i64,
        token: i64,
    },
    /// The record of a lease elector. It stays if its holder dies.
    Record(Record),
}

impl StoreReader {
    /// Returns the locks and elections of which the caller may read all keys.
    ///
    /// # Errors
    /// Fails if the caller is no user, or if the store failed.
    pub fn holders(&self, caller: &Caller) -> Result<Holders, Failure> {
        let state = self.0.checked()?;
        let access = state.mark.auth.access(caller).map_err(KvError::from)?;
        let (found, mut is_partial) = find(&state, access);
        is_partial |= state.claims.is_full();
        let claims = claims::select(&state, access);
        let mut total = found.len();
        let mut waiters_left = WAITERS_MAX;
        let mut selected = Vec::new();
        for (name, mut keys) in found.into_iter().take(HOLDERS_MAX) {
            let waiting = keys.len() - 1;
            is_partial |= waiting > waiters_left;
            keys.truncate(1 + waiters_left);
            waiters_left -= keys.len() - 1;
            let select = |key| state.select(Span::Point(key), NEWEST);
            selected.push((name, waiting, keys.into_iter().map(select).collect()));
        }
        let base = Arc::clone(&state.base);
        drop(state);
        let mut list = Vec::new();
        for (name, waiting, keys) in selected {
            list.extend(read(&base, waiting, keys)?.map(|holding| (name, holding)));
        }
        for claim in claims {
            let holder = claim.read(&base)?;
            total += usize::from(holder.is_some());
            list.extend(holder);
        }
        list.sort_by(|a, b| a.0.cmp(&b.0));
        list.truncate(HOLDERS_MAX);
        Ok(Holders { list, total, is_partial })
    }
}

/// Returns the keys of the readable queues by name, and whether keys were skipped.
fn find(state: &State, access: Access<'_>) -> (BTreeMap<Bytes, Vec<Bytes>>, bool) {
    let mut found: BTreeMap<Bytes, Vec<Bytes>> = BTreeMap::new();
    let mut is_partial = false;
    let mut examined = 0;
    for lease in state.mark.leases.keys() {
        if examined >= EXAMINED_MAX {
            return (found, true);
        }
        examined += 1;
        let suffix = format!("/{lease:x}");
        let mut keys = state.attached.keys(*lease);
        for key in keys.by_ref().take(EXAMINED_PER_LEASE_MAX) {
            examined += 1;
            let Some(name) = key.strip_suffix(suffix.as_bytes()) else { continue };
            // '0' follows '/'.
            if access.check_read(&key[..=name.len()], &[name, b"0"].concat()).is_ok() {
                found.entry(key.slice(..name.len())).or_default().push(key.clone());
            }
        }
        is_partial |= keys.next().is_some();
    }
    (found, is_partial)
}

/// Returns the queue with the oldest of `keys` as its holder.
fn read(base: &Base, waiting: usize, keys: Vec<Selection>) -> Result<Option<Holding>, StoreError> {
    let rows: Vec<_> = keys.into_iter().flat_map(Selection::rows).collect::<Result<_, _>>()?;
    let Some((_, holder)) = rows.iter().min_by_key(|(_, version)| version.create) else {
        return Ok(None);
    };
    let value = (holder.value_len() <= VALUE_BYTES_MAX).then(|| base.value(holder)).transpose()?;
    Ok(Some(Holding::Queue { lease: holder.lease, token: holder.create, value, waiting }))
}
