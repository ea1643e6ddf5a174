//! Runs and merges on a simulated disk, against a map. `KONTIKI_SEEDS` sets the number of seeds.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_driver::protocol::Direction;
use kontiki_storage::{Access, Disk};
use kontiki_testkit::Dice;
use kontiki_testkit::disk::SimDisk;

use super::runs::{CHECKPOINTS_MAX, FANOUT};
use super::*;

type Model = BTreeMap<(u64, u32), Vec<u8>>;
type Changes = BTreeMap<(u64, u32), Option<Vec<u8>>>;

const FILE: &str = "/data/tables.db";
const KEYS: u32 = 6000;
const SPACES: [u64; 2] = [1, 2];
const ALL: std::ops::Range<&[u8]> = (&[] as &[u8])..&[0xff];

fn health(disk: &SimDisk) -> Arc<Health> {
    Health::new(Arc::new(disk.clone()), FILE.into(), Arc::default())
}

fn open(disk: &SimDisk) -> Result<Btree, Fault> {
    Btree::open(disk.open(FILE.as_ref(), Access::ReadWrite)?, 7, None, &health(disk))
}

/// Returns a file whose spaces have every second key.
fn filled(disk: &SimDisk) -> (Btree, Model) {
    disk.create_dir("/data".as_ref()).expect("created");
    let file = disk.create(FILE.as_ref()).expect("created");
    disk.sync_dir("/data".as_ref()).expect("synced");
    let mut btree = Btree::create(file, 7, None, &health(disk)).expect("created");
    let keys = SPACES.iter().flat_map(|space| (0..KEYS).step_by(2).map(|key| (*space, key)));
    let mut model = Model::new();
    write(&mut btree, &mut model, keys.map(|key| (key, Some(vec![1; 100]))).collect())
        .expect("written");
    (btree, model)
}

/// Changes the model, also if the file fails.
fn write(btree: &mut Btree, model: &mut Model, changes: Changes) -> Result<(), Fault> {
    let keys: Vec<_> = changes.keys().map(|(_, key)| key.to_be_bytes()).collect();
    let rows = changes.iter().zip(&keys);
    let written = btree.write(&mut rows.map(|((id, row), key)| (id.0, &key[..], row.as_deref())));
    for (key, row) in changes {
        model.remove(&key);
        model.extend(row.map(|row| (key, row)));
    }
    written
}

fn scattered(dice: &mut Dice, count: usize) -> Changes {
    let change = |_| {
        let key = (dice.pick(&SPACES), dice.below(KEYS.into()) as u32);
        let bytes = if dice.chance(20) { 3000 } else { 100 };
        (key, dice.chance(600).then(|| vec![dice.any() as u8; bytes]))
    };
    (0..count).map(change).collect()
}

fn rows(btree: &Btree, direction: Direction) -> Vec<((u64, u32), Vec<u8>)> {
    let view = btree.view();
    let of_space = |space| {
        view.range(space, ALL, direction).expect("readable").map(move |next| {
            let (key, row) = next.expect("readable");
            ((space, u32::from_be_bytes(key[..].try_into().expect("a key"))), row.to_vec())
        })
    };
    SPACES.into_iter().flat_map(of_space).collect()
}

#[track_caller]
fn assert_has(btree: &Btree, model: &Model, dice: &mut Dice) {
    assert!(rows(btree, Direction::Ascending) == Vec::from_iter(model.clone()));
    let mut descending = Vec::from_iter(model.clone());
    descending.sort_by_key(|((space, key), _)| (*space, std::cmp::Reverse(*key)));
    assert!(rows(btree, Direction::Descending) == descending);
    for (space, key) in scattered(dice, 500).into_keys() {
        let found = btree.view().get(space, &key.to_be_bytes()).expect("readable");
        assert_eq!(found.as_deref(), model.get(&(space, key)).map(Vec::as_slice), "{space} {key}");
    }
}

fn merge_all(btree: &mut Btree) {
    while btree.merge().expect("merged") {}
}

fn rows_in_runs(btree: &Btree) -> u64 {
    btree.view.rows_in_runs().expect("readable")
}

#[test]
fn saves_merges_and_power_cuts_leave_the_rows_of_a_map() {
    let seeds = std::env::var("KONTIKI_SEEDS").map_or(2, |seeds| seeds.parse().expect("a number"));
    let mut sizes = BTreeSet::new();
    let mut partial_merges = 0;
    for seed in 0..seeds {
        println!("seed {seed}");
        let dice = &mut Dice::new(seed);
        let mut disk = SimDisk::new();
        let (mut btree, mut model) = filled(&disk);
        for _ in 0..25 {
            disk.cut_after(dice.below(1000));
            let mut saved = model.clone();
            loop {
                let mut changes = scattered(dice, 70);
                if dice.chance(200) {
                    let first = dice.below(KEYS.into()) as u32;
                    let row = dice.chance(500).then(|| vec![7; 100]);
                    changes.extend((first..KEYS).take(200).map(|key| ((1, key), row.clone())));
                }
                if write(&mut btree, &mut model, changes).is_err() {
                    break;
                }
                saved = model.clone();
                if (0..dice.below(4)).any(|_| btree.merge().is_err()) {
                    break;
                }
            }
            disk = disk.power_cut(dice.any());
            btree = open(&disk).expect("opened");
            if rows(&btree, Direction::Ascending) == Vec::from_iter(saved.clone()) {
                model = saved;
            }
            assert_has(&btree, &model, dice);
            let ids: Vec<_> = btree.view.runs().map(|run| run.id).collect();
            sizes.extend(ids.iter().map(|id| id.checkpoints));
            partial_merges +=
                ids.iter().filter_map(|id| id.parent()).filter(|id| ids.contains(id)).count();
        }
    }
    assert!(sizes.contains(&FANOUT.pow(2)) && partial_merges > 0, "{sizes:?}, {partial_merges}");
}

