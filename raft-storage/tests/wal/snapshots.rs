//! Snapshot files: building, receiving, reading and damage.

use std::sync::Arc;

use kontiki_core::{Index, LogPosition, Snapshot, SnapshotOffer, SnapshotSource, SnapshotStore};
use kontiki_storage::{SnapshotError, SnapshotFile, Snapshots, Verdict, Wal, verify_on};
use kontiki_testkit::disk::{Fault, Operation, SimDisk};
use rand::RngExt;

use crate::model::{at, create, dir, node, random, try_open, voters};

fn snapshot(last: LogPosition) -> Snapshot {
    Snapshot { last, membership: Arc::new(voters()), membership_index: Index(1) }
}

fn bytes(count: usize) -> Vec<u8> {
    let mut random = random(count as u64);
    (0..count).map(|_| random.random()).collect()
}

fn build(snapshots: &Snapshots, last: LogPosition, body: &[u8]) {
    let mut sink = snapshots.build(&snapshot(last)).expect("a healthy disk");
    for piece in body.chunks(9000) {
        assert_eq!(sink.offset() as usize, piece.as_ptr() as usize - body.as_ptr() as usize);
        sink.write(piece).expect("a healthy disk");
    }
    sink.publish().expect("a healthy disk");
}

fn read_all(source: &dyn SnapshotSource, piece: usize) -> Result<Vec<u8>, String> {
    let (mut found, mut buffer) = (Vec::new(), vec![0; piece]);
    loop {
        let read = source.read_at(found.len() as u64, &mut buffer);
        match read.map_err(|error| error.to_string())? {
            0 => return Ok(found),
            count => found.extend_from_slice(&buffer[..count]),
        }
    }
}

fn newest(snapshots: &Snapshots) -> Arc<dyn SnapshotSource> {
    snapshots.newest().expect("a healthy disk").expect("a snapshot")
}

fn offer(transfer: u64, last: LogPosition, body: &[u8]) -> SnapshotOffer {
    // Build the snapshot on the sender's disk to obtain its length and checksum.
    let disk = SimDisk::new();
    let wal = create(&disk);
    build(&wal.snapshots(), last, body);
    let source = newest(&wal.snapshots());
    SnapshotOffer {
        from: node(2),
        term: last.term,
        transfer,
        snapshot: snapshot(last),
        len_bytes: source.len_bytes(),
        check: source.check(),
    }
}

fn files(disk: &SimDisk, ending: &str) -> Vec<String> {
    let names = disk.files().into_iter().filter_map(|(path, _)| {
        Some(path.file_name()?.to_str()?.to_owned()).filter(|name| name.ends_with(ending))
    });
    names.collect()
}

// A read of a damaged block must return no data.
#[test]
fn detects_every_changed_byte() {
    let disk = SimDisk::new();
    let (wal, body) = (create(&disk), bytes(66_000));
    build(&wal.snapshots(), at(7, 2), &body);
    let path = dir().join(&files(&disk, ".snap")[0]);
    let found = disk.files().into_iter().find(|(name, _)| *name == path);
    let length = found.expect("the file").1.len();
    for offset in (0..600).chain((600..length - 600).step_by(997)).chain(length - 600..length) {
        let disk = SimDisk::from_image(disk.image());
        disk.corrupt(&path, offset as u64, |byte| byte ^ 0x10);
        let error = match SnapshotFile::open_on(&disk, &path) {
            Err(error) => error,
            Ok(source) => {
                let read = read_all(&source, 3000);
                assert!(read.is_err(), "byte {offset}");
                source.verify().expect_err("damaged")
            }
        };
        assert!(matches!(error, SnapshotError::Damaged(_)), "byte {offset}: {error}");
        assert!(error.to_string().contains(".snap is damaged at byte"), "{error}");
    }
    for length in [0, 100, 512, length - 1] {
        let disk = SimDisk::from_image(disk.image());
        let file = kontiki_storage::Disk::open(&disk, &path, kontiki_storage::Access::ReadWrite);
        file.and_then(|file| file.set_len(length as u64)).expect("the file exists");
        let error = SnapshotFile::open_on(&disk, &path).map(drop).expect_err("too short");
        assert!(matches!(error, SnapshotError::Damaged(_)), "{length}: {error}");
    }
}

// A transfer resumes where it stopped, and publishes only the offered snapshot.
#[test]
fn resumes_a_transfer_after_an_interruption() {
    let body = bytes(300_000);
    let offer = offer(77, at(9, 3), &body);
    for cut in [0, 1000, 65528, 131_056, 299_999, 300_000] {
        for seed in 0..14 {
            let disk = SimDisk::new();
            let wal = create(&disk);
            let mut sink = wal.snapshots().receive(&offer).expect("a healthy disk");
            sink.write(&body[..cut]).expect("a healthy disk");
            drop(sink);
            // Seed 0 is a broken connection; the others are power cuts.
            let (disk, wal) = match seed {
                0 => (disk, wal),
                seed => {
                    drop(wal);
                    let disk = disk.power_cut(seed);
                    let wal = try_open(&disk).expect("an empty log").0;
                    (disk, wal)
                }
            };
            let mut sink = wal.snapshots().receive(&offer).expect("a healthy disk");
            let offset = sink.offset() as usize;
            assert!(offset <= cut);
            assert!(seed > 0 || offset == cut / 65528 * 65528, "whole blocks are kept");
            sink.write(&body[offset..]).expect("a healthy disk");
            sink.publish().expect("the data match the offer");
            assert_eq!(read_all(&*newest(&wal.snapshots()), 5000).expect("sound"), body);
            assert_eq!(files(&disk, ".part"), [""; 0]);
        }
    }
}

