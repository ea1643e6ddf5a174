//! cargo run --example simulated_hosts
//!
//! Tests a sharded service in the simulator: many groups on a few hosts, by a script and by a
//! random search.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::{App, Context};
use kontiki_testkit::simulation::Outcome::Executed;
use kontiki_testkit::simulation::hosts::{HostSearch, HostSimulation};
use kontiki_testkit::simulation::{Dice, Simulation};
use serde::{Deserialize, Serialize};

/// The visits of some pages.
#[derive(Default, Serialize, Deserialize)]
struct Shard {
    visits: BTreeMap<u64, u64>,
}

impl App for Shard {
    /// The page that is visited.
    type Command = u64;
    /// Its visits so far.
    type Response = u64;

    fn apply(&mut self, _: &Context, page: u64) -> u64 {
        let visits = self.visits.entry(page).or_default();
        *visits += 1;
        *visits
    }
}

fn shard() -> Simulation<Shard> {
    Simulation::new(Shard::default).check(|page, visits, it| assert_eq!(it.visits[page], *visits))
}

fn a_shard_moves_away_from_a_dead_host() {
    let mut hosts = HostSimulation::new(shard).hosts(4).start();
    for group in 1..=8 {
        assert_eq!(hosts.create(group, 1, &[1, 2, 3]), Executed(()));
    }
    assert_eq!(hosts.execute(7, 2, 404), Executed(1));

    hosts.wait_for_sleep();
    let syncs = hosts.counts(1).syncs;
    hosts.run_for(Duration::from_secs(10));
    assert_eq!(hosts.counts(1).syncs, syncs);

    hosts.crash(3);
    assert_eq!(hosts.move_replica(7, 3, 4), Executed(()));
    assert_eq!(hosts.execute(7, 4, 404), Executed(2));
    hosts.assert_converged();
    assert_eq!(hosts.replicas(7), [1, 2, 4]);
}

fn main() {
    a_shard_moves_away_from_a_dead_host();

    let pages = |dice: &mut Dice| dice.below(5);
    let summary = HostSearch::new(shard, pages).hosts(4).groups(3).seeds(1..=10).run();
    println!("the shards pass {summary}");
}

#[test]
fn the_script_passes() {
    a_shard_moves_away_from_a_dead_host();
}
