//! Power cuts. The search in `kontiki_testkit::cuts` covers an existing log; this file covers its
//! creation.

use kontiki_core::Index;
use kontiki_storage::{OpenError, Wal};
use kontiki_testkit::cuts;
use kontiki_testkit::disk::SimDisk;

use crate::model::{Model, create, dir, open, options, try_open};

#[test]
fn acknowledged_writes_survive_a_power_cut_at_every_operation() {
    let figures = cuts::hunt(7, 2).unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(figures.traces, 4);
    assert!(figures.cuts > 5000 && figures.exhaustive_cuts > 500, "{figures}");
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
