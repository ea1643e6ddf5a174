//! A B-tree (redb) with an LSM-style write buffer in front of it. It holds the rows of all key
//! spaces; a key begins with its *space*, the number of one replica's state, as a big-endian u64.
//!
//! A write to a B-tree rewrites a whole page. Scattered writes are therefore buffered in *sorted
//! runs*, and reach the main table, the *base*, once they are dense enough to share its pages. In
//! this module, *run* always means a sorted run.
//!
//! ```text
//!   checkpoint ──scattered rows──▶ run ──6 of them──▶ run ──6──▶ run ──6──▶ run
//!     │                             └─────────────────┴──────────┴──────────┴──▶ sweep, in key order
//!     └──dense or large rows──────────────────────────────────────────────────▶ base
//! ```
//! A read uses the newest run that has its key, and otherwise the base. A key that is written to
//! the base is removed from all runs in the same transaction. No transaction of a merge changes the
//! visible rows, so a merge needs no crash recovery.
//!
//! | module | job |
//! |---|---|
//! | `runs` | names the runs, and stores their filters |
//! | `filter` | the Bloom filter that shows that a run lacks a key |
//! | `view` | reads the runs and the base as one table |
//! | `edit` | changes the runs and the base in one transaction |
//! | `checkpoint` | decides which rows are buffered |
//! | `merge` | chooses the next slice of compaction |

mod checkpoint;
mod edit;
mod filter;
mod merge;
mod runs;
mod view;

use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use kontiki_driver::describe;
use kontiki_driver::protocol::{Change, StoreView};
use kontiki_driver::threshold::Threshold;
use kontiki_storage::DiskFile;
use redb::{Database, ReadableDatabase, TableDefinition};

use super::Fault;
use super::file::Health;
use super::pages::{Backend, Pages};
use edit::Edit;
use merge::Merges;
use view::View;

type Raw = &'static [u8];
/// A key with its row. An empty row is a *tombstone*: it hides the older rows of its key.
type Row<'a> = (&'a [u8], &'a [u8]);
type Result<T, E = redb::Error> = std::result::Result<T, E>;

const BASE: TableDefinition<'_, Raw, Raw> = TableDefinition::new("rows");
const SPACE_BYTES: usize = 8;
/// The default size of the page cache, in addition to the cache of the operating system. The heap
/// of each thread that has filled the cache may retain as much.
const CACHE_BYTES: Threshold = Threshold { usual: 32 << 20, shrunk: 256 << 10 };

pub(super) struct Btree {
    /// A read snapshot of the rows after the last change.
    view: Arc<View>,
    merges: Merges,
    database: Database,
    pages: Arc<Pages>,
}

impl Btree {
    pub(super) fn open(
        file: Arc<dyn DiskFile>,
        owner: u64,
        cache_bytes: Option<usize>,
        health: &Arc<Health>,
    ) -> Result<Self, Fault> {
        Self::on(Pages::open(file, owner)?, cache_bytes, health, |_| Ok(()))
    }

    pub(super) fn create(
        file: Arc<dyn DiskFile>,
        owner: u64,
        cache_bytes: Option<usize>,
        health: &Arc<Health>,
    ) -> Result<Self, Fault> {
        Self::on(Pages::create(file, owner), cache_bytes, health, |database| {
            let edit = Edit::begin(database, Vec::new())?;
            edit.base()?;
            edit.commit().map(drop)
        })
    }

    pub(super) fn view(&self) -> Arc<dyn StoreView> {
        Arc::clone(&self.view) as Arc<dyn StoreView>
    }

    /// Writes the changes in one transaction. If the background merges are far behind, it merges
    /// first (a write stall).
    pub(super) fn write(
        &mut self,
        changes: &mut dyn Iterator<Item = Change<'_>>,
    ) -> Result<(), Fault> {
        while checked(|| merge::is_overdue(&self.view))? && self.merge()? {}
        self.change(|edit, view| checkpoint::write(edit, view, changes))
    }

    pub(super) fn append(&mut self, space: u64, rows: &[Row<'_>]) -> Result<(), Fault> {
        self.change(|edit, _| edit.append_to_space(space, rows))
    }

    pub(super) fn clear(&mut self, space: u64, bytes: usize) -> Result<bool, Fault> {
        let [start, end] = [space, space + 1].map(u64::to_be_bytes);
        self.change(|edit, view| {
            let (keys, is_all) = view.first_keys(&start[..]..&end[..], bytes)?;
            edit.remove_everywhere(&keys).map(|()| is_all)
        })
    }

    /// Does one slice of merging. Returns false if none is due.
    pub(super) fn merge(&mut self) -> Result<bool, Fault> {
        let Some(slice) = checked(|| self.merges.next_slice(&self.view))? else { return Ok(false) };
        self.change(|edit, _| slice.apply(edit)).map(|()| true)
    }

    /// Verifies some pages from `first` on. Returns the next page, or `None` at the end.
    pub(super) fn scrub(&self, first: u64) -> Result<Option<u64>, Fault> {
        self.pages.scrub(first)
    }

    fn on(
        pages: Pages,
        cache_bytes: Option<usize>,
        health: &Arc<Health>,
        prepare: impl FnOnce(&Database) -> Result<()>,
    ) -> Result<Self, Fault> {
        let pages = Arc::new(pages);
        let backend = Backend { pages: Arc::clone(&pages), health: Arc::clone(health) };
        checked(|| {
            let database = Database::builder()
                .set_cache_size(cache_bytes.unwrap_or(CACHE_BYTES.get()))
                .create_with_backend(backend)?;
            prepare(&database)?;
            let transaction = database.begin_read()?;
            let runs = runs::load(&transaction)?;
            let view =
                Arc::new(View::open(&transaction, runs, Arc::default(), Arc::clone(health))?);
            Ok(Self { view, merges: Merges::default(), database, pages })
        })
        .inspect(|btree| btree.view.request_merge())
    }

    fn change<T>(
        &mut self,
        change: impl FnOnce(&mut Edit, &View) -> Result<T>,
    ) -> Result<T, Fault> {
        checked(|| {
            let mut edit = Edit::begin(&self.database, self.view.runs().cloned().collect())?;
            let result = change(&mut edit, &self.view)?;
            let runs = edit.commit()?;
            self.view = Arc::new(self.view.successor(&self.database.begin_read()?, runs)?);
            self.view.request_merge();
            Ok(result)
        })
    }
}

/// Returns whether a row fills its own pages.
fn is_large((key, row): Row<'_>) -> bool {
    key.len() + row.len() >= 2 << 10
}

fn key_in(space: u64, key: &[u8]) -> Vec<u8> {
    [&space.to_be_bytes(), key].concat()
}

/// Calls redb, and converts its errors and panics to faults. Redb panics on some unexpected
/// contents, and that must not be mistaken for the panic of a command.
fn checked<T>(call: impl FnOnce() -> Result<T>) -> Result<T, Fault> {
    match panic::catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(result)) => Ok(result),
        Ok(Err(redb::Error::Corrupted(reason))) => Err(Fault::Damaged(reason)),
        Ok(Err(error)) => Err(Fault::Failed(error.to_string())),
        Err(panic) => Err(Fault::Damaged(describe(&*panic))),
    }
}

#[cfg(test)]
mod tests;
