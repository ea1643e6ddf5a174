//! The ranges of keys in which scans have found only tombstones. Later scans jump over them, so a
//! loop that removes the first row of a table does not pass all earlier removals each time.
//!
//! Invariant: no range contains a row. The ranges are only a cache, so they change no result, and
//! may differ between replicas. Each stems from tombstones or writes since the last checkpoint,
//! which clears them, so the limit on those bounds their number.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use super::KEY_BYTES_MAX;
use super::database::Direction;

/// The size of a bound beyond which its range is not kept. Only the caller's own bound can exceed it.
const BOUND_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;

/// The end of each range by its start. The ranges are not empty, and do not touch.
#[derive(Default)]
pub(super) struct Vacant(BTreeMap<Vec<u8>, Vec<u8>>);

impl Vacant {
    /// Adds a range without rows.
    pub(super) fn add(&mut self, Range { mut start, mut end }: Range<Vec<u8>>) {
        if start.len().max(end.len()) > BOUND_BYTES_MAX {
            return;
        }
        while let Some((first, _)) =
            self.last_from(Bound::Included(&end)).filter(|(_, last)| **last >= start)
        {
            let (first, last) = self.0.remove_entry(&first.clone()).expect("it was just found");
            start = start.min(first);
            end = end.max(last);
        }
        self.0.insert(start, end);
    }

    /// Takes the key of a new row out of its range.
    pub(super) fn on_written(&mut self, key: &[u8]) {
        let Some((start, _)) =
            self.last_from(Bound::Included(key)).filter(|(_, end)| key < &end[..])
        else {
            return;
        };
        let (start, end) = self.0.remove_entry(&start.clone()).expect("it was just found");
        let parts = [(start, key.to_vec()), (after(key), end)];
        self.0.extend(parts.into_iter().filter(|(start, end)| start < end));
    }

    /// Returns the far end of the range in which a scan stands. `bound` is the start of the
    /// remaining keys if they ascend, and otherwise their end.
    pub(super) fn jump(&self, bound: &[u8], direction: Direction) -> Option<Vec<u8>> {
        match direction {
            Direction::Ascending => {
                let (_, end) = self.last_from(Bound::Included(bound))?;
                (bound < &end[..]).then(|| end.clone())
            }
            Direction::Descending => {
                let (start, end) = self.last_from(Bound::Excluded(bound))?;
                (bound <= &end[..]).then(|| start.clone())
            }
        }
    }

    /// Returns the last range that starts within this bound.
    fn last_from(&self, bound: Bound<&[u8]>) -> Option<(&Vec<u8>, &Vec<u8>)> {
        self.0.range::<[u8], _>((Bound::Unbounded, bound)).next_back()
    }
}

/// Returns the least key that follows `key`.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
