//! Prints the speed of a search and of a script, on one core.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_testkit::simulation::{Dice, Search, Simulation};
use serde::{Deserialize, Serialize};

const SEEDS: u64 = 300;
const SCRIPTS: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
struct Bank {
    balances: HashMap<String, u64>,
}

impl App for Bank {
    type Command = (String, u64);
    type Response = u64;

    fn apply(&mut self, _: &Context, (name, amount): (String, u64)) -> u64 {
        let balance = self.balances.entry(name).or_default();
        *balance += amount;
        *balance
    }
}

fn bank() -> Simulation<Bank> {
    Simulation::new(Bank::default)
}

fn deposit(dice: &mut Dice) -> (String, u64) {
    (format!("account {}", dice.below(20)), dice.below(100))
}

/// Runs twenty steps.
fn script(seed: u64) {
    let (mut group, mut dice) = (bank().seed(seed).start(), Dice::new(seed));
    for node in 1..=3 {
        group.execute(node, deposit(&mut dice));
        group.snapshot(node);
        group.crash(node);
        group.execute(node % 3 + 1, deposit(&mut dice));
        group.restart(node);
        group.read(node, |_| ());
    }
    group.run_for(Duration::from_secs(1));
    group.assert_converged();
}

fn main() {
    let began = Instant::now();
    let summary = Search::new(bank, deposit).seeds(1..=SEEDS).run();
    let seconds = began.elapsed().as_secs_f64();
    println!("search: {summary}, in {seconds:.1} s");
    println!("search: {:.0} commands per second", summary.commands as f64 / seconds);

    let began = Instant::now();
    (1..=SCRIPTS.into()).for_each(script);
    println!("script of twenty steps: {:.1?}", began.elapsed() / SCRIPTS);
}
