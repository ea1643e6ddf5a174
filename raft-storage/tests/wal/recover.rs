//! Creates a new cluster from the log of one member after the others are lost.

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{
    Entry, HardState, Index, LogReader, LogStore, Membership, NodeId, Payload, Term,
};
use kontiki_storage::{
    OpenError, Owner, RecoverError, Wal, force_new_cluster, is_successor, recover_once,
};
use kontiki_testkit::disk::SimDisk;

use crate::model::{
    at, command, create, dir, entries, hard, identity, mark, node, options, owner, persist, voters,
};

const NEW: u64 = 0xc9;
/// Seven seconds into 2026.
const NOW: Duration = Duration::from_secs(1_767_225_607);
/// The term after a recovery at that time.
const JUMPED: u64 = (1 << 40) + 70;

/// Creates a log with four entries after a snapshot of the first, two of them committed.
fn old_cluster() -> SimDisk {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let group = Membership::founded([(node(1), "one:7000"), (node(2), "two:7000")]);
    let payload = Payload::Membership(Arc::new(group.expect("voters")));
    let change = Entry { index: Index(2), term: Term(3), payload };
    wal.persist(&[entries([command(1, 3, b"one"), change])]).expect("a healthy disk");
    wal.persist(&[entries([command(3, 3, b"three"), command(4, 3, b"four")]), hard(5, Some(2), 2)])
        .expect("a healthy disk");
    persist(&mut wal, &[mark(at(1, 3), at(1, 3), (Index(0), voters().into()))])
        .expect("a healthy disk");
    wal.close().expect("a healthy disk");
    disk
}

#[test]
fn one_member_continues_as_a_new_cluster_with_its_whole_log() {
    let disk = old_cluster();
    let forced = force_new_cluster(dir(), NEW, NOW, &options(&disk)).expect("an intact log");
    assert_eq!((forced.before, forced.identity.cluster_id), (identity(), NEW));
    assert_eq!(forced.identity.incarnation, identity().incarnation);
    assert_eq!((forced.commit, forced.last), (Index(2), at(4, 3)));
    assert_eq!((forced.dropped, forced.membership), (vec![node(2)], at(5, JUMPED)));

    let refused = Wal::open(dir(), owner(), &options(&disk)).map(drop);
    assert!(matches!(refused, Err(OpenError::WrongOwner { .. })), "{refused:?}");
    let owner = Owner { cluster_id: NEW, ..owner() };
    let (wal, recovered) = Wal::open(dir(), owner, &options(&disk)).expect("the new cluster");
    let (index, alone) = recovered.memberships.last().expect("members").clone();
    assert_eq!((index, alone.voters().collect::<Vec<NodeId>>()), (Index(5), vec![node(1)]));
    assert_eq!(alone.members()[0].address, "one:7000");
    assert!(!alone.is_joint());
    let expected = HardState { term: Term(JUMPED), vote: Some(node(1)), commit: Index(2) };
    assert_eq!((recovered.hard_state, recovered.snapshot), (expected, at(1, 3)));
    let mut found = Vec::new();
    wal.reader().read(Index(3), Index(4), 1 << 20, &mut found).expect("the entries are kept");
    assert_eq!(found, [command(3, 3, b"three"), command(4, 3, b"four")]);
    wal.snapshots().verify(at(1, 3)).expect("the snapshot is still valid");
}

#[test]
fn an_interrupted_recovery_can_be_repeated() {
    let disk = old_cluster();
    disk.keep_history();
    force_new_cluster(dir(), NEW, NOW, &options(&disk)).expect("an intact log");
    for (boundary, image) in disk.history().iter().enumerate() {
        for outcome in 0..7 {
            let disk = SimDisk::from_image(image.after_power_cut(outcome));
            match force_new_cluster(dir(), NEW + 1, NOW, &options(&disk)) {
                Ok(forced) => assert_eq!(forced.last, at(4, 3), "{boundary}, {outcome}"),
                // The first recovery had finished.
                Err(RecoverError::Alone { .. }) => {
                    let owner = Owner { cluster_id: NEW, ..owner() };
                    let (_, found) =
                        Wal::open(dir(), owner, &options(&disk)).expect("the log is complete");
                    assert_eq!(found.log.last(), at(5, JUMPED), "{boundary}, {outcome}");
                }
                Err(error) => panic!("{boundary}, {outcome}: {error}"),
            }
        }
    }
}

