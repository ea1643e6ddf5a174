//! The read path: a snapshot of the sorted runs and the base, read as one table through a k-way
//! merge.
//!
//! The *base* is the main B-tree, and a *sorted run* is a small table that buffers writes in front
//! of it. A key has the row of the newest run that contains it, and otherwise that of the base.
//!
//! An empty row is a *tombstone*, which hides the older rows of its key. Reads also leave two hints
//! for the writer: a range in which a scan has skipped many tombstones, which a merge then removes,
//! and whether a large row was looked up, which a checkpoint may be about to replace.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use kontiki_driver::protocol::{Blob, Direction, StoreView, StoredRows};
use parking_lot::Mutex;
use redb::{
    OwnedAccessGuard, OwnedRange, ReadOnlyTable, ReadTransaction, ReadableTable,
    ReadableTableMetadata, TableDefinition,
};

use super::filter::KeyHash;
use super::runs::SortedRun;
use super::{BASE, Raw, Result, SPACE_BYTES, checked, is_large, key_in};
use crate::database::file::Health;

/// The number of consecutive tombstones at which a scan asks for their removal.
const TOMBSTONES_MAX: usize = 16;
/// A key above all others, because no space has the highest number.
pub(super) const END: &[u8] = &[0xff; SPACE_BYTES];

type Table = ReadOnlyTable<Raw, Raw>;
/// A key and its row, in the pages of redb.
pub(super) type Stored = (OwnedAccessGuard<Raw>, OwnedAccessGuard<Raw>);

pub(super) struct View {
    /// The newest first.
    runs: Vec<(SortedRun, Table)>,
    pub(super) base: Table,
    hints: Arc<Hints>,
    health: Arc<Health>,
}

/// Hints from reads to the next write. All views of a file share them.
#[derive(Default)]
pub(super) struct Hints {
    /// The last key range in which a scan has skipped many tombstones.
    tombstones: Mutex<Option<Range<Vec<u8>>>>,
    has_large_row: AtomicBool,
}

/// A merging iterator over several tables, which yields the newest row of each key. Includes
/// tombstones.
pub(super) struct Merged(BinaryHeap<Cursor>);

/// A cursor on one table. In the heap, the greatest cursor has the next key, in the newest table
/// that has it.
struct Cursor {
    next: Stored,
    rest: OwnedRange<Raw, Raw>,
    age: usize,
    direction: Direction,
}

impl View {
    pub(super) fn open(
        transaction: &ReadTransaction,
        runs: Vec<SortedRun>,
        hints: Arc<Hints>,
        health: Arc<Health>,
    ) -> Result<Self> {
        let open = |run: SortedRun| {
            let table = transaction.open_table(TableDefinition::new(&run.id.table_name()))?;
            Ok((run, table))
        };
        let runs = runs.into_iter().map(open).collect::<Result<_>>()?;
        Ok(Self { runs, base: transaction.open_table(BASE)?, hints, health })
    }

    pub(super) fn successor(
        &self,
        transaction: &ReadTransaction,
        runs: Vec<SortedRun>,
    ) -> Result<Self> {
        Self::open(transaction, runs, Arc::clone(&self.hints), Arc::clone(&self.health))
    }

    /// Returns the runs, the newest first.
    pub(super) fn runs(&self) -> impl ExactSizeIterator<Item = &SortedRun> {
        self.runs.iter().map(|(run, _)| run)
    }

    pub(super) fn rows_in_runs(&self) -> Result<u64> {
        self.runs.iter().map(|(_, table)| Ok(table.len()?)).sum()
    }

    /// Wakes the background task, which checks whether a merge is due.
    pub(super) fn request_merge(&self) {
        if !self.runs.is_empty() {
            self.health.request_merge();
        }
    }

    pub(super) fn take_tombstones(&self) -> Option<Range<Vec<u8>>> {
        self.hints.tombstones.lock().take()
    }

    /// Returns whether a large row was looked up since the last call.
    pub(super) fn take_large_row(&self) -> bool {
        self.hints.has_large_row.swap(false, Relaxed)
    }

    /// Reads a range of the runs that `is_chosen` selects, in ascending order.
    pub(super) fn merged_runs(
        &self,
        keys: Range<&[u8]>,
        is_chosen: impl Fn(&SortedRun) -> bool,
    ) -> Result<Merged> {
        let runs = self.runs.iter().filter(|(run, _)| is_chosen(run) && run.overlaps(&keys));
        Merged::new(runs.map(|(_, table)| table), &keys, Direction::Ascending)
    }

    /// Returns a prefix of the range with about `bytes` of rows, and whether that prefix has all
    /// rows of the range.
    pub(super) fn first_keys(
        &self,
        keys: Range<&[u8]>,
        mut bytes: usize,
    ) -> Result<(Range<Vec<u8>>, bool)> {
        for next in self.merged(&keys, Direction::Ascending)? {
            let (key, row) = next?;
            if bytes == 0 {
                return Ok((keys.start.to_vec()..key.value().to_vec(), false));
            }
            bytes = bytes.saturating_sub(key.value().len() + row.value().len());
        }
        Ok((keys.start.to_vec()..keys.end.to_vec(), true))
    }

