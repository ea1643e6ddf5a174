//! Power cuts. The search in `kontiki_searches::cuts` covers an existing log; this file covers its
//! creation.

use kontiki_core::{Index, LogStore};
use kontiki_searches::cuts;
use kontiki_storage::{OpenError, Wal};
use kontiki_testkit::disk::SimDisk;

use crate::model::{
    Model, at, command, create, dir, entries, has_secret, mark, open, open_strictly, options,
    persist, try_open, voters,
};

#[test]
fn acknowledged_writes_survive_a_power_cut_at_every_operation() {
    let figures = cuts::hunt(5, 2).unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(figures.traces, 4);
    assert!(figures.cuts > 5000 && figures.exhaustive_cuts > 100, "{figures}");
    assert!(figures.recovery_cuts > 1000, "{figures}");
}

#[test]
fn an_interrupted_creation_leaves_no_log_or_an_empty_one() {
    let made = SimDisk::new();
    made.keep_history();
    drop(create(&made));
    let done = made.operations();
    for (moment, image) in made.history().iter().enumerate() {
        let outcomes = image.outcomes();
        let count = outcomes.count().filter(|count| *count < 1000);
        for outcome in 0..count.unwrap_or(70) {
            let disk = SimDisk::from_image(match count {
                Some(_) => outcomes.nth(outcome),
                None => image.after_power_cut(outcome),
            });
            if !Wal::exists(dir(), &options(&disk)).expect("a healthy disk") {
                assert!(moment < done, "point {moment}, outcome {outcome}: the log was created");
                assert!(matches!(try_open(&disk), Err(OpenError::Absent { .. })));
                drop(create(&disk));
            }
            assert_eq!(open(&disk).1, Model::default());
        }
    }
    assert_eq!(try_open(&made).expect("a new log").1.log.last_index(), Index::ZERO);
}

/// The killed process leaves a meta file that is visible, but not durable.
#[test]
fn a_kill_during_compaction_and_a_power_cut_during_the_next_start_damage_nothing() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    for index in 1..=2 {
        persist(&mut wal, &[entries([command(index, 1, &[7; 2000])])]).expect("a healthy disk");
    }
    disk.keep_history();
    let write = mark(at(1, 1), at(1, 1), (Index(0), voters().into()));
    persist(&mut wal, &[write]).expect("a healthy disk");
    for killed in disk.history().into_iter().map(SimDisk::from_image) {
        killed.keep_history();
        drop(open(&killed));
        for (image, seed) in killed.history().iter().flat_map(|it| [(it, 1), (it, 2)]) {
            let left = SimDisk::from_image(image.after_power_cut(seed));
            let (_, recovered) = open_strictly(&left).unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(recovered.log.last(), at(2, 1));
        }
    }
}

#[test]
fn a_purge_erases_compacted_entries_and_may_be_interrupted_anywhere() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let compacted = mark(at(1, 1), at(1, 1), (Index(0), voters().into()));
    for write in [entries([command(1, 1, b"secret")]), compacted] {
        persist(&mut wal, &[write]).expect("a healthy disk");
    }
    assert!(has_secret(&disk));
    disk.keep_history();
    assert!(wal.erase_dead_entries().expect("a healthy disk"));
    assert!(!has_secret(&disk));
    let operations = disk.operations();
    assert!(wal.erase_dead_entries().expect("a healthy disk"));
    assert_eq!(disk.operations(), operations, "an idle log begins no further segment");
    wal.close().expect("a healthy disk");
    for (image, seed) in disk.history().iter().flat_map(|image| [(image, 1), (image, 2)]) {
        let left = SimDisk::from_image(image.after_power_cut(seed));
        let (mut wal, recovered) = open_strictly(&left).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(recovered.log.last(), at(1, 1));
        wal.erase_dead_entries().expect("a healthy disk");
        assert!(!has_secret(&left));
    }
}
