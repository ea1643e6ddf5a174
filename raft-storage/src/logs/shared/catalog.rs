//! The catalog of a shared log: the state of every group, without its entries. Each batch ends with
//! *rows*, each of which replaces the state of one group.
//!
//! ```text
//!   a row   0  group          u64
//!           8  last index     u64
//!          16  commit index   u64
//!          24  length         u32, then the encoding (slot.rs). Zero: the encoding has not changed.
//! ```
//!
//! # Repetition
//!
//! Rows are stored redundantly, because one bad page must not erase the vote of an idle group. The
//! rows of a batch also cover every batch whose rows reach into the 4 KiB page in which the
//! previous rows begin. The first rows after any page thus repeat all changes in that page. The
//! first rows after a block of 64 KiB or of 1 MiB do the same for that block, and the catalog files
//! do it for a whole segment.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::{GroupId, Index};

use crate::format::frame::NUMBER_MAX;
use crate::logs::shared::slot::{Replica, Slot, put_part, take_number, take_part};

/// The sizes of the page and of the larger blocks, in sectors.
const PAGE_SECTORS: u64 = 8;
const BLOCK_SECTORS: [u64; 2] = [2048, 128];

pub(crate) type Slots = BTreeMap<GroupId, Slot>;

/// The durable state of all groups, including the root.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) slots: Slots,
    /// The number of the last batch.
    pub(crate) batch: u64,
    /// The groups that changed since the catalog files were written, by their last batch.
    recent: BTreeSet<(u64, GroupId)>,
    /// The sector after each batch since then.
    ends: Vec<u64>,
    /// The sector in which the rows of the last batch begin.
    rows_sector: u64,
}

impl Catalog {
    pub(crate) fn replica(&self, group: GroupId) -> Option<Replica> {
        self.slots.get(&group)?.group().replica
    }

    /// Encodes the rows of the next batch, which makes `changes` and has its rows in `sector`.
    /// Returns the first batch that they cover.
    pub(super) fn put_rows(&self, changes: &Slots, sector: u64, rows: &mut Vec<u8>) -> u64 {
        let is_left = |block: &u64| self.rows_sector / block != sector / block;
        let block = BLOCK_SECTORS.into_iter().find(is_left).unwrap_or(PAGE_SECTORS);
        let start = self.rows_sector / block * block;
        let repeated = self.ends.len() - self.ends.partition_point(|end| *end <= start);
        let first = self.batch + 1 - repeated as u64;

        let recent = self.recent.range((first, GroupId::ROOT)..).map(|(_, group)| group);
        let unchanged = recent.filter(|group| !changes.contains_key(group));
        for (group, slot) in unchanged.map(|group| (group, &self.slots[group])).chain(changes) {
            put_row(*group, slot, first, rows);
        }
        first
    }

    /// Records that the next batch is durable. Its rows fill the sectors from `rows_sector` to `end`.
    pub(super) fn on_durable(&mut self, changes: Slots, rows_sector: u64, end: u64) {
        self.batch += 1;
        self.rows_sector = rows_sector;
        self.ends.push(end);
        for (group, mut slot) in changes {
            slot.touched = self.batch;
            if let Some(old) = self.slots.insert(group, slot) {
                self.recent.remove(&(old.touched, group));
            }
            self.recent.insert((self.batch, group));
        }
    }

    /// Encodes the rows of all groups for the catalog files, which replace all earlier rows.
    pub(super) fn put_all(&mut self, rows: &mut Vec<u8>) {
        self.recent.clear();
        self.ends.clear();
        for (group, slot) in &self.slots {
            put_row(*group, slot, 0, rows);
        }
    }

    /// Applies the rows that end `batch`. Returns `None` if they are malformed.
    pub(crate) fn apply(&mut self, batch: u64, mut rows: &[u8]) -> Option<()> {
        while !rows.is_empty() {
            let group = GroupId(take_number(&mut rows)?);
            let last = Index(take_number(&mut rows)?);
            let commit = Index(take_number(&mut rows)?);
            let encoded = take_part(&mut rows)?;
            if !encoded.is_empty() {
                self.slots.insert(group, Slot::decode(encoded)?);
            }
            let slot = self.slots.get_mut(&group)?;
            if last < slot.last.index || last.max(commit).0 > NUMBER_MAX {
                return None;
            }
            slot.last.index = last;
            slot.commit = commit;
        }
        self.batch = batch;
        Some(())
    }
}

/// Encodes a row for a reader that knows the state before batch `first`.
fn put_row(group: GroupId, slot: &Slot, first: u64, rows: &mut Vec<u8>) {
    rows.extend([group.0, slot.last.index.0, slot.commit.0].map(u64::to_le_bytes).as_flattened());
    put_part(if slot.changed >= first { &slot.encoded } else { &[] }, rows);
}
