//! Removal of old segments after a snapshot.

use std::sync::Arc;

use kontiki_core::{Index, LogReader, LogStore, Membership, SnapshotStore, Write};
use kontiki_storage::{Options, Preparation, Wal, inspect_on};
use kontiki_testkit::disk::{Fault, Operation, SimDisk};

use crate::model::{
    Model, at, command, create, dir, entries, identity, mark, model_of, open, options, persist,
    try_open, voters,
};

/// Returns an entry with a unique payload. A segment holds about four of them.
fn filler(index: u64, term: u64) -> kontiki_core::Entry {
    command(index, term, format!("{index} of {term}, ").repeat(60).as_bytes())
}

fn founders() -> (Index, Arc<Membership>) {
    (Index::ZERO, Arc::new(voters()))
}

fn segments(disk: &SimDisk) -> Vec<u64> {
    let names = disk.files().into_iter().filter_map(|(path, _)| {
        let name = path.file_name()?.to_str()?.strip_suffix(".wal")?.to_owned();
        u64::from_str_radix(&name[..16], 16).ok()
    });
    names.collect()
}

/// Creates a committed log with many segments.
fn long_log(disk: &SimDisk) -> (Wal, Model) {
    let (mut wal, mut model) = (create(disk), Model::default());
    for index in 1..=30 {
        let write = entries([filler(index, 1)]);
        wal.persist(std::slice::from_ref(&write)).expect("a healthy disk");
        model.apply(&write);
    }
    assert!(segments(disk).len() > 5, "the log has many segments");
    (wal, model)
}

#[test]
fn removes_only_segments_before_the_base() {
    let disk = SimDisk::new();
    let (mut wal, mut model) = long_log(&disk);
    let before = segments(&disk);
    let write = mark(at(20, 1), at(15, 1), founders());
    persist(&mut wal, std::slice::from_ref(&write)).expect("a healthy disk");
    model.apply(&write);

    let left = segments(&disk);
    assert!(left.len() < before.len() && before.ends_with(&left), "{before:?}, then {left:?}");
    let reader = wal.reader();
    let mut found = Vec::new();
    reader.read(Index(16), Index(16), 1, &mut found).expect("the entry was kept");
    assert_eq!(found, [filler(16, 1)]);
    for gone in [0, 1, 15] {
        reader.read(Index(gone), Index(30), 1, &mut found).expect("no error");
        assert_eq!(found.len(), 1, "entry {gone} is covered by a snapshot");
    }
    drop(wal);
    assert_eq!(open(&disk).1, model);
    assert_eq!(segments(&disk), left, "reopening removes no further segments");
}

// The first remaining segment begins with a truncation that refers to a removed segment.
#[test]
fn reads_a_truncation_into_a_removed_segment() {
    let disk = SimDisk::new();
    let (mut wal, mut model) = long_log(&disk);
    let rewritten = Write { truncate: Some(Index(4)), ..entries((5..=12).map(|at| filler(at, 2))) };
    let marked = mark(at(8, 2), at(6, 2), founders());
    for write in [rewritten, entries([filler(13, 2)]), marked] {
        persist(&mut wal, std::slice::from_ref(&write)).expect("a healthy disk");
        model.apply(&write);
    }
    assert!(segments(&disk)[0] > 1, "the segment with entry 4 was removed");
    drop(wal);
    assert_eq!(open(&disk).1, model);
}

#[test]
fn a_conflicting_snapshot_replaces_the_log() {
    for last in [at(31, 1), at(90, 4), at(10, 2)] {
        let disk = SimDisk::new();
        let (mut wal, mut model) = long_log(&disk);
        let joined = Arc::new(Membership::unknown());
        for write in [mark(last, last, (Index(9), joined)), entries([filler(last.index.0 + 1, 5)])]
        {
            persist(&mut wal, std::slice::from_ref(&write)).expect("a healthy disk");
            model.apply(&write);
        }
        assert!(segments(&disk).len() <= 2, "only the segments of the mark and the entry remain");
        drop(wal);
        let (wal, recovered) = try_open(&disk).expect("an intact log");
        assert_eq!(model_of(&wal, &recovered), model);
        assert_eq!((recovered.snapshot, recovered.log.base()), (last, last));
        assert_eq!(recovered.memberships, model.memberships);
    }
}

