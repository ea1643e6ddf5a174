//! Scans over tombstones give the rows of a map, and pass each tombstone only a few times.

use std::collections::BTreeSet;

use super::*;
use crate::tables::database::{Change, Database, Store, StoreView, StoredRows};
use crate::tables::{Table, Tables};

const ROWS: Table<u16, ()> = Table::new("rows");

type Search = fn(&Tables) -> Option<(u16, ())>;

/// A store without rows. Above any store, a removal leaves a tombstone.
struct Empty;

impl Store for Empty {
    fn view(&self) -> Result<Arc<dyn StoreView>, String> {
        Ok(Arc::new(Self))
    }

    fn write(&self, _: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), String> {
        Ok(())
    }

    fn append(&self, _: u64, _: &[(&[u8], &[u8])]) -> Result<(), String> {
        Ok(())
    }

    fn clear(&self, _: u64, _: usize) -> Result<bool, String> {
        Ok(true)
    }
}

impl StoreView for Empty {
    fn get(&self, _: u64, _: &[u8]) -> Result<Option<Blob>, String> {
        Ok(None)
    }

    fn range(&self, _: u64, _: Range<&[u8]>, _: Direction) -> Result<StoredRows, String> {
        Ok(Box::new(iter::empty()))
    }

    fn space_from(&self, _: u64) -> Result<Option<u64>, String> {
        Ok(None)
    }
}

fn tables_with(keys: Range<u16>) -> Tables {
    let database = Database::open(Arc::new(Empty), Box::new(|| ())).expect("empty");
    let mut tables = Tables::default();
    tables.rows().freeze(|| database.new_space());
    keys.for_each(|key| _ = tables.insert(ROWS, key, &()));
    tables
}

#[test]
fn removing_one_row_after_each_search_takes_linear_time() {
    let searches: [Search; 4] = [
        |tables| tables.range(ROWS, ..).next(),
        |tables| tables.range(ROWS, ..).next_back(),
        |tables| tables.range(ROWS, ..).nth(1),
        |tables| tables.range(ROWS, ..).nth_back(1),
    ];
    // The work of a removal and of each skipped tombstone counts as weight.
    let work = |search: Search, count| {
        let mut tables = tables_with(0..count);
        tables.rows().take_unreported();
        while let Some((key, ())) = search(&tables) {
            tables.remove(ROWS, key);
        }
        assert!(tables.count(ROWS) <= 1);
        tables.rows().take_unreported()
    };
    for search in searches {
        assert!(work(search, 1000) < 11 * work(search, 100));
    }
}

#[test]
fn scans_from_both_ends_see_the_rows_of_a_map_after_writes_and_undos() {
    let mut seed = 1_u64;
    let mut below = |end: u16| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 40) as u16 % end
    };
    let mut tables = tables_with(0..100);
    let mut model = BTreeSet::from_iter(0..100);
    let mut saved = (tables.totals.clone(), model.clone());
    tables.rows().set_savepoint();
    for step in 0..4000 {
        crate::threshold::set_shrunk(step >= 2000);
        let start = below(100);
        let keys = start..start + below(60);
        match below(8) {
            0 => {
                let count_max = below(50);
                let removed =
                    Vec::from_iter(model.range(keys.clone()).take(count_max.into()).copied());
                assert_eq!(tables.remove_range(ROWS, keys, count_max.into()), removed.len() as u64);
                model.retain(|key| !removed.contains(key));
            }
            1 => {
                tables.insert(ROWS, start, &());
                model.insert(start);
            }
            2 if below(4) == 0 => {
                tables.rows().undo();
                (tables.totals, model) = saved.clone();
            }
            3 if below(4) == 0 => {
                tables.rows().set_savepoint();
                saved = (tables.totals.clone(), model.clone());
            }
            _ => {
                let mut rows = tables.range(ROWS, keys.clone()).map(|(key, ())| key);
                let mut expected = model.range(keys).copied();
                for _ in 0..below(30) {
                    match below(2) {
                        0 => assert_eq!(rows.next(), expected.next()),
                        _ => assert_eq!(rows.next_back(), expected.next_back()),
                    }
                }
            }
        }
        assert_eq!(tables.count(ROWS), model.len() as u64);
    }
    crate::threshold::set_shrunk(false);
}

#[test]
fn a_pinned_scan_neither_uses_nor_adds_vacant_ranges() {
    let mut tables = tables_with(0..600);
    tables.remove_range(ROWS, ..20, u64::MAX);
    let pinned = |tables: &Tables| {
        let mut scan = tables.rows().scan(vec![]..vec![0xff]);
        scan.pin();
        scan
    };
    let first = pinned(&tables);
    tables.insert(ROWS, 10, &());
    assert_eq!(first.count(), 580);
    assert_eq!(tables.range(ROWS, ..).count(), 581);

    let second = pinned(&tables);
    assert_eq!(tables.remove_range(ROWS, .., u64::MAX), 581);
    assert_eq!(tables.range(ROWS, ..).count(), 0);
    assert_eq!(second.count(), 581);
}
