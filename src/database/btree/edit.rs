//! A write transaction on the base and the sorted runs. Each row of a run stays covered by a piece
//! and its Bloom filter. A removed row may stay in the filter.
//!
//! The *base* is the main B-tree, and a *sorted run* is a small table that buffers writes in front
//! of it. A *piece* is a key range of a run with its own filter. A read prefers the runs, so a key
//! that is written to the base must be removed from all runs.

use std::ops::{Bound, Range};
use std::sync::Arc;

use redb::{
    Database, ReadableTable, ReadableTableMetadata, Table, TableDefinition, WriteTransaction,
};

use super::filter::KeyHash;
use super::runs::{PIECES, Piece, RunId, SortedRun};
use super::{BASE, Raw, Result, Row, key_in};

/// The number of consecutive new keys after which further keys are likely to fall into the same gap
/// of the base.
const NEW_KEYS_MIN: usize = 16;

pub(super) struct Edit {
    transaction: WriteTransaction,
    /// The newest first.
    runs: Vec<SortedRun>,
}

impl Edit {
    pub(super) fn begin(database: &Database, runs: Vec<SortedRun>) -> Result<Self> {
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true); // Otherwise a start after a crash reads the whole file.
        Ok(Self { transaction, runs })
    }

    /// Makes the changes durable, and returns the runs that still have rows.
    pub(super) fn commit(mut self) -> Result<Vec<SortedRun>> {
        for empty in self.runs.extract_if(.., |run| run.pieces.is_empty()) {
            self.transaction
                .delete_table(TableDefinition::<Raw, Raw>::new(&empty.id.table_name()))?;
        }
        self.transaction.commit()?;
        Ok(self.runs)
    }

    pub(super) fn base(&self) -> Result<Table<'_, Raw, Raw>> {
        Ok(self.transaction.open_table(BASE)?)
    }

    /// Writes sorted rows to the base. The caller must remove their keys from the runs.
    pub(super) fn write_to_base(&self, mut rows: &[Row<'_>]) -> Result<()> {
        let mut base = self.base()?;
        let mut new_keys = 0;
        while let Some(&(key, row)) = rows.split_off_first() {
            let old = if row.is_empty() { base.remove(key)? } else { base.insert(key, row)? };
            new_keys = if old.is_none() { new_keys + 1 } else { 0 };
            drop(old);
            if new_keys == NEW_KEYS_MIN {
                new_keys = 0;
                rows = &rows[fill_gap(&mut base, key, rows)?..];
            }
        }
        Ok(())
    }

    /// Appends sorted rows to a space of which no run has rows.
    pub(super) fn append_to_space(&self, space: u64, rows: &[Row<'_>]) -> Result<()> {
        let mut base = self.base()?;
        let mut end = base.lower_bound_mut(Bound::Included(&key_in(space + 1, &[])[..]))?;
        for (key, row) in rows {
            end.insert_before(&key_in(space, key)[..], row)?;
        }
        Ok(end.close()?)
    }

    /// Appends sorted rows to a run, which may be new.
    pub(super) fn append_to_run(&mut self, id: RunId, rows: &[Row<'_>]) -> Result<()> {
        let Some(piece) = Piece::of(rows) else { return Ok(()) };
        let mut table = open_run(&self.transaction, id)?;
        let mut end = table.upper_bound_mut(Bound::<&[u8]>::Unbounded)?;
        for (key, row) in rows {
            end.insert_before(key, row)?;
        }
        end.close()?;
        self.transaction.open_table(PIECES)?.insert(&id.key_of(&piece)[..], &piece.encode()[..])?;
        let at = self.runs.binary_search_by_key(&id, |run| run.id).unwrap_or_else(|at| {
            self.runs.insert(at, SortedRun { id, pieces: Vec::new() });
            at
        });
        self.runs[at].pieces.push(Arc::new(piece));
        Ok(())
    }

    pub(super) fn remove_keys_from_runs(&mut self, rows: &[Row<'_>]) -> Result<()> {
        if self.runs.is_empty() {
            return Ok(());
        }
        let hashes: Vec<_> = rows.iter().map(|(key, _)| KeyHash::of(key)).collect();
        for run in &mut self.runs {
            let keys = rows.iter().map(|(key, _)| *key).zip(&hashes);
            let keys: Vec<_> = keys.filter(|(key, hash)| run.may_have(key, **hash)).collect();
            if keys.is_empty() {
                continue;
            }
            let mut table = open_run(&self.transaction, run.id)?;
            for (key, _) in keys {
                table.remove(key)?;
            }
            remove_empty_pieces(&self.transaction, run, &table, |_| false)?;
        }
        Ok(())
    }

    /// Removes a range of keys from the runs that `is_chosen` selects.
    pub(super) fn remove_from_runs(
        &mut self,
        keys: &Range<Vec<u8>>,
        is_chosen: impl Fn(&SortedRun) -> bool,
    ) -> Result<()> {
        let keys = &keys.start[..]..&keys.end[..];
        for run in self.runs.iter_mut().filter(|run| is_chosen(run) && run.overlaps(&keys)) {
            let mut table = open_run(&self.transaction, run.id)?;
            table.retain_in(keys.clone(), |_, _| false)?;
            remove_empty_pieces(&self.transaction, run, &table, |piece| piece.overlaps(&keys))?;
        }
        Ok(())
    }

    pub(super) fn remove_everywhere(&mut self, keys: &Range<Vec<u8>>) -> Result<()> {
        self.base()?.retain_in(&keys.start[..]..&keys.end[..], |_, _| false)?;
        self.remove_from_runs(keys, |_| true)
    }
}

/// Bulk-inserts the leading `rows` that fit between `key` and the next key of the base, which needs
/// no tree searches. Returns their number.
fn fill_gap(base: &mut Table<'_, Raw, Raw>, key: &[u8], rows: &[Row<'_>]) -> Result<usize> {
    let mut gap = base.lower_bound_mut(Bound::Excluded(key))?;
    let end = gap.peek_next()?.map(|(end, _)| end.value().to_vec());
    let fits =
        |(key, row): &&Row<'_>| !row.is_empty() && end.as_deref().is_none_or(|end| *key < end);
    let count = rows.iter().take_while(fits).count();
    for (key, row) in &rows[..count] {
        gap.insert_before(key, row)?;
    }
    gap.close()?;
    Ok(count)
}

fn open_run(transaction: &WriteTransaction, id: RunId) -> Result<Table<'_, Raw, Raw>> {
    Ok(transaction.open_table(TableDefinition::new(&id.table_name()))?)
}

/// Removes all pieces of an empty run, and otherwise the affected ones that have no rows left.
fn remove_empty_pieces(
    transaction: &WriteTransaction,
    run: &mut SortedRun,
    table: &Table<'_, Raw, Raw>,
    is_affected: impl Fn(&Piece) -> bool,
) -> Result<()> {
    let is_empty = table.is_empty()?;
    for piece in std::mem::take(&mut run.pieces) {
        let keys = &piece.first[..]..=&piece.last[..];
        if is_empty || (is_affected(&piece) && table.range(keys)?.next().is_none()) {
            transaction.open_table(PIECES)?.remove(&run.id.key_of(&piece)[..])?;
        } else {
            run.pieces.push(piece);
        }
    }
    Ok(())
}
