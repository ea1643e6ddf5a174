//! Writes and verifies backups, and creates the log of a new group from one.

use std::path::Path;
use std::time::Duration;

use kontiki_core::{Index, Snapshot, SnapshotSource};
use kontiki_storage::{Backup, BackupError, BackupWriter, Disk, Recovered, Restore, Wal};
use kontiki_testkit::disk::SimDisk;

use crate::model::{at, dir, identity, options, voters};

const FILE: &str = "/backups/one";

/// Returns a state of two blocks.
fn state() -> Vec<u8> {
    (0..70_000u32).map(|number| (number % 251) as u8).collect()
}

fn writer(path: &Path) -> BackupWriter {
    let snapshot =
        Snapshot { last: at(9, 4), membership: voters().into(), membership_index: Index(2) };
    let mut writer = BackupWriter::create(path, &snapshot).expect("a directory");
    state().chunks(999).for_each(|chunk| writer.write(chunk).expect("written"));
    writer
}

fn backup_bytes() -> Vec<u8> {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("backup");
    writer(&path).finish().expect("written");
    std::fs::read(path).expect("readable")
}

fn disk_with(bytes: &[u8]) -> SimDisk {
    let disk = SimDisk::new();
    disk.create_dir(Path::new("/backups")).expect("created");
    let file = disk.create(Path::new(FILE)).expect("created");
    assert_eq!(file.write_at(bytes, 0).expect("written"), bytes.len());
    file.sync_data().expect("synced");
    disk.sync_dir(Path::new("/backups")).expect("synced");
    disk
}

fn restore(disk: &SimDisk) -> Result<(Wal, Recovered), BackupError> {
    let restore = Restore::new(Path::new(FILE), Duration::from_secs(1_767_225_607));
    Wal::restore(dir(), identity(), &voters(), restore, &options(disk))
}

#[test]
fn only_a_finished_backup_replaces_the_former_one() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("backup");
    std::fs::write(&path, "former").expect("written");
    drop(writer(&path));
    let wrong = writer(&path).finish_checked(70_000, 0);
    assert!(matches!(wrong, Err(BackupError::Source(_))), "{wrong:?}");
    assert_eq!(std::fs::read(&path).expect("readable"), b"former");

    let written = writer(&path).finish().expect("written");
    assert_eq!((written.snapshot.last, written.len_bytes), (at(9, 4), 70_000));
    assert_eq!(Backup::verify(&path).expect("intact"), written);
    assert_eq!(std::fs::read_dir(folder.path()).expect("a directory").count(), 1);
}

#[test]
fn other_files_are_refused_before_anything_changes() {
    let intact = backup_bytes();
    let mut flipped = intact.clone();
    flipped[69_000] ^= 1;
    let of_store = [&[7; 496][..], b"KONTIKIB", &[0; 40]].concat();
    let cases: [(&[u8], &str); 5] = [
        (&flipped, "is damaged at byte 66048"),
        (&intact[..intact.len() - 1], "is damaged"),
        (&of_store, "is a backup of the key-value store"),
        (b"some text", "is not a backup"),
        (b"", "is not a backup"),
    ];
    for (bytes, reason) in cases {
        let disk = disk_with(bytes);
        let before = disk.files();
        let error = restore(&disk).map(drop).expect_err("refused").to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(disk.files(), before);
    }
    assert!(matches!(restore(&SimDisk::new()), Err(BackupError::Missing { .. })));
}

#[test]
fn a_power_cut_leaves_a_deleted_log_whole_or_gone_with_its_snapshot() {
    let disk = disk_with(&backup_bytes());
    let (wal, restored) = restore(&disk).expect("restored");
    disk.keep_history();
    wal.delete().expect("deleted");
    let create = |disk: &SimDisk| Wal::create(dir(), identity(), &voters(), &options(disk));
    let (_, created) = create(&disk).expect("created");
    for (boundary, image) in disk.history().iter().enumerate() {
        for outcome in 0..5 {
            let disk = SimDisk::from_image(image.after_power_cut(outcome));
            let (wal, found) = match Wal::identity_in(dir(), &options(&disk)).expect("readable") {
                Some(found) => Wal::open(dir(), found.owner(), &options(&disk)).expect("opens"),
                None => create(&disk).expect("created"),
            };
            let found = Recovered { repairs: vec![], ..found };
            let has_snapshot = wal.snapshots().at(at(9, 4)).is_ok();
            let expected = if has_snapshot { &restored } else { &created };
            assert_eq!(&found, expected, "{boundary}, {outcome}");
        }
    }
}

#[test]
fn a_power_cut_leaves_no_log_or_the_restored_one() {
    let disk = disk_with(&backup_bytes());
    disk.keep_history();
    let (_, expected) = restore(&disk).expect("restored");
    assert_eq!((expected.log.base(), expected.snapshot), (at(9, 4), at(9, 4)));
    assert_eq!(expected.hard_state.term.0, (1 << 40) + 70);
    for (boundary, image) in disk.history().iter().enumerate() {
        for outcome in 0..5 {
            let disk = SimDisk::from_image(image.after_power_cut(outcome));
            let (wal, found) = match Wal::exists(dir(), &options(&disk)).expect("readable") {
                true => {
                    Wal::open(dir(), expected.identity.owner(), &options(&disk)).expect("opens")
                }
                false => restore(&disk).expect("restored"),
            };
            assert_eq!(Recovered { repairs: vec![], ..found }, expected, "{boundary}, {outcome}");
            let mut bytes = vec![0; 70_000];
            let file = wal.snapshots().at(at(9, 4)).expect("the snapshot");
            assert_eq!(file.read_at(0, &mut bytes).expect("intact"), 70_000);
            assert!(bytes == state(), "{boundary}, {outcome}");
        }
    }
}