#[test]
fn verifies_received_blocks_before_resuming() {
    let body = bytes(300_000);
    let offer = offer(77, at(9, 3), &body);
    let disk = SimDisk::new();
    let wal = create(&disk);
    let mut sink = wal.snapshots().receive(&offer).expect("a healthy disk");
    sink.write(&body).expect("a healthy disk");
    drop(sink);
    disk.corrupt(&dir().join(&files(&disk, ".part")[0]), 100_000, |byte| byte ^ 1);
    let mut sink = wal.snapshots().receive(&offer).expect("a healthy disk");
    assert_eq!(sink.offset(), 65528, "the transfer resumes at the damaged block");
    sink.write(&body[65528..]).expect("a healthy disk");
    sink.publish().expect("the data match the offer");
}

#[test]
fn a_new_transfer_replaces_an_unfinished_one() {
    let body = bytes(100_000);
    let disk = SimDisk::new();
    let wal = create(&disk);
    let mut old = wal.snapshots().receive(&offer(1, at(9, 3), &body)).expect("a healthy disk");
    old.write(&body[..70_000]).expect("a healthy disk");
    let mut new = wal.snapshots().receive(&offer(2, at(9, 3), &body)).expect("a healthy disk");
    assert_eq!((new.offset(), files(&disk, ".part").len()), (0, 1));
    let refused = old.write(&body[70_000..]).expect_err("the transfer was replaced").to_string();
    assert!(refused.contains("a newer transfer has started"), "{refused}");
    drop(old);
    new.write(&body).expect("a healthy disk");
    new.publish().expect("the data match the offer");
}

#[test]
fn rejects_data_that_does_not_match_the_offer() {
    let body = bytes(100_000);
    let offer = offer(1, at(9, 3), &body);
    let disk = SimDisk::new();
    let wal = create(&disk);
    let receive = || wal.snapshots().receive(&offer).expect("a healthy disk");
    let publish = |sent: &[u8]| {
        let mut sink = receive();
        assert_eq!(sink.offset(), 0);
        sink.write(sent)?;
        sink.publish()
    };
    let mut other = body.clone();
    other[5] ^= 1;
    let longer = [&body[..], &[0]].concat();
    for wrong in [&body[..99_999], &other, &longer] {
        let error = publish(wrong).expect_err("the data do not match the offer").to_string();
        assert!(error.contains("does not match the offered snapshot"), "{error}");
        assert!(wal.snapshots().newest().expect("a healthy disk").is_none());
    }
    publish(&body).expect("the data match the offer");
}

#[test]
fn rejects_snapshots_of_other_clusters_and_newer_formats() {
    let disk = SimDisk::new();
    let wal = create(&disk);
    build(&wal.snapshots(), at(7, 2), b"body");
    let path = dir().join(&files(&disk, ".snap")[0]);
    let newest = |disk: &SimDisk| {
        let other = kontiki_storage::Identity { cluster_id: 0xc2, ..crate::model::identity() };
        let here = std::path::Path::new("/other");
        let options = crate::model::options(disk);
        let (wal, _) = Wal::create(here, other, &voters(), &options).expect("a new log");
        let source = wal.snapshots().newest();
        source.map(drop).expect_err("the snapshot is invalid").to_string()
    };
    let found = disk.files().into_iter().find(|(name, _)| *name == path).expect("the file").1;
    let target = std::path::Path::new("/other").join(path.file_name().expect("a name"));
    disk.put_file(&target, &found);
    let error = newest(&disk);
    assert!(error.contains("is a snapshot of cluster c1, but this is cluster c2"), "{error}");

    let disk = SimDisk::new();
    let mut newer = found;
    crate::opening::as_format(&mut newer, 2);
    disk.put_file(&target, &newer);
    let error = newest(&disk);
    assert!(error.contains("use the newer version that wrote it"), "{error}");
}

#[test]
fn removes_old_snapshots_but_not_unfinished_ones() {
    let disk = SimDisk::new();
    let wal = create(&disk);
    let snapshots = wal.snapshots();
    [at(3, 1), at(5, 1), at(7, 2)].into_iter().for_each(|last| build(&snapshots, last, b"body"));
    let old = snapshots.at(at(3, 1)).expect("the snapshot exists");
    let mut building = snapshots.build(&snapshot(at(8, 2))).expect("a healthy disk");
    let mut receiving = snapshots.receive(&offer(1, at(9, 2), b"nine")).expect("a healthy disk");
    snapshots.retain(at(7, 2)).expect("a healthy disk");
    assert_eq!(files(&disk, ".snap").len(), 1);
    assert_eq!(newest(&snapshots).snapshot().last, at(7, 2));
    assert_eq!(read_all(&old, 100).expect("an open snapshot stays readable"), b"body");

    building.write(b"eight").expect("a healthy disk");
    building.publish().expect("a healthy disk");
    receiving.write(b"nine").expect("a healthy disk");
    receiving.publish().expect("a healthy disk");
    assert_eq!(newest(&snapshots).snapshot().last, at(9, 2));
}

