//! The tools on a directory with groups, and real files.

use std::time::Duration;

use kontiki_core::{Index, LogReader};
use kontiki_storage::{
    CreateError, Disk, OpenError, Options, Scrubbed, Verdict, Wal, WalError, force_new_cluster,
    inspect_on, recover_once,
};
use kontiki_testkit::disk::SimDisk;

use super::world::{Call, World, created, replica, written};
use crate::model::{
    command, create, dir, entries, hard, identity, options, owner, random, try_open, voters,
};
use crate::opening::as_format;

/// Returns a log with two full segments. The root has two entries, and group 7 has six.
fn log() -> (SimDisk, Wal) {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let id = replica(7, 0);
    let root = [hard(3, Some(2), 1), entries([command(1, 1, b"one"), command(2, 3, b"two")])];
    wal.persist_groups(&root, &[created(id), written(id, hard(9, Some(3), 0))]).expect("written");
    for index in 1..=6 {
        let write = written(id, entries([command(index, 9, &[7; 1100])]));
        wal.persist_groups(&[], &[write]).expect("a healthy disk");
    }
    (disk, wal)
}

#[test]
fn inspection_describes_the_root_and_the_segments_of_all_groups() {
    let (disk, _wal) = log();
    let operations = disk.operations();
    let report = inspect_on(&disk, dir()).expect("a log");
    assert_eq!((report.format, report.verdict, report.last_batch), (3, Verdict::Clean, 7));
    assert_eq!((report.hard_state.term, report.hard_state.vote), (3, Some(2)));
    assert_eq!((report.log.first_index, report.log.last_index, report.log.last_term), (1, 2, 3));
    assert_eq!(report.segments.iter().map(|segment| segment.entries).sum::<u64>(), 8);
    assert_eq!(disk.operations(), operations);

    disk.remove(&dir().join(&report.segments[1].file)).expect("removed");
    let verdict = inspect_on(&disk, dir()).expect("a log").verdict;
    assert!(matches!(verdict, Verdict::Corrupt { reason, .. } if reason.contains("of group 7")));
}

#[test]
fn the_scrubber_finds_damage_in_every_sector_of_a_full_segment() {
    let (disk, wal) = log();
    assert_eq!(wal.scrubber().step(u64::MAX).expect("intact"), Scrubbed::All);
    let path = dir().join(&inspect_on(&disk, dir()).expect("a log").segments[0].file);
    for offset in (100..4096).step_by(512) {
        disk.corrupt(&path, offset, |byte| byte ^ 1);
        let found = wal.scrubber().step(u64::MAX);
        assert!(matches!(found, Err(WalError::Corrupt(damage)) if damage.file == path));
        // Otherwise the host would stop again after every restart.
        let (repaired, _) = try_open(&SimDisk::from_image(disk.image())).expect("repaired");
        assert_eq!(repaired.scrubber().step(u64::MAX).expect("intact"), Scrubbed::All);
        disk.corrupt(&path, offset, |byte| byte ^ 1);
    }
}

#[test]
fn recovery_refuses_a_directory_with_groups() {
    let (disk, _) = log();
    let before = disk.files();
    for error in [
        force_new_cluster(dir(), 5, Duration::ZERO, &options(&disk)).expect_err("refused"),
        recover_once(dir(), owner(), Duration::ZERO, &options(&disk)).expect_err("refused"),
    ] {
        assert!(error.to_string().contains("a host with several groups"), "{error}");
    }
    assert_eq!(disk.files(), before);
}

/// A restore begins in the same way as a creation.
#[test]
fn a_directory_with_groups_is_never_taken_for_an_empty_one() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist_groups(&[], &[created(replica(7, 0))]).expect("a healthy disk");
    assert!(!wal.is_unused());
    drop(wal);
    for name in ["meta.0", "meta.1", "meta.2"] {
        disk.remove(&dir().join(name)).expect("removed");
        let made = Wal::create(dir(), identity(), &voters(), &options(&disk));
        assert!(matches!(made, Err(CreateError::Exists { .. })));
    }
    assert!(matches!(try_open(&disk), Err(OpenError::IdentityLost { .. })));
}

#[test]
fn rejects_a_newer_format_of_any_file() {
    let (disk, _) = log();
    for (path, mut bytes) in disk.files().into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
        assert_eq!(bytes[8], 3, "{}", path.display());
        let disk = SimDisk::from_image(disk.image());
        as_format(&mut bytes, 5);
        disk.put_file(&path, &bytes);
        let error = try_open(&disk).map(drop).expect_err("too new");
        assert!(
            matches!(error, OpenError::NewerFormat { file, found: 5, known: 3 | 4 } if file == path)
        );
        assert_eq!(disk.operations(), 0);
    }
}

#[test]
fn works_on_real_files_while_another_thread_reads() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path();
    let options = Options { segment_bytes: 16 << 10, ..Options::default() };
    let (mut wal, _) = Wal::create(path, identity(), &voters(), &options).expect("a new log");
    let (id, idle) = (replica(99, 0), entries((1..=9).map(|index| command(index, 1, b"idle"))));
    let (mut world, mut random) = (World::default(), random(5));
    let call = Call::of([created(id), written(id, idle.clone())]);
    world.persist(&mut wal, &call);
    let reader = wal.groups().reader(id);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            (0..80).for_each(|_| world.random_call(4, &mut random).persist(&mut wal));
        });
        while !writer.is_finished() {
            let mut found = Vec::new();
            reader.read(Index(1), Index(9), usize::MAX, &mut found).expect("a healthy disk");
            assert_eq!(found, *idle.entries);
            std::thread::sleep(Duration::from_micros(200));
        }
    });
    drop(wal);
    let (wal, recovered) = Wal::open(path, owner(), &options).expect("intact");
    assert_eq!(World::read(&wal, &recovered), world);
}
