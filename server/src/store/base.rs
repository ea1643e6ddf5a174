//! A consistent view of the tables on disk, as of the last flush.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kontiki::Index;
use prost::Message;

use super::alarm::Alarms;
use super::auth::Auth;
use super::error::StoreError;
use super::format::{
    Change, IndexEntry, MARK, Revision, Value, Version, decode_index, decode_version, index_row,
    key_row,
};
use super::lease::{Lease, Leases};
use super::runs::Row;
use super::scan::Scan;
use super::span::Span;
use super::table::View;
use super::tables::Tables;
use crate::proto::kontiki::{SetMember, StoreMark, SweepMark};

/// The newest store format that this version reads.
const FORMAT: u32 = 3;
/// The first format with users and roles.
const FORMAT_WITH_AUTH: u32 = 3;
/// The first format with leases and alarms. Older versions would silently drop them.
const FORMAT_WITH_LEASES: u32 = 2;
/// The format of a store without leases, alarms, users and roles.
const FORMAT_PLAIN: u32 = 1;

/// The approximate size of a table block.
const BLOCK_BYTES: usize = 4096;

/// The replicated metadata of the store. `compacted < revision`, and all fields reflect the entries
/// up to `applied`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Mark {
    pub applied: Index,
    pub revision: i64,
    pub compacted: i64,
    pub members: Arc<BTreeMap<u64, SetMember>>,
    pub leases: Arc<Leases>,
    pub alarms: Alarms,
    pub auth: Arc<Auth>,
}

impl Mark {
    /// Returns the metadata of an empty store.
    pub fn empty() -> Self {
        Self {
            applied: Index::ZERO,
            revision: 1,
            compacted: -1,
            members: Arc::default(),
            leases: Arc::default(),
            alarms: Alarms::default(),
            auth: Arc::default(),
        }
    }

    /// Returns the oldest format that can represent this metadata.
    fn format(&self) -> u32 {
        if !self.auth.is_initial() {
            FORMAT_WITH_AUTH
        } else if !self.leases.is_empty() || !self.alarms.is_empty() {
            FORMAT_WITH_LEASES
        } else {
            FORMAT_PLAIN
        }
    }
}

/// Local metadata, used only by the thread that writes the tables.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LocalMark {
    pub sweep: SweepMark,
    pub kept_bytes: u64,
    /// The number of rows in `keys`.
    pub keys: u64,
}

/// Encodes the row [`MARK`].
pub(super) fn encode_mark(mark: &Mark, local: &LocalMark) -> Vec<u8> {
    StoreMark {
        format: mark.format(),
        applied: mark.applied.0,
        revision: mark.revision,
        compacted: mark.compacted,
        members: mark.members.values().cloned().collect(),
        sweep: Some(local.sweep),
        kept_bytes: local.kept_bytes,
        leases: mark.leases.iter().map(|(id, lease)| lease.encode(*id)).collect(),
        auth: mark.auth.encode(),
        alarms: mark.alarms.all(),
        keys: local.keys,
    }
    .encode_to_vec()
}

/// Decodes the row [`MARK`].
pub(super) fn decode_mark(row: &[u8]) -> Result<(Mark, LocalMark), StoreError> {
    let mark =
        StoreMark::decode(row).map_err(|_| StoreError::Corrupt("the mark cannot be decoded"))?;
    if mark.format > FORMAT {
        return Err(StoreError::NewerFormat { found: mark.format, known: FORMAT });
    }
    let (kept_bytes, keys) = (mark.kept_bytes, mark.keys);
    let local = LocalMark { sweep: mark.sweep.unwrap_or_default(), kept_bytes, keys };
    let leases = mark.leases.iter().map(Lease::decode).collect::<Result<_, _>>()?;
    let members = mark.members.into_iter().map(|member| (member.id, member));
    let mark = Mark {
        applied: Index(mark.applied),
        revision: mark.revision,
        compacted: mark.compacted,
        members: Arc::new(members.collect()),
        leases: Arc::new(leases),
        alarms: mark.alarms.into_iter().collect(),
        auth: Arc::new(Auth::decode(mark.auth)?),
    };
    Ok((mark, local))
}

/// A consistent view of the tables. `mark.revision` is the newest revision in `keys`. After a
/// crash, the other two tables can contain rows of later revisions, which are ignored.
pub(super) struct Base {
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
pub(super) fn detach(bytes: &Bytes) -> Bytes {
    if is_small(bytes) { Bytes::copy_from_slice(bytes) } else { bytes.clone() }
}

/// Returns true if a key or value may be a small part of its block.
pub(super) fn is_small(bytes: &[u8]) -> bool {
    bytes.len() < BLOCK_BYTES / 2
}
