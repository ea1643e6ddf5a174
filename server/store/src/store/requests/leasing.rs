//! Grants and revokes leases.
//!
//! The state machine has no clock. The leader decides when a lease expires and proposes its
//! revocation. A decision counts only if it was appended in the leader's own term, because a later
//! leader may have renewed the lease.

use std::sync::Arc;

use kontiki::{Index, Term};

use super::write::{Writer, header};
use crate::proto::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeResponse};
use crate::proto::kontiki::{LeaseCheckpoint, LeaseRevoke};
use crate::store::error::{Failure, KvError};
use crate::store::model::lease::{LEASE_TTL_MAX, Lease};
use crate::store::state::State;

/// Grants a lease. The proposer has already enforced the minimum time to live.
pub(in crate::store) fn grant(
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
pub(in crate::store) fn revoke(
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
    let keys = state.attached.take(request.id);
    Writer::new(state, entry_len).delete_keys(keys)?;
    Ok(LeaseRevokeResponse { header: header(state.mark.revision) })
}

/// Records the remaining time of the leases that still exist.
pub(in crate::store) fn checkpoint(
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
