//! A search finds, explains and shrinks each planted bug, and nothing in a correct service.

#![expect(unused_qualifications, reason = "the scripts at the end are pasted as they are printed")]

use kontiki_testkit::simulation::{Failure, Fault, Search, Simulation};

use crate::simulation::bank::{Bank, Bug, Command, bank, bank_with, commands, deposit, tally};
use crate::simulation::{assert_contains, panic_of};

#[track_caller]
fn found(search: Search, steps_max: usize, parts: &[&str]) -> Box<Failure> {
    let failure = search.try_run().expect_err("the bug is found");
    println!("{failure}");
    assert_contains(failure.explanation(), parts);
    assert!(failure.steps() <= steps_max, "{failure}");
    failure
}

/// Asserts that the script is in this file, below, where it is compiled and fails.
#[track_caller]
fn assert_is_pasted(failure: &Failure) {
    let squeeze = |code: &str| code.split_whitespace().collect::<String>();
    let (_, body) = failure.script().split_once("() {").expect("the script is a function");
    assert!(squeeze(include_str!("bugs.rs")).contains(&squeeze(body)), "paste it:\n{failure}");
}

#[test]
#[ignore = "slow: searches many seeds"]
fn a_correct_service_with_a_hash_map_and_timers_passes() {
    let summary = Search::new(bank, commands).seeds(1..=25).run();
    assert_eq!(summary.runs, 25);
    assert!(summary.commands > 1000 && summary.faults > 100, "{summary}");
}

#[test]
fn a_seed_always_gives_the_same_run() {
    let search = |seed| Search::new(bank, commands).seeds([seed]).run();
    let summaries = [9, 9, 10].map(|seed| std::thread::spawn(move || search(seed)));
    let [first, again, other] = summaries.map(|it| it.join().expect("the search passes"));
    assert_eq!(first, again);
    assert_ne!(first, other);
}

#[test]
#[ignore = "slow: searches many seeds"]
fn a_correct_upgrade_passes_and_is_completed() {
    let search = Search::new(tally::first, tally::names).upgrade(tally::second::<2>, tally::names);
    let summary = search.seeds(10..=25).run();
    assert!(summary.upgrades > 0, "{summary:?}");
}

fn forgetful_bank() -> Simulation<Bank> {
    let mut total = 0;
    bank_with(Bug::LostUpdate).check(move |command, _, bank| {
        if let Command::Deposit { amount, .. } = command {
            total += amount;
        }
        assert_eq!(bank.balances.values().sum::<u64>(), total, "no deposit is lost");
    })
}

#[test]
fn an_update_that_a_failover_loses_is_found() {
    let search = Search::new(forgetful_bank, |dice| deposit("Anna", dice.below(9) + 1));
    let parts = ["a check panicked on `Deposit(", "bugs.rs:", "no deposit is lost"];
    assert_is_pasted(&found(search, 5, &parts));
}

#[test]
fn the_same_bug_needs_faults() {
    let search = Search::new(forgetful_bank, |_| deposit("Anna", 1));
    assert_eq!(search.faults(&[]).seeds(1..=5).run().faults, 0);
    let search = Search::new(forgetful_bank, |_| deposit("Anna", 1)).faults(&[Fault::Transfer]);
    found(search, 4, &["no deposit is lost"]);
}

#[test]
#[ignore = "slow: searches many seeds"]
fn a_clock_in_seconds_is_found_by_any_seed() {
    let parts = ["`stamp` differs after `Deposit(", "`apply` reads a clock"];
    for (seed, bug) in [(1, Bug::Clock), (2, Bug::HiddenClock)] {
        let search = Search::new(move || bank_with(bug), |_| deposit("Anna", 1)).seeds([seed]);
        let failure = found(search, 3, &parts);
        assert_contains(failure.script(), &["assert_ignores_clock", "Move the closure"]);
    }
}

#[test]
fn the_order_of_a_map_is_found() {
    let search = Search::new(|| bank_with(Bug::MapOrder), commands);
    found(search, 5, &["`balances.", "differs after `Fee`", "the order of a `HashMap`"]);
}

fn careless_bank() -> Simulation<Bank> {
    bank_with(Bug::Skipped)
}

