//! A consistent view of the tables on disk, as of the last flush.

mod scan;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use crate::store::disk::runs::Row;
use crate::store::disk::table::View;
use crate::store::disk::tables::Tables;
use crate::store::error::StoreError;
use crate::store::model::format::{
    Change, IndexEntry, MARK, Revision, Value, Version, decode_index, decode_version, index_row,
    key_row,
};
use crate::store::model::mark::{LocalMark, Mark, decode_mark};
use crate::store::model::span::Span;
pub(super) use scan::Scan;

/// The approximate size of a table block.
const BLOCK_BYTES: usize = 4096;

/// A consistent view of the tables. `mark.revision` is the newest revision in `keys`. After a
/// crash, the other two tables can contain rows of later revisions, which are ignored.
pub(in crate::store) struct Base {
    pub keys: View,
    pub revisions: View,
    pub index: View,
    pub tables: Tables,
    pub taken_at: Instant,
    pub mark: Mark,
    pub local: LocalMark,
    /// Disk usage when the view was taken. Background merges reduce it later.
    pub disk_bytes: u64,
}

impl Base {
    /// Takes a view of the current tables. No other thread may write them in the meantime.
    pub fn read(tables: Tables) -> Result<Self, StoreError> {
        let taken_at = Instant::now();
        let [keys, revisions, index] =
            [&tables.keys, &tables.revisions, &tables.index].map(|table| table.view());
        let row = keys.get(MARK)?.ok_or(StoreError::Corrupt("the mark is missing"))?;
        let (mark, local) = decode_mark(&row)?;
        let disk_bytes = tables.disk_bytes();
        Ok(Self { keys, revisions, index, tables, taken_at, mark, local, disk_bytes })
    }

    /// Takes a view of the same rows in the current files, so that merged ones can be deleted.
    pub fn renewed(&self) -> Self {
        let taken_at = Instant::now();
        let tables = self.tables.clone();
        let [keys, revisions, index] =
            [&tables.keys, &tables.revisions, &tables.index].map(|table| table.view());
        let (mark, local) = (self.mark.clone(), self.local.clone());
        let disk_bytes = tables.disk_bytes();
        Self { keys, revisions, index, tables, taken_at, mark, local, disk_bytes }
    }

    /// Counts the keys if the mark has none, as in stores of the first release.
    pub fn with_key_count(mut self) -> Result<Self, StoreError> {
        if self.local.keys == 0 {
            for row in self.keys.range(..) {
                self.local.keys += u64::from(row?.0 != MARK);
            }
        }
        Ok(self)
    }

    /// Returns the version of `key` at revision `at`.
    pub fn find(&self, key: &[u8], at: i64) -> Result<Option<Version>, StoreError> {
        if let Some(row) = self.keys.get(&key_row(key))? {
            let version = decode_version(row)?;
            if version.modified.main <= at {
                return Ok(Some(version));
            }
        }
        if at >= self.mark.revision {
            return Ok(None);
        }
        let end = index_row(key, Revision::NONE);
        let start = index_row(key, Revision { main: at, sub: u32::MAX });
        match self.index.range(start..end).next() {
            None => Ok(None),
            Some(row) => {
                let (row, value) = row?;
                self.resolve(&decode_index(&row, &value)?)
            }
        }
    }

    /// Returns the versions of the keys in `span` at revision `at`, ordered by key.
    pub fn scan(self: &Arc<Self>, span: &Span, at: i64) -> Scan {
        Scan::new(self, span, at)
    }

    /// Returns the value of a version, without keeping a much larger block in memory.
    pub fn value(&self, version: &Version) -> Result<Bytes, StoreError> {
        match &version.value {
            Value::Loaded(value) => Ok(value.clone()),
            Value::InBlock(value) => Ok(detach(value)),
            Value::Unloaded(_) => {
                let change = self.change(version.modified)?;
                let put = change.and_then(|change| change.put);
                Ok(detach(&put.ok_or(StoreError::Corrupt("a value is missing"))?.value))
            }
        }
    }

    /// Returns the change at exactly this revision, unless it was swept.
    pub fn change(&self, at: Revision) -> Result<Option<Change>, StoreError> {
        let row = self.revisions.get(&at.row())?;
        row.map(|row| Change::decode(at, row)).transpose()
    }

    /// Returns the changes from `from` on that were not swept, ordered by revision.
    pub fn changes(
        &self,
        from: Revision,
    ) -> impl Iterator<Item = Result<Change, StoreError>> + Send + use<> {
        let end = Revision { main: self.mark.revision, sub: u32::MAX };
        let rows = self.revisions.range(from.row().to_vec()..=end.row().to_vec());
        rows.map(decode_change)
    }

    /// Returns all changes that were not swept. This is faster than [`changes`](Self::changes) if most
    /// of them are used.
    pub fn all_changes(&self) -> impl Iterator<Item = Result<Change, StoreError>> + Send + use<> {
        let newest = self.mark.revision;
        let changes = self.revisions.scan().map(decode_change);
        changes.take_while(move |change| !matches!(change, Ok(change) if change.at.main > newest))
    }

    /// Returns the version that a row of `index` refers to, or `None` for a deletion.
    pub fn resolve(&self, indexed: &IndexEntry) -> Result<Option<Version>, StoreError> {
        if !indexed.is_put {
            return Ok(None);
        }
        let missing = StoreError::Corrupt("the index refers to a missing version");
        Ok(self.change(indexed.at)?.ok_or(missing)?.version())
    }
}

fn decode_change(row: Row) -> Result<Change, StoreError> {
    let (key, row) = row?;
    Change::decode(Revision::from_row(&key)?, row)
}

/// Copies a small key or value, so that it does not keep its whole block in memory.
pub(in crate::store) fn detach(bytes: &Bytes) -> Bytes {
    if is_small(bytes) { Bytes::copy_from_slice(bytes) } else { bytes.clone() }
}

/// Returns true if a key or value may be a small part of its block.
pub(in crate::store) fn is_small(bytes: &[u8]) -> bool {
    bytes.len() < BLOCK_BYTES / 2
}