#[test]
fn an_abandoned_snapshot_leaves_no_file() {
    let disk = SimDisk::new();
    let wal = create(&disk);
    drop(wal.snapshots().build(&snapshot(at(3, 1))).expect("a healthy disk"));
    assert_eq!(files(&disk, ".tmp"), [""; 0]);
    let twice = wal.snapshots().build(&snapshot(at(3, 1))).expect("a healthy disk");
    let refused = wal.snapshots().build(&snapshot(at(3, 1))).map(drop);
    assert!(refused.expect_err("one at a time").to_string().contains("is already being built"));
    drop(twice);
    for operation in [Operation::Write, Operation::Sync, Operation::Rename, Operation::SyncDir] {
        disk.inject(operation, 1, Fault::Error(Fault::IO));
        let built = wal.snapshots().build(&snapshot(at(3, 1))).and_then(|mut sink| {
            sink.write(b"body")?;
            sink.publish()
        });
        built.expect_err("the disk failed");
        assert_eq!(files(&disk, ".tmp"), [""; 0]);
    }
}

// After a failed sync, visible bytes may be missing on the disk, so the received data cannot be
// used.
#[test]
fn a_transfer_restarts_after_a_failed_sync() {
    let body = bytes(100_000);
    let offer = offer(1, at(9, 3), &body);
    let disk = SimDisk::new();
    let wal = create(&disk);
    let mut sink = wal.snapshots().receive(&offer).expect("a healthy disk");
    sink.write(&body).expect("a healthy disk");
    disk.inject(Operation::Sync, 1, Fault::Error(Fault::IO));
    sink.publish().expect_err("the sync failed");
    assert_eq!(wal.snapshots().receive(&offer).expect("a healthy disk").offset(), 0);
}

// After a failed sync, unsynced data stay visible and the next sync reports success. The store must
// write the header and all blocks again; otherwise a power cut would lose them.
#[test]
fn rewrites_data_after_a_failed_sync() {
    let body = bytes(150_000);
    let offer = offer(1, at(9, 3), &body);
    for blocks in [0, 1, 2] {
        let disk = SimDisk::new();
        let wal = create(&disk);
        disk.inject(Operation::Sync, 1, Fault::Error(Fault::IO));
        wal.snapshots().receive(&offer).map(drop).expect_err("the sync of its header failed");
        let mut sink = wal.snapshots().receive(&offer).expect("the disk works again");
        sink.write(&body[..blocks * 70_000]).expect("a healthy disk");
        drop(sink); // The connection breaks.
        let mut sink = wal.snapshots().receive(&offer).expect("the disk works");
        let have = sink.offset() as usize;
        sink.write(&body[have..]).expect("a healthy disk");
        sink.publish().expect("a healthy disk");
        for seed in 0..20 {
            let left = SimDisk::from_image(disk.image().after_power_cut(seed));
            let path = dir().join(&files(&left, ".snap")[0]);
            let found = SnapshotFile::open_on(&left, &path).map_err(|error| error.to_string());
            let found = found.and_then(|found| read_all(&found, 50_000));
            assert_eq!(found.as_ref(), Ok(&body), "{blocks} times 70000 bytes, seed {seed}");
        }
    }
}

#[test]
fn building_a_snapshot_uses_little_memory() {
    // The sink writes each block to the disk immediately.
    let disk = SimDisk::new();
    let wal = create(&disk);
    let mut sink = wal.snapshots().build(&snapshot(at(3, 1))).expect("a healthy disk");
    let piece = vec![1; 10_000];
    for count in 1..200_usize {
        sink.write(&piece).expect("a healthy disk");
        let path = dir().join(&files(&disk, ".tmp")[0]);
        let file = disk.files().into_iter().find(|(name, _)| *name == path).expect("the file");
        assert!(file.1.len() + (64 << 10) >= count * piece.len());
    }
}

#[test]
fn the_verification_of_a_log_without_groups_names_its_damaged_snapshot() {
    let disk = SimDisk::new();
    let wal = create(&disk);
    build(&wal.snapshots(), at(5, 1), &bytes(30_000));
    wal.close().expect("closed");
    let verdict = || verify_on(&disk, dir()).expect("a log").verdict;
    assert_eq!(verdict(), Verdict::Clean);

    let mut paths = disk.files().into_iter().map(|(path, _)| path);
    let path = paths.find(|it| it.extension().is_some_and(|it| it == "snap")).expect("published");
    disk.corrupt(&path, 20_000, |byte| byte ^ 1);
    let Verdict::Corrupt { file, .. } = verdict() else { panic!("{:?}", verdict()) };
    assert_eq!(dir().join(file), path);
}
