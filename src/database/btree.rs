//! Keeps the rows of all spaces in one table of redb. A key begins with its space, as u64, big-endian.

use std::ops::{Bound, Range};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use kontiki_driver::describe;
use kontiki_driver::protocol::{Blob, Change, Direction, StoreView, StoredRows};
use kontiki_storage::DiskFile;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition};

use super::Fault;
use super::file::Health;
use super::pages::Pages;

type Raw = &'static [u8];

const ROWS: TableDefinition<'_, Raw, Raw> = TableDefinition::new("rows");
const SPACE_BYTES: usize = 8;
/// The memory for pages, besides the cache of the operating system.
const CACHE_BYTES: usize = 48 << 20;

pub(super) struct Btree {
    database: Database,
    health: Arc<Health>,
}

struct View {
    rows: ReadOnlyTable<Raw, Raw>,
    health: Arc<Health>,
}

impl Btree {
    pub(super) fn open(
        file: Arc<dyn DiskFile>,
        owner: u64,
        health: &Arc<Health>,
    ) -> Result<Self, Fault> {
        Self::on(Pages::open(file, owner, Arc::clone(health))?, health)
    }

    pub(super) fn create(
        file: Arc<dyn DiskFile>,
        owner: u64,
        health: &Arc<Health>,
    ) -> Result<Self, Fault> {
        let btree = Self::on(Pages::create(file, owner, Arc::clone(health)), health)?;
        btree.change(|_| Ok(())).map(|()| btree)
    }

    pub(super) fn view(&self) -> Result<Arc<dyn StoreView>, Fault> {
        let rows = checked(|| Ok(self.database.begin_read()?.open_table(ROWS)?))?;
        Ok(Arc::new(View { rows, health: Arc::clone(&self.health) }))
    }

    pub(super) fn write(&self, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), Fault> {
        self.change(|rows| {
            for (space, key, row) in changes {
                match row {
                    Some(row) => rows.insert(&key_in(space, key)[..], row)?,
                    None => rows.remove(&key_in(space, key)[..])?,
                };
            }
            Ok(())
        })
    }

    pub(super) fn append(&self, space: u64, new: &[(&[u8], &[u8])]) -> Result<(), Fault> {
        self.change(|rows| {
            let mut end = rows.lower_bound_mut(Bound::Included(&key_in(space + 1, &[])[..]))?;
            for (key, row) in new {
                end.insert_before(&key_in(space, key)[..], row)?;
            }
            Ok(end.close()?)
        })
    }

    pub(super) fn clear(&self, space: u64, mut bytes: usize) -> Result<bool, Fault> {
        let [start, end] = [space, space + 1].map(u64::to_be_bytes);
        self.change(|rows| {
            let mut removed = rows.extract_if(&start[..]..&end[..], |_, _| true)?;
            while bytes > 0
                && let Some((key, row)) = removed.next().transpose()?
            {
                bytes = bytes.saturating_sub(key.value().len() + row.value().len());
            }
            removed.close()?;
            Ok(bytes > 0)
        })
    }

    fn on(pages: Pages, health: &Arc<Health>) -> Result<Self, Fault> {
        let open =
            || Ok(Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(pages)?);
        Ok(Self { database: checked(open)?, health: Arc::clone(health) })
    }

    fn change<T>(
        &self,
        change: impl FnOnce(&mut Table<'_, Raw, Raw>) -> Result<T, redb::Error>,
    ) -> Result<T, Fault> {
        checked(|| {
            let mut transaction = self.database.begin_write()?;
            transaction.set_quick_repair(true); // Otherwise a start after a crash reads the whole file.
            let result = change(&mut transaction.open_table(ROWS)?)?;
            transaction.commit()?;
            Ok(result)
        })
    }
}

impl StoreView for View {
    fn get(&self, space: u64, key: &[u8]) -> Result<Option<Blob>, String> {
        read(&self.health, || {
            Ok(self.rows.get(&key_in(space, key)[..])?.map(|row| row.value().into()))
        })
    }

    fn range(
        &self,
        space: u64,
        keys: Range<&[u8]>,
        direction: Direction,
    ) -> Result<StoredRows, String> {
        let [start, end] = [keys.start, keys.end].map(|key| key_in(space, key));
        let mut rows = read(&self.health, || Ok(self.rows.range_owned(&start[..]..&end[..])?))?;
        let mut step = move || {
            let next = match direction {
                Direction::Ascending => rows.next(),
                Direction::Descending => rows.next_back(),
            };
            Ok(next
                .transpose()?
                .map(|(key, row)| (key.value()[SPACE_BYTES..].into(), row.value().into())))
        };
        let health = Arc::clone(&self.health);
        Ok(Box::new(std::iter::from_fn(move || read(&health, &mut step).transpose())))
    }

    fn space_from(&self, first: u64) -> Result<Option<u64>, String> {
        read(&self.health, || {
            let next = self.rows.range(&first.to_be_bytes()[..]..)?.next().transpose()?;
            Ok(next.and_then(|(key, _)| key.value().first_chunk().copied()).map(u64::from_be_bytes))
        })
    }
}

fn key_in(space: u64, key: &[u8]) -> Vec<u8> {
    [&space.to_be_bytes(), key].concat()
}

fn read<T>(health: &Health, call: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, String> {
    checked(call).map_err(|fault| health.fail(fault))
}

/// Calls redb, which panics at some contents that it does not expect. Such a panic must not pass for
/// one of a command.
fn checked<T>(call: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, Fault> {
    match panic::catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(result)) => Ok(result),
        Ok(Err(redb::Error::Corrupted(reason))) => Err(Fault::Damaged(reason)),
        Ok(Err(error)) => Err(Fault::Failed(error.to_string())),
        Err(panic) => Err(Fault::Damaged(describe(&*panic))),
    }
}
