//! A service with a standby runs it in the simulation too.

use std::cell::Cell;

use kontiki_driver::sessions::Context;
use kontiki_driver::{App, Timers};
use kontiki_testkit::simulation::Outcome::Executed;
use kontiki_testkit::simulation::{Search, Simulation};
use serde::{Deserialize, Serialize};

use crate::simulation::assert_contains;
use crate::simulation::bank::{Bank, Bug, Command, commands, deposit};

thread_local! {
    /// The calls of `apply`, by all copies of the state.
    static APPLIED: Cell<u64> = const { Cell::new(0) };
}

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Counted<const STANDBY: bool>(Bank);

impl<const STANDBY: bool> App for Counted<STANDBY> {
    type Command = Command;
    type Response = u64;
    const STANDBY: bool = STANDBY;

    fn apply(&mut self, context: &Context, command: Command) -> u64 {
        APPLIED.set(APPLIED.get() + 1);
        self.0.apply(context, command)
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        self.0.timers()
    }
}

fn bank<const STANDBY: bool>(bug: Bug) -> Simulation<Counted<STANDBY>> {
    Simulation::new(move || Counted(Bank::with(bug)))
}

/// Returns the calls of `apply` for three deposits and a snapshot of one node.
fn calls_until_a_snapshot<const STANDBY: bool>() -> u64 {
    APPLIED.set(0);
    let mut group = bank::<STANDBY>(Bug::None).nodes(1).start();
    for balance in [5, 10, 15] {
        assert_eq!(group.execute(1, deposit("Anna", 5)), Executed(balance));
    }
    assert_eq!(group.snapshot(1), Executed(()));
    let calls = APPLIED.get();
    group.restart(1);
    assert_eq!(group.execute(1, deposit("Anna", 5)), Executed(20));
    calls
}

#[test]
fn the_standby_repeats_each_command_before_its_snapshot() {
    assert_eq!(calls_until_a_snapshot::<true>(), 2 * calls_until_a_snapshot::<false>());
}

#[test]
fn a_correct_service_with_a_standby_passes() {
    let summary = Search::new(|| bank::<true>(Bug::None), commands).seeds(1..=5).run();
    assert!(summary.commands > 100 && summary.faults > 10, "{summary}");
}

#[test]
fn a_field_that_snapshots_miss_is_found_with_a_standby() {
    let search = Search::new(|| bank::<true>(Bug::Skipped), commands);
    let failure = search.try_run().expect_err("the bug is found");
    assert_contains(failure.explanation(), &["`#[serde(skip)]`"]);
}
