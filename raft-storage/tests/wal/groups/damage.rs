//! Damage of a shared log affects only the groups whose entries it touches.

use std::ops::Range;
use std::path::{Path, PathBuf};

use kontiki_core::{GroupId, Index, LogReader, LogStore, RepairTarget, Write};
use kontiki_storage::{Disk, OpenError, Options, Verdict, Wal, inspect_on};
use kontiki_testkit::disk::SimDisk;

use super::world::{Call, World, created, last_of, removed, replica, written};
use crate::model::{
    Model, command, dir, entries, hard, identity, open_strictly, options, random, try_open, voters,
};

/// A log that is still open, so that its readers show which entries a damage touches.
struct Host {
    disk: SimDisk,
    wal: Wal,
    world: World,
}

impl Host {
    fn new(segment_bytes: u64) -> Self {
        let disk = SimDisk::new();
        let options = Options { segment_bytes, ..options(&disk) };
        let (wal, _) = Wal::create(dir(), identity(), &voters(), &options).expect("a new log");
        Self { disk, wal, world: World::default() }
    }

    fn random() -> Self {
        let (mut host, mut random) = (Self::new(24 << 10), random(3));
        for step in 0.. {
            host.world.random_call(5, &mut random).persist(&mut host.wal);
            if step > 20 && host.segments().len() > 1 && host.end().1 > 8192 {
                break;
            }
        }
        host
    }

    fn persist(&mut self, call: &Call) {
        self.world.persist(&mut self.wal, call);
    }

    /// Writes one sector for each of these entries of the root.
    fn fill(&mut self, indexes: Range<u64>) {
        for index in indexes {
            self.persist(&Call { root: vec![entries([command(index, 1, b"")])], groups: vec![] });
        }
    }

    /// Returns the path and the used bytes of the newest segment.
    fn end(&self) -> (PathBuf, usize) {
        let newest = inspect_on(&self.disk, dir()).expect("a log").segments.pop().expect("one");
        (dir().join(newest.file), newest.used_bytes as usize)
    }

    fn segments(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let mut files = self.disk.files();
        files.retain(|(path, _)| path.extension().is_some_and(|it| it == "seg"));
        files
    }

    /// Returns a copy of the disk in which a file has other bytes, and the groups that cannot read
    /// all of their entries from it.
    fn damaged(&self, path: &Path, bytes: &[u8]) -> (SimDisk, Vec<GroupId>) {
        fn is_touched(reader: &impl LogReader, model: &Model) -> bool {
            let (first, last) = (model.base.index.next(), last_of(model).index);
            first <= last && reader.read(first, last, usize::MAX, &mut Vec::new()).is_err()
        }
        let (_, intact) = self.segments().into_iter().find(|it| it.0 == path).expect("a segment");
        self.disk.put_file(path, bytes);
        let root = is_touched(&self.wal.reader(), &self.world.root).then_some(GroupId::ROOT);
        let replicas = self.world.replicas.iter();
        let others = replicas.filter(|(id, it)| is_touched(&self.wal.groups().reader(**id), &it.0));
        let touched = root.into_iter().chain(others.map(|(id, _)| id.group)).collect();
        let copy = SimDisk::from_image(self.disk.image());
        self.disk.put_file(path, &intact);
        (copy, touched)
    }
}

fn filled(bytes: &[u8], range: Range<usize>, value: u8) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[range].fill(value);
    bytes
}

/// Opens a damaged log, and checks what each group has kept. Returns the number of repaired groups.
fn repairs(disk: &SimDisk, world: &World, touched: &[GroupId]) -> Result<usize, OpenError> {
    let (wal, recovered) = try_open(disk)?;
    let found = World::read(&wal, &recovered);
    assert_eq!(found.tombstones, world.tombstones);
    assert!(found.replicas.keys().eq(world.replicas.keys()));
    let mut named = Vec::new();
    let mut compare = |group: GroupId, old: &Model, new: &Model, target: Option<RepairTarget>| {
        let is_shorter = last_of(new) < last_of(old);
        assert_eq!(target, is_shorter.then_some(RepairTarget { last: last_of(old) }));
        if old != new {
            assert!(touched.contains(&group), "group {group} has lost {old:?}, and has {new:?}");
            let vote = |it: &Model| (it.hard_state.term, it.hard_state.vote, it.snapshot);
            assert_eq!(vote(old), vote(new));
            assert!(new.entries.iter().all(|entry| old.entries.contains(entry)));
            assert!(recovered.repairs.iter().any(|it| it.starts_with(&format!("group {group} "))));
            named.push(group);
        }
    };
    compare(GroupId::ROOT, &world.root, &found.root, recovered.repair_target);
    for (id, (model, knowledge)) in &found.replicas {
        compare(id.group, &world.replicas[id].0, model, knowledge.repair_target);
        assert_eq!(knowledge.committed, world.replicas[id].1.committed);
    }
    assert!(wal.saved_groups().damaged.iter().eq(named.iter().filter(|group| group.0 != 0)));

    let disk = disk.power_cut(1);
    let (wal, again) = open_strictly(&disk).expect("the log is repaired");
    assert_eq!((World::read(&wal, &again), again.repair_target), (found, recovered.repair_target));
    assert!(again.repairs.is_empty(), "{:?}", again.repairs);
    Ok(named.len())
}

