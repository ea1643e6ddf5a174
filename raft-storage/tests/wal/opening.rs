//! Opening and creating logs, and the errors of both. Some tests use the real file system, where
//! its locks and threads matter.

use std::path::Path;

use kontiki_core::{Index, Knowledge, LogStore, NodeId};
use kontiki_storage::{
    CreateError, OpenError, Options, OptionsError, Owner, Verdict, Wal, inspect,
};
use kontiki_testkit::disk::SimDisk;
use rand::RngExt;

use crate::model::{
    Model, command, crc32c, create, dir, entries, hard, identity, model_of, node, open, options,
    owner, persist, random, try_open, voters,
};

fn one_entry() -> kontiki_core::Write {
    entries([command(1, 1, b"one")])
}

#[test]
fn a_directory_can_be_opened_only_once_at_a_time() {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, options) = (directory.path().join("a/b"), Options::default());
    let open = || Wal::open(&path, owner(), &options);
    assert!(matches!(open(), Err(OpenError::Absent { .. })));
    let (mut wal, _) = Wal::create(&path, identity(), &voters(), &options).expect("a new log");
    wal.persist(&[one_entry()]).expect("a healthy disk");

    let refusal = open().map(drop).expect_err("the directory is locked").to_string();
    assert!(refusal.contains("is in use by another process; stop it"), "{refusal}");
    let refusal = Wal::create(&path, identity(), &voters(), &options).map(drop);
    assert!(matches!(refusal, Err(CreateError::Locked { .. })));

    let report = inspect(&path).expect("a locked log can be inspected");
    assert_eq!((report.verdict, report.log.last_index), (Verdict::Clean, 1));
    drop(wal);
    assert_eq!(open().expect("the lock is free").1.log.last_index(), Index(1));
}

#[test]
fn rejects_the_creation_of_a_second_log() {
    let disk = SimDisk::new();
    drop(create(&disk));
    let again = Wal::create(dir(), identity(), &voters(), &options(&disk)).map(drop);
    let refusal = again.expect_err("a log exists").to_string();
    assert!(
        refusal.contains("already contains a log (node 1 of cluster c1, disk d15c)"),
        "{refusal}"
    );
}

#[test]
fn rejects_the_log_of_another_node_or_cluster() {
    let disk = SimDisk::new();
    drop(create(&disk));
    for (cluster_id, node_id) in [(0xc1, 2), (0xc2, 1)] {
        let other = Owner { cluster_id, node_id: node(node_id) };
        let refusal = Wal::open(dir(), other, &options(&disk)).map(drop);
        let refusal = refusal.expect_err("the owner is wrong").to_string();
        assert!(refusal.contains("belongs to node 1 of cluster c1, but this is node"), "{refusal}");
        assert!(refusal.contains("give each node its own directory"), "{refusal}");
    }
}

/// Changes the version of a file. All versions share the first sixteen bytes.
pub fn as_format(bytes: &mut [u8], format: u32) {
    bytes[8..12].copy_from_slice(&format.to_le_bytes());
    let check = crc32c(&bytes[..12]);
    bytes[12..16].copy_from_slice(&check.to_le_bytes());
}

#[test]
fn rejects_a_newer_format_without_changing_it() {
    let disk = SimDisk::new();
    drop(create(&disk));
    for (path, mut bytes) in disk.files().into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
        let disk = SimDisk::from_image(disk.image());
        as_format(&mut bytes, 5);
        disk.put_file(&path, &bytes);
        let before = disk.files();
        let error = try_open(&disk).map(drop).expect_err("too new");
        let OpenError::NewerFormat { file, found: 5, known: 1 | 4 } = &error else {
            panic!("{error}")
        };
        assert_eq!(*file, path);
        assert!(error.to_string().contains("use the newer version that wrote it"), "{error}");
        let made = Wal::create(dir(), identity(), &voters(), &options(&disk)).map(drop);
        assert!(matches!(made, Err(CreateError::Exists { .. })));
        assert_eq!(disk.files(), before);
    }
}