#[test]
fn only_scattered_small_rows_are_buffered() {
    let (mut btree, mut model) = filled(&SimDisk::new());
    let mut buffered = |keys: std::iter::StepBy<std::ops::Range<u32>>, bytes| {
        let before = rows_in_runs(&btree);
        let changes = keys.map(|key| ((1, key), Some(vec![2; bytes]))).collect();
        write(&mut btree, &mut model, changes).expect("written");
        rows_in_runs(&btree) as i64 - before as i64
    };
    assert_eq!(buffered((KEYS..2 * KEYS).step_by(50), 100), 0, "ascending keys");
    assert_eq!(buffered((0..KEYS).step_by(10), 100), 0, "dense keys");
    assert_eq!(buffered((0..KEYS).step_by(200), 100), 0, "a small save");
    assert_eq!(buffered((0..KEYS).step_by(60), 3000), 0, "large rows");
    assert_eq!(buffered((1..KEYS).step_by(60), 100), 100);
    assert_eq!(buffered((0..600).step_by(1), 100), -10, "they leave the runs");
}

#[test]
fn the_runs_stay_within_their_limits_without_merges_in_the_background() {
    let dice = &mut Dice::new(1);
    let (mut btree, mut model) = filled(&SimDisk::new());
    for _ in 0..60 {
        write(&mut btree, &mut model, scattered(dice, 70)).expect("written");
        assert!(btree.view.runs().len() <= 32 && rows_in_runs(&btree) < 2400);
    }
    merge_all(&mut btree);
    assert!(btree.view.runs().len() <= 10 && rows_in_runs(&btree) < 1400);
    assert_has(&btree, &model, dice);
}

#[test]
fn hot_rows_reach_the_base_when_their_runs_are_old() {
    let (mut btree, mut model) = filled(&SimDisk::new());
    // With a smaller base, the size of the runs would cause a sweep.
    let more = (1..KEYS).step_by(2).map(|key| ((2, key), Some(vec![1; 100])));
    write(&mut btree, &mut model, more.collect()).expect("written");
    for save in 0..FANOUT * CHECKPOINTS_MAX + 1 {
        let row = Some(save.to_be_bytes().repeat(2));
        let hot = (1..KEYS).step_by(90).map(|key| ((1, key), row.clone()));
        write(&mut btree, &mut model, hot.collect()).expect("written");
        assert!(rows_in_runs(&btree) > 0 && btree.view.runs().len() <= 22);
        merge_all(&mut btree);
    }
    assert_eq!(rows_in_runs(&btree), 0);
    assert_has(&btree, &model, &mut Dice::new(1));
}

#[test]
fn the_tombstones_of_a_queue_are_removed_once_a_scan_has_passed_them() {
    let (mut btree, mut model) = filled(&SimDisk::new());
    let others = || (1..KEYS).step_by(60).map(|key| ((2, key), Some(vec![3; 100])));
    for popped in 0..20 {
        let changes = others().chain([((1, 2 * popped), None)]).collect();
        write(&mut btree, &mut model, changes).expect("written");
        merge_all(&mut btree);
    }
    let tombstones = |btree: &Btree| {
        let keys = [1_u64, 2].map(u64::to_be_bytes);
        btree.view.merged_runs(&keys[0][..]..&keys[1][..], |_| true).expect("readable").count()
    };
    assert_eq!(tombstones(&btree), 20);
    let head = btree.view().range(1, ALL, Direction::Ascending).expect("readable").next();
    assert_eq!(head.expect("a row").expect("readable").0[..], 40_u32.to_be_bytes());
    merge_all(&mut btree);
    assert_eq!(tombstones(&btree), 0);
    assert_has(&btree, &model, &mut Dice::new(1));
}

#[test]
fn a_cleared_space_leaves_the_runs_too() {
    let dice = &mut Dice::new(2);
    let (mut btree, mut model) = filled(&SimDisk::new());
    (0..3).for_each(|_| write(&mut btree, &mut model, scattered(dice, 70)).expect("written"));
    let steps = std::iter::repeat_with(|| btree.clear(1, 100_000).expect("cleared"));
    assert!(steps.take_while(|is_done| !is_done).count() >= 3);
    model.retain(|(space, _), _| *space != 1);
    assert_eq!(btree.view().space_from(0), Ok(Some(2)));
    assert_has(&btree, &model, dice);
}

#[test]
fn a_large_row_that_is_removed_or_shrinks_leaves_the_base_at_once() {
    let (mut btree, mut model) = filled(&SimDisk::new());
    let keys = || (1..KEYS).step_by(60).map(|key| (1, key));
    let large = keys().map(|key| (key, Some(vec![2; 3000])));
    write(&mut btree, &mut model, large.collect()).expect("written");
    btree.view().get(1, &1_u32.to_be_bytes()).expect("readable");
    let small = keys().map(|key| (key, (key.1 % 120 == 1).then(|| vec![3])));
    write(&mut btree, &mut model, small.collect()).expect("written");
    assert_eq!(rows_in_runs(&btree), 0);
    assert_has(&btree, &model, &mut Dice::new(1));
}
