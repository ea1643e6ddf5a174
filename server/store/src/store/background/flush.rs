//! Writes changes from memory to the tables.
//!
//! Each table is written as one sorted run, which is synced before it becomes visible. `keys` is
//! written last, atomically with the mark. After a crash before that step, the other two tables
//! contain rows with revisions after the mark. Readers ignore these rows, and applying the log
//! again overwrites them with identical ones.

use std::sync::Arc;

use lsm_tree::{UserKey, UserValue};

use crate::store::disk::table::Table;
use crate::store::disk::tables::Tables;
use crate::store::error::StoreError;
use crate::store::model::format::{
    Change, INDEX_PUT, MARK, Revision, encode_version, index_row, index_value, key_row,
};
use crate::store::model::mark::encode_mark;
use crate::store::state::Frozen;
use crate::store::state::base::Base;
use crate::store::state::delta::Delta;

/// Writes `frozen` to the tables of `base`, and returns the new view of the tables.
pub(in crate::store) fn flush(base: &Base, frozen: &Frozen) -> Result<Base, StoreError> {
    let mut local = base.local.clone();
    let kept_bytes = frozen.delta.since(Revision::NONE).iter().map(Change::kept_bytes);
    local.kept_bytes += kept_bytes.sum::<u64>();
    local.keys = local.keys.saturating_add_signed(frozen.delta.keys());
    let mark = encode_mark(&frozen.mark, &local);
    write_revisions(&base.tables, &frozen.delta)?;
    write_index(&base.tables, &frozen.delta, frozen.mark.compacted)?;
    write_keys(&base.tables, &frozen.delta, mark)?;
    Base::read(base.tables.clone())
}

/// Writes the rows of `revisions`.
pub(in crate::store) fn write_revisions(tables: &Tables, delta: &Delta) -> Result<(), StoreError> {
    let changes = delta.since(Revision::NONE).iter();
    tables.revisions.write(changes.map(|change| (change.at.row(), Some(change.encode()))), 0)
}

/// Writes the rows of `index`: one for each deletion, and one for each version that is no longer
/// the newest of its key.
pub(in crate::store) fn write_index(
    tables: &Tables,
    delta: &Delta,
    compacted: i64,
) -> Result<(), StoreError> {
    let rows = delta.histories().flat_map(|history| {
        // The version before the first of these changes is already in the tables, unless it was
        // compacted.
        let oldest = history.clone().last().filter(|oldest| oldest.keeps_previous(compacted));
        let before = oldest.map(|it| (index_row(&it.key, it.previous), Some(INDEX_PUT)));
        let indexed = history.enumerate().filter(|(age, change)| *age > 0 || change.put.is_none());
        indexed.map(|(_, it)| (index_row(&it.key, it.at), Some(index_value(it)))).chain(before)
    });
    tables.index.write(rows, 0)
}

/// Writes the newest version of each key, removes deleted keys, and writes the mark atomically with
/// them.
fn write_keys(tables: &Tables, delta: &Delta, mark: Vec<u8>) -> Result<(), StoreError> {
    let rows = delta.histories().filter_map(|history| {
        let newest = history.clone().next()?;
        let version = newest.put.as_ref().map(|put| encode_version(newest.at, put));
        let was_there = || history.last().is_some_and(|oldest| !oldest.previous.is_none());
        (version.is_some() || was_there()).then(|| (key_row(&newest.key), version))
    });
    let replaced = delta.histories().filter_map(Iterator::last).map(Change::previous_key_bytes);
    let replaced_bytes = replaced.sum::<u64>() + mark.len() as u64;
    tables.keys.write(rows.chain([(MARK.to_vec(), Some(mark))]), replaced_bytes)
}

/// Removes rows of about `bytes` from a table. `rows` must be sorted and unique.
pub fn remove<R: Into<UserKey>>(
    table: &Arc<Table>,
    rows: impl IntoIterator<Item = R>,
    bytes: u64,
) -> Result<(), StoreError> {
    table.write(rows.into_iter().map(|row| (row, None::<UserValue>)), bytes)
}