// A disk without its identity must never vote again.
#[test]
fn rejects_a_log_without_any_identity() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[hard(1, Some(2), 0)]).expect("a healthy disk");
    drop(wal);
    for name in ["meta.0", "meta.1", "meta.2"] {
        kontiki_storage::Disk::remove(&disk, &dir().join(name)).expect("the file exists");
    }
    let refusal = try_open(&disk).map(drop).expect_err("the identity is lost").to_string();
    assert!(
        refusal.contains("meta.0 is missing") && refusal.contains("never vote again"),
        "{refusal}"
    );
    let made = Wal::create(dir(), identity(), &voters(), &options(&disk)).map(drop);
    assert!(matches!(made, Err(CreateError::Exists { identity: None, .. })));
}

/// The remaining segment may be empty, but its header shows that it had a predecessor.
#[test]
fn does_not_replace_a_log_with_only_its_newest_segment() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    for index in 1..=3 {
        wal.persist(&[entries([command(index, 1, &[7; 1500])])]).expect("a healthy disk");
    }
    drop(wal);
    let mut files = disk.files();
    files.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "wal"));
    let (path, bytes) = files.pop().expect("two segments");
    assert!(!files.is_empty(), "the segment is not the first one");
    let disk = SimDisk::new();
    kontiki_storage::Disk::create_dir(&disk, dir()).expect("a healthy disk");
    let header = bytes.iter().rposition(|byte| *byte != 0).expect("the segment is not empty");
    assert!(header > 512, "the segment contains a batch");
    disk.put_file(&path, &[&bytes[..512], &vec![0; bytes.len() - 512][..]].concat());
    assert!(Wal::exists(dir(), &options(&disk)).expect("a healthy disk"));
    let made = Wal::create(dir(), identity(), &voters(), &options(&disk)).map(drop);
    assert!(matches!(made, Err(CreateError::Exists { identity: None, .. })));
}

#[test]
fn returns_the_identity_and_the_founding_members() {
    let disk = SimDisk::new();
    let identity_in = |disk: &SimDisk| Wal::identity_in(dir(), &options(disk));
    assert_eq!(identity_in(&disk).expect("a healthy disk"), None);
    let wal = create(&disk);
    assert_eq!(wal.founders(), &voters());
    assert_eq!(identity_in(&disk).expect("a log that is in use"), Some(identity()));
}

#[test]
fn repairs_the_identity_from_one_valid_copy() {
    let disk = SimDisk::new();
    drop(create(&disk));
    kontiki_storage::Disk::remove(&disk, &dir().join("meta.0")).expect("the file exists");
    disk.put_file(&dir().join("meta.1"), b"rubbish");
    let (wal, recovered) = try_open(&disk).expect("one valid copy");
    assert_eq!(recovered.repairs, ["meta.0 is missing", "meta.1 is damaged"]);
    drop(wal);
    kontiki_storage::Disk::remove(&disk, &dir().join("meta.2")).expect("the file exists");
    let (wal, recovered) = try_open(&disk).expect("the others were repaired");
    assert_eq!(recovered.repairs, ["meta.2 is missing"]);
    drop(wal);
    disk.put_file(&dir().join("meta.0"), &[7; 1024]);
    drop(try_open(&disk).expect("two valid copies"));
    assert!(try_open(&disk).expect("the copy was repaired").1.repairs.is_empty());
}

#[test]
fn removes_temporary_files_at_the_next_start() {
    let disk = SimDisk::new();
    drop(create(&disk));
    for name in ["damaged.tmp", "next.tmp"] {
        disk.put_file(&dir().join(name), b"unfinished");
    }
    drop(open(&disk));
    assert!(disk.files().iter().all(|(_, bytes)| bytes != b"unfinished"));
}

#[test]
fn rejects_invalid_options() {
    let disk = SimDisk::new();
    let options = Options { segment_bytes: 4095, ..options(&disk) };
    let refused = Wal::create(dir(), identity(), &voters(), &options).map(drop);
    let Err(CreateError::Options(OptionsError::SegmentTooSmall(4095))) = refused else {
        panic!("{refused:?}")
    };
}