    fn merged(&self, keys: &Range<&[u8]>, direction: Direction) -> Result<Merged> {
        let runs = self.runs.iter().filter(|(run, _)| run.overlaps(keys));
        Merged::new(runs.map(|(_, table)| table).chain([&self.base]), keys, direction)
    }

    fn find(&self, key: &[u8]) -> Result<Option<Blob>> {
        let hash = KeyHash::of(key);
        let runs = self.runs.iter().filter(|(run, _)| run.may_have(key, hash));
        for table in runs.map(|(_, table)| table).chain([&self.base]) {
            if let Some(row) = table.get(key)? {
                if is_large((key, row.value())) {
                    self.hints.has_large_row.store(true, Relaxed);
                }
                return Ok(Some(row.value()).filter(|row| !row.is_empty()).map(Blob::from));
            }
        }
        Ok(None)
    }
}

impl StoreView for View {
    fn get(&self, space: u64, key: &[u8]) -> Result<Option<Blob>, String> {
        read(&self.health, || self.find(&key_in(space, key)))
    }

    fn range(
        &self,
        space: u64,
        keys: Range<&[u8]>,
        direction: Direction,
    ) -> Result<StoredRows, String> {
        let [start, end] = [keys.start, keys.end].map(|key| key_in(space, key));
        let mut rows = read(&self.health, || self.merged(&(&start[..]..&end[..]), direction))?;
        let hints = Arc::clone(&self.hints);
        let health = Arc::clone(&self.health);
        Ok(Box::new(std::iter::from_fn(move || {
            let report = |keys| {
                *hints.tombstones.lock() = Some(keys);
                health.request_merge();
            };
            read(&health, || rows.next_live(report)).transpose()
        })))
    }

    fn space_from(&self, first: u64) -> Result<Option<u64>, String> {
        read(&self.health, || {
            let mut rows = self.merged(&(&first.to_be_bytes()[..]..END), Direction::Ascending)?;
            let next = rows.next().transpose()?;
            Ok(next.and_then(|(key, _)| key.value().first_chunk().copied()).map(u64::from_be_bytes))
        })
    }
}

impl Merged {
    /// `tables` begins with the newest.
    fn new<'a>(
        tables: impl Iterator<Item = &'a Table>,
        keys: &Range<&[u8]>,
        direction: Direction,
    ) -> Result<Self> {
        let mut cursors = Vec::new();
        for (age, table) in tables.enumerate() {
            let mut rest = table.range_owned(keys.start..keys.end)?;
            if let Some(next) = step(&mut rest, direction)? {
                cursors.push(Cursor { next, rest, age, direction });
            }
        }
        Ok(Self(cursors.into()))
    }

    /// Returns the next row that is not a tombstone. Calls `report` with the key range if it has
    /// skipped many tombstones.
    fn next_live(&mut self, report: impl FnOnce(Range<Vec<u8>>)) -> Result<Option<(Blob, Blob)>> {
        let mut passed = 0;
        let mut ends = [None, None];
        let live = loop {
            match self.next().transpose()? {
                Some((key, row)) if row.value().is_empty() => {
                    ends[usize::from(passed > 0)] = Some(key);
                    passed += 1;
                }
                live => break live,
            }
        };
        if let (TOMBSTONES_MAX.., [Some(first), Some(last)]) = (passed, &ends) {
            let [first, last] = [first.value(), last.value()];
            report(first.min(last).to_vec()..after(first.max(last)));
        }
        Ok(live.map(|(key, row)| (key.value()[SPACE_BYTES..].into(), row.value().into())))
    }

    fn pop(&mut self) -> Result<Option<Stored>> {
        let Some(mut cursor) = self.0.peek_mut() else { return Ok(None) };
        let direction = cursor.direction;
        Ok(Some(match step(&mut cursor.rest, direction)? {
            Some(next) => std::mem::replace(&mut cursor.next, next),
            None => PeekMut::pop(cursor).next,
        }))
    }

    fn pop_newest(&mut self) -> Result<Option<Stored>> {
        let Some(newest) = self.pop()? else { return Ok(None) };
        while self.0.peek().is_some_and(|older| older.next.0.value() == newest.0.value()) {
            self.pop()?;
        }
        Ok(Some(newest))
    }
}

impl Iterator for Merged {
    type Item = Result<Stored>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pop_newest().transpose()
    }
}

impl Ord for Cursor {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_key = self.next.0.value().cmp(other.next.0.value());
        let by_key = match self.direction {
            Direction::Ascending => by_key.reverse(),
            Direction::Descending => by_key,
        };
        by_key.then(other.age.cmp(&self.age))
    }
}

impl PartialOrd for Cursor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cursor {}

/// Returns the least key that follows `key`.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn step(rows: &mut OwnedRange<Raw, Raw>, direction: Direction) -> Result<Option<Stored>> {
    let next = match direction {
        Direction::Ascending => rows.next(),
        Direction::Descending => rows.next_back(),
    };
    Ok(next.transpose()?)
}

fn read<T>(health: &Health, call: impl FnOnce() -> Result<T>) -> Result<T, String> {
    checked(call).map_err(|fault| health.fail(fault))
}
