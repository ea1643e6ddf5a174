//! The snapshot files of replicas.

use std::path::PathBuf;

use kontiki_core::{GroupId, Index, LogPosition, RepairTarget, ReplicaId, Snapshot};
use kontiki_storage::{Disk, OpenError, Options, Scrubbed, StateKept, Verdict, Wal, verify_on};
use kontiki_testkit::disk::SimDisk;

use super::crash::recovers;
use super::world::{Call, World, created, publish, removed, replica, written};
use crate::model::{
    at, command, create, dir, entries, hard, mark, open_strictly, options, owner, voters,
};

/// Returns a log with the groups 1 and 2. Each has voted, has three entries, and a snapshot of two.
fn log() -> (SimDisk, Wal, World) {
    let disk = SimDisk::new();
    let (mut wal, mut world) = (create(&disk), World::default());
    for id in [replica(1, 0), replica(2, 0)] {
        let writes = [
            hard(4, Some(2), 3),
            entries((1..=3).map(|index| command(index, 1, b"entry"))),
            mark(at(2, 1), at(2, 1), (Index(0), voters().into())),
        ];
        let writes = writes.map(|write| written(id, write));
        world.persist(&mut wal, &Call::of([created(id)].into_iter().chain(writes)));
    }
    (disk, wal, world)
}

fn snapshot(index: u64) -> Snapshot {
    Snapshot { last: at(index, 1), membership: voters().into(), membership_index: Index(0) }
}

fn file(group: u64) -> PathBuf {
    dir().join(format!("groups/{group:016x}-{:016x}/{:016x}-{:016x}.snap", 1, 2, 1))
}

fn directories(disk: &SimDisk) -> usize {
    disk.list(&dir().join("groups")).expect("a directory").len()
}

/// Checks that the replica has lost everything but its vote.
fn assert_restarted(world: &World, id: ReplicaId) {
    let (model, knowledge) = &world.replicas[&id];
    assert_eq!(Some(model.hard_state), hard(4, Some(2), 0).hard_state);
    assert_eq!((model.snapshot, model.entries.len()), (LogPosition::ZERO, 0));
    assert_eq!(knowledge.repair_target, Some(RepairTarget { last: at(3, 1) }));
}

#[test]
fn snapshots_are_deleted_only_after_the_tombstone_is_durable() {
    let (disk, mut wal, mut world) = log();
    let before = world.clone();
    disk.keep_history();
    world.persist(&mut wal, &Call::of([removed(replica(1, 0))]));
    assert_eq!(directories(&disk), 1);
    for image in disk.history() {
        for seed in 0..7 {
            let disk = SimDisk::from_image(image.after_power_cut(seed));
            recovers(&disk, [&before, &world], false);
            assert_eq!(directories(&disk), World::open(&disk).1.replicas.len());
        }
    }
}

#[test]
fn a_late_snapshot_of_a_removed_replica_does_no_harm() {
    let (disk, mut wal, mut world) = log();
    let (old, new) = (replica(1, 0), replica(1, 1));
    let store = wal.groups().snapshots(old);
    let sink = store.build(&snapshot(3)).expect("a healthy disk");
    assert!(wal.groups().snapshots(old).build(&snapshot(3)).is_err(), "it is being built");
    world.persist(&mut wal, &Call::of([removed(old), created(new)]));
    assert!(sink.publish().is_err());
    let error = store.build(&snapshot(3)).map(drop).expect_err("removed");
    assert_eq!(error.to_string(), "member 1 of group 1 was removed from this host");
    store.retain(at(3, 1)).expect("nothing to delete");
    assert_eq!(directories(&disk), 1);
    assert_eq!(World::open(&disk.kill()).1, world);
}

#[test]
fn opening_removes_unmarked_snapshots_and_those_of_unknown_replicas() {
    let (disk, wal, world) = log();
    for group in [1, 3] {
        publish(&*wal.groups().snapshots(replica(group, 0)), &snapshot(3));
    }
    let disk = disk.power_cut(0);
    assert_eq!(directories(&disk), 3);
    assert_eq!((World::open(&disk).1, directories(&disk)), (world, 2));
}

