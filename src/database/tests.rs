//! Tables on a simulated disk, against a map. `KONTIKI_SEEDS` sets the number of seeds.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeBounds;

use kontiki_core::{GroupId, Index, NodeId, ReplicaId};
use kontiki_driver::protocol::Use;
use kontiki_driver::sessions::Context;
use kontiki_driver::tables::{Table, Tables};
use kontiki_driver::{App, Runner, StateMachine};
use kontiki_testkit::Dice;
use kontiki_testkit::disk::{self, Operation, SimDisk};
use serde::{Deserialize, Serialize};

use super::*;

type Key = (String, i16);
type Model = BTreeMap<Key, String>;

const ROWS: Table<Key, String> = Table::new("a");
const NEIGHBOUR: Table<Key, String> = Table::new("b");
const FILE: &str = "/data/tables.db";

#[derive(Default, Serialize, Deserialize)]
struct Plain(Tables);

impl App for Plain {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {}

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.0)
    }
}

struct Bench {
    open: OpenDatabase,
    machine: Runner<Plain>,
}

fn id() -> ReplicaId {
    ReplicaId { group: GroupId(3), member: NodeId::new(2).expect("not zero") }
}

fn seeds() -> impl Iterator<Item = Dice> {
    let count = std::env::var("KONTIKI_SEEDS").map_or(12, |it| it.parse().expect("a number"));
    (0..count).inspect(|seed| println!("seed {seed}")).map(Dice::new)
}

fn disk_with(file: Option<&[u8]>) -> SimDisk {
    let disk = SimDisk::new();
    disk.create_dir(Path::new("/data")).expect("created");
    file.inspect(|bytes| disk.put_file(Path::new(FILE), bytes));
    disk
}

fn file_on(disk: &SimDisk) -> Option<Vec<u8>> {
    disk.files().into_iter().find(|(path, _)| path == FILE).map(|(_, bytes)| bytes)
}

fn has_damaged_file(disk: &SimDisk) -> bool {
    disk.files().iter().any(|(path, _)| path == "/data/tables.db.1.damaged")
}

fn key(dice: &mut Dice) -> Key {
    (dice.pick(&["", "\0", "a", "a\0b", "ab", "é"]).into(), (dice.below(9) as i16 - 4) * 100)
}

impl Bench {
    fn open(disk: &SimDisk) -> Option<Self> {
        let open = OpenDatabase::open(Arc::new(disk.clone()), FILE.into(), 7, None).ok()?;
        let machine = Runner::new(Plain::default()).expect("encodable");
        machine.view().load(open.database(), id(), Use::Replica).ok()?;
        Some(Self { open, machine })
    }

    fn write(&self, model: &mut Model, dice: &mut Dice) -> Option<()> {
        for _ in 0..20 {
            let key = key(dice);
            let value = dice
                .chance(650)
                .then(|| dice.any().to_string().repeat(dice.pick(&[0, 1, 20, 300])));
            let old = self.machine.view().edit(|Plain(tables)| {
                tables.insert(NEIGHBOUR, &key, &String::new());
                match &value {
                    Some(value) => tables.insert(ROWS, &key, value),
                    None => tables.remove(ROWS, &key),
                }
            });
            assert_eq!(old.ok()?, model.remove(&key));
            model.extend(value.map(|value| (key, value)));
        }
        Some(())
    }

    fn save(&self) -> Option<()> {
        self.open.database().save(Saving::All);
        self.read(|_| ())
    }

    fn read<T>(&self, read: impl FnOnce(&Tables) -> T) -> Option<T> {
        self.machine.view().look(|it| it.guarded(|it| read(&it.state().0))).ok()
    }

    fn rows(&self) -> Option<Model> {
        self.read(|tables| tables.range(ROWS, ..).collect())
    }

    fn spaces(&self) -> usize {
        while self.open.database().has_garbage() {
            self.open.database().collect();
        }
        let view = self.open.0.file.view().expect("intact");
        std::iter::successors(Some(0), |space| view.space_from(space + 1).expect("intact")).count()
            - 1
    }
}

