//! Creates tables from a snapshot.
//!
//! The changes are collected in memory and flushed in batches, like other changes. The mark is
//! written with the last batch, after the whole snapshot has been verified.

use std::sync::Arc;

use kontiki::Index;

use super::super::base::{Base, LocalMark, Mark, encode_mark};
use super::super::delta::Delta;
use super::super::error::{SnapshotError, StoreError};
use super::super::flush::write_changes;
use super::super::tables::Tables;
use super::Incoming;
use crate::proto::kontiki::SweepMark;

/// The distance between the revisions of a snapshot and those of a new cluster restored from it.
///
/// The old cluster may have continued after the snapshot. Skipping revisions ensures that clients
/// never see a revision number that they know with different content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionBump {
    /// The number of revisions to skip after the last one in the snapshot.
    pub by: u64,
    /// Marks all revisions up to the new one as compacted. Watches from an old revision then fail,
    /// so that clients read the current state instead of missing events.
    pub mark_compacted: bool,
    /// The index up to which the new cluster's log is considered applied. The log begins after
    /// this index, so members that join later receive a snapshot.
    pub applied: Index,
}

impl RevisionBump {
    /// Keeps the revisions and the history. Use this only if the old cluster accepts no more writes.
    pub const NONE: Self = Self { by: 0, mark_compacted: false, applied: Index::ZERO };
}

impl Default for RevisionBump {
    fn default() -> Self {
        Self { by: 1_000_000_000, mark_compacted: true, applied: Index::ZERO }
    }
}

impl RevisionBump {
    /// Returns the metadata of the new cluster, which has no members and no alarms yet. Leases keep
    /// their remaining time, and users their passwords.
    pub(in crate::store) fn new_cluster(self, mark: &Mark) -> Result<Mark, SnapshotError> {
        let by = i64::try_from(self.by).ok();
        let revision = by.and_then(|by| mark.revision.checked_add(by));
        // Leave enough revisions for the new cluster.
        let revision = revision.filter(|revision| *revision <= i64::MAX / 2);
        let revision = revision.ok_or(SnapshotError::BumpTooFar { from: mark.revision })?;
        let compacted = if self.mark_compacted { revision } else { mark.compacted };
        let (leases, auth) = (Arc::clone(&mark.leases), Arc::new(mark.auth.without_token_secret()));
        Ok(Mark { applied: self.applied, revision, compacted, leases, auth, ..Mark::empty() })
    }
}

/// Fills empty tables from a snapshot and writes `mark`. Collects up to `flush_bytes` of changes in
/// memory at a time.
pub(in crate::store) fn load(
    incoming: &mut Incoming<'_>,
    tables: &Tables,
    mark: &Mark,
    flush_bytes: usize,
) -> Result<Base, StoreError> {
    let compacted = incoming.mark.compacted;
    let sweep = SweepMark { done: compacted, ..SweepMark::default() };
    let mut local = LocalMark { sweep, ..LocalMark::default() };
    let mut delta = Delta::default();
    while let Some(change) = incoming.next()? {
        local.kept_bytes += change.kept_bytes();
        delta.push(change);
        if delta.bytes() >= flush_bytes {
            tables.wait_for_merges()?;
            write_changes(tables, &std::mem::take(&mut delta), compacted, None)?;
        }
    }
    local.keys = incoming.status().keys;
    write_changes(tables, &delta, compacted, Some(encode_mark(mark, &local)))?;
    Base::read(tables.clone())
}
