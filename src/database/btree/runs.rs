//! The metadata of the sorted runs: their names, which define the tiers of compaction, and their
//! Bloom filters. A *sorted run* is a small table that buffers writes in front of the main B-tree.
//!
//! The checkpoints that write a run are numbered. A run covers 1, 6, 36 or 216 consecutive
//! checkpoints, and begins at a multiple of that number. Its name therefore gives its age, and the
//! run into which it will be merged.
//!
//! A run is written in *pieces*, each with a filter. The table `pieces` has a row for each:
//!
//! ```text
//!   key:   first checkpoint u64 │ number of checkpoints u64 │ first key      big-endian
//!   row:   length of the last key u32 │ last key │ words of the filter u64, little-endian
//! ```

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Buf;
use redb::{ReadTransaction, ReadableTable, TableDefinition, TableError};

use super::filter::{Filter, KeyHash};
use super::{Raw, Result, Row};

pub(super) const PIECES: TableDefinition<'_, Raw, Raw> = TableDefinition::new("pieces");
/// The number of runs that are merged into one.
pub(super) const FANOUT: u64 = 6;
/// The number of checkpoints in the largest run.
pub(super) const CHECKPOINTS_MAX: u64 = FANOUT.pow(3);

/// The range of checkpoints whose rows a run has. The newest run sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RunId {
    pub(super) first: u64,
    pub(super) checkpoints: u64,
}

#[derive(Clone)]
pub(super) struct SortedRun {
    pub(super) id: RunId,
    /// By ascending keys. Never empty between two transactions.
    pub(super) pieces: Vec<Arc<Piece>>,
}

/// Consecutive rows of a run, with their filter. Some of the rows may have been removed since.
pub(super) struct Piece {
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    filter: Filter,
}

impl RunId {
    /// Returns the number of the first checkpoint after this run.
    pub(super) fn end(self) -> u64 {
        self.first + self.checkpoints
    }

    /// Returns the run into which this one is merged.
    pub(super) fn parent(self) -> Option<Self> {
        let checkpoints = self.checkpoints * FANOUT;
        (checkpoints <= CHECKPOINTS_MAX)
            .then(|| Self { first: self.first - self.first % checkpoints, checkpoints })
    }

    pub(super) fn table_name(self) -> String {
        format!("run-{}-{}", self.first, self.checkpoints)
    }

    pub(super) fn key_of(self, piece: &Piece) -> Vec<u8> {
        [&self.first.to_be_bytes()[..], &self.checkpoints.to_be_bytes(), &piece.first].concat()
    }
}

/// During a merge, each key is either in the parent or in its children, so their order does not matter.
impl Ord for RunId {
    fn cmp(&self, other: &Self) -> Ordering {
        (Reverse(self.end()), self.checkpoints).cmp(&(Reverse(other.end()), other.checkpoints))
    }
}

impl PartialOrd for RunId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl SortedRun {
    pub(super) fn may_have(&self, key: &[u8], hash: KeyHash) -> bool {
        let at = self.pieces.partition_point(|piece| &piece.last[..] < key);
        self.pieces.get(at).is_some_and(|piece| piece.filter.may_have(hash))
    }

    pub(super) fn overlaps(&self, keys: &Range<&[u8]>) -> bool {
        let at = self.pieces.partition_point(|piece| &piece.last[..] < keys.start);
        self.pieces.get(at).is_some_and(|piece| piece.overlaps(keys))
    }
}

impl Piece {
    /// Returns the piece for these sorted rows, or `None` if there are none.
    pub(super) fn of(rows: &[Row<'_>]) -> Option<Self> {
        let filter = Filter::of(rows.iter().map(|(key, _)| *key));
        Some(Self { first: rows.first()?.0.to_vec(), last: rows.last()?.0.to_vec(), filter })
    }

    pub(super) fn overlaps(&self, keys: &Range<&[u8]>) -> bool {
        keys.start <= &self.last[..] && &self.first[..] < keys.end
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut row = [&(self.last.len() as u32).to_be_bytes()[..], &self.last].concat();
        self.filter.encode(&mut row);
        row
    }

    fn decode(mut key: &[u8], mut row: &[u8]) -> Option<(RunId, Self)> {
        let id = RunId { first: key.try_get_u64().ok()?, checkpoints: key.try_get_u64().ok()? };
        let last_bytes = row.try_get_u32().ok()? as usize;
        let (last, filter) = row.split_at_checked(last_bytes)?;
        Some((
            id,
            Self { first: key.to_vec(), last: last.to_vec(), filter: Filter::decode(filter)? },
        ))
    }
}

/// Returns the number of the next checkpoint. `runs` begins with the newest.
pub(super) fn next_checkpoint<'a>(mut runs: impl Iterator<Item = &'a SortedRun>) -> u64 {
    runs.next().map_or(0, |newest| newest.id.end())
}

/// Returns all runs, the newest first.
pub(super) fn load(transaction: &ReadTransaction) -> Result<Vec<SortedRun>> {
    let table = match transaction.open_table(PIECES) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        opened => opened?,
    };
    let mut runs = BTreeMap::<_, Vec<_>>::new();
    for record in table.iter()? {
        let (key, row) = record?;
        let malformed = || redb::Error::Corrupted("a piece of a run is malformed".into());
        let (id, piece) = Piece::decode(key.value(), row.value()).ok_or_else(malformed)?;
        runs.entry(id).or_default().push(Arc::new(piece));
    }
    Ok(runs.into_iter().map(|(id, pieces)| SortedRun { id, pieces }).collect())
}
