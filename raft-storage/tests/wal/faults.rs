//! Disks that fail, are full, write partially, or are slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kontiki_core::{Index, LogReader, LogStore};
use kontiki_storage::{CreateError, OpenError, Wal, WalError};
use kontiki_testkit::disk::{Fault, Operation, SimDisk};

use crate::model::{
    Model, command, create, dir, entries, hard, identity, model_of, open, options, try_open, voters,
};

fn write(index: u64) -> kontiki_core::Write {
    entries([command(index, 1, &[index as u8; 900])])
}

#[test]
fn a_failed_sync_disables_the_log_and_is_never_retried() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[hard(1, Some(1), 0), write(1)]).expect("a healthy disk");
    disk.inject(Operation::Sync, 1, Fault::Error(Fault::IO));
    let first = wal.persist(&[write(2)]).expect_err("the sync failed").to_string();
    assert!(first.contains(".wal at byte 2048: Input/output error"), "{first}");

    let operations = disk.operations();
    for index in [2, 3] {
        let again = wal.persist(&[write(index)]).expect_err("poisoned");
        assert_eq!(again.to_string(), first, "later writes return the same error");
    }
    assert_eq!(disk.operations(), operations, "no further disk operations");
    assert!(wal.reader().read(Index(2), Index(2), 1, &mut Vec::new()).is_err());
    assert!(wal.close().is_err());
}

// After a failed sync, Linux still shows the lost pages. Opening the log must write and sync its
// contents again.
#[test]
fn reopening_makes_writes_of_a_failed_sync_durable() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[write(1)]).expect("a healthy disk");
    disk.inject(Operation::Sync, 1, Fault::Error(Fault::IO));
    wal.persist(&[write(2)]).expect_err("the sync failed");
    drop(wal);

    let (mut wal, found) = open(&disk);
    assert_eq!(found.last(), 2, "the lost write is still visible");
    wal.persist(&[write(3)]).expect("a healthy disk");
    for seed in 0..14 {
        let disk = SimDisk::from_image(disk.image().after_power_cut(seed));
        assert_eq!(open(&disk).1.last(), 3);
    }
}

#[test]
fn acknowledged_writes_survive_any_failed_operation() {
    let operations = [
        Operation::Write,
        Operation::Sync,
        Operation::Create,
        Operation::Rename,
        Operation::SyncDir,
    ];
    for operation in operations {
        for nth in 1..30 {
            let disk = SimDisk::new();
            let (mut wal, mut acknowledged) = (create(&disk), Model::default());
            disk.inject(operation, nth, Fault::Error(Fault::IO));
            for index in 1..20 {
                match wal.persist(&[write(index)]) {
                    Ok(()) => acknowledged.apply(&write(index)),
                    Err(_) => break,
                }
            }
            drop(wal);
            let mut attempted = acknowledged.clone();
            attempted.apply(&write(acknowledged.last() + 1));
            for disk in [disk.clone(), disk.power_cut(nth)] {
                // Only the second disk loses power.
                let disk = SimDisk::from_image(disk.image());
                let found = open(&disk).1;
                assert!(found == acknowledged || found == attempted, "{operation:?} {nth}");
            }
        }
    }
}

#[test]
fn a_log_survives_a_full_disk() {
    for room in (0..9000).step_by(500) {
        let disk = SimDisk::new();
        let (mut wal, mut model) = (create(&disk), Model::default());
        disk.limit_growth(Some(room));
        let error = loop {
            let next = write(model.last() + 1);
            match wal.persist(std::slice::from_ref(&next)) {
                Ok(()) => model.apply(&next),
                Err(error) => break error,
            }
            assert!(model.last() < 100, "the disk must become full");
        };
        let WalError::Disk(error) = error else { panic!("{error}") };
        assert_eq!(error.source.raw_os_error(), Some(Fault::NO_SPACE));
        assert!(
            error.file.ends_with("next.tmp"),
            "the error occurs before the log is modified: {error}"
        );
        drop(wal);

        // Opening the log on the full disk works, because it frees the prepared segment.
        let (wal, found) = open(&disk);
        assert_eq!(found, model, "with {room} free bytes");
        drop(wal);
        disk.limit_growth(None);
        let (mut wal, _) = open(&disk);
        wal.persist(&[write(model.last() + 1)]).expect("the disk has free space");
    }
}

