//! Keeps the lists in tables, with every method of [`Tables`]. A number enters a queue, and later moves
//! to an archive. So a row that is lost, or that returns after its removal, changes a list.

use kontiki::tables::Prefetch;
use kontiki::{Table, Tables};

/// The length at which a queue is emptied into the archive.
const QUEUE_MAX: usize = 4;

/// The length of each list.
const LENGTHS: Table<u8, u64> = Table::new("lengths");
/// The newest numbers, by list and position.
const QUEUES: Table<(u8, u64), u64> = Table::new("queues");
/// The other numbers, by list and position.
const ARCHIVE: Table<(u8, u64), u64> = Table::new("archive");

pub(super) fn list(tables: &Tables, key: u8) -> Vec<u64> {
    let total: u64 = tables.range(LENGTHS, ..).map(|(_, length)| length).sum();
    assert_eq!(tables.count(ARCHIVE) + tables.count(QUEUES), total, "the counts of rows");

    let positions = || (key, 0)..(key + 1, 0);
    let queued: Vec<_> = tables.range(QUEUES, positions()).rev().collect();
    let rows = tables.range(ARCHIVE, positions()).chain(queued.into_iter().rev());
    rows.map(|(_, number)| number).collect()
}

pub(super) fn name(key: u8, prefetch: &mut Prefetch) {
    prefetch.add(LENGTHS, key);
    prefetch.add(QUEUES, (key, 0));
}

/// Returns the new length of the list.
pub(super) fn append(tables: &mut Tables, key: u8, number: u64) -> u64 {
    let position = tables.get(LENGTHS, key).unwrap_or(0);
    let queued: Vec<_> = tables.range(QUEUES, (key, 0)..(key + 1, 0)).map(|(row, _)| row).collect();
    if queued.len() >= QUEUE_MAX {
        for row in queued {
            let number = tables.remove(QUEUES, row).expect("the range has returned this row");
            tables.insert(ARCHIVE, row, &number);
        }
    }
    tables.insert(QUEUES, (key, position), &number);
    tables.insert(LENGTHS, key, &(position + 1)).unwrap_or(0) + 1
}
