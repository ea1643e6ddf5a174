//! The number of syncs for which a call of the log waits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kontiki_core::{Index, Write};
use kontiki_storage::Wal;
use kontiki_testkit::disk::{Fault, Operation, SimDisk};

use crate::groups::world::{created, replica, written};
use crate::model::{at, command, create, entries, mark, voters};

/// The cost of a call: the segments that it starts and removes, and its syncs of files and directories.
type Cost = (usize, usize, u64);

fn cost(disk: &SimDisk, call: impl FnOnce()) -> Cost {
    let segments = || {
        let kinds = ["wal", "seg"].map(|kind| Some(kind.as_ref()));
        let paths = disk.files().into_iter().map(|(path, _)| path);
        BTreeSet::from_iter(paths.filter(|path| kinds.contains(&path.extension())))
    };
    let before = segments();
    let syncs = Arc::new(AtomicU64::new(0));
    for operation in [Operation::Sync, Operation::SyncDir] {
        for nth in 1..=50 {
            let syncs = Arc::clone(&syncs);
            let count = move || _ = syncs.fetch_add(1, Ordering::Relaxed);
            disk.inject(operation, nth, Fault::Stall(Arc::new(count)));
        }
    }
    call();
    disk.forget_faults();
    let after = segments();
    ((&after - &before).len(), (&before - &after).len(), syncs.load(Ordering::Relaxed))
}

/// Returns the costs of the calls that fill several segments, and then empty one after the other. The
/// simulated disk has no background thread, so they include the preallocation and the removal.
fn costs(disk: &SimDisk, mut persist: impl FnMut(Write)) -> BTreeSet<Cost> {
    let appends = (1..=30).map(|index| entries([command(index, 1, &[7; 400])]));
    let mut costs: BTreeSet<_> = appends.map(|write| cost(disk, || persist(write))).collect();
    for index in 1..=3 {
        let base = at(index * 8, 1);
        let write = mark(base, base, (Index::ZERO, voters().into()));
        costs.insert(cost(disk, || persist(write)));
    }
    costs
}

fn persist_group(wal: &mut Wal, write: Write) {
    wal.persist_groups(&[], &[written(replica(1, 0), write)]).expect("a healthy disk");
}

#[test]
fn a_batch_takes_one_sync_and_a_new_segment_six_more() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let costs = costs(&disk, |write| wal.persist_groups(&[write], &[]).expect("a healthy disk"));
    assert_eq!(costs, BTreeSet::from([(0, 0, 1), (0, 1, 1 + 4), (1, 0, 1 + 6)]));
}

#[test]
fn a_new_segment_of_a_shared_log_takes_nine_more() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist_groups(&[], &[created(replica(1, 0))]).expect("a healthy disk");
    let costs = costs(&disk, |write| persist_group(&mut wal, write));
    for (started, removed, syncs) in &costs {
        assert_eq!(*syncs as usize, 1 + 9 * started + removed, "{costs:?}");
    }
    assert!(costs.is_superset(&[(0, 0, 1), (0, 1, 2), (1, 0, 10)].into()), "{costs:?}");
}
