//! Incremental compaction: chooses the next *slice* to merge. A slice moves the rows in a key range
//! out of some sorted runs, either into their parent run or into the base. The *base* is the main
//! B-tree, and a *sorted run* is a small table that buffers writes in front of it.
//!
//! The runs form tiers (tiered compaction). A checkpoint writes at most one run, and six
//! consecutive runs of a tier merge into one *parent* in the next, so a run covers 1, 6, 36 or 216
//! checkpoints. The next slice is the first of these that applies:
//! 1. The smallest parent whose checkpoints have all happened takes rows from its children, unless
//!    the runs have more than a third as many rows as the base.
//! 2. A range in which a scan has skipped many tombstones goes into the base, unless the merges are
//!    overdue.
//! 3. The *sweep* moves the next rows of all runs into the base, if the runs have more than a fifth
//!    as many rows as the base, or one of them is old.
//!
//! The sweep cycles through the key space, so the keys just ahead of it have accumulated twice the
//! average number of rows. The merges are *overdue* above that third, or at 32 runs. Checkpoints
//! then wait for them (a write stall).

use std::ops::Range;

use kontiki_driver::threshold::Threshold;
use redb::ReadableTableMetadata;

use super::Result;
use super::edit::Edit;
use super::runs::{self, CHECKPOINTS_MAX, FANOUT, RunId, SortedRun};
use super::view::{END, Merged, Stored, View, after};

/// The sweep advances while the runs have more than one row for this many in the base.
const SWEEP_RATIO: u64 = 5;
/// The ratio and the number of runs at which checkpoints stall until merges catch up.
const OVERDUE_RATIO: u64 = 3;
const RUNS_MAX: Threshold = Threshold { usual: 32, shrunk: 8 };
/// The age, in checkpoints, at which a run is swept even if it is small.
const AGE_MAX: u64 = FANOUT * CHECKPOINTS_MAX;
/// The limits on the size of a slice. Within them, it is a fixed fraction of the base.
const SLICE_BYTES_MAX: Threshold = Threshold { usual: 4 << 20, shrunk: 32 << 10 };
const SLICE_ROWS: (u64, u64) = (64, 16 << 10);
const SLICES_PER_BASE: u64 = 32;
/// The rows in a slice of a sweep of small runs, where each row rewrites a page of its own.
const SPARSE_SLICE_ROWS: Threshold<u64> = Threshold { usual: 1 << 10, shrunk: 64 };

#[derive(Default)]
pub(super) struct Merges {
    /// The key at which the sweep continues.
    swept: Vec<u8>,
}

/// The newest rows that some runs have in a range of keys.
pub(super) struct Slice {
    /// The run that receives the rows of its children. `None` for the base, which receives the rows
    /// of all runs.
    parent: Option<RunId>,
    keys: Range<Vec<u8>>,
    rows: Vec<Stored>,
}

/// Returns whether the runs have reached their limits.
pub(super) fn is_overdue(view: &View) -> Result<bool> {
    Ok(view.runs().len() >= RUNS_MAX.get() || exceeds(view, OVERDUE_RATIO)?)
}

impl Merges {
    pub(super) fn next_slice(&mut self, view: &View) -> Result<Option<Slice>> {
        if let Some(parent) = complete_parent(view)
            && !exceeds(view, OVERDUE_RATIO)?
        {
            return Slice::read(view, Some(parent), &[]..END);
        }
        if !is_overdue(view)?
            && let Some(keys) = view.take_tombstones()
            && let Some(slice) = Slice::read(view, None, &keys.start[..]..&keys.end[..])?
        {
            return Ok(Some(slice));
        }
        let age = |oldest: &SortedRun| runs::next_checkpoint(view.runs()) - oldest.id.first;
        if !exceeds(view, SWEEP_RATIO)? && view.runs().map(age).all(|age| age <= AGE_MAX) {
            return Ok(None);
        }
        let slice = match Slice::read(view, None, &self.swept[..]..END)? {
            None => Slice::read(view, None, &[]..END)?,
            slice => slice,
        };
        Ok(slice.inspect(|slice| self.swept.clone_from(&slice.keys.end)))
    }
}

impl Slice {
    /// Reads the first rows of a range, unless it has none.
    fn read(view: &View, parent: Option<RunId>, keys: Range<&[u8]>) -> Result<Option<Self>> {
        let merged = view.merged_runs(keys, |run| is_source(run, parent))?;
        let rows = first_rows(merged, rows_max(view, parent)?)?;
        let (Some((first, _)), Some((last, _))) = (rows.first(), rows.last()) else {
            return Ok(None);
        };
        let keys = first.value().to_vec()..after(last.value());
        Ok(Some(Self { parent, keys, rows }))
    }

    pub(super) fn apply(self, edit: &mut Edit) -> Result<()> {
        let rows: Vec<_> = self.rows.iter().map(|(key, row)| (key.value(), row.value())).collect();
        edit.remove_from_runs(&self.keys, |run| is_source(run, self.parent))?;
        match self.parent {
            Some(parent) => edit.append_to_run(parent, &rows),
            None => edit.write_to_base(&rows),
        }
    }
}

/// Returns the smallest run whose checkpoints have all happened, and whose children still have
/// rows. Those children get no further rows, so they can be merged.
fn complete_parent(view: &View) -> Option<RunId> {
    let parents = view.runs().filter_map(|run| run.id.parent());
    let complete = parents.filter(|parent| parent.end() <= runs::next_checkpoint(view.runs()));
    complete.min_by_key(|parent| (parent.checkpoints, parent.first))
}

fn is_source(run: &SortedRun, parent: Option<RunId>) -> bool {
    parent.is_none() || run.id.parent() == parent
}

fn exceeds(view: &View, ratio: u64) -> Result<bool> {
    Ok(view.rows_in_runs()? * ratio > view.base.len()?)
}

fn rows_max(view: &View, parent: Option<RunId>) -> Result<u64> {
    let is_sparse = parent.is_none() && !exceeds(view, 4 * SWEEP_RATIO)?;
    let limit = if is_sparse { SPARSE_SLICE_ROWS.get() } else { SLICE_ROWS.1 };
    Ok((view.base.len()? / SLICES_PER_BASE).clamp(SLICE_ROWS.0, limit))
}

fn first_rows(merged: Merged, rows_max: u64) -> Result<Vec<Stored>> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for next in merged.take(rows_max as usize) {
        let (key, row) = next?;
        bytes += key.value().len() + row.value().len();
        rows.push((key, row));
        if bytes >= SLICE_BYTES_MAX.get() {
            break;
        }
    }
    Ok(rows)
}
