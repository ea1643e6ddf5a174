//! Reads single rows of a table without fjall's locks.
//!
//! Fjall locks a table against readers while it syncs a new list of files and deletes old ones. Puts
//! and gets read rows on the threads that also send heartbeats, so they should not wait for that.
//! Ranges and reads of older versions still take the lock.

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{SeqNo, Table as File};

use super::error::StoreError;

/// The sorted runs of a table at one moment, newest first. Their files stay on disk until this is
/// dropped. They contain all rows, because the store never writes to fjall's memtables.
pub(super) struct Runs(Vec<Vec<File>>);

impl Runs {
    pub fn of(table: &Keyspace) -> Self {
        let version = table.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        Self(runs.map(|run| run.to_vec()).collect())
    }

    /// Returns the value of a row.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let hash = standard_bloom::Builder::get_hash(key);
        for run in &self.0 {
            let at = run.partition_point(|file| **file.metadata.key_range.max() < *key);
            if let Some(file) = run.get(at)
                && file.metadata.key_range.contains_key(key)
                && let Some(row) = file.get(key, SeqNo::MAX, hash).map_err(fjall::Error::from)?
            {
                return Ok((!row.is_tombstone()).then(|| row.value.into()));
            }
        }
        Ok(None)
    }
}
