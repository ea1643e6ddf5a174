//! Creates tables from a snapshot.
//!
//! The changes arrive in the order of `revisions`, so they are written to that table at once, in runs
//! that never need a merge. The rows of the other two tables are sorted in memory, in batches. The
//! mark is written with the last batch, after the whole snapshot has been verified.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use kontiki::Index;

use super::Incoming;
use crate::proto::kontiki::SweepMark;
use crate::store::disk::tables::Tables;
use crate::store::error::{SnapshotError, StoreError};
use crate::store::model::format::{
    Change, INDEX_PUT, MARK, encode_version, index_row, index_value, key_row,
};
use crate::store::model::mark::{LocalMark, Mark, encode_mark};
use crate::store::state::base::Base;

/// The size of a run, in flushes. Each run costs several syncs.
const FLUSHES_PER_RUN: usize = 2;

/// Estimated memory overhead of a row, in addition to its key and value.
const ROW_BYTES: usize = 128;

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

/// Loads the snapshot at `applied` into the generation after the `current` tables. The new tables are
/// deleted when they are dropped.
pub(in crate::store) fn load_beside(
    current: &Tables,
    applied: Index,
    snapshot: &mut dyn Read,
    flush_bytes: usize,
) -> Result<Base, StoreError> {
    let mut incoming = Incoming::open(snapshot)?;
    let mark = incoming.mark.clone();
    if mark.applied != applied {
        return Err(SnapshotError::IndexMismatch { expected: applied, found: mark.applied }.into());
    }
    load(&mut incoming, &current.next_generation()?, &mark, flush_bytes)
}

/// Fills empty tables from a snapshot and writes `mark`. Writes runs of twice `flush_bytes`.
pub(in crate::store) fn load(
    incoming: &mut Incoming<'_>,
    tables: &Tables,
    mark: &Mark,
    flush_bytes: usize,
) -> Result<Base, StoreError> {
    let run_bytes = flush_bytes.saturating_mul(FLUSHES_PER_RUN);
    let compacted = incoming.mark.compacted;
    let sweep = SweepMark { done: compacted, ..SweepMark::default() };
    let mut local = LocalMark { sweep, ..LocalMark::default() };
    let mut by_key = ByKey::default();
    let mut next = incoming.next();
    while matches!(next, Ok(Some(_))) {
        tables.wait_for_merges()?;
        let mut bytes = 0;
        tables.revisions.write_behind(std::iter::from_fn(|| {
            let has_room = bytes < run_bytes && by_key.bytes < run_bytes;
            let (change, row) = next.as_mut().ok()?.take_if(|_| has_room)?;
            next = incoming.next();
            bytes += row.len();
            local.kept_bytes += change.kept_bytes();
            by_key.push(&change, compacted);
            Some((change.at.row(), Some(row)))
        }))?;
        if by_key.bytes >= run_bytes {
            std::mem::take(&mut by_key).write(tables, None)?;
        }
    }
    next?;
    local.keys = incoming.status().keys;
    tables.wait_for_merges()?;
    by_key.write(tables, Some(encode_mark(mark, &local)))?;
    Base::read(tables.clone())
}

/// The rows of `keys` and `index` for some changes. They hold no long values.
#[derive(Default)]
struct ByKey {
    keys: BTreeMap<Vec<u8>, Newest>,
    index: BTreeMap<Vec<u8>, &'static [u8]>,
    /// The estimated memory usage.
    bytes: usize,
    /// The size of the rows in earlier runs that those of `keys` replace.
    replaced_bytes: u64,
}

struct Newest {
    /// The row, or `None` if the key is deleted.
    version: Option<Vec<u8>>,
    /// True if an earlier run may have a row for the key.
    was_there: bool,
}

impl ByKey {
    fn push(&mut self, change: &Change, compacted: i64) {
        let Change { key, at, previous, put, .. } = change;
        if change.keeps_previous(compacted) {
            self.index.insert(index_row(key, *previous), INDEX_PUT);
            self.bytes += ROW_BYTES + key.len();
        }
        if put.is_none() {
            self.index.insert(index_row(key, *at), index_value(change));
            self.bytes += ROW_BYTES + key.len();
        }
        let version = put.as_ref().map(|put| encode_version(*at, put));
        self.bytes += ROW_BYTES + key.len() + version.as_ref().map_or(0, Vec::len);
        let first = Newest { version: None, was_there: !previous.is_none() };
        let newest = self.keys.entry(key_row(key)).or_insert_with(|| {
            if change.keeps_previous(compacted) {
                self.replaced_bytes += change.previous_key_bytes();
            }
            first
        });
        newest.version = version;
    }

    /// Writes the rows. The mark, if given, is written atomically with the last table.
    fn write(self, tables: &Tables, mark: Option<Vec<u8>>) -> Result<(), StoreError> {
        tables.index.write(self.index.into_iter().map(|(row, kind)| (row, Some(kind))), 0)?;
        let keys = self.keys.into_iter().filter(|(_, it)| it.version.is_some() || it.was_there);
        let keys = keys.map(|(row, newest)| (row, newest.version));
        let mark = mark.map(|mark| (MARK.to_vec(), Some(mark)));
        tables.keys.write(keys.chain(mark), self.replaced_bytes)
    }
}
