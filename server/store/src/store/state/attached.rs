//! The keys of each lease, which are kept only in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;

use super::NEWEST;
use super::base::Base;
use crate::store::error::StoreError;
use crate::store::model::span::Span;

/// The keys attached to each lease. A key belongs to the lease that its newest version names.
#[derive(Default)]
pub(in crate::store) struct Attached(BTreeMap<i64, BTreeSet<Bytes>>);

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

    /// Detaches all keys of a lease, and returns them.
    pub fn take(&mut self, lease: i64) -> BTreeSet<Bytes> {
        self.0.remove(&lease).unwrap_or_default()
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