#[test]
fn ranges_from_both_ends_equal_those_of_a_map() {
    for mut dice in seeds() {
        let bench = Bench::open(&disk_with(None)).expect("opened");
        let mut model = Model::new();
        for _ in 0..12 {
            bench.write(&mut model, &mut dice).expect("written");
            dice.chance(400).then(|| bench.save().expect("saved"));
            let mut bound = || {
                [Included(key(&mut dice)), Excluded(key(&mut dice)), Unbounded]
                    [dice.below(3) as usize]
                    .clone()
            };
            let range = (bound(), bound());
            let mut expected = model.clone().into_iter().filter(|(key, _)| range.contains(key));
            let compared = bench.read(|tables| {
                assert_eq!(tables.count(ROWS), model.len() as u64);
                let mut found = tables.range(ROWS, range.clone());
                for _ in 0..model.len() + 3 {
                    match dice.chance(500) {
                        true => assert_eq!(found.next(), expected.next()),
                        false => assert_eq!(found.next_back(), expected.next_back()),
                    }
                }
            });
            compared.expect("readable");
        }
    }
}

#[test]
fn a_crash_or_an_error_leaves_the_last_saved_state_or_the_next_one() {
    for mut dice in seeds() {
        let mut disk = disk_with(None);
        let mut saved = Model::new();
        for _ in 0..8 {
            let failing =
                dice.pick(&[Operation::Write, Operation::Sync, Operation::SetLen, Operation::Read]);
            let has_error = dice.chance(300);
            has_error.then(|| {
                disk.inject(failing, 1 + dice.below(20), disk::Fault::Error(disk::Fault::NO_SPACE))
            });
            disk.cut_after(dice.below(150));
            let mut model = saved.clone();
            if let Some(mut bench) = Bench::open(&disk) {
                while bench.write(&mut model, &mut dice).and_then(|()| bench.save()).is_some() {
                    saved = model.clone();
                    if let Some(mut snapshot) =
                        bench.machine.snapshot().ok().filter(|_| dice.chance(300))
                    {
                        drop(bench.machine.restore(Index(1), &mut snapshot));
                    }
                    bench.open.database().collect();
                }
            }
            disk = if has_error || dice.chance(700) {
                disk.power_cut(dice.any())
            } else {
                disk.kill()
            };

            let bench = Bench::open(&disk).expect("opened");
            assert!(bench.spaces() <= 1 && !has_damaged_file(&disk));
            let found = bench.rows().expect("readable");
            assert!(found == saved || found == model);
            saved = found;
        }
    }
}

#[test]
fn a_damaged_file_gives_a_saved_state_or_is_set_aside() {
    let mut noticed = [0; 5];
    for mut dice in seeds() {
        let disk = disk_with(None);
        let bench = Bench::open(&disk).expect("opened");
        let mut model = Model::new();
        let [(old_rows, old), .., (rows, new)] = [(); 6].map(|()| {
            bench.write(&mut model, &mut dice).and_then(|()| bench.save()).expect("saved");
            (model.clone(), file_on(&disk).expect("created"))
        });
        for kind in (0..noticed.len()).cycle().take(25) {
            let mut file = new.clone();
            let at = 4096 + dice.below(old.len().min(new.len()) as u64 - 4096) as usize;
            let page = at / 4096 * 4096..(at / 4096 + 1) * 4096;
            match kind {
                0 => file[dice.pick(&[at, at, at % 512])] ^= 1 << dice.below(8),
                1 => file[page].fill(0),
                2 => file[page.clone()].copy_from_slice(&old[page]),
                3 => file.truncate(dice.pick(&[0, at, page.start])),
                _ => file[..4096].copy_from_slice(&old[..4096]),
            }
            let disk = disk_with(Some(&file));
            let found = Bench::open(&disk).and_then(|bench| bench.rows());
            if has_damaged_file(&disk) {
                assert!(found.is_none_or(|it| it.is_empty()) && file_on(&disk).is_none());
                noticed[kind] += 1;
            } else {
                assert!(
                    found.as_ref() == Some(if kind == 4 { &old_rows } else { &rows }),
                    "kind {kind} at {at}"
                );
            }
        }
    }
    assert!(!noticed.contains(&0), "{noticed:?}");
}

#[test]
fn a_snapshot_has_the_rows_of_its_moment_and_replaced_rows_are_deleted() {
    let dice = &mut Dice::new(1);
    let mut bench = Bench::open(&disk_with(None)).expect("opened");
    let mut model = Model::new();
    bench.write(&mut model, dice).and_then(|()| bench.save()).expect("saved");
    bench.write(&mut model, dice).expect("written");
    let mut snapshot = bench.machine.snapshot().expect("taken");
    bench.write(&mut model.clone(), dice).and_then(|()| bench.save()).expect("saved");
    let mut bytes = Vec::new();
    snapshot.read_to_end(&mut bytes).expect("readable");

    for missing in 1..40 {
        bench
            .machine
            .restore(Index(5), &mut &bytes[..bytes.len() - missing])
            .expect_err("a row is missing");
    }
    bench.machine.restore(Index(5), &mut &bytes[..]).expect("restored");
    assert_eq!(bench.spaces(), 2, "a crash would return to the old rows");
    bench.save().expect("saved");
    assert_eq!(
        (bench.spaces(), bench.machine.durable(), bench.rows()),
        (1, Some(Index(5)), Some(model))
    );

    bench.machine.view().change(|replica| replica.release_rows());
    bench.open.database().remove(id()).expect("removed");
    assert_eq!(bench.spaces(), 0);
}

