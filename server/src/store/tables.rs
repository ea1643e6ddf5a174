//! Creates, opens and deletes the tables on disk. Their content is described in `format.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, TryLockError};

use fjall::compaction::Leveled;
use fjall::config::{FilterPolicy, PartitioningPolicy};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions};

use super::base::{LocalMark, Mark};
use super::error::StoreError;
use super::flush::write_mark;
use super::format::MARK;
use super::pace::Merges;

/// The maximum number of open table files. `server/limits.rs` reserves these descriptors.
const OPEN_FILES_MAX: usize = 128;

/// The size of the files that merges write. Small files keep merges and deletions short.
const FILE_BYTES: u64 = 8 << 20;

/// Writes wait for background merges while a table has more sorted runs than this.
const RUNS_MAX: usize = 12;
/// The same limit while the tables are rewritten. Merges cannot finish in the meantime, which can take
/// minutes.
const RUNS_MAX_REWRITING: usize = 512;

/// The three tables and their database.
///
/// Restoring a snapshot creates a new generation of tables. The newest generation that has a mark
/// is the current one. All others are leftovers.
#[derive(Clone)]
pub(super) struct Tables {
    pub db: Database,
    generation: u64,
    pub keys: Keyspace,
    pub revisions: Keyspace,
    pub index: Keyspace,
    merges: Merges,
    /// Locked while the tables are rewritten.
    rewriting: Arc<Mutex<()>>,
}

impl Tables {
    /// Opens the tables in `path`, and creates them if the directory is missing or empty.
    pub fn open(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        if is_missing_or_empty(path)? {
            // Write a first row, so that no view has sequence number 0. While such a view is open,
            // fjall 3.1 drops data that other views need.
            Self::make(path, cache_bytes, |tables| {
                write_mark(tables, &Mark::empty(), &LocalMark::default())
            })?;
        }
        Self::open_in(path, cache_bytes)
    }

    /// Creates tables in `path` and fills them. They are created under a temporary name and then
    /// renamed, because fjall cannot open a partially created database.
    pub fn make(
        path: &Path,
        cache_bytes: u64,
        fill: impl FnOnce(&Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".new");
        let temporary = Path::new(&temporary);
        remove(temporary)?;
        let filled = Self::open_in(temporary, cache_bytes).and_then(|tables| fill(&tables));
        if filled.is_err() {
            remove(temporary)?;
        }
        filled?;
        Ok(rename(temporary, path).map_err(fjall::Error::Io)?)
    }

    fn open_in(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        let merges = Merges::default();
        let filters = merges.clone();
        // One worker thread merges tables. Fjall's own journal and memtables stay empty, because
        // flushes write complete tables.
        let db = Database::builder(path)
            .cache_size(cache_bytes)
            .max_cached_files(Some(OPEN_FILES_MAX))
            .worker_threads(1)
            .with_compaction_filter_factories(Arc::new(move |name| Some(filters.filter(name))))
            .open()?;
        let mut newest: Option<Self> = None;
        for generation in generations(&db) {
            let tables = Self::generation(&db, &merges, generation)?;
            let is_complete = tables.keys.contains_key(MARK)?;
            let leftover = if is_complete { newest.replace(tables) } else { Some(tables) };
            leftover.map_or(Ok(()), Self::delete)?;
        }
        newest.map_or_else(|| Self::generation(&db, &merges, 0), Ok)
    }

    /// Creates the empty tables of the next generation. They are ignored until they have a mark.
    pub fn next_generation(&self) -> Result<Self, StoreError> {
        Self::generation(&self.db, &self.merges, self.generation + 1)
    }

    /// Deletes these tables. Existing readers can continue: the files are removed when the last
    /// reader is dropped.
    pub fn delete(self) -> Result<(), StoreError> {
        // Delete `keys` first, because it has the mark. After a crash, the rest is then recognized
        // as a leftover.
        for table in [self.keys, self.index, self.revisions] {
            self.merges.remove(&table);
            self.db.delete_keyspace(table)?;
        }
        Ok(())
    }