#[test]
fn a_field_that_snapshots_miss_is_found() {
    let parts = ["`stamp` differs after `Deposit(", "has 1\n  the model has 2", "`#[serde(skip)]`"];
    let failure = found(Search::new(careless_bank, commands), 6, &parts);
    assert_is_pasted(&failure);
    let page = std::fs::read_to_string(failure.diagram().expect("it is written")).expect("a file");
    assert_contains(&page, &["<html", "`stamp` differs", "\"N3\""]);
}

#[test]
fn a_bad_migration_is_found() {
    let search = Search::new(tally::first, tally::names).upgrade(tally::renamed, tally::names);
    let parts = ["`totals", "in the snapshot of entry", "has nothing", "a renamed field"];
    assert_is_pasted(&found(search, 5, &parts));
}

#[test]
fn a_change_that_ignores_the_version_is_found() {
    let search = Search::new(tally::first, tally::names).upgrade(tally::second::<1>, tally::names);
    let parts = ["`counts", "the new release has", "`Context::version`"];
    assert_is_pasted(&found(search, 3, &parts));
}

#[test]
#[ignore = "slow: searches many seeds"]
fn a_new_command_without_its_version_is_found() {
    let search = Search::new(tally::first, tally::names).upgrade(tally::unversioned, |_| None);
    found(search, 9, &["stops: cannot execute the command", "`App::version_of`"]);
}

#[test]
#[ignore = "slow: shrinks a long run"]
fn a_failure_in_a_long_run_is_shrunk_too() {
    for seed in [67, 78, 99] {
        found(Search::new(careless_bank, commands).seeds(seed..), 6, &["`#[serde(skip)]`"]);
    }
}

#[test]
fn a_panic_is_found_with_its_message() {
    let search = Search::new(|| bank_with(Bug::Overdraft), commands);
    found(search, 2, &["`apply` panicked on `Withdraw(", "bank.rs:", "is overdrawn"]);
}

#[test]
fn a_wrong_search_is_refused() {
    let backwards =
        || Search::new(tally::renamed, tally::names).upgrade(tally::first, tally::names);
    assert_contains(&panic_of(backwards), &["from version 2 to 1"]);
    let empty = || Search::new(bank, |dice| deposit(dice.pick(&[]), 1)).seeds([7]).run();
    assert_contains(&panic_of(empty), &["seed 7", "bugs.rs:", "an empty list"]);
    assert_contains(&panic_of(|| Search::new(bank, commands).seeds([]).run()), &["no seeds"]);
}

// The scripts that the searches above print.

#[test]
#[should_panic(expected = "no deposit is lost")]
fn script_of_the_lost_update() {
    use kontiki_testkit::simulation::parse;
    let mut group = crate::simulation::bugs::forgetful_bank().seed(1).start();
    group.execute(1, parse(r#"Deposit(name: "Anna", amount: 9)"#));
    group.restart(1);
    group.execute(1, parse(r#"Deposit(name: "Anna", amount: 4)"#));
    group.assert_converged();
}

#[test]
#[should_panic(expected = "`stamp` differs")]
fn script_of_the_skipped_field() {
    use kontiki_testkit::simulation::parse;
    let mut group = crate::simulation::bugs::careless_bank().seed(1).start();
    group.execute(1, parse(r#"Deposit(name: "Anna", amount: 48)"#));
    group.execute(1, parse(r#"Deposit(name: "Anna", amount: 74)"#));
    group.assert_converged();
}

#[test]
#[should_panic(expected = "a renamed field")]
fn script_of_the_bad_migration() {
    use kontiki_testkit::simulation::parse;
    let mut group = crate::simulation::bank::tally::first().seed(3).start();
    group.execute(1, parse(r#""Anna""#));
    group.snapshot(1);
    group.restart_as(1, crate::simulation::bank::tally::renamed());
    group.assert_converged();
}

#[test]
#[should_panic(expected = "the new release has")]
fn script_of_the_ignored_version() {
    use kontiki_testkit::simulation::parse;
    let mut group = crate::simulation::bank::tally::first().seed(1).start();
    group.execute(1, parse(r#""Anna""#));
    group.restart_as(2, crate::simulation::bank::tally::second::<1>());
    group.assert_converged();
}
