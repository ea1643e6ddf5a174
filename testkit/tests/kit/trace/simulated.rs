//! The trace checker accepts the traces of simulated clusters, and rejects modified ones.

use std::sync::mpsc;

use kontiki_testkit::internal::cluster::faults;
use kontiki_testkit::sim;
use kontiki_testkit::trace::{Figures, Record, RecordKind, Sink};

use crate::trace::builder::check;

const SEEDS: u64 = 12;

/// Returns the records that a run gives to its sink.
fn recorded(run: impl FnOnce(Sink)) -> Vec<Record> {
    let (sender, records) = mpsc::channel();
    run(Sink::new(move |record| drop(sender.send(record))));
    records.try_iter().collect()
}

fn random_run(seed: u64) -> Vec<Record> {
    recorded(|sink| _ = faults::recorded_storm(seed, sink))
}

#[test]
fn accepts_traces_of_simulated_cores() {
    let mut all = Figures::default();
    for seed in 1..=SEEDS {
        let figures =
            check(&random_run(seed)).unwrap_or_else(|found| panic!("seed {seed}: {found:?}"));
        all.elections += figures.elections;
        all.accepts += figures.accepts;
        all.votes += figures.votes;
        all.installed += figures.installed;
        all.crashes += figures.crashes;
    }
    assert!(all.elections > SEEDS && all.votes > SEEDS && all.accepts > 100, "{all:?}");
    assert!(all.crashes > 0 && all.installed > 0, "{all:?}");
}

/// Runs whole nodes with the real log, power cuts, damage, chunked snapshots and replaced disks.
#[test]
fn accepts_traces_of_simulated_nodes() {
    for seed in [4, 10, 14] {
        let records = recorded(|sink| {
            let (result, _) = sim::run_recorded(&sim::plan(seed, &sim::Faults::all(), None), sink);
            result.unwrap_or_else(|found| panic!("seed {seed}: {found}"));
        });
        let figures = check(&records).unwrap_or_else(|found| panic!("seed {seed}: {found:?}"));
        assert!(figures.accepts > 50 && figures.committed > 50, "seed {seed}: {figures:?}");
    }
}

/// Removes records from a correct trace. The checker must notice, which shows that its rules depend
/// on these records.
#[test]
fn rejects_traces_with_missing_records() {
    let records = random_run(3); // A sole voter would send no promises.
    let without = |unwanted: fn(&RecordKind) -> bool| {
        let kept = records.iter().filter(|record| !unwanted(&record.what)).cloned();
        check(&kept.collect::<Vec<_>>()).expect_err("records are missing").to_string()
    };
    let found = without(|what| matches!(what, RecordKind::Persisted { .. }));
    assert!(found.contains("durable-promise"), "{found}");
    let found = without(|what| matches!(what, RecordKind::Receive { .. }));
    assert!(found.contains("elected") || found.contains("follower-commit"), "{found}");
    let found = without(|what| matches!(what, RecordKind::Commit { .. }));
    assert!(found.contains("applied-in-order"), "{found}");
    let found =
        without(|what| matches!(what, RecordKind::Persist(write) if !write.entries.is_empty()));
    assert!(found.contains("follower-commit") || found.contains("acknowledged-held"), "{found}");
}
