//! Reads the files of a table, without any lock.

use std::ops::Bound::{self, Unbounded};
use std::ops::RangeBounds;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::merge::Merger;
use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{InternalValue, SeqNo, Table as File, UserKey};

use crate::store::error::{At, StoreError, fault};

/// The key and the value of a row.
pub(in crate::store) type Row = Result<(Bytes, Bytes), StoreError>;

type RunRow = lsm_tree::Result<InternalValue>;

type Bounds = (Bound<UserKey>, Bound<UserKey>);

/// The sorted runs of a table at one moment, newest first. Their files stay on disk until this is
/// dropped.
pub(super) struct Runs(pub Vec<Vec<File>>);

impl Runs {
    /// Returns the value of a row.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let hash = standard_bloom::Builder::get_hash(key);
        for run in &self.0 {
            let at = run.partition_point(|file| **file.metadata.key_range.max() < *key);
            if let Some(file) = run.get(at)
                && file.metadata.key_range.contains_key(key)
                && let Some(row) = file.get(key, SeqNo::MAX, hash).at(&file.path)?
            {
                return Ok((!row.is_tombstone()).then(|| row.value.into()));
            }
        }
        Ok(None)
    }

    /// Returns the rows in a range, ordered by key. The caller must stop at an error.
    pub fn range(
        self: &Arc<Self>,
        range: impl RangeBounds<Vec<u8>>,
    ) -> Box<dyn Iterator<Item = Row> + Send> {
        let owned = |bound: Bound<&Vec<u8>>| bound.map(|key| UserKey::from(&key[..]));
        let bounds = (owned(range.start_bound()), owned(range.end_bound()));
        let runs = (0..self.0.len()).map(|run| Arc::clone(self).rows_of(run, bounds.clone()));
        merge(runs.collect())
    }

    /// Returns all rows like [`range`](Self::range), but faster. The largest run is read in large
    /// pieces, and past the cache. The others are not, because each would take a file descriptor.
    pub fn scan(self: &Arc<Self>) -> Box<dyn Iterator<Item = Row> + Send> {
        let bytes = |run: &usize| self.0[*run].iter().map(|it| it.metadata.file_size).sum::<u64>();
        let largest = (0..self.0.len()).max_by_key(bytes);
        let rows = |run| -> Box<dyn Iterator<Item = RunRow> + Send> {
            match Some(run) == largest {
                true => Box::new(Arc::clone(self).scan_of(run)),
                false => Box::new(Arc::clone(self).rows_of(run, (Unbounded, Unbounded))),
            }
        };
        merge((0..self.0.len()).map(rows).collect())
    }

    /// Returns the rows of one run.
    fn rows_of(self: Arc<Self>, run: usize, bounds: Bounds) -> impl Iterator<Item = RunRow> + Send {
        let files = &self.0[run];
        let from: Bounds = (bounds.0.clone(), Unbounded);
        let until: Bounds = (Unbounded, bounds.1.clone());
        let first = files.partition_point(|file| !from.contains(file.metadata.key_range.max()));
        let end = files.partition_point(|file| until.contains(file.metadata.key_range.min()));
        (first..end).flat_map(move |at| {
            let file = &self.0[run][at];
            named(file, file.range(bounds.clone()))
        })
    }

    /// Returns all rows of one run, including deletions. Reads in large pieces, past the cache.
    pub fn scan_of(self: Arc<Self>, run: usize) -> impl Iterator<Item = RunRow> + Send {
        (0..self.0[run].len()).flat_map(move |at| {
            let file = &self.0[run][at];
            let (rows, error) =
                file.scan().map_or_else(|it| (None, Some(it)), |it| (Some(it), None));
            named(file, rows.into_iter().flatten().chain(error.map(Err)))
        })
    }
}

/// Makes errors name their file.
fn named<R: Iterator<Item = RunRow>>(
    file: &File,
    rows: R,
) -> impl Iterator<Item = RunRow> + use<R> {
    let path = Arc::clone(&file.path);
    rows.map(move |row| row.map_err(|error| fault::name(&path, error).into()))
}

/// Merges runs, and keeps the newest row of each key unless it was removed.
fn merge(
    runs: Vec<impl Iterator<Item = RunRow> + Send + 'static>,
) -> Box<dyn Iterator<Item = Row> + Send> {
    let mut last = None;
    Box::new(Merger::new(runs).filter_map(move |row| {
        let row = match row.at("".as_ref()) {
            Ok(row) => row,
            Err(named) => return Some(Err(named)),
        };
        // The newest row of each key comes first.
        if last.as_ref() == Some(&row.key.user_key) {
            return None;
        }
        last = Some(row.key.user_key.clone());
        (!row.is_tombstone()).then(|| Ok((row.key.user_key.into(), row.value.into())))
    }))
}
