//! Syncs the files of flushes and merges in small steps.
//!
//! A sync of the log waits for the writes that the disk has received before it. The size of the
//! store's syncs therefore adds to the latency of puts.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use fjall::{AnyTree, Keyspace};
use lsm_tree::SequenceNumberCounter;
use lsm_tree::file::TABLES_FOLDER;

/// The bytes that are written to a file before it is synced.
const SYNC_BYTES: usize = 1 << 20;
/// Fjall does not reveal which file it is writing. A flush and a merge number their files from the
/// same counter, so this many of the newest ones are checked.
const NEWEST_FILES: u64 = 4;

/// Syncs the files of a table while they grow. Fjall syncs a file only once it is complete, and
/// durability relies on that sync alone.
#[derive(Clone)]
pub(super) struct Syncs {
    directory: PathBuf,
    next_file: SequenceNumberCounter,
    lengths: Vec<(PathBuf, u64)>,
    unsynced_bytes: usize,
}

impl Syncs {
    pub fn of(table: &Keyspace) -> Self {
        let tree = match &table.tree {
            AnyTree::Standard(tree) => tree,
            AnyTree::Blob(tree) => &tree.index,
        };
        let directory = table.path().join(TABLES_FOLDER);
        let next_file = tree.table_id_counter.clone();
        Self { directory, next_file, lengths: Vec::new(), unsynced_bytes: 0 }
    }

    pub fn on_row(&mut self, bytes: usize) -> io::Result<()> {
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes < SYNC_BYTES {
            return Ok(());
        }
        self.unsynced_bytes = 0;
        for path in self.grown_files() {
            match File::open(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {} // Merged in the meantime.
                file => file?.sync_data()?,
            }
        }
        Ok(())
    }

    /// Returns those of the newest files that have grown since the last call.
    fn grown_files(&mut self) -> Vec<PathBuf> {
        let next = self.next_file.get();
        let lengths = (next.saturating_sub(NEWEST_FILES)..next).filter_map(|number| {
            let path = self.directory.join(number.to_string());
            path.metadata().ok().map(|metadata| (path, metadata.len()))
        });
        let before = std::mem::replace(&mut self.lengths, lengths.collect());
        let grown = self.lengths.iter().filter(|file| !before.contains(file));
        grown.map(|(path, _)| path.clone()).collect()
    }
}

/// Paces the merges of all tables, through a compaction filter that keeps every row.
///
/// Fjall asks for the filter before it opens a table, so the filter finds its table by name.
#[derive(Clone, Default)]
pub(super) struct Merges(Arc<Mutex<HashMap<String, Syncs>>>);

impl Merges {
    pub fn add(&self, table: &Keyspace) {
        self.tables().insert(table.name().to_string(), Syncs::of(table));
    }

    pub fn remove(&self, table: &Keyspace) {
        self.tables().remove(&**table.name());
    }

    pub fn filter(&self, table: &str) -> Arc<dyn Factory> {
        Arc::new(MergesOf { merges: self.clone(), table: table.to_owned() })
    }

    fn tables(&self) -> MutexGuard<'_, HashMap<String, Syncs>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct MergesOf {
    merges: Merges,
    table: String,
}

impl Factory for MergesOf {
    fn name(&self) -> &str {
        "pace"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Merge(self.merges.tables().get(&self.table).cloned()))
    }
}

/// Holds `None` if the merge began while the database was being opened.
struct Merge(Option<Syncs>);

impl CompactionFilter for Merge {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        if let Some(syncs) = &mut self.0 {
            syncs.on_row(row.key().len() + row.value()?.len())?;
        }
        Ok(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tables::Tables;
    use super::*;

    /// Fails if a new version of fjall names its files differently.
    #[test]
    fn finds_the_growing_file_of_each_writer() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let tables = Tables::open(directory.path(), 1 << 20).expect("it opens");
        let mut syncs = Syncs::of(&tables.revisions);
        let mut runs = [(); 2].map(|()| tables.revisions.start_ingestion().expect("it starts"));
        let files = syncs.grown_files();
        assert_eq!(files.len(), 2);
        for (run, file) in runs.iter_mut().zip(files) {
            run.write("key", vec![7; SYNC_BYTES]).expect("it can be written");
            assert_eq!(syncs.grown_files(), [file]);
        }
    }
}
