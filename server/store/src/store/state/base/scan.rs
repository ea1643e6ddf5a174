//! Scans the tables for the versions of a range of keys at one revision.

use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::Base;
use crate::store::disk::runs;
use crate::store::disk::table::Rows;
use crate::store::error::StoreError;
use crate::store::model::format::{
    IndexEntry, Version, decode_index, decode_version, index_prefix, key_row,
};
use crate::store::model::span::Span;

type Row = Result<(Bytes, Version), StoreError>;

/// An iterator over versions, ordered by key.
pub(in crate::store) enum Scan {
    Nothing,
    /// At the newest revision. All versions are in `keys`.
    Current(Rows),
    /// At an older revision.
    Past(Box<Past>),
}

impl Scan {
    /// Scans the keys in `span` at revision `at`.
    pub fn new(base: &Arc<Base>, span: &Span, at: i64) -> Self {
        let (start, end) = match span {
            Span::Range { start, end } => (start, end.as_ref()),
            // Single keys are looked up, not scanned.
            Span::Empty | Span::Point(_) => return Self::Nothing,
        };
        let high = end.map_or(Bound::Excluded(vec![b'l']), |end| Bound::Excluded(key_row(end)));
        let keys = base.keys.range((Bound::Included(key_row(start)), high));
        if at >= base.mark.revision {
            return Self::Current(keys);
        }
        let low = Bound::Included(index_prefix(start));
        let high = end.map_or(Bound::Unbounded, |end| Bound::Excluded(index_prefix(end)));
        let index = base.index.range((low, high));
        let index = Older { rows: index, at, last: None }.peekable();
        let base = Arc::clone(base);
        Self::Past(Box::new(Past { base, at, keys: Newest(keys).peekable(), index }))
    }
}

impl Iterator for Scan {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        match self {
            Self::Nothing => None,
            Self::Current(rows) => rows.next().map(decode_row),
            Self::Past(past) => past.next(),
        }
    }
}

/// Merges `keys` and `index`: returns the row in `keys` if it is old enough, otherwise the version
/// that `index` refers to.
pub(in crate::store) struct Past {
    base: Arc<Base>,
    at: i64,
    keys: Peekable<Newest>,
    index: Peekable<Older>,
}

impl Iterator for Past {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        let Self { base, at, keys, index } = self;
        loop {
            let key = match (keys.peek(), index.peek()) {
                (None, None) => return None,
                (Some(Err(_)), _) => return keys.next(),
                (_, Some(Err(_))) => return index.next()?.err().map(Err),
                (Some(Ok((key, _))), None) => key.clone(),
                (None, Some(Ok(indexed))) => indexed.key.clone(),
                (Some(Ok((key, _))), Some(Ok(indexed))) => key.min(&indexed.key).clone(),
            };
            let newest = keys.next_if(|row| matches!(row, Ok((other, _)) if *other == key));
            let older = index.next_if(|row| matches!(row, Ok(row) if row.key == key));
            if let Some(Ok((key, version))) = newest
                && version.modified.main <= *at
            {
                return Some(Ok((key, version)));
            }
            let Some(Ok(older)) = older else { continue };
            match base.resolve(&older) {
                Err(error) => return Some(Err(error)),
                Ok(Some(version)) => return Some(Ok((key, version))),
                Ok(None) => {}
            }
        }
    }
}

/// The rows of `keys`.
pub(in crate::store) struct Newest(Rows);

impl Iterator for Newest {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        self.0.next().map(decode_row)
    }
}

/// The newest row of `index` at or before revision `at`, for each key.
pub(in crate::store) struct Older {
    rows: Rows,
    at: i64,
    last: Option<Bytes>,
}

impl Iterator for Older {
    type Item = Result<IndexEntry, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        for row in self.rows.by_ref() {
            let read = |(row, value): (Bytes, Bytes)| decode_index(&row, &value);
            let indexed = match row.and_then(read) {
                Ok(indexed) => indexed,
                Err(error) => return Some(Err(error)),
            };
            if indexed.at.main <= self.at && self.last.as_ref() != Some(&indexed.key) {
                self.last = Some(indexed.key.clone());
                return Some(Ok(indexed));
            }
        }
        None
    }
}

fn decode_row(row: runs::Row) -> Row {
    let (key, row) = row?;
    Ok((key.slice(1..), decode_version(row)?))
}
