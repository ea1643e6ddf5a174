//! Random faults in a simulated cluster: crashes, partitions, lost, delayed and duplicated
//! messages, slow, stalled and corrupt disks, small windows, snapshots, membership changes and
//! leadership transfers. Safety must hold at any time, and the cluster must recover when the faults
//! end.
//!
//! ```text
//!   KONTIKI_SEED=7 cargo test -p kontiki-protocol-tests storm   prints each step of one seed
//!   KONTIKI_SEEDS=100000 cargo test --release -p kontiki-protocol-tests storm
//! ```

use kontiki_testkit::internal::cluster::faults::{Report, storm};

use crate::{number, run_seeds};

#[test]
fn a_cluster_survives_a_storm_of_faults() {
    if let Some(seed) = number("KONTIKI_SEED") {
        println!("{:?}", storm(seed, true));
        return;
    }
    let default = if cfg!(debug_assertions) { 250 } else { 5000 };
    summarize(&run_seeds("storm", default, |seed| storm(seed, false)));
}

/// Prints how often each event occurred, and fails if one of them never did in a large test.
fn summarize(reports: &[Report]) {
    let sum = |of: fn(&Report) -> u64| reports.iter().map(of).sum::<u64>();
    let counts = [
        ("committed", sum(|report| report.ending.committed)),
        ("superseded", sum(|report| report.ending.superseded)),
        ("unknown", sum(|report| report.ending.unknown)),
        ("refused", sum(|report| report.ending.refused)),
        ("read", sum(|report| report.ending.read)),
        ("read under a lease", sum(|report| report.lease_reads)),
        ("membership changes", sum(|report| report.ending.changed)),
        ("leadership transfers", sum(|report| report.ending.transferred)),
        ("snapshots installed", sum(|report| report.installed)),
    ];
    let stuck = reports.iter().filter(|report| report.stuck).count();
    let healed = reports.iter().filter(|report| !report.stuck);
    let slowest = healed.map(|report| report.recovery).max().unwrap_or_default();
    for (name, count) in counts {
        println!("{count:>8} {name}");
    }
    println!(
        "{} storms, {stuck} of them without a quorum of intact logs at the end",
        reports.len()
    );
    println!("the slowest recovery took {slowest:?}");
    if reports.len() >= 100 {
        for (name, count) in counts {
            assert!(count > 0, "no event: {name}");
        }
        assert!(stuck * 20 < reports.len(), "too many storms end without a quorum");
    }
}

#[test]
fn a_seed_determines_the_simulation() {
    for seed in 0..20 {
        assert_eq!(storm(seed, false), storm(seed, false), "seed {seed}");
    }
}
