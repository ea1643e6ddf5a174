//! Collection: the size of the log, interrupted copies, and tombstones.

use kontiki_core::{GroupWrite, Index, LogStore, Write};
use kontiki_storage::{Options, Wal};
use kontiki_testkit::disk::SimDisk;

use super::crash::recovers;
use super::world::{Call, World, created, last_of, removed, replica, segment_sizes, written};
use crate::model::{
    command, create, dir, entries, hard, has_secret, identity, mark, options, voters,
};

/// Returns a write of `count` more entries of 200 bytes.
fn appended(world: &World, group: u64, count: u64) -> GroupWrite {
    let (id, (model, _)) = world.replicas.iter().find(|it| it.0.group.0 == group).expect("created");
    let indexes = (last_of(model).index.0 + 1..).take(count as usize);
    written(
        *id,
        entries(indexes.map(|index| command(index, 1, &[id.member.generation() as u8; 152]))),
    )
}

/// Returns a write that compacts the whole log of a group.
fn compacted(world: &World, group: u64) -> GroupWrite {
    let last = last_of(&world.replicas[&replica(group, 0)].0);
    written(replica(group, 0), mark(last, last, (Index(0), voters().into())))
}

/// The root is idle, group 2 has stopped, group 3 has no quorum and commits nothing, and group 4
/// commits but never compacts.
#[test]
fn idle_and_stopped_groups_hold_no_segments() {
    const SEGMENT_BYTES: u64 = 32 << 10;
    let disk = SimDisk::new();
    let options = Options { segment_bytes: SEGMENT_BYTES, ..options(&disk) };
    let (mut wal, _) = Wal::create(dir(), identity(), &voters(), &options).expect("a new log");
    let mut world = World::default();
    let groups = (1..=4).map(|group| created(replica(group, 0))).collect();
    world.persist(&mut wal, &Call { root: vec![entries([command(1, 1, b"root")])], groups });
    world.persist(&mut wal, &Call::of([appended(&world, 2, 5)]));
    let syncs = wal.meter().counts().syncs;
    for step in 1..=400 {
        let mut call = Call::of([appended(&world, 1, 10)]);
        match step % 4 {
            0 => call.groups.insert(0, compacted(&world, 1)),
            1 => call.groups.push(appended(&world, 3, 1)),
            2 => call.groups.push(appended(&world, 4, 1)),
            _ => call.groups.push(written(replica(4, 0), hard(1, None, step / 4))),
        }
        world.persist(&mut wal, &call);
        let bytes: u64 = segment_sizes(&disk).iter().sum();
        assert!(bytes <= 2 * world.live_bytes() + 2 * SEGMENT_BYTES, "step {step}: {bytes}");
    }
    let counts = wal.meter().counts();
    assert_eq!(counts.syncs - syncs, 400, "the copies share the batches of the writes");
    assert!(counts.written_bytes < 2 * 400 * 2560, "{counts:?}");
    assert_eq!(World::open(&disk.power_cut(0)).1, world);
}

#[test]
fn a_large_removal_shrinks_the_log_at_once_and_may_be_interrupted_anywhere() {
    let disk = SimDisk::new();
    let (mut wal, mut world) = (create(&disk), World::default());
    world.persist(&mut wal, &Call::of([created(replica(1, 0)), created(replica(2, 0))]));
    for _ in 0..8 {
        world.persist(&mut wal, &Call::of([appended(&world, 1, 12), appended(&world, 2, 2)]));
    }
    assert_eq!(segment_sizes(&disk).len(), 8);
    let before = world.clone();
    disk.keep_history();
    world.persist(&mut wal, &Call::of([removed(replica(1, 0))]));
    world.check(&wal, &disk);
    assert!(segment_sizes(&disk).len() <= 3);
    for (seed, image) in (0..).zip(disk.history()) {
        recovers(&SimDisk::from_image(image.after_power_cut(seed)), [&before, &world], true);
    }
}

#[test]
fn a_purge_erases_dead_entries_beside_live_ones_and_may_be_interrupted_anywhere() {
    let disk = SimDisk::new();
    let (mut wal, mut world) = (create(&disk), World::default());
    world.persist(&mut wal, &Call::of([created(replica(1, 0)), created(replica(2, 0))]));
    let secret = written(replica(1, 0), entries([command(1, 1, b"secret")]));
    world.persist(&mut wal, &Call::of([secret, appended(&world, 2, 30)]));
    world.persist(&mut wal, &Call::of([compacted(&world, 1)]));
    assert!(has_secret(&disk));
    disk.keep_history();
    while !wal.erase_dead_entries().expect("a healthy disk") {}
    assert!(!has_secret(&disk));
    world.check(&wal, &disk);
    for (seed, image) in (0..).zip(disk.history()) {
        recovers(&SimDisk::from_image(image.after_power_cut(seed)), [&world, &world], true);
    }
}

#[test]
fn a_tombstone_and_a_successor_survive_all_collections() {
    let mut disk = SimDisk::new();
    let (mut wal, mut world) = (create(&disk), World::default());
    world.persist(&mut wal, &Call::of([1, 2, 3].map(|group| created(replica(group, 0)))));
    world.persist(&mut wal, &Call::of([appended(&world, 2, 3), appended(&world, 3, 3)]));
    let (two, three) = (replica(2, 0), replica(3, 0));
    world.persist(&mut wal, &Call::of([removed(two), removed(three), created(replica(3, 1))]));
    world.persist(&mut wal, &Call::of([appended(&world, 3, 2)]));
    for round in 0..20 {
        world.persist(&mut wal, &Call::of([appended(&world, 1, 12)]));
        world.persist(&mut wal, &Call::of([compacted(&world, 1)]));
        if round % 3 == 2 {
            disk = disk.power_cut(round);
            let found;
            (wal, found) = World::open(&disk);
            assert_eq!(found, world);
        }
    }
    assert!(segment_sizes(&disk).len() <= 2);
    assert_eq!(wal.saved_groups().tombstones, [two, three]);
}

#[test]
fn entries_that_fill_half_a_segment_are_not_copied_again_and_again() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let id = replica(1, 0);
    wal.persist_groups(&[], &[created(id)]).expect("a healthy disk");
    for index in 1..=40 {
        let write: Write = entries([command(index, 1, &[7; 2200])]);
        wal.persist_groups(&[], &[written(id, write)]).expect("a healthy disk");
    }
    assert!(wal.meter().counts().written_bytes <= 41 * 3072);
}
