//! Replicated lease state: the granted leases, and the keys attached to them.
//!
//! The state machine has no clock. The leader decides when a lease expires and proposes its
//! revocation. A decision counts only if it was appended in the leader's own term, because a later
//! leader may have renewed the lease.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use kontiki::{Index, Term};

use super::base::Base;
use super::error::{Failure, KvError, StoreError};
use super::span::Span;
use super::state::{NEWEST, State};
use super::write::{Writer, header};
use crate::checksum::crc32c_append;
use crate::proto::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeResponse};
use crate::proto::kontiki::{Lease as Wire, LeaseCheckpoint, LeaseRevoke};

/// The maximum time to live in seconds, as in etcd.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// All leases by id.
pub type Leases = BTreeMap<i64, Lease>;

/// A lease. `1 <= remaining <= ttl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// The seconds that were left at the last checkpoint, or `ttl` if there was none.
    pub remaining: i64,
    /// The log entry that granted the lease. It distinguishes leases that reuse an id.
    pub granted_at: Index,
}

impl Lease {
    pub(super) fn encode(self, id: i64) -> Wire {
        let Self { ttl, remaining, granted_at } = self;
        Wire { id, ttl, remaining, granted_at: granted_at.0 }
    }

    pub(super) fn decode(lease: &Wire) -> Result<(i64, Self), StoreError> {
        let Wire { id, ttl, remaining, granted_at } = *lease;
        if id == 0 || !(1..=LEASE_TTL_MAX).contains(&ttl) || !(1..=ttl).contains(&remaining) {
            return Err(StoreError::Corrupt("invalid lease"));
        }
        Ok((id, Self { ttl, remaining, granted_at: Index(granted_at) }))
    }
}

/// The keys attached to each lease. A key belongs to the lease that its newest version names.
#[derive(Default)]
pub(super) struct Attached(BTreeMap<i64, BTreeSet<Bytes>>);

impl Attached {
    /// Reads the attached keys from the tables. Scans all keys if there are any leases.
    pub fn read(base: &Arc<Base>) -> Result<Self, StoreError> {
        let mut attached = Self::default();
        if base.mark.leases.is_empty() {
            return Ok(attached);
        }
        let everything = Span::Range { start: Bytes::new(), end: None };
        for row in base.scan(&everything, NEWEST) {
            let (key, version) = row?;
            attached.attach(&key, version.lease);
        }
        Ok(attached)
    }

    /// Attaches a copy of `key`, which may be a slice of a large block.
    pub fn attach(&mut self, key: &[u8], lease: i64) {
        if lease != 0 {
            self.0.entry(lease).or_default().insert(Bytes::copy_from_slice(key));
        }
    }

    pub fn detach(&mut self, key: &Bytes, lease: i64) {
        if let Some(keys) = self.0.get_mut(&lease) {
            keys.remove(key);
            if keys.is_empty() {
                self.0.remove(&lease);
            }
        }
    }

    /// Returns the first key of a lease that is not before `from`.
    pub fn first_from(&self, lease: i64, from: &[u8]) -> Option<&[u8]> {
        let mut keys = self.0.get(&lease)?.range::<[u8], _>((Included(from), Unbounded));
        keys.next().map(|key| &key[..])
    }

    /// Returns the keys attached to a lease, in order.
    pub fn keys(&self, lease: i64) -> impl Iterator<Item = &Bytes> {
        self.0.get(&lease).into_iter().flatten()
    }
}

/// Grants a lease. The proposer has already enforced the minimum time to live.
pub(super) fn grant(
    state: &mut State,
    request: &LeaseGrantRequest,
    at: Index,
) -> Result<LeaseGrantResponse, KvError> {
    if request.id == 0 {
        return Err(KvError::LeaseNotFound);
    }
    if request.ttl > LEASE_TTL_MAX {
        return Err(KvError::LeaseTtlTooLarge);
    }
    if state.mark.leases.contains_key(&request.id) {
        return Err(KvError::LeaseExists);
    }
    let ttl = request.ttl.max(1);
    let lease = Lease { ttl, remaining: ttl, granted_at: at };
    Arc::make_mut(&mut state.mark.leases).insert(request.id, lease);
    let header = header(state.mark.revision);
    Ok(LeaseGrantResponse { header, id: request.id, ttl, ..LeaseGrantResponse::default() })
}

/// Revokes a lease and deletes its keys in order, in one revision.
pub(super) fn revoke(
    state: &mut State,
    request: &LeaseRevoke,
    term: Term,
    entry_len: usize,
) -> Result<LeaseRevokeResponse, Failure> {
    let lease = state.mark.leases.get(&request.id).ok_or(KvError::LeaseNotFound)?;
    if let Some(expired) = request.expired {
        if expired.term != term.0 {
            return Err(KvError::Superseded.into());
        }
        if expired.granted_at != lease.granted_at.0 {
            return Err(KvError::LeaseNotFound.into());
        }
    }
    Arc::make_mut(&mut state.mark.leases).remove(&request.id);
    let keys = state.attached.0.remove(&request.id).unwrap_or_default();
    Writer::new(state, entry_len).delete_keys(keys)?;
    Ok(LeaseRevokeResponse { header: header(state.mark.revision) })
}

/// Records the remaining time of the leases that still exist.
pub(super) fn checkpoint(
    state: &mut State,
    request: &LeaseCheckpoint,
    term: Term,
) -> Result<Vec<i64>, KvError> {
    if request.term != term.0 {
        return Err(KvError::Superseded);
    }
    let leases = Arc::make_mut(&mut state.mark.leases);
    for update in &request.leases {
        if let Some(lease) = leases.get_mut(&update.id)
            && lease.granted_at.0 == update.granted_at
        {
            lease.remaining = update.remaining.clamp(1, lease.ttl);
        }
    }
    Ok(request.leases.iter().map(|update| update.id).collect())
}

/// Returns a checksum over all leases, ordered by id.
pub(super) fn hash(leases: &Leases) -> u32 {
    leases.iter().fold(0, |hash, (id, lease)| {
        let granted_at = lease.granted_at.0.cast_signed();
        let numbers = [*id, lease.ttl, lease.remaining, granted_at];
        numbers.iter().fold(hash, |hash, n| crc32c_append(hash, &n.to_be_bytes()))
    })
}
