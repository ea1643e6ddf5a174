//! Read errors that pass destroy nothing.

use std::path::{Path, PathBuf};

use kontiki_core::{Index, LogPosition, LogStore};
use kontiki_storage::internal::take_back_log;
use kontiki_storage::{
    Disk, OpenError, Options, Scrubbed, SnapshotError, StateKept, Wal, WalError,
};
use kontiki_testkit::disk::SimDisk;

use crate::groups::world::{Call, World, created, founding, replica, written};
use crate::model::{
    at, command, create, dir, entries, hard, mark, options, owner, try_open, voters,
};

/// Returns a closed log in which the root and the other groups have a snapshot at 3, and entries up to 12.
fn log(groups: u64) -> (SimDisk, World) {
    log_after(at(3, 2), groups)
}

/// The same, compacted up to `base`.
fn log_after(base: LogPosition, groups: u64) -> (SimDisk, World) {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let others = || (1..=groups).map(|group| replica(group, 0));
    Call::of(others().map(created)).persist(&mut wal);
    let mut writes = vec![hard(2, Some(1), 0)];
    writes.extend((1..=12).map(|index| entries([command(index, 2, &[index as u8; 600])])));
    writes.insert(5, mark(at(3, 2), base, (Index(0), voters().into())));
    writes.push(hard(2, Some(1), 12));
    for write in writes {
        let groups = others().map(|id| written(id, write.clone())).collect();
        Call { root: vec![write], groups }.persist(&mut wal);
    }
    drop(wal);
    let (wal, world) = World::open(&disk);
    wal.close().expect("a healthy disk");
    (disk, world)
}

fn files(disk: &SimDisk, suffixes: &[&str]) -> Vec<PathBuf> {
    let paths = disk.files().into_iter().map(|(path, _)| path);
    paths.filter(|path| suffixes.iter().any(|end| path.to_string_lossy().ends_with(end))).collect()
}

/// Returns a copy of the disk that was opened twice while the first page of a file was unreadable.
fn opened_without(disk: &SimDisk, path: &Path) -> SimDisk {
    let disk = SimDisk::from_image(disk.image());
    disk.make_unreadable(path, 0);
    let disk = disk.power_cut(0);
    (0..2).for_each(|_| drop(try_open(&disk)));
    disk
}

#[track_caller]
fn assert_complete(disk: &SimDisk, world: &World) {
    let (wal, recovered) = try_open(disk).expect("a healthy disk");
    assert_eq!(recovered.repair_target, None);
    assert!(World::read(&wal, &recovered) == *world, "{recovered:?}");
}

#[test]
fn an_outage_of_any_length_is_no_damage_to_a_start_or_a_scrub() {
    for (intact, world) in [0, 1].map(log) {
        for (after, count) in (0..70).flat_map(|after| [2, 5, u64::MAX].map(|count| (after, count)))
        {
            let disk = SimDisk::from_image(intact.image());
            disk.fail_reads(after, count);
            match try_open(&disk) {
                Ok((wal, recovered)) => {
                    assert_eq!(recovered.repairs, [""; 0], "{count} after {after}");
                    match wal.scrubber().step(u64::MAX) {
                        Ok(Scrubbed::All) => {}
                        Err(WalError::Disk(_) | WalError::Snapshot(SnapshotError::Disk(_))) => {}
                        other => panic!("{count} after {after}: {other:?}"),
                    }
                }
                Err(error) => assert!(matches!(error, OpenError::Disk(_)) && count > 2, "{error}"),
            }
            disk.forget_faults();
            assert_complete(&disk, &world);
        }
    }
}

#[test]
fn a_start_takes_back_what_one_or_two_repairs_have_set_aside() {
    for (intact, world) in [0, 1].map(log) {
        for (first, _) in intact.files() {
            let once = opened_without(&intact, &first);
            once.make_readable();
            assert_complete(&once, &world);

            for second in
                files(&opened_without(&intact, &first), &[".wal", ".seg", ".snap", ".undo"])
            {
                let disk = opened_without(&intact, &first);
                disk.make_unreadable(&second, 0);
                let disk = disk.power_cut(0);
                drop(try_open(&disk));
                disk.make_readable();
                assert_complete(&disk, &world);
            }
        }
    }
}

#[test]
fn the_first_start_keeps_a_log_that_was_never_compacted_and_has_lost_its_snapshot() {
    for groups in [0, 1] {
        let (disk, mut world) = log_after(LogPosition::ZERO, groups);
        for snapshot in files(&disk, &[".snap"]) {
            disk.corrupt(&snapshot, 40, |byte| byte ^ 1);
        }
        world.root.snapshot = LogPosition::ZERO;
        for (id, (model, _)) in &mut world.replicas {
            model.snapshot = LogPosition::ZERO;
            model.memberships[0].1 = founding().first_membership(*id).into();
        }
        (0..2).for_each(|_| assert_complete(&disk, &world));
    }
}

