//! The search over hosts passes a correct service, and shrinks the failure of a wrong one.

use kontiki_testkit::simulation::hosts::HostSearch;
use kontiki_testkit::simulation::{Dice, Simulation};

use crate::hosts::{Command, Counter, counter};

fn commands(dice: &mut Dice) -> Command {
    if dice.chance(50) { Command::Later(dice.below(3)) } else { Command::Add(dice.below(10)) }
}

#[test]
fn groups_are_safe_and_converge() {
    let summary = HostSearch::new(counter, commands).seeds(1..=10).run();
    assert!(summary.commands > 100 && summary.faults > 50, "{summary}");
}

#[test]
fn a_host_that_damage_has_stopped_does_not_fail_a_correct_service() {
    assert_eq!(HostSearch::new(counter, commands).check_seed(80), Ok(()));
}

/// `KONTIKI_SEEDS=101-200` selects the seeds.
#[test]
#[ignore = "takes minutes"]
fn groups_are_safe_and_converge_in_many_runs() {
    let seeds = std::env::var("KONTIKI_SEEDS").unwrap_or_else(|_| "1-1000".into());
    let (first, last) = seeds.split_once('-').expect("FIRST-LAST");
    let [first, last]: [u64; 2] = [first, last].map(|it| it.parse().expect("a number"));
    println!("{}", HostSearch::new(counter, commands).seeds(first..=last).run());
}

fn small_counter() -> Simulation<Counter> {
    counter().invariant(|counter| assert!(counter.total < 9, "the counter is small"))
}

#[test]
fn a_failure_is_shrunk_to_a_script() {
    let search = HostSearch::new(small_counter, |_| Command::Add(9)).hosts(3).groups(2);
    let failure = search.try_run().expect_err("the counter grows");
    assert!(failure.explanation().contains("the counter is small"), "{failure}");
    assert!(failure.steps() <= 5, "{failure}");
    for part in [
        "use kontiki_testkit::simulation::hosts::HostSimulation;",
        "let mut hosts = HostSimulation::new(crate::hosts::search::small_counter).hosts(3).seed(",
        ").varied().start();\n    hosts.begin_create(",
        ", parse(r\"Add(9)\"));",
    ] {
        assert!(failure.script().contains(part), "`{part}` is missing in:\n{failure}");
    }
}