// Files that remain after a crash or a failed removal are removed when the log is opened.
#[test]
fn removes_remaining_segments_at_the_next_start() {
    for nth in 1..4 {
        let disk = SimDisk::new();
        let (mut wal, mut model) = long_log(&disk);
        let write = mark(at(30, 1), at(30, 1), founders());
        disk.inject(Operation::Remove, nth, Fault::Error(Fault::IO));
        persist(&mut wal, std::slice::from_ref(&write))
            .expect("a failed removal does not fail the write");
        model.apply(&write);
        assert_eq!(segments(&disk).len(), 2, "one segment could not be removed");
        let reopened = SimDisk::from_image(disk.image());
        assert_eq!(open(&reopened).1, model);
        assert_eq!(segments(&reopened).len(), 1);
        // The open log continues to work.
        wal.persist(&[entries([filler(31, 1)])]).expect("a healthy disk");
    }
}

#[test]
fn keeps_all_segments_until_the_mark_is_durable() {
    let disk = SimDisk::new();
    let (mut wal, model) = long_log(&disk);
    let before = segments(&disk);
    let write = mark(at(30, 1), at(30, 1), founders());
    let snapshot = write.snapshot.as_ref().expect("a mark").snapshot.clone();
    crate::model::publish(&wal, &snapshot);
    disk.inject(Operation::Sync, 1, Fault::Error(Fault::IO));
    wal.persist(&[write]).expect_err("the sync failed");
    assert_eq!(segments(&disk), before);
    drop(wal);
    // The mark is not durable, so the snapshot must not be used.
    let disk = disk.power_cut(1);
    let (wal, found) = open(&disk);
    assert_eq!(found, model);
    assert!(wal.snapshots().newest().expect("a healthy disk").is_none());
}

#[test]
fn a_background_thread_removes_segments() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = Options {
        segment_bytes: Options::SEGMENT_BYTES_MIN,
        preparation: Preparation::Background,
        ..Options::default()
    };
    let (mut wal, _) =
        Wal::create(directory.path(), identity(), &voters(), &options).expect("a log");
    for index in 1..=30 {
        wal.persist(&[entries([filler(index, 1)])]).expect("a healthy disk");
    }
    persist(&mut wal, &[mark(at(30, 1), at(30, 1), founders())]).expect("a healthy disk");
    let names = || std::fs::read_dir(directory.path()).expect("a directory").filter_map(Result::ok);
    let count = || names().filter(|it| it.path().extension().is_some_and(|it| it == "wal")).count();
    let started = std::time::Instant::now();
    while count() > 1 && started.elapsed().as_secs() < 20 {
        std::thread::yield_now();
    }
    assert_eq!(count(), 1, "the thread has removed the old segments");
}

#[test]
fn a_joining_node_has_an_empty_membership() {
    let disk = SimDisk::new();
    let options = options(&disk);
    let unknown = Membership::unknown();
    drop(Wal::create(dir(), identity(), &unknown, &options).expect("a new log"));
    let (_, recovered) = try_open(&disk).expect("an empty log");
    assert_eq!(recovered.founders, unknown);
    assert_eq!(recovered.memberships, [(Index::ZERO, Arc::new(unknown))]);
}

#[test]
fn keeps_the_addresses_of_founding_members() {
    for count in [1, 3, 700] {
        let disk = SimDisk::new();
        let addresses: Vec<String> = (1..=count).map(|id| format!("host-{id}:7000")).collect();
        let members = (1..=count).map(crate::model::node).zip(addresses.iter().map(String::as_str));
        let group = Membership::founded(members).expect("voters");
        let (mut wal, _) =
            Wal::create(dir(), identity(), &group, &options(&disk)).expect("a new log");
        (1..=9).for_each(|at| wal.persist(&[entries([filler(at, 1)])]).expect("a healthy disk"));
        persist(&mut wal, &[mark(at(9, 1), at(8, 1), (Index(0), Arc::new(group.clone())))])
            .expect("a healthy disk");
        drop(wal);
        let (_, recovered) = try_open(&disk).expect("an intact log");
        assert_eq!(recovered.founders, group);
        assert_eq!(recovered.memberships, [(Index::ZERO, Arc::new(group))]);
    }
}

#[test]
fn inspection_shows_snapshots_and_members() {
    let disk = SimDisk::new();
    let (mut wal, _) = long_log(&disk);
    persist(&mut wal, &[mark(at(20, 1), at(15, 1), founders())]).expect("a healthy disk");
    let report = inspect_on(&disk, dir()).expect("a log");
    assert_eq!((report.log.first_index, report.log.last_index), (16, 30));
    let snapshot = report.snapshot.expect("a mark");
    assert_eq!((snapshot.index, snapshot.term), (20, 1));
    assert_eq!(report.memberships.len(), 1);
    assert_eq!(report.memberships[0].voters, [1, 2, 3]);
    let file = &report.snapshots[0];
    assert_eq!((file.last, file.state.as_str(), report.repair_target), (snapshot, "valid", None));
}