#[test]
fn a_segment_that_is_truncated_in_its_middle_keeps_its_unreadable_page() {
    let disk = SimDisk::new();
    let options = Options { segment_bytes: 32 << 10, ..options(&disk) };
    let (mut wal, _) =
        Wal::create(dir(), crate::model::identity(), &voters(), &options).expect("new");
    for index in 1..=41 {
        wal.persist(&[entries([command(index, 1, b"key")])]).expect("a healthy disk");
    }
    disk.make_unreadable(&files(&disk, &[".wal"])[0], 9000);
    let disk = disk.power_cut(0);
    disk.keep_history();
    assert_eq!(World::open(&disk).1.root.last(), 15);
    for (seed, image) in (0..).zip(disk.history()) {
        let cut = SimDisk::from_image(image.after_power_cut(seed));
        try_open(&cut).expect("an interrupted repair continues");
        assert_eq!(World::open(&SimDisk::from_image(image)).1.root.last(), 41);
    }
    disk.make_readable();
    assert_eq!(World::open(&disk).1.root.last(), 41);
}

#[test]
fn a_shared_log_opens_with_an_unreadable_page_in_its_last_batch_and_keeps_that_page() {
    let disk = SimDisk::new();
    let options = Options { segment_bytes: 64 << 10, ..options(&disk) };
    let (mut wal, _) =
        Wal::create(dir(), crate::model::identity(), &voters(), &options).expect("new");
    let id = replica(1, 0);
    let mut world = World::default();
    world.persist(&mut wal, &Call::of([created(id)]));
    world.persist(&mut wal, &Call::of([written(id, entries([command(1, 1, &[7; 20_000])]))]));
    disk.make_unreadable(files(&disk, &[".seg"]).last().expect("a segment"), 10_000);
    let disk = disk.power_cut(0);
    let (wal, recovered) = try_open(&disk).expect("the state of the log is intact");
    assert!(recovered.repairs.iter().any(|repair| repair.contains("group 1 has lost entries")));
    drop(wal);
    disk.make_readable();
    assert_complete(&disk, &world);
}

#[test]
fn taking_back_survives_a_power_cut_at_any_operation() {
    for (intact, world) in [0, 1].map(log) {
        for snapshot in files(&intact, &[".snap"]) {
            let repaired = opened_without(&intact, &snapshot).image();
            for operations in 0.. {
                let disk = SimDisk::from_image(repaired.clone());
                disk.cut_after(operations);
                let is_done = try_open(&disk).is_ok();
                let disk = disk.power_cut(operations);
                // The simulated disk can lose both names of a file during its rename.
                if files(&disk, &[".snap", ".snap.damaged"]).len() <= world.replicas.len() {
                    continue;
                }
                assert_complete(&disk, &world);
                if is_done {
                    assert_eq!(files(&disk, &[".undo"]).first(), None);
                    break;
                }
            }
        }
    }
}

#[test]
fn newer_votes_stay_and_a_log_that_has_gone_another_way_takes_nothing_back() {
    for (term, last) in [(2, 12), (1, 1)] {
        let disk = SimDisk::new();
        let mut wal = create(&disk);
        wal.persist(&[hard(2, None, 0)]).expect("a healthy disk");
        for index in 1..=12 {
            wal.persist(&[entries([command(index, 2, &[0; 600])])]).expect("a healthy disk");
        }
        let disk = opened_without(&disk, &files(&disk, &[".wal"])[0]);
        let writes = [hard(3, Some(2), 0), entries([command(1, term, &[0; 600])])];
        World::open(&disk).0.persist(&writes).expect("a healthy disk");
        disk.make_readable();
        let root = World::open(&disk).1.root;
        assert_eq!((root.last(), Some(root.hard_state)), (last, writes[0].hard_state));
    }
}

#[test]
fn a_log_that_was_given_up_with_its_state_returns_only_with_that_state() {
    let (disk, _) = log(0);
    disk.remove(&files(&disk, &[".snap"])[0]).expect("it exists");
    drop(try_open(&disk));
    let options = Options { state_kept: StateKept::Elsewhere, ..options(&disk) };
    let (mut wal, recovered) = Wal::open(dir(), owner(), &options).expect("repaired");
    assert_eq!(recovered.log.last_index(), Index::ZERO);
    let mut last_with = |applied| {
        let taken = take_back_log(&mut wal, Index(applied)).expect("a healthy disk");
        taken.map(|recovered| recovered.log.last())
    };
    assert_eq!([last_with(2), last_with(3)], [None, Some(at(12, 2))]);
}

#[test]
fn a_later_repair_takes_back_no_entries_that_a_leader_has_overwritten() {
    let append = |wal: &mut Wal, indexes: std::ops::Range<u64>, term| {
        for index in indexes {
            wal.persist(&[entries([command(index, term, b"key")])]).expect("a healthy disk");
        }
    };
    let disk = SimDisk::new();
    let options = Options { segment_bytes: 32 << 10, ..options(&disk) };
    let (mut wal, _) =
        Wal::create(dir(), crate::model::identity(), &voters(), &options).expect("new");
    append(&mut wal, 1..42, 1);
    disk.make_unreadable(&files(&disk, &[".wal"])[0], 9000);
    let disk = disk.power_cut(0);
    append(&mut try_open(&disk).expect("it is repaired").0, 16..46, 2);

    disk.make_readable();
    disk.corrupt(&files(&disk, &[".wal"])[0], 5130, |byte| byte ^ 1);
    let (_, recovered) = try_open(&disk).expect("it is repaired");
    assert_eq!(recovered.repair_target.map(|target| target.last), Some(at(45, 2)));
    assert!(recovered.log.last_index() < Index(16), "{recovered:?}");
}
