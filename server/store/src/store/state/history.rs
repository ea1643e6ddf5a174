//! The retained history of a view of the store, ordered by revision.
//!
//! The history depends only on the applied entries, not on what was flushed, merged or swept. Equal
//! states have equal histories.

use super::State;
use crate::checksum::crc32c_append;
use crate::store::error::StoreError;
use crate::store::model::format::{Change, Revision};

/// Iterates over the changes that compaction keeps, oldest first.
pub(in crate::store) struct History {
    view: State,
    tables: Box<dyn Iterator<Item = Result<Change, StoreError>> + Send>,
    /// The next change to read from memory, after those in the tables.
    unflushed: Revision,
}

impl History {
    pub fn new(view: State) -> Self {
        let tables = Box::new(view.base.all_changes().fuse());
        let unflushed = Revision { main: view.base.mark.revision + 1, sub: 0 };
        Self { view, tables, unflushed }
    }

    fn next_unflushed(&mut self) -> Option<Change> {
        let change = self.view.unflushed_changes(self.unflushed).next()?.clone();
        self.unflushed = Revision { sub: change.at.sub + 1, ..change.at };
        Some(change)
    }

    /// Returns true if the newest compaction keeps this change. It keeps the last version of each
    /// key at that revision, and all changes of exactly that revision, because a watch may start
    /// there.
    fn is_retained(&self, change: &Change) -> Result<bool, StoreError> {
        let (base, compacted) = (&self.view.base, self.view.mark.compacted);
        if change.at.main >= compacted {
            return Ok(true);
        }
        let is_swept = base.local.sweep.done == compacted;
        if is_swept && change.at.main <= base.mark.revision {
            return Ok(true);
        }
        if change.put.is_none() {
            return Ok(false);
        }
        let kept = self.view.find(&change.key, compacted)?;
        Ok(kept.is_some_and(|kept| kept.modified == change.at))
    }
}

impl Iterator for History {
    type Item = Result<Change, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let change = match self.tables.next() {
                Some(Ok(change)) => change,
                Some(Err(error)) => return Some(Err(error)),
                None => self.next_unflushed()?,
            };
            match self.is_retained(&change) {
                Ok(true) => return Some(Ok(change)),
                Ok(false) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// Adds a change and its revision to the checksum of a history.
pub(in crate::store) fn append_hash(hash: u32, change: &Change, row: &[u8]) -> u32 {
    crc32c_append(crc32c_append(hash, &change.at.row()), row)
}