// A follower that was down for long receives such entries.
#[test]
fn writes_entries_of_several_terms_at_once() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let write = entries([(1, 1), (2, 1), (3, 2), (4, 4)].map(|(at, term)| command(at, term, b"")));
    wal.persist(std::slice::from_ref(&write)).expect("a healthy disk");
    drop(wal);
    let mut model = Model::default();
    model.apply(&write);
    assert_eq!(open(&disk).1, model);
}

#[test]
fn keeps_unknown_files_in_the_directory() {
    let disk = SimDisk::new();
    disk.put_file(&dir().join("snapshot"), b"precious");
    drop(create(&disk));
    drop(open(&disk));
    assert!(disk.files().contains(&(dir().join("snapshot"), b"precious".to_vec())));
}

#[test]
#[should_panic = "entry 3:t1 cannot follow 1:t1"]
fn panics_on_a_gap_in_the_log() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[one_entry()]).expect("a healthy disk");
    let _ = wal.persist(&[entries([command(3, 1, b"three")])]);
}

#[test]
#[should_panic = "cannot be used after an earlier panic"]
fn cannot_be_used_after_a_panic() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let mut persist = |index| wal.persist(&[entries([command(index, 1, b"")])]);
    let gap = std::panic::AssertUnwindSafe(|| persist(3));
    assert!(std::panic::catch_unwind(gap).is_err());
    let _ = persist(1);
}

/// Returns a log with one entry, whose next write has panicked.
fn after_a_panic(disk: &SimDisk) -> Wal {
    let mut wal = create(disk);
    wal.persist(&[one_entry()]).expect("a healthy disk");
    let gap = std::panic::AssertUnwindSafe(|| wal.persist(&[entries([command(3, 1, b"")])]));
    assert!(std::panic::catch_unwind(gap).is_err());
    wal
}

#[test]
#[should_panic = "cannot be used after an earlier panic"]
fn remembers_nothing_after_a_panic() {
    let _ = after_a_panic(&SimDisk::new()).remember(&Knowledge::default());
}

#[test]
fn closes_without_a_write_after_a_panic() {
    let disk = SimDisk::new();
    let wal = after_a_panic(&disk);
    let before = disk.files();
    let closed = wal.close();
    assert!(disk.files() == before, "the files have changed");
    let error = closed.expect_err("the log is not closed cleanly").to_string();
    assert!(error.contains("an earlier write has panicked"), "{error}");
    assert_eq!(try_open(&disk).expect("the log opens").1.log.last_index(), Index(1));
}

#[test]
#[should_panic = "contradicts the hard state"]
fn panics_on_a_second_vote_in_a_term() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[hard(5, Some(1), 0)]).expect("a healthy disk");
    let _ = wal.persist(&[hard(5, Some(2), 0)]);
}

/// Combines background preparation, rotation, readers and restarts on the real file system.
#[test]
fn works_on_the_real_file_system() {
    let directory = tempfile::tempdir().expect("a directory");
    for segment_bytes in [4096, 64 << 10] {
        let path = directory.path().join(segment_bytes.to_string());
        let options = Options { segment_bytes, ..Options::default() };
        let (mut wal, _) = Wal::create(&path, identity(), &voters(), &options).expect("a new log");
        let (mut model, mut random) = (Model::default(), random(segment_bytes));
        for _ in 0..150 {
            let writes = model.step(&mut random);
            persist(&mut wal, &writes).expect("a healthy disk");
            if random.random_range(0..40) == 0 {
                drop(wal);
                wal = reopen(&path, &options, &model);
            }
        }
        wal.close().expect("a healthy disk");
        drop(reopen(&path, &options, &model));
        assert_eq!(inspect(&path).expect("a log").verdict, Verdict::Clean);
    }
}

fn reopen(path: &Path, options: &Options, model: &Model) -> Wal {
    let (wal, recovered) = Wal::open(path, owner(), options).expect("an intact log");
    assert_eq!(model_of(&wal, &recovered), *model);
    wal
}

#[test]
fn names_a_node_by_the_id_that_it_was_given() {
    let owner = Owner { cluster_id: 0xabc, node_id: NodeId::new(26).expect("not zero") };
    assert_eq!(owner.to_string(), "node 26 of cluster abc");
}