#[test]
fn completes_partial_writes_and_reads() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    (1..6).for_each(|nth| disk.inject(Operation::Write, nth, Fault::Short(100)));
    (1..6).for_each(|nth| disk.inject(Operation::Read, nth, Fault::Short(70)));
    wal.persist(&[write(1)]).expect("a partial write is continued");
    drop(wal);
    assert_eq!(open(&disk).1.last(), 1);
}

#[test]
fn truncates_an_incomplete_write() {
    // A copy-on-write file system can run out of space in the middle of a batch.
    for code in [Fault::IO, Fault::NO_SPACE] {
        let disk = SimDisk::new();
        let mut wal = create(&disk);
        wal.persist(&[write(1)]).expect("a healthy disk");
        disk.inject(Operation::Write, 1, Fault::Short(512));
        disk.inject(Operation::Write, 2, Fault::Error(code));
        wal.persist(&[write(2)]).expect_err("the rest failed");
        drop(wal);
        let (wal, recovered) = try_open(&disk).expect("an incomplete last write is not corruption");
        assert!(
            recovered.repairs[0].contains("removed a torn, never acknowledged batch at byte 1536"),
            "{recovered:?}"
        );
        assert_eq!(model_of(&wal, &recovered).last(), 1);
        drop(wal);
        assert!(try_open(&disk).expect("a clean log").1.repairs.is_empty());
    }
}

#[test]
fn persists_a_batch_with_one_write_and_one_sync() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let before = disk.operations();
    let writes: Vec<_> = (1..=10).map(|index| entries([command(index, 1, b"x")])).collect();
    wal.persist(&writes).expect("a healthy disk");
    assert_eq!(disk.operations(), before + 2);
    wal.persist(&[entries([])]).expect("nothing to do");
    assert_eq!(disk.operations(), before + 2, "an empty write needs no disk operation");
}

#[test]
fn readers_work_during_a_slow_sync() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[write(1)]).expect("a healthy disk");
    let (reader, seen) = (wal.reader(), Arc::new(AtomicU64::new(0)));
    let noted = Arc::clone(&seen);
    let stall = move || {
        let mut found = Vec::new();
        reader.read(Index(1), Index(2), usize::MAX, &mut found).expect("entry 1");
        noted.store(found.len() as u64, Ordering::Relaxed);
    };
    disk.inject(Operation::Sync, 1, Fault::Stall(Arc::new(stall)));
    wal.persist(&[write(2)]).expect("the sync is only slow");
    assert_eq!(seen.load(Ordering::Relaxed), 1, "entry 2 was not durable yet");
}

#[test]
fn a_failed_creation_can_be_retried() {
    for operation in [Operation::Write, Operation::Sync, Operation::Rename, Operation::SyncDir] {
        for nth in 1..4 {
            let disk = SimDisk::new();
            disk.inject(operation, nth, Fault::Error(Fault::IO));
            match Wal::create(dir(), identity(), &voters(), &options(&disk)) {
                Err(CreateError::Disk(_)) => {}
                Ok(_) => continue,
                Err(other) => panic!("{other}"),
            }
            match Wal::exists(dir(), &options(&disk)).expect("a healthy disk") {
                true => drop(open(&disk)),
                false => drop(create(&disk)),
            }
        }
    }
}

#[test]
fn a_failed_open_can_be_retried() {
    for operation in [Operation::Read, Operation::Write, Operation::Sync, Operation::SyncDir] {
        // Every failure must be reported, and none may be mistaken for a missing file.
        let mut last = 0;
        for nth in 1..60 {
            let disk = SimDisk::new();
            let mut wal = create(&disk);
            wal.persist(&[write(1)]).expect("a healthy disk");
            drop(wal);
            // A read would be repeated after `EIO`.
            disk.inject(operation, nth, Fault::Error(Fault::NO_SPACE));
            match try_open(&disk) {
                Ok((_, recovered)) => assert!(recovered.repairs.is_empty(), "{recovered:?}"),
                Err(OpenError::Disk(_)) if last + 1 == nth => last = nth,
                failed => panic!("{operation:?} {nth}: {failed:?}"),
            }
            let disk = SimDisk::from_image(disk.image());
            assert_eq!(open(&disk).1.last(), 1);
        }
    }
}