    /// Opens the tables of a generation, or creates them empty.
    fn generation(db: &Database, merges: &Merges, generation: u64) -> Result<Self, StoreError> {
        // Without partitions, the filter and the index of a large table are blocks of a megabyte. They
        // do not fit into the cache, so each search would read them from the file.
        let searched = || {
            KeyspaceCreateOptions::default()
                .compaction_strategy(Arc::new(
                    Leveled::default().with_table_target_size(FILE_BYTES),
                ))
                .filter_block_partitioning_policy(PartitioningPolicy::all(true))
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
        };
        // These two tables are only scanned or read at known keys, so a Bloom filter would not
        // help.
        let scanned =
            || searched().filter_policy(FilterPolicy::disabled()).expect_point_read_hits(true);
        let name = |name: &str| match generation {
            0 => name.to_owned(),
            _ => format!("{name}.{generation}"),
        };
        let keys = db.keyspace(&name("keys"), searched)?;
        let revisions = db.keyspace(&name("revisions"), scanned)?;
        let index = db.keyspace(&name("index"), scanned)?;
        for table in [&keys, &revisions, &index] {
            merges.add(table);
        }
        let (merges, rewriting) = (merges.clone(), Arc::default());
        Ok(Self { db: db.clone(), generation, keys, revisions, index, merges, rewriting })
    }

    /// Rewrites the tables without data that no view can see. This takes long, but does not block
    /// readers or writers.
    ///
    /// `renew_view` must replace the store's own view with a flush. Old files that other views still
    /// use are deleted by a later merge.
    pub fn rewrite(
        &self,
        renew_view: impl Fn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let _rewriting = self.rewriting.lock().unwrap_or_else(PoisonError::into_inner);
        // Fjall updates this number in each flush, while the previous view is still open.
        let oldest_view = || self.db.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
        renew_view()?;
        // A file is deleted with its last handle. Without these handles, fjall would delete all
        // files at once, and lock readers out meanwhile.
        let mut old_files = Vec::new();
        for table in self.all() {
            old_files.extend(table.tree.current_version().iter_tables().cloned());
            table.tree.major_compact(FILE_BYTES, oldest_view()).map_err(fjall::Error::from)?;
        }
        renew_view()?; // Closes the view of the old files.
        renew_view()?; // Lets fjall notice that.
        for table in self.all() {
            let mut versions = table.tree.get_version_history_lock();
            versions.maintenance(table.path(), oldest_view()).map_err(fjall::Error::from)?;
        }
        for file in old_files {
            let path = Arc::clone(&file.path);
            drop(file);
            // The file system frees the blocks now, instead of gigabytes within a sync of the log.
            sync_parent(&path).map_err(fjall::Error::Io)?;
        }
        Ok(())
    }

    fn all(&self) -> [&Keyspace; 3] {
        [&self.revisions, &self.index, &self.keys]
    }

    /// Returns the disk usage of the tables in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.all().into_iter().map(Keyspace::disk_space).sum()
    }

    /// Returns true if writes must wait for background merges, because reads would have to search too
    /// many sorted runs.
    pub fn needs_merges(&self) -> bool {
        let is_rewriting = matches!(self.rewriting.try_lock(), Err(TryLockError::WouldBlock));
        self.runs() > if is_rewriting { RUNS_MAX_REWRITING } else { RUNS_MAX }
    }

    /// Returns the largest number of sorted runs that a read of one table may have to search.
    pub fn runs(&self) -> usize {
        self.all().into_iter().map(Keyspace::l0_table_count).max().unwrap_or(0)
    }
}

/// Returns all generations in the database, complete or not, in ascending order.
fn generations(db: &Database) -> BTreeSet<u64> {
    let generation = |name: &str| match name.split_once('.') {
        Some((_, number)) => number.parse().ok(),
        None => Some(0),
    };
    db.list_keyspace_names().iter().filter_map(|name| generation(name)).collect()
}

/// Removes a directory if it exists.
fn remove(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(fjall::Error::Io(error).into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Renames a directory, and syncs its parent to make the new name durable.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    fs::File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Returns true if `path` does not exist or is an empty directory.
pub(super) fn is_missing_or_empty(path: &Path) -> Result<bool, StoreError> {
    match fs::read_dir(path) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) => Err(fjall::Error::Io(error).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_do_not_wait_for_merges_while_the_tables_are_rewritten() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        // Without worker threads, nothing is ever merged.
        let db = Database::builder(directory.path()).worker_threads_unchecked(0).open();
        let tables =
            Tables::generation(&db.expect("it opens"), &Merges::default(), 0).expect("it opens");
        for run in 0..=RUNS_MAX {
            assert!(!tables.needs_merges(), "after {run} runs");
            write_mark(&tables, &Mark::empty(), &LocalMark::default()).expect("it can be written");
        }
        assert!(tables.needs_merges());
        let rewriting = tables.rewriting.lock().expect("nothing has panicked");
        assert!(!tables.needs_merges());
        drop(rewriting);
        assert!(tables.needs_merges());
    }
}
