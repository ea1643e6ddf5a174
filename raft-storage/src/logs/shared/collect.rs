//! Garbage collection of a shared log, as in a log-structured file system: copies the live entries
//! of the emptiest segments to the end of the log, and removes segments that have none. An entry is
//! *live* while it is in its replica's log. An idle or stopped group therefore pins no segment.
//!
//! The full segments are limited to twice the live bytes plus one segment. Copying starts well
//! before that, inside batches that are written anyway. Only if a batch leaves the log above the
//! limit, as after a large compaction, the copies get batches of their own.
//!
//! A *purge* empties all segments, whatever the limit, so that no dead entry stays on the disk.
//!
//! A segment is removed after the copies are synced. If it reappears after a power cut, its entries
//! are duplicates. While a repair is incomplete, the segments that are needed to undo it stay on
//! the disk.

use std::path::PathBuf;

use kontiki_core::{LogPosition, ReplicaId};

use crate::error::WalError;
use crate::files::segment::Segment;
use crate::files::store::Store;
use crate::logs::shared::index::{Space, Usage};
use crate::logs::shared::writer::SharedLog;

/// The bytes that even the smallest batch may copy.
const STEP_BYTES: u64 = 256 << 10;
/// The bytes of entries in a batch that consists only of copies.
pub(crate) const BATCH_BYTES: u64 = 4 << 20;

/// The files that stay while repairs are incomplete, so that a later start can undo them.
#[derive(Debug, Default)]
pub(crate) struct KeptForUndo {
    /// The newest segment that may have entries which a repair has removed from their log.
    pub(crate) last_segment: u64,
    /// The replicas that are being repaired, with their targets.
    pub(crate) targets: Vec<(ReplicaId, LogPosition)>,
    /// The files to remove afterwards.
    pub(crate) files: Vec<PathBuf>,
}

impl SharedLog {
    /// Removes a segment without live entries, now or after the repairs.
    pub(crate) fn remove_segment(&mut self, store: &Store, segment: &Segment) {
        if segment.number <= self.kept.last_segment {
            self.kept.files.push(segment.path.clone());
        } else {
            store.preallocator.remove([segment.path.clone()]);
        }
    }

    /// Removes the kept files if each replica has reached its target or is gone.
    fn remove_kept(&mut self, store: &Store) {
        while let Some((id, target)) = self.kept.targets.last() {
            let slot = &self.catalog.slots[&id.group];
            if slot.member == Some(id.member) && slot.last < *target {
                return;
            }
            self.kept.targets.pop();
        }
        if !self.kept.files.is_empty() {
            store.preallocator.remove(std::mem::take(&mut self.kept).files);
        }
    }

    /// Adds copies to a pending batch of `own_bytes`, if the log approaches its limit.
    pub(super) fn add_copies(&mut self, store: &Store, own_bytes: u64) -> Result<(), WalError> {
        let size = self.full_segment_bytes(store);
        // The newest segment counts once it is half used, so that the work is done when it is full.
        let spared = if store.end < store.segment.sectors / 2 { store.segment.bytes() } else { 0 };
        let limit = |live_bytes| live_bytes + live_bytes / 2 + size + spared;
        // Each copied byte frees at least half a byte, so this keeps pace with the writer.
        let budget = (2 * own_bytes).max(STEP_BYTES.min(size / 4));
        // A segment with a few huge entries may end in much free space, and so would its copy.
        let is_sparse = |it: &Usage| is_half_empty(it) || 3 * it.live_bytes < 2 * it.used_bytes;
        self.copy(budget, limit, is_sparse).map(drop)
    }

    /// Removes unused segments, and copies entries until the log is within its limit.
    pub(crate) fn collect(&mut self, store: &mut Store) -> Result<(), WalError> {
        // Segments that this call fills are not copied again, so that it always ends.
        let newest = store.segment.number;
        let is_sparse = |usage: &Usage| usage.segment.number <= newest && is_half_empty(usage);
        self.remove_kept(store);
        loop {
            let unused = self.files.index().space().take_unused();
            if !unused.is_empty() {
                tracing::info!(segments = unused.len(), "forgot old entries");
                unused.iter().for_each(|segment| self.remove_segment(store, segment));
            }
            let spared = self.full_segment_bytes(store) + store.segment.bytes();
            if !self.copy(BATCH_BYTES, |live_bytes| 2 * live_bytes + spared, is_sparse)? {
                return Ok(());
            }
            self.write_pending(store)?;
        }
    }

    /// Takes one step of a purge, which begins with a new segment. Returns whether it is complete.
    pub(crate) fn purge(&mut self, store: &mut Store) -> Result<bool, WalError> {
        if self.purging_before.is_none() && store.end > store.segment.start {
            store.check_presence()?; // A new segment would hide the removal of the others.
            self.add_segment(store, 1)?;
        }
        let first = *self.purging_before.get_or_insert(store.segment.number);
        let has_copied = self.copy(BATCH_BYTES, |_| 0, |usage| usage.segment.number < first)?;
        if has_copied {
            self.write_pending(store)?;
        } else {
            self.purging_before = None;
        }
        self.collect(store).map(|()| !has_copied)
    }

    /// Adds about `budget` bytes of live entries of the `selected` segments to the pending batch, but
    /// no more than it takes to shrink the log to `limit(live bytes)`. Returns true if it added any.
    pub(crate) fn copy(
        &mut self,
        mut budget: u64,
        limit: impl Fn(u64) -> u64,
        selected: impl Fn(&Usage) -> bool,
    ) -> Result<bool, WalError> {
        let mut index = self.files.index();
        let Space { bytes, live_bytes, .. } = *index.space();
        let mut excess = bytes.saturating_sub(limit(live_bytes));
        if excess == 0 {
            return Ok(false);
        }
        let candidates = index.space().full().filter(|(_, it)| it.has_more() && selected(it));
        let mut victims: Vec<_> =
            candidates.map(|(origin, it)| (it.live_bytes, it.segment.bytes(), origin)).collect();
        victims.sort_by_key(|(live_bytes, bytes, _)| live_bytes * 1024 / bytes.max(&1));
        let mut reads = Vec::new();
        for (live_bytes, bytes, origin) in victims {
            if budget == 0 || excess == 0 {
                break;
            }
            reads.push(index.take_live(origin, &mut budget));
            excess = excess.saturating_sub(bytes - live_bytes);
        }
        drop(index);
        for read in &reads {
            read.read(|replica, entry| self.pending.entry(replica, &entry))?;
        }
        Ok(reads.iter().any(|read| !read.entries.is_empty()))
    }
}

fn is_half_empty(usage: &Usage) -> bool {
    2 * usage.live_bytes < usage.segment.bytes()
}
