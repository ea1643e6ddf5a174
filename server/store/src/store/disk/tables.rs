//! Creates, opens and replaces the three tables together. Their content is described in
//! `format.rs`, and their files in `catalog.rs`.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki::Index;

use super::catalog::{self, Catalog, Generation, TABLES, table_path};
use super::directory::{self, Directory, Lock, is_missing_or_empty, sync_parent};
use super::manifest::Depth;
use super::merger::Merger;
use super::seal::Seal;
use super::table::Table;
use crate::store::error::{At, StoreError};
use crate::store::model::format::MARK;
use crate::store::model::mark::{LocalMark, Mark, encode_mark};
use crate::store::model::options::Options;

/// Writes wait for background merges while a table has more sorted runs than this.
const RUNS_MAX: usize = 12;
/// Interval for checking whether the merges are done.
const MERGE_POLL: Duration = Duration::from_millis(5);

/// The three tables of one generation.
#[derive(Clone)]
pub(in crate::store) struct Tables {
    pub keys: Arc<Table>,
    pub revisions: Arc<Table>,
    pub index: Arc<Table>,
    generation: Generation,
    catalog: Arc<Catalog>,
    pub directory: Arc<Directory>,
}

impl Tables {
    #[cfg(test)]
    pub fn open(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        Self::open_at(path, &Options { cache_bytes, ..Options::default() }, Index::ZERO)
    }

    /// Verifies and opens the tables in `path`, and creates them if the directory is missing or
    /// empty. A damaged store is not changed. The received tables of the snapshot at `snapshot`
    /// replace older ones.
    pub fn open_at(path: &Path, options: &Options, snapshot: Index) -> Result<Self, StoreError> {
        if is_missing_or_empty(path)? {
            Self::make(path, options, |tables| {
                tables.write_mark(&Mark::empty(), &LocalMark::default())
            })?;
        }
        let lock = Lock::existing(path)?;
        let current = catalog::verify(path, Depth::Metadata)?;
        let lock = lock.map_or_else(|| Lock::create(path), Ok)?;
        let received = catalog::find_received(path, current, snapshot)?;
        let directory = Arc::new(Directory::new(path, lock, options));
        let tables = Self::open_verified(directory, current, received)?;
        tables.seal();
        Ok(tables)
    }

    /// Creates tables in `path` and fills them. They get this name only when they are complete.
    pub fn make(
        path: &Path,
        options: &Options,
        fill: impl FnOnce(&Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".new");
        let temporary = Path::new(&temporary);
        directory::remove(temporary)?;
        let filled = fs::create_dir_all(temporary).at(temporary).and_then(|()| {
            let directory = Arc::new(Directory::new(temporary, Lock::create(temporary)?, options));
            let generation = catalog::create(&directory)?;
            let tables = Self::open_verified(directory, generation, None)?;
            let merger = Merger::start(&tables.directory, || ())?;
            fill(&tables)?;
            drop(merger);
            tables.directory.check()
        });
        if filled.is_err() {
            // Report the first error. The next attempt removes what is left.
            drop(directory::remove(temporary));
        }
        filled?;
        fs::rename(temporary, path).at(path)?;
        sync_parent(path)
    }

    fn open_verified(
        directory: Arc<Directory>,
        current: Generation,
        received: Option<Generation>,
    ) -> Result<Self, StoreError> {
        let catalog = Arc::new(Catalog::open(&directory, current, received)?);
        Self::of(directory, catalog, received.unwrap_or(current))
    }

    /// Opens the tables of a generation, or creates them empty.
    fn of(
        directory: Arc<Directory>,
        catalog: Arc<Catalog>,
        generation: Generation,
    ) -> Result<Self, StoreError> {
        let open = |at: usize| {
            let (id, (_, lookups)) = (generation.ids[at], TABLES[at]);
            let table = Table::open(&directory, &table_path(&directory.path, id), id, lookups);
            table.inspect(Table::request_merge)
        };
        let (keys, revisions, index) = (open(0)?, open(1)?, open(2)?);
        Ok(Self { keys, revisions, index, generation, catalog, directory })
    }