#[test]
fn rejects_damaged_logs_and_logs_that_need_no_recovery() {
    let disk = old_cluster();
    let refused = |disk: &SimDisk, cluster_id| {
        let before = disk.files();
        let refused = force_new_cluster(dir(), cluster_id, NOW, &options(disk));
        assert_eq!(disk.files(), before, "the files are unchanged");
        refused.expect_err("refused")
    };
    let same = refused(&disk, identity().cluster_id);
    assert!(matches!(same, RecoverError::SameCluster { .. }), "{same}");

    let (path, _) = disk
        .files()
        .into_iter()
        .find(|(path, _)| path.extension().is_some_and(|it| it == "wal"))
        .expect("a segment");
    let damaged = SimDisk::from_image(disk.image());
    damaged.corrupt(&path, 700, |byte| byte ^ 1);
    let error = refused(&damaged, NEW);
    assert!(matches!(error, RecoverError::Open(OpenError::Corrupt(_))), "{error}");

    drop(Wal::open(dir(), owner(), &options(&damaged)).expect("the log is repaired"));
    let error = force_new_cluster(dir(), NEW, NOW, &options(&damaged)).expect_err("incomplete");
    assert!(error.to_string().contains("it held entries up to 4:t3"), "{error}");

    let alone = SimDisk::new();
    let group = Membership::founded([(node(1), "one:7000")]).expect("a voter");
    drop(Wal::create(dir(), identity(), &group, &options(&alone)).expect("a new log"));
    let error = refused(&alone, NEW);
    assert!(matches!(error, RecoverError::Alone { .. }), "{error}");

    let joining = SimDisk::new();
    let unknown = Membership::unknown();
    drop(Wal::create(dir(), identity(), &unknown, &options(&joining)).expect("a new log"));
    let error =
        force_new_cluster(dir(), NEW, NOW, &options(&joining)).expect_err("the log is empty");
    assert!(matches!(error, RecoverError::NotJoined { .. }), "{error}");
}

#[test]
fn a_recovery_at_every_start_happens_once_despite_power_cuts() {
    let recover =
        |disk: &SimDisk| recover_once(dir(), owner(), NOW, &options(disk)).expect("an intact log");
    let disk = old_cluster();
    disk.keep_history();
    let identity = recover(&disk).expect("recovered").identity;
    assert!(is_successor(identity.cluster_id, owner().cluster_id));
    for (boundary, image) in disk.history().iter().enumerate() {
        for outcome in 0..3 {
            let disk = SimDisk::from_image(image.after_power_cut(outcome));
            recover(&disk);
            assert_eq!(recover(&disk), None, "{boundary}, {outcome}");
            let (_, found) = Wal::open(dir(), identity.owner(), &options(&disk)).expect("opens");
            assert_eq!(found.log.last(), at(5, JUMPED), "{boundary}, {outcome}");
        }
    }
}

#[test]
fn a_clock_that_was_never_set_prevents_only_a_recovery_that_is_due() {
    let disk = old_cluster();
    let recover = |now| recover_once(dir(), owner(), now, &options(&disk));
    let before = disk.files();
    assert!(matches!(recover(Duration::ZERO), Err(RecoverError::WrongClock { .. })));
    assert_eq!(disk.files(), before, "the files are unchanged");
    assert!(recover(NOW).expect("the clock is set").is_some());
    assert_eq!(recover(Duration::ZERO).expect("nothing is due"), None);
}
