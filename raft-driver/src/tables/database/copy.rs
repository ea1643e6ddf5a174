//! Migrates the checkpoint of a replica from an earlier store of the same process.
//!
//! The copy takes the received snapshot that the replica's log names, or else the replica's own
//! checkpoint, and only if the log continues from it. All rows are read once before any is written.
//! They go into a new *space* (a numbered key range), which counts only once the *head*, the record
//! that points to it, is written.

use kontiki_core::{Index, ReplicaId};

use super::head::{HEADS, Head, key_of, key_of_received};
use super::{ALL_KEYS, Database, Direction, StoreView};
use crate::threshold::Threshold;

/// The size of the rows that are copied in one transaction.
const BATCH_BYTES: Threshold = Threshold { usual: 8 << 20, shrunk: 16 << 10 };

impl Database {
    /// Checks that the store can take changes.
    ///
    /// # Errors
    /// The store has failed.
    pub fn check(&self) -> Result<(), String> {
        self.shared.store.check()
    }

    /// Copies the state for a log that begins after `base` and names the snapshot `marked`. Returns false if
    /// `source` has no such state. Call this before the replica is loaded.
    ///
    /// # Errors
    /// One of the two stores has failed.
    pub fn copy_from(
        &self,
        source: &dyn StoreView,
        id: ReplicaId,
        base: Index,
        marked: Index,
    ) -> Result<bool, String> {
        for key in [key_of_received(id, marked), key_of(id)] {
            let Some(row) = source.get(HEADS, &key)? else { continue };
            let (head, image) = Head::decode(&row)?;
            if head.index >= base {
                return self.copy(source, id, head, image).map(|()| true);
            }
        }
        Ok(false)
    }

    fn copy(
        &self,
        source: &dyn StoreView,
        id: ReplicaId,
        head: Head,
        image: &[u8],
    ) -> Result<(), String> {
        let all_rows = || source.range(head.space, ALL_KEYS, Direction::Ascending);
        // A damaged state must not take the disk space that its replacement needs.
        all_rows()?.try_for_each(|row| row.map(drop))?;

        let space = self.new_space();
        let mut rows = all_rows()?.peekable();
        while rows.peek().is_some() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES.get()
                && let Some((key, row)) = rows.next().transpose()?
            {
                bytes += key.len() + row.len();
                batch.push((key, row));
            }
            space
                .append(&batch.iter().map(|(key, row)| (&key[..], &row[..])).collect::<Vec<_>>())?;
        }

        let row = [&Head { space: space.number, ..head }.encode(), image].concat();
        let _writer = self.writer();
        self.write_without_received(id, head.index, Some((HEADS, &key_of(id), Some(&row))))?;
        self.state.lock().heads.insert((id.group, id.member), Some((head.index, space)));
        Ok(())
    }
}