#[test]
fn every_bad_sector_or_page_before_the_last_batch_is_repaired() {
    let mut host = Host::random();
    let (newest, last_batch) = host.end();
    host.persist(&Call::of([created(replica(99, 0))]));
    let (same, end) = host.end();
    assert!(same == newest && end > 8192 && host.segments().len() > 1, "{end}");
    let mut repaired = 0;
    for (path, bytes) in host.segments() {
        for (size, value) in [(512, 0x55), (4096, 0x55), (4096, 0)] {
            for start in (0..bytes.len()).step_by(size) {
                println!("{}: {size} bytes at {start} are {value}", path.display());
                let is_end = path == newest && start + size > last_batch && start <= end;
                if is_end && value == 0 {
                    continue; // A power cut has the same effect.
                }
                let (disk, touched) =
                    host.damaged(&path, &filled(&bytes, start..start + size, value));
                let before = disk.operations();
                match repairs(&disk, &host.world, &touched) {
                    Ok(count) => repaired += count,
                    Err(OpenError::VoteLost(_)) if is_end => assert_eq!(disk.operations(), before),
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
    assert!(repaired > 20, "{repaired}");
}

#[test]
fn a_closed_log_survives_the_loss_of_any_page_or_file() {
    let host = Host::random();
    let (segments, Host { disk, wal, world }) = (host.segments(), host);
    wal.close().expect("a healthy disk");
    let all: Vec<_> = (0..=5).map(GroupId).collect();
    for (path, bytes) in segments {
        let pages = (0..bytes.len()).step_by(4096).map(|at| filled(&bytes, at..at + 4096, 0x55));
        let lengths = [0, 5000, bytes.len() + 512].map(|length| {
            bytes.iter().copied().chain(std::iter::repeat(0)).take(length).collect::<Vec<_>>()
        });
        for changed in pages.chain(lengths).map(Some).chain([None]) {
            let disk = SimDisk::from_image(disk.image());
            match changed {
                Some(bytes) => disk.put_file(&path, &bytes),
                None => disk.remove(&path).expect("removed"),
            }
            repairs(&disk, &world, &all).expect("the votes are known");
        }
    }
}

#[test]
fn a_bad_page_over_the_only_vote_creation_and_tombstone_loses_none() {
    for start in 0..8 {
        let mut host = Host::new(32 << 10);
        host.persist(&Call::of([created(replica(1, 0)), created(replica(2, 0))]));
        host.fill(1..15 + start);
        let (path, first) = host.end();
        host.persist(&Call::of([
            written(replica(1, 0), hard(5, Some(3), 0)),
            removed(replica(2, 0)),
            created(replica(3, 0)),
        ]));
        host.fill(15 + start..25 + start);
        let page = first / 4096 * 4096;
        let (disk, touched) =
            host.damaged(&path, &filled(&host.segments()[0].1, page..page + 4096, 1));
        assert!(touched.iter().all(|group| *group == GroupId::ROOT));
        repairs(&disk, &host.world, &touched).expect("later batches repeat the rows");
    }
}

#[test]
fn larger_damage_is_repaired_once_the_log_has_left_its_block() {
    let mut host = Host::new(128 << 10);
    host.persist(&Call::of([created(replica(1, 0))]));
    host.fill(1..20);
    host.persist(&Call::of([written(replica(1, 0), hard(5, Some(3), 0))]));
    for (indexes, is_known) in [(20..100, false), (100..140, true)] {
        host.fill(indexes);
        let (path, bytes) = &host.segments()[0];
        let (disk, touched) = host.damaged(path, &filled(bytes, 8192..40960, 1));
        match repairs(&disk, &host.world, &touched) {
            Err(OpenError::VoteLost(_)) => assert!(!is_known),
            repaired => assert_eq!((repaired.ok(), is_known), (Some(1), true)),
        }
    }
}

#[test]
fn a_payload_that_looks_like_records_is_never_read_as_records() {
    let id = replica(1, 0);
    let begun = || {
        let mut host = Host::new(32 << 10);
        host.persist(&Call::of([created(id)]));
        host
    };
    let mut other = begun();
    other.persist(&Call::of([written(id, hard(9, Some(2), 0))]));
    let rows = &other.segments()[0].1[1024 + 8..1536];
    // These rows begin exactly with the second sector of the entry.
    let mut host = begun();
    let payload = [&[0; 504 - 48][..], rows].concat();
    host.persist(&Call::of([written(id, entries([command(1, 1, &payload)]))]));
    let (path, bytes) = &host.segments()[0];
    let (disk, touched) = host.damaged(path, &filled(bytes, 1024..1536, 1));
    assert_eq!(repairs(&disk, &host.world, &touched).ok(), Some(1));
}

#[test]
fn a_truncated_entry_never_takes_the_place_of_a_lost_one() {
    let (mut host, id) = (Host::new(32 << 10), replica(1, 0));
    host.persist(&Call::of([created(id), written(id, entries([command(1, 1, b"old")]))]));
    let (path, start) = host.end();
    let write = Write { truncate: Some(Index(0)), ..entries([command(1, 2, b"new")]) };
    host.persist(&Call::of([written(id, write)]));
    host.fill(1..3);
    let bytes = filled(&host.segments()[0].1, start..start + 512, 1);
    let (disk, touched) = host.damaged(&path, &bytes);
    assert_eq!(repairs(&disk, &host.world, &touched).ok(), Some(1));
}

#[test]
fn a_repair_may_be_interrupted_anywhere() {
    let mut host = Host::new(8 << 10);
    host.persist(&Call::of([1, 2].map(|group| created(replica(group, 0)))));
    for index in 1..=20 {
        let write = entries([command(index, 1, b"entry")]);
        let other = written(replica(1 + u64::from(index > 16), 0), hard(index, Some(2), 0));
        host.persist(&Call {
            root: vec![write.clone()],
            groups: vec![written(replica(1, 0), write), other],
        });
    }
    for (path, bytes) in host.segments() {
        let (disk, touched) = host.damaged(&path, &filled(&bytes, 512..1536, 1));
        assert_eq!(touched.len(), 2);
        let files = disk.files();
        assert!(matches!(open_strictly(&disk), Err(OpenError::Corrupt(_))));
        assert_eq!(disk.files(), files);
        let verdict = inspect_on(&disk, dir()).expect("a log").verdict;
        assert!(
            matches!(verdict, Verdict::Corrupt { file, offset: 512, .. } if path.ends_with(&file))
        );

        disk.keep_history();
        let (wal, repaired) = World::open(&disk);
        assert!(wal.repair_target().is_some());
        assert_eq!(inspect_on(&disk, dir()).expect("a log").set_aside.len(), 1);
        for (seed, image) in (0..).zip(disk.history()) {
            let (again, found) = World::open(&SimDisk::from_image(image.after_power_cut(seed)));
            assert_eq!((&found, again.repair_target()), (&repaired, wal.repair_target()));
        }
    }
}

#[test]
fn the_root_keeps_its_repair_target_until_it_has_its_entries_again() {
    let mut host = Host::new(32 << 10);
    host.persist(&Call::of([created(replica(1, 0))]));
    host.fill(1..3);
    let (_, third) = host.end();
    host.fill(3..5);
    let (path, bytes) = &host.segments()[0];
    let (disk, _) = host.damaged(path, &filled(bytes, third..third + 512, 1));
    for index in 3..=4 {
        let (mut wal, _) = World::open(&disk);
        assert_eq!(
            wal.knowledge().repair_target,
            Some(RepairTarget { last: last_of(&host.world.root) })
        );
        wal.persist(&[entries([command(index, 1, b"")])]).expect("a healthy disk");
        assert_eq!(wal.repair_target().is_none(), index == 4);
    }
    assert_eq!(World::open(&disk).1, host.world);
}

#[test]
fn one_copy_of_the_catalog_suffices_unless_it_is_outdated() {
    let mut host = Host::new(4096);
    host.persist(&Call::of([created(replica(1, 0))]));
    let names = ["catalog.0", "catalog.1"].map(|name| dir().join(name));
    let (_, outdated) = host.disk.files().into_iter().find(|it| it.0 == names[0]).expect("a copy");
    host.fill(1..20);
    let copy = || SimDisk::from_image(host.disk.image());
    for (first, second) in [(0, 1), (1, 0)] {
        for offset in [0, 8, 24, 40, 100] {
            let disk = copy();
            disk.corrupt(&names[first], offset, |byte| byte ^ 2);
            assert_eq!(repairs(&disk, &host.world, &[]).ok(), Some(0));
        }
        let disk = copy();
        disk.put_file(&names[first], &outdated);
        assert_eq!(World::open(&SimDisk::from_image(disk.image())).1, host.world);
        disk.remove(&names[second]).expect("removed");
        assert!(matches!(try_open(&disk), Err(OpenError::VoteLost(_))));
        disk.remove(&names[first]).expect("removed");
        assert!(matches!(try_open(&disk), Err(OpenError::VoteLost(_))));
    }
}

#[test]
fn a_log_that_was_not_closed_needs_the_end_of_its_newest_segment() {
    let host = Host::random();
    let (path, end) = host.end();
    let (_, bytes) = host.segments().pop().expect("a segment");
    let (disk, _) = host.damaged(&path, &bytes[..end - 512]);
    assert!(matches!(try_open(&disk), Err(OpenError::VoteLost(_))));
    disk.remove(&path).expect("removed");
    assert!(matches!(try_open(&disk), Err(OpenError::VoteLost(_))));
}
