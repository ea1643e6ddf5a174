//! cargo run --example simulated
//!
//! Tests a service in the simulator: by a script, and by a random search among crashes, failing disks
//! and partitions. Time is virtual, so a minute takes milliseconds.
//!
//! Then a mistake: the choice of a seat depends on the order of a `HashSet`, which differs from node
//! to node. The search finds it, explains it, and prints a test that shows it.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use kontiki::{App, Context};
use kontiki_testkit::simulation::Outcome::{Executed, Pending};
use kontiki_testkit::simulation::{Dice, Search, Simulation};
use serde::{Deserialize, Serialize};

const SEATS: usize = 20;

/// A theatre, which gives each guest a free seat.
#[derive(Serialize, Deserialize)]
struct Theatre {
    free: BTreeSet<usize>,
    /// The seats by guest.
    taken: BTreeMap<u64, usize>,
    is_careless: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Enter { guest: u64 },
    Leave { guest: u64 },
}

impl Theatre {
    fn new() -> Self {
        Self { free: (1..=SEATS).collect(), taken: BTreeMap::new(), is_careless: false }
    }

    fn free_seat(&self) -> Option<usize> {
        if self.is_careless {
            let free: HashSet<usize> = self.free.iter().copied().collect();
            return free.into_iter().next(); // Any seat, and another one on each node.
        }
        self.free.first().copied()
    }
}

impl App for Theatre {
    type Command = Command;
    /// The seat that the guest has now.
    type Response = Option<usize>;

    fn apply(&mut self, _: &Context, command: Command) -> Option<usize> {
        match command {
            Command::Enter { guest } => {
                let seat = self.taken.get(&guest).copied().or_else(|| self.free_seat())?;
                self.free.remove(&seat);
                self.taken.insert(guest, seat);
                Some(seat)
            }
            Command::Leave { guest } => {
                self.free.extend(self.taken.remove(&guest));
                None
            }
        }
    }
}

fn theatre() -> Simulation<Theatre> {
    Simulation::new(Theatre::new)
        .invariant(|it| assert_eq!(it.free.len() + it.taken.len(), SEATS, "no seat is lost"))
        .check(|command, seat, theatre| {
            if let (Command::Enter { .. }, None) = (command, seat) {
                assert!(theatre.free.is_empty(), "a guest is refused only by a full house");
            }
        })
}

fn commands(dice: &mut Dice) -> Command {
    let guest = dice.below(30);
    if dice.chance(700) { Command::Enter { guest } } else { Command::Leave { guest } }
}

fn a_seat_survives_a_failover() {
    let mut group = theatre().start();
    assert_eq!(group.execute(1, Command::Enter { guest: 7 }), Executed(Some(1)));

    group.isolate(group.leader());
    let call = group.begin(2, Command::Enter { guest: 8 });
    assert_eq!(group.outcome(call), Pending);
    group.run_for(Duration::from_secs(5));
    assert_eq!(group.outcome(call), Executed(Some(2)));
    assert_eq!(group.state(1, |theatre| theatre.taken.len()), 1);

    group.heal();
    assert_eq!(group.read(1, |theatre| theatre.taken.len()), Executed(2));
    group.assert_converged();
}

fn careless_theatre() -> Simulation<Theatre> {
    Simulation::new(|| Theatre { is_careless: true, ..Theatre::new() })
}

fn main() {
    a_seat_survives_a_failover();

    let summary = Search::new(theatre, commands).run();
    println!("the theatre passes {summary}\n");

    let failure = Search::new(careless_theatre, commands).try_run().expect_err("it is found");
    println!("the careless theatre fails: {failure}");
}

#[test]
fn the_script_passes() {
    a_seat_survives_a_failover();
}

#[cfg(test)]
fn large_theatre() -> Simulation<Theatre> {
    theatre().nodes(5)
}

#[test]
fn five_nodes_survive_crashes_and_partitions() {
    use kontiki_testkit::simulation::{Fault, strategy};
    use proptest::prelude::*;

    let guests = (0..30u64).prop_map(|guest| Command::Enter { guest });
    Search::new(large_theatre, strategy(guests))
        .faults(&[Fault::Crash, Fault::Partition])
        .seeds(1..=10)
        .run();
}
