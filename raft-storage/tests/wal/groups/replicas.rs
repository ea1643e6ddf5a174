//! Creation, removal and knowledge of replicas, and the cost of a batch.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kontiki_core::{GroupWrite, Index, Knowledge, LogReader, LogStore, RepairTarget, SavedReplica};
use kontiki_storage::{Options, Wal, WalError};
use kontiki_testkit::disk::{Fault, Operation, SimDisk};

use super::world::{World, created, founding, remembered, removed, replica, written};
use crate::model::{
    at, command, create, dir, entries, hard, identity, open_strictly, options, owner, voters,
};

fn persist(wal: &mut Wal, writes: &[GroupWrite]) {
    wal.persist_groups(&[], writes).expect("a healthy disk");
}

#[test]
fn a_successor_gets_nothing_of_its_predecessor() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let (old, new) = (replica(7, 0), replica(7, 1));
    let readers = [old, new].map(|id| wal.groups().reader(id));
    let read = |generation: usize| {
        let mut found = Vec::new();
        match readers[generation].read(Index(1), Index(9), 999, &mut found) {
            Err(WalError::Absent { .. }) => None,
            read => read.map(|()| Some(found)).expect("a healthy disk"),
        }
    };
    assert_eq!([read(0), read(1)], [None, None]);
    persist(&mut wal, &[created(old), written(old, entries([command(1, 1, b"old")]))]);
    assert_eq!([read(0), read(1)], [Some(vec![command(1, 1, b"old")]), None]);

    let late = [written(old, hard(9, Some(2), 0)), written(old, entries([command(2, 1, b"late")]))];
    persist(&mut wal, &[&[removed(old), created(new)][..], &late, &[removed(old)]].concat());
    assert_eq!([read(0), read(1)], [None, None]);
    assert_eq!(wal.saved_groups().replicas, [SavedReplica::new(new, founding())]);
    persist(&mut wal, &[written(new, entries([command(1, 1, b"new")]))]);
    assert_eq!([read(0), read(1)], [None, Some(vec![command(1, 1, b"new")])]);

    // The intact entry of the predecessor must not replace a lost one with its index and term.
    wal.close().expect("a healthy disk");
    let (path, bytes) = disk.files().into_iter().find(|it| has_word(&it.1).is_some()).expect("new");
    disk.corrupt(&path, has_word(&bytes).expect("found") as u64, |byte| byte ^ 1);
    assert_eq!(World::open(&disk).1.replicas[&new].0.entries, []);
}

fn has_word(bytes: &[u8]) -> Option<usize> {
    bytes.windows(3).position(|word| word == b"new")
}

#[test]
fn a_tombstone_covers_earlier_generations_and_never_decreases() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    persist(&mut wal, &[created(replica(7, 1)), created(replica(8, 5))]);
    persist(&mut wal, &[(7, 3), (7, 2), (8, 4), (9, 0)].map(|(id, it)| removed(replica(id, it))));
    let saved = World::open(&disk.power_cut(0)).0.saved_groups();
    assert_eq!(saved.tombstones, [replica(7, 3), replica(8, 4), replica(9, 0)]);
    assert_eq!(saved.replicas, [SavedReplica::new(replica(8, 5), founding())]);
}

#[test]
fn a_write_that_breaks_a_rule_panics_and_changes_nothing() {
    let (id, gone) = (replica(7, 0), replica(8, 2));
    for write in [
        created(id),
        created(replica(7, 1)),
        created(gone),
        created(replica(8, 1)),
        created(replica(0, 0)),
        written(replica(9, 0), hard(1, None, 0)),
        written(replica(7, 1), hard(3, None, 0)),
        written(id, hard(2, Some(3), 0)),
        written(id, hard(u64::MAX, None, 0)),
        written(id, entries([command(2, 2, b"a gap")])),
    ] {
        let disk = SimDisk::new();
        let mut wal = create(&disk);
        persist(&mut wal, &[created(id), written(id, hard(2, Some(1), 0)), removed(gone)]);
        let (before, writes) = (disk.files(), [write]);
        assert!(
            catch_unwind(AssertUnwindSafe(|| persist(&mut wal, &writes))).is_err(),
            "{writes:?}"
        );
        assert!(catch_unwind(AssertUnwindSafe(|| persist(&mut wal, &[]))).is_err());
        assert_eq!(disk.files(), before);
    }
}

#[test]
fn the_furthest_repair_target_is_kept_until_the_log_reaches_it() {
    let mut disk = SimDisk::new();
    let id = replica(7, 0);
    persist(&mut create(&disk), &[created(id)]);
    let knowing = |index| {
        let mut knowledge = Knowledge::default();
        knowledge.repair_target = Some(RepairTarget { last: at(index, 1) });
        remembered(id, knowledge)
    };
    let truncated = kontiki_core::Write { truncate: Some(Index(1)), ..entries([]) };
    for (write, target) in [
        (knowing(3), Some(3)),
        (knowing(2), Some(3)),
        (remembered(id, Knowledge::default()), Some(3)),
        (written(id, entries([command(1, 1, b""), command(2, 1, b"")])), Some(3)),
        (written(id, entries([command(3, 1, b"")])), None),
        (written(id, truncated), None),
        (knowing(1), None),
    ] {
        persist(&mut World::open(&disk).0, &[write]);
        disk = disk.power_cut(0);
        let found = World::open(&disk).1.replicas[&id].1.repair_target;
        assert_eq!(found, target.map(|index| RepairTarget { last: at(index, 1) }));
    }
}

