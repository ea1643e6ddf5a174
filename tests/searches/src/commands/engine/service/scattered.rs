//! A large table with scattered writes, which the database must buffer and merge. Its rows follow from
//! the number of steps alone, so each replica must equal a map.

use std::collections::BTreeMap;

use kontiki::tables::Prefetch;
use kontiki::{Table, Tables};
use kontiki_testkit::Dice;

const ROWS: Table<u32, String> = Table::new("rows");
const KEYS: u32 = 8000;
const VALUE_BYTES: usize = 80;
/// The size of the rows, as the manual counts it. Fewer than two thirds of the keys have a row.
pub(crate) const BYTES_MAX: u64 = (KEYS as u64 * 2 / 3) * (VALUE_BYTES as u64 + 35);

pub(super) fn write(tables: &mut Tables, step: u64) {
    for (key, value) in changes(step) {
        match value {
            Some(value) => tables.insert(ROWS, key, &value),
            None => tables.remove(ROWS, key),
        };
    }
}

pub(super) fn name(step: u64, prefetch: &mut Prefetch) {
    changes(step).into_iter().for_each(|(key, _)| prefetch.add(ROWS, key));
}

/// Writes rows of 4 KiB to a second table, which a transfer sends first.
pub(super) fn fill(tables: &mut Tables, bytes: u64) {
    const FILLING: Table<u64, String> = Table::new("fill");
    for key in 0..bytes >> 12 {
        tables.insert(FILLING, key, &format!("{key:.<4000}"));
    }
}

pub(super) fn clear(tables: &mut Tables) {
    (0..KEYS).for_each(|key| drop(tables.remove(ROWS, key)));
}

pub(super) fn check(tables: &Tables, steps: u64) {
    let model = BTreeMap::from_iter((0..steps).flat_map(changes));
    let rows = model.into_iter().filter_map(|(key, value)| Some((key, value?)));
    assert!(tables.range(ROWS, ..).eq(rows), "a replica has wrong rows after {steps} steps");
}

/// Returns the writes of a step. The first one fills the table.
fn changes(step: u64) -> Vec<(u32, Option<String>)> {
    let value = format!("{step:.<VALUE_BYTES$}");
    if step == 0 {
        return (0..KEYS).step_by(2).map(|key| (key, Some(value.clone()))).collect();
    }
    let mut dice = Dice::new(step);
    let mut change = |key| (key, dice.chance(550).then(|| value.clone()));
    let mut keys = Dice::new(!step);
    let first = keys.below(KEYS.into()) as u32;
    let neighbours = (first..KEYS).take(if keys.chance(100) { 200 } else { 0 });
    let scattered = (0..35).map(|_| keys.below(KEYS.into()) as u32);
    scattered.chain(neighbours).map(&mut change).collect()
}