/// Writes or removes some of 100 rows of about 6 kB.
fn churn(bench: &Bench, model: &mut Model, dice: &mut Dice, count: usize) {
    for _ in 0..count {
        let key = (String::new(), dice.below(100) as i16);
        let value = dice.chance(750).then(|| dice.any().to_string().repeat(300));
        let written = bench.machine.view().edit(|Plain(tables)| match &value {
            Some(value) => tables.insert(ROWS, &key, value),
            None => tables.remove(ROWS, &key),
        });
        assert_eq!(written.expect("written"), model.remove(&key));
        model.extend(value.map(|value| (key, value)));
    }
}

#[test]
fn slow_snapshots_and_copies_keep_their_rows_while_the_file_stays_small() {
    let dice = &mut Dice::new(1);
    let disk = disk_with(None);
    let mut bench = Bench::open(&disk).expect("opened");
    let mut model = Model::new();
    churn(&bench, &mut model, dice, 300);
    bench.save().expect("saved");
    let copy = Runner::new(Plain::default()).expect("encodable");
    copy.view().load(bench.open.database(), id(), Use::Copy).expect("loaded");
    let copied = model.clone();

    let mut snapshots = Vec::new();
    for round in 0..50 {
        churn(&bench, &mut model, dice, 40);
        if round % 20 == 0 {
            snapshots.push((bench.machine.snapshot().expect("taken"), Vec::new(), model.clone()));
        }
        bench.save().expect("saved");
        for (snapshot, bytes, _) in &mut snapshots {
            snapshot.take(10_000).read_to_end(bytes).expect("readable");
        }
    }
    assert!(disk.used_bytes() < 9 << 20, "{}", disk.used_bytes());
    copy.view().look(|replica| {
        let tables = &replica.state().0;
        assert!(tables.range(ROWS, ..).rev().eq(copied.clone().into_iter().rev()));
        for key in (0..100).map(|number| (String::new(), number)) {
            assert_eq!(tables.get(ROWS, &key).as_ref(), copied.get(&key));
        }
    });
    drop(copy);
    for (mut snapshot, mut bytes, model) in snapshots {
        snapshot.read_to_end(&mut bytes).expect("readable");
        bench.machine.restore(Index(5), &mut &bytes[..]).expect("restored");
        bench.save().expect("saved");
        bench.spaces();
        assert!(bench.rows() == Some(model));
    }
    assert_eq!(bench.spaces(), 1, "the old versions are deleted");
}

#[test]
fn a_snapshot_keeps_large_rows_and_nothing_of_the_rows_that_came_and_went() {
    let bench = Bench::open(&disk_with(None)).expect("opened");
    let set = |bench: &Bench, numbers: std::ops::Range<i16>, value: Option<String>| {
        for key in numbers.map(|number| (String::new(), number)) {
            let written = bench.machine.view().edit(|Plain(tables)| match &value {
                Some(value) => tables.insert(ROWS, &key, value),
                None => tables.remove(ROWS, &key),
            });
            written.expect("written");
        }
        bench.save().expect("saved");
    };
    set(&bench, 0..10, Some("x".repeat(1_000_000)));
    let mut snapshot = bench.machine.snapshot().expect("taken");
    set(&bench, 10..20, Some(String::new()));
    set(&bench, 10..20, None);
    assert_eq!(bench.spaces(), 1);
    set(&bench, 0..10, None);
    let bytes = std::io::copy(&mut snapshot, &mut std::io::sink()).expect("the sum is right");
    assert!(bytes > 10_000_000);
}

const FORMAT_1: &[u8] = include_bytes!("../../tests/formats/tables-1.db");