#[test]
fn a_batch_costs_one_write_and_one_sync_and_an_idle_replica_no_file() {
    let disk = SimDisk::new();
    let options = Options { segment_bytes: 1 << 20, ..options(&disk) };
    let (mut wal, _) = Wal::create(dir(), identity(), &voters(), &options).expect("a new log");
    let ids = || (1..=1000).map(|group| replica(group, 0));
    persist(&mut wal, &ids().map(created).collect::<Vec<_>>());
    wal.close().expect("a healthy disk");
    let (mut wal, _) = Wal::open(dir(), owner(), &options).expect("intact");
    assert_eq!((wal.saved_groups().replicas.len(), disk.files().len()), (1000, 7));

    let operations = disk.operations();
    let append = |id| written(id, entries([command(1, 1, b"entry")]));
    let writes: Vec<_> = ids().take(3).map(append).collect();
    wal.persist_groups(&[hard(1, Some(1), 0)], &writes).expect("a healthy disk");
    assert_eq!((disk.operations() - operations, wal.meter().counts().written_bytes), (2, 1536));

    persist(&mut wal, &[]);
    persist(&mut wal, &[written(replica(1, 0), entries([]))]);
    assert!(wal.groups().snapshots(replica(1, 0)).newest().expect("a healthy disk").is_none());
    assert_eq!(disk.operations() - operations, 2);
}

#[test]
fn reports_the_largest_replicas() {
    let mut wal = create(&SimDisk::new());
    wal.persist(&[entries([command(1, 1, &[0; 952])])]).expect("a healthy disk");
    for (group, bytes) in [(1, 52), (2, 252), (3, 152)] {
        let id = replica(group, 0);
        persist(&mut wal, &[created(id), written(id, entries([command(1, 1, &vec![0; bytes])]))]);
    }
    persist(&mut wal, &[created(replica(4, 0))]);
    let sizes = [(replica(2, 0), 300), (replica(3, 0), 200), (replica(1, 0), 100)];
    assert_eq!(wal.groups().live_bytes(), 1600);
    for count in 0..5 {
        assert_eq!(wal.groups().largest(count), sizes[..count.min(3)]);
    }
}

#[test]
fn a_reader_of_the_root_outlasts_the_conversion() {
    let mut wal = create(&SimDisk::new());
    let all: Vec<_> = (1..=30).map(|index| command(index, 1, &[7; 400])).collect();
    let reader = wal.reader();
    for entry in &all {
        let groups = Vec::from_iter((entry.index == Index(20)).then(|| created(replica(7, 0))));
        wal.persist_groups(&[entries([entry.clone()])], &groups).expect("a healthy disk");
        assert_eq!(wal.has_groups(), entry.index >= Index(20));
    }
    let size = all[0].size_bytes();
    for (last, bytes_max, count) in
        [(30, usize::MAX, 29), (4, usize::MAX, 3), (30, 0, 1), (30, 3 * size - 1, 2)]
    {
        let mut found = Vec::new();
        reader.read(Index(2), Index(last), bytes_max, &mut found).expect("a healthy disk");
        assert_eq!(found, all[1..=count]);
    }
}

#[test]
fn every_failed_operation_stops_all_groups_and_loses_nothing() {
    let id = replica(7, 0);
    let call = |index| {
        let first = Vec::from_iter((index == 1).then(|| created(id)));
        [first, vec![written(id, entries([command(index, 1, &[7; 1800])]))]].concat()
    };
    for operation in [Operation::Write, Operation::Sync, Operation::Rename, Operation::SyncDir] {
        for nth in 1.. {
            let disk = SimDisk::new();
            let mut wal = create(&disk);
            disk.inject(operation, nth, Fault::Error(Fault::IO));
            let failed = (1..=2).find(|index| wal.persist_groups(&[], &call(*index)).is_err());
            // The removal of an old segment may fail without harm.
            let Some(failed) = failed else { if nth > 20 { break } else { continue } };
            let operations = disk.operations();
            assert!(wal.persist(&[hard(1, None, 0)]).is_err());
            assert!(wal.close().is_err());
            assert_eq!(disk.operations(), operations);

            let found = World::open(&disk).1;
            let count = found.replicas.get(&id).map_or(0, |(model, _)| model.entries.len() as u64);
            assert!(count + 1 >= failed, "{operation:?} {nth}");
            assert_eq!(World::open(&disk.power_cut(1)).1, found, "{operation:?} {nth}");
        }
    }
}

/// A copy-on-write file system can run out of space in the middle of a batch.
#[test]
fn a_batch_that_a_full_disk_has_torn_is_removed() {
    let id = replica(7, 0);
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    persist(&mut wal, &[created(id), written(id, entries([command(1, 1, b"kept")]))]);
    disk.inject(Operation::Write, 1, Fault::Short(512));
    disk.inject(Operation::Write, 2, Fault::Error(Fault::NO_SPACE));
    let torn = written(id, entries([command(2, 1, &[7; 900])]));
    wal.persist_groups(&[], &[torn]).expect_err("the disk is full");
    drop(wal);

    let (wal, recovered) = open_strictly(&disk).expect("an incomplete last write is not damage");
    assert!(recovered.repairs[0].contains("removed a torn"), "{recovered:?}");
    assert_eq!(World::read(&wal, &recovered).replicas[&id].0.entries.len(), 1);
}
