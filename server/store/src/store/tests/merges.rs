//! The merges of one table, step by step and without threads.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kontiki::Index;
use lsm_tree::compaction::MoveDown;
use lsm_tree::{AbstractTree, AnyTree, Guard, SeqNo, SequenceNumberCounter};
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::alarms::file_sizes;
use super::{directory, lazy};
use crate::store::Options;
use crate::store::disk::table::{Table, View};
use crate::store::disk::tables::Tables;

const FILE_BYTES: u64 = 4 << 10;

type Rows = BTreeMap<Bytes, Bytes>;

fn open(store: &Path) -> Arc<Table> {
    let options = Options { flush_bytes: FILE_BYTES as usize, ..lazy() };
    Tables::open_at(store, &options, Index::ZERO).expect("it opens").index
}

/// Opens a table as older releases do.
fn open_tree(table: &Path) -> AnyTree {
    let (sequence, visible) = (SequenceNumberCounter::default(), SequenceNumberCounter::default());
    let tree = lsm_tree::Config::new(table, sequence.clone(), visible).open().expect("it opens");
    sequence.fetch_max(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
    tree
}

fn key(number: u32) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn rows_of(view: &View) -> Rows {
    view.range(..).collect::<Result<_, _>>().expect("it can be read")
}

/// Does all merges that are due. Returns the most disk space that one step has needed for its copy.
fn settle(table: &Arc<Table>) -> u64 {
    let on_disk = || file_sizes(table.path()).iter().sum::<u64>();
    let mut copied = 0;
    loop {
        table.release_views();
        let (_view, before) = (table.view(), on_disk());
        if !table.merge() {
            return copied;
        }
        copied = on_disk().saturating_sub(before).max(copied);
    }
}

/// The table grows to four levels, and shrinks again.
#[test]
#[ignore = "slow: writes and merges many files"]
fn merges_keep_the_newest_rows_and_copy_little_at_a_time() {
    let (store, mut random) = (directory(), Pcg64Mcg::seed_from_u64(1));
    let (mut table, mut expected) = (open(store.path()), Rows::new());
    let (mut copied, mut largest) = (0, 0);
    for round in 0..150 {
        let (start, width) = (random.random_range(0..3000), random.random_range(10..3000));
        let mut rows = BTreeMap::new();
        for _ in 0..if round < 100 { 16 } else { 400 } {
            let mut value = vec![0; random.random_range(0..1000)];
            random.fill_bytes(&mut value);
            let is_put = random.random_bool(if round < 100 { 0.9 } else { 0.01 });
            let number = (start + random.random_range(0..width)) % 3000;
            rows.insert(key(number), is_put.then(|| Bytes::from(value)));
        }
        let replaced = rows.iter().filter_map(|(key, value)| match value {
            Some(value) => expected.insert(key.clone(), value.clone()),
            None => expected.remove(key),
        });
        let replaced_bytes = replaced.map(|value| 4 + value.len() as u64).sum();
        table.write(rows, replaced_bytes).expect("it can be written");
        copied = settle(&table).max(copied);
        largest = table.bytes().max(largest);
        if round % 25 == 24 {
            let path = table.path().to_owned();
            drop(table);
            let rows = open_tree(&path).iter(SeqNo::MAX, None).map(|row| {
                let (key, value) = row.into_inner().expect("it can be read");
                (key.into(), value.into())
            });
            assert!(rows.collect::<Rows>() == expected, "an older release, in round {round}");
            table = open(store.path());
        }
        let view = table.view();
        assert!(rows_of(&view) == expected, "in round {round}");
        for key in (round % 20..3000).step_by(20).map(key) {
            assert_eq!(view.get(&key).expect("it can be read").as_ref(), expected.get(&key));
        }
        let retained: u64 = expected.values().map(|value| 20 + value.len() as u64).sum();
        assert!(table.bytes() < retained * 3 / 2 + 3 * FILE_BYTES, "in round {round}");
    }
    assert!(largest > 120 * FILE_BYTES && copied < 40 * FILE_BYTES, "{copied} of {largest}");
    assert!(table.bytes() < largest / 10, "{} of {largest}", table.bytes());
}

/// Older releases left deletions above their rows, or in a second run of the same level.
#[test]
fn the_garbage_of_an_older_release_is_dropped_without_a_write() {
    let mut value = vec![0; 1000];
    Pcg64Mcg::seed_from_u64(1).fill_bytes(&mut value);
    let value = Bytes::from(value);
    for level in [5, 6] {
        let store = directory();
        let path = open(store.path()).path().to_owned();
        let tree = open_tree(&path);
        for (is_put, level) in [(true, 6), (false, level)] {
            let mut run = tree.ingestion().expect("it starts");
            for key in (u32::from(!is_put)..100).map(key) {
                match is_put {
                    true => run.write(key, value.clone()).expect("written"),
                    false => run.write_tombstone(key).expect("written"),
                }
            }
            run.finish().expect("written");
            tree.compact(Arc::new(MoveDown(0, level)), SeqNo::MAX).expect("moved");
        }
        drop(tree);
        let table = open(store.path());
        assert!(table.bytes() > 20_000, "{}", table.bytes());
        settle(&table);
        assert!(table.bytes() < 2000, "{}", table.bytes());
        assert_eq!(rows_of(&table.view()), Rows::from([(key(0), value.clone())]));
    }
}

#[test]
fn small_writes_do_not_leave_many_files() {
    let store = directory();
    let table = open(store.path());
    for number in 0..200 {
        table.write([(key(number), Some("value"))], 0).expect("it can be written");
        settle(&table);
    }
    table.release_views();
    let files = file_sizes(table.path());
    assert!(files.len() < 15, "{files:?}");
}