#[test]
fn recorded_formats_open_and_equal_what_is_written_today() {
    let model =
        Model::from([(("a\0b".into(), -7), "one".into()), (("é".into(), 300), "two".into())]);
    let disk = disk_with(None);
    let mut today = Bench::open(&disk).expect("opened");
    for (key, value) in &model {
        today.machine.view().edit(|it| it.0.insert(ROWS, key, value)).expect("written");
    }
    // The totals begin with the sum of the rows, which each format computes in its own way.
    let totals = |bench: &Bench| {
        let encoded = bench.read(kontiki_driver::codec::encode);
        encoded.map(|totals| totals.map(|bytes| bytes.slice(9..)))
    };
    let expected = (Some(model), totals(&today));

    let recorded = Bench::open(&disk_with(Some(FORMAT_1))).expect("opened");
    assert_eq!((recorded.rows(), totals(&recorded)), expected);
    let snapshot = include_bytes!("../../tests/formats/app-4.snapshot");
    today.machine.restore(Index(1), &mut &snapshot[..]).expect("restored");
    assert_eq!((today.rows(), totals(&today)), expected);
}

/// Writes two thousand rows, and then scatters writes until the file has runs of two sizes.
fn scatter(bench: &Bench) -> Model {
    let mut model = Model::new();
    for (save, step) in [1, 29, 29, 29, 29, 29, 29, 29].into_iter().enumerate() {
        for number in (save as i16..2000).step_by(step) {
            let key = (String::new(), number);
            let value = (save == 0 || number % 3 != 0).then(|| format!("{save:.<60}"));
            let written = bench.machine.view().edit(|Plain(tables)| match &value {
                Some(value) => tables.insert(ROWS, &key, value),
                None => tables.remove(ROWS, &key),
            });
            assert_eq!(written.expect("written"), model.remove(&key));
            model.extend(value.map(|value| (key, value)));
        }
        bench.save().expect("saved");
        bench.open.0.file.merge().expect("merged");
    }
    model
}

/// `KONTIKI_RECORD=FILE` writes such a file.
#[test]
fn a_recorded_file_with_runs_opens() {
    let disk = disk_with(None);
    let model = scatter(&Bench::open(&disk).expect("opened"));
    if let Some(path) = std::env::var_os("KONTIKI_RECORD") {
        let file = kontiki_storage::RealDisk.create(path.as_ref()).expect("created");
        let bytes = file_on(&disk).expect("created");
        return kontiki_storage::internal::write_full(&*file, &bytes, 0).expect("written");
    }
    let file = include_bytes!("../../tests/formats/tables-2.db");
    assert!(file.windows(7).any(|name| name == b"run-0-6"));
    let recorded = Bench::open(&disk_with(Some(file))).expect("opened");
    for (key, value) in &model {
        assert_eq!(recorded.read(|tables| tables.get(ROWS, key)).flatten().as_ref(), Some(value));
    }
    assert_eq!(recorded.rows(), Some(model));
}

#[test]
fn a_newer_or_locked_file_is_refused_and_that_of_another_log_is_not_used() {
    let open = |disk: &SimDisk, owner| {
        OpenDatabase::open(Arc::new(disk.clone()), FILE.into(), owner, None)
    };
    let mut newer = FORMAT_1.to_vec();
    newer[488] = 3;
    let check = crc_fast::crc32_iscsi(&newer[..508]);
    newer[508..512].copy_from_slice(&check.to_le_bytes());
    let disk = disk_with(Some(&newer));
    assert_eq!(open(&disk, 7).expect_err("newer").kind(), Kind::NewerFormat);
    assert_eq!(file_on(&disk), Some(newer));

    let disk = disk_with(Some(FORMAT_1));
    let first = open(&disk, 7).expect("opened");
    assert_eq!(open(&disk, 7).expect_err("in use").kind(), Kind::Locked);
    drop(first);
    assert_eq!(open(&disk, 8).expect("opened").database().replicas_of(id().group), []);
}

#[test]
fn a_saving_does_not_wait_for_a_long_read() {
    let bench = Bench::open(&disk_with(None)).expect("opened");
    bench.write(&mut Model::new(), &mut Dice::new(0)).expect("written");
    let view = bench.machine.view();
    let database = bench.open.database();
    let (saved, savings) = std::sync::mpsc::channel();
    std::thread::scope(|threads| {
        let is_saved = || {
            let saved = saved.clone();
            threads.spawn(move || {
                database.save(Saving::All);
                saved.send(!database.has_unsaved())
            });
            savings.recv_timeout(Duration::from_secs(60))
        };
        assert_eq!(view.try_look(|_| is_saved()).ok(), Some(Ok(true)));
        view.edit(|_| ()).expect("changed");
        let behind_change = view.try_look(|_| {
            threads.spawn(|| view.edit(|_| ()));
            while view.try_look(|_| ()).is_ok() {
                std::thread::yield_now(); // The change does not wait for this read yet.
            }
            is_saved()
        });
        assert_eq!(behind_change.ok(), Some(Ok(false)), "it is left for a later round");
    });
}
