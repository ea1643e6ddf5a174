//! The granted leases.

use std::collections::BTreeMap;

use kontiki::Index;

use crate::checksum::crc32c_append;
use crate::proto::kontiki::Lease as Wire;
use crate::store::error::StoreError;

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
    pub(in crate::store) fn encode(self, id: i64) -> Wire {
        let Self { ttl, remaining, granted_at } = self;
        Wire { id, ttl, remaining, granted_at: granted_at.0 }
    }

    pub(in crate::store) fn decode(lease: &Wire) -> Result<(i64, Self), StoreError> {
        let Wire { id, ttl, remaining, granted_at } = *lease;
        if id == 0 || !(1..=LEASE_TTL_MAX).contains(&ttl) || !(1..=ttl).contains(&remaining) {
            return Err(StoreError::Corrupt("invalid lease"));
        }
        Ok((id, Self { ttl, remaining, granted_at: Index(granted_at) }))
    }
}

/// Returns a checksum over all leases, ordered by id.
pub(in crate::store) fn hash(leases: &Leases) -> u32 {
    leases.iter().fold(0, |hash, (id, lease)| {
        let granted_at = lease.granted_at.0.cast_signed();
        let numbers = [*id, lease.ttl, lease.remaining, granted_at];
        numbers.iter().fold(hash, |hash, n| crc32c_append(hash, &n.to_be_bytes()))
    })
}