    /// Creates the empty tables of the next generation. They are deleted when they are dropped,
    /// unless they have [replaced](Self::replace) these.
    pub fn next_generation(&self) -> Result<Self, StoreError> {
        let next = self.catalog.next(self.generation);
        let new = Self::of(Arc::clone(&self.directory), Arc::clone(&self.catalog), next)?;
        new.set_retired(true);
        sync_parent(new.keys.path())?;
        Ok(new)
    }

    /// Makes these tables the current ones, durably. Readers of the `old` ones can continue: their
    /// files are removed when the last reader is dropped.
    ///
    /// # Errors
    /// An error stops the store. Both generations stay, and the next start finds the current one.
    pub fn replace(&self, old: &Self) -> Result<(), StoreError> {
        self.set_retired(false);
        let replaced = self.catalog.replace(self.generation);
        replaced.inspect_err(|error| self.directory.fail(error))?;
        self.seal();
        old.set_retired(true);
        Ok(())
    }

    /// Records the versions that the tables have reached.
    pub fn seal(&self) {
        let tables = self.all().into_iter().chain([&self.catalog.table]);
        let seal = Seal(tables.map(|table| (table.id, table.version())).collect());
        if let Err(error) = seal.write(&self.directory.path) {
            tracing::warn!(%error, "cannot record the versions of the store's tables");
        }
    }

    /// Rewrites the tables without the removed rows. This takes long, but does not block readers or
    /// writers.
    ///
    /// `renew_view` must replace the store's own view. Old files that other views still use are
    /// deleted after those are dropped.
    pub fn rewrite(
        &self,
        renew_view: impl Fn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.all().into_iter().try_for_each(|table| table.rewrite(&renew_view))?;
        renew_view() // The flusher has now released the view of the last old files.
    }

    /// Deletes the files that only dropped views have used.
    pub fn release_views(&self) {
        self.all().into_iter().for_each(|table| table.release_views());
    }

    /// Returns the disk usage of the tables in bytes.
    pub fn disk_bytes(&self) -> u64 {
        self.all().into_iter().map(|table| table.bytes()).sum()
    }

    /// Returns the size of the rows that find a version by its key. They repeat the key, and the
    /// newest value if it is short.
    pub fn lookup_bytes(&self) -> u64 {
        self.keys.live_bytes() + self.index.live_bytes()
    }

    /// Blocks until background merges leave room for another sorted run in each table. Reads would
    /// otherwise have to search too many.
    ///
    /// # Errors
    /// Fails if the merges have ended, because the store has failed or is closed.
    pub fn wait_for_merges(&self) -> Result<(), StoreError> {
        while self.needs_merges() {
            self.directory.check()?;
            if self.directory.merges.is_closed() {
                return Err(StoreError::Closed);
            }
            std::thread::sleep(MERGE_POLL);
        }
        Ok(())
    }

    fn needs_merges(&self) -> bool {
        self.all().into_iter().any(|table| table.runs() > RUNS_MAX)
    }

    /// Sets whether these tables are deleted with their last handle and view.
    pub fn set_retired(&self, is_retired: bool) {
        self.all().into_iter().for_each(|table| table.set_retired(is_retired));
    }

    fn all(&self) -> [&Arc<Table>; 3] {
        [&self.revisions, &self.index, &self.keys]
    }

    /// Writes only the mark.
    pub fn write_mark(&self, mark: &Mark, local: &LocalMark) -> Result<(), StoreError> {
        let mark = encode_mark(mark, local);
        let replaced_bytes = mark.len() as u64;
        self.keys.write([(MARK, Some(mark))], replaced_bytes)
    }
}

/// Reads all files of a closed store, and compares them with their checksums. Changes nothing.
pub fn verify(path: &Path) -> Result<(), StoreError> {
    catalog::verify(path, Depth::EveryByte).map(drop)
}

/// Returns true if the store in `path` or one of its readers is open. That answer takes a while.
pub fn is_open(path: &Path) -> bool {
    matches!(Lock::existing(path), Err(StoreError::InUse))
}
