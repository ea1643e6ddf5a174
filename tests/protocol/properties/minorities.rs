//! Unforced membership changes never stop a group while only a minority of the voters has failed.
//! See [`minorities`](kontiki_testkit::internal::cluster::minorities).
//!
//! ```text
//!   KONTIKI_SEEDS=10000 cargo test --release -p kontiki-protocol-tests minority
//!   KONTIKI_FIRST=7 KONTIKI_SEEDS=1 cargo test -p kontiki-protocol-tests minority   replays a seed
//! ```

use kontiki_testkit::internal::cluster::minorities::{Failure, survive};

use crate::run_seeds;

const SEEDS: u64 = if cfg!(debug_assertions) { 40 } else { 1000 };

fn survive_all(failure: Failure) {
    run_seeds("minority", SEEDS, |seed| survive(seed, failure));
}

#[test]
fn a_group_survives_the_crash_of_a_minority() {
    survive_all(Failure::Dies);
}

#[test]
fn a_group_survives_stalled_disks_of_a_minority() {
    survive_all(Failure::DiskHangs);
}

#[test]
fn a_group_survives_corrupt_logs_of_a_minority() {
    survive_all(Failure::LogIsDamaged);
}