#[test]
fn a_damaged_or_missing_snapshot_restarts_only_its_group() {
    for is_missing in [false, true] {
        let (disk, _, world) = log();
        match is_missing {
            true => disk.remove(&file(1)).expect("removed"),
            false => disk.corrupt(&file(1), 40, |byte| byte ^ 1),
        }
        disk.sync_dir(file(1).parent().expect("a directory")).expect("synced");
        assert!(matches!(open_strictly(&disk), Err(OpenError::Corrupt(it)) if it.file == file(1)));
        let elsewhere = Options { state_kept: StateKept::Elsewhere, ..options(&disk) };
        assert_eq!(
            Wal::open(dir(), owner(), &elsewhere).expect("a log").0.saved_groups().damaged,
            []
        );

        disk.keep_history();
        let (wal, found) = World::open(&disk);
        assert_eq!(wal.saved_groups().damaged, [GroupId(1)]);
        assert_restarted(&found, replica(1, 0));
        assert_eq!(found.replicas[&replica(2, 0)], world.replicas[&replica(2, 0)]);
        for (seed, image) in (0..).zip(disk.history()) {
            assert_eq!(World::open(&SimDisk::from_image(image.after_power_cut(seed))).1, found);
        }
    }
}

#[test]
fn a_newer_snapshot_replaces_a_damaged_one() {
    let (disk, wal, _) = log();
    publish(&*wal.groups().snapshots(replica(1, 0)), &snapshot(3));
    disk.corrupt(&file(1), 40, |byte| byte ^ 1);
    let (model, knowledge) = &World::open(&disk.kill()).1.replicas[&replica(1, 0)];
    assert_eq!((model.snapshot, model.entries.len(), knowledge.repair_target), (at(3, 1), 1, None));
}

#[test]
fn opening_finds_a_damaged_block() {
    let (disk, _, _) = log();
    disk.corrupt(&file(1), 600, |byte| byte ^ 1);
    assert_restarted(&World::open(&disk).1, replica(1, 0));
}

#[test]
fn a_damaged_block_is_found_by_the_scrubber_and_repaired_on_request() {
    let (disk, _, _) = log();
    let (mut wal, _) = open_strictly(&disk).expect("an intact log");
    disk.corrupt(&file(1), 600, |byte| byte ^ 1);
    let mut scrubber = wal.scrubber();
    for _ in 0..2 {
        assert_eq!(scrubber.step(u64::MAX).expect("the root is intact"), Scrubbed::All);
    }
    assert_eq!(scrubber.take_damaged_snapshots(), [replica(1, 0)]);
    assert_eq!(scrubber.take_damaged_snapshots(), []);

    for id in [replica(2, 0), replica(1, 1), replica(3, 0)] {
        assert_eq!(wal.repair_snapshot(id).expect("a healthy disk"), None);
    }
    let saved = wal.repair_snapshot(replica(1, 0)).expect("a healthy disk");
    let (wal, found) = World::open(&disk.power_cut(1));
    assert_eq!(saved.as_ref(), wal.saved_groups().replicas.first());
    assert_restarted(&found, replica(1, 0));
}

#[test]
#[ignore = "slow: damages each file in turn"]
fn verification_names_any_damaged_or_missing_file_besides_the_segments() {
    let (disk, wal, _) = log();
    wal.close().expect("closed");
    let verdict = |disk: &SimDisk| verify_on(disk, dir()).expect("a log").verdict;
    assert_eq!(verdict(&disk), Verdict::Clean);
    let copies = ["meta.0", "meta.2", "catalog.0", "catalog.1"].map(|name| dir().join(name));
    for path in copies.into_iter().chain([file(1), file(2)]) {
        let names_it = |disk: &SimDisk| matches!(verdict(disk), Verdict::Corrupt { file, .. } if dir().join(&file) == path);
        let (_, bytes) = disk.files().into_iter().find(|it| it.0 == path).expect("exists");
        for offset in (20..bytes.len() as u64).step_by(10) {
            disk.corrupt(&path, offset, |byte| byte ^ 1);
            assert!(names_it(&disk), "byte {offset} of {}", path.display());
            disk.corrupt(&path, offset, |byte| byte ^ 1);
        }
        let without = SimDisk::from_image(disk.image());
        without.remove(&path).expect("removed");
        assert!(names_it(&without), "without {}", path.display());
    }
}
