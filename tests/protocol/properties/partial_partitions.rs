//! A group elects a leader and commits entries as long as the nodes of some majority are connected
//! to each other in both directions. See [`partitions`](kontiki_testkit::internal::cluster::partitions).

use kontiki_testkit::internal::cluster::partitions::{Break, survive};

const SEEDS: u64 = if cfg!(debug_assertions) { 25 } else { 1000 };

#[test]
fn a_connected_majority_makes_progress() {
    for seed in 0..SEEDS {
        survive(seed, Break::BothWays);
    }
}

#[test]
fn a_connected_majority_makes_progress_despite_one_way_links() {
    for seed in 0..SEEDS {
        survive(seed, Break::OneWay);
    }
}
