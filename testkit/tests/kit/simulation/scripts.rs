//! Each step of a script has its effect.

use std::time::Duration;

use kontiki_testkit::simulation::Outcome::{Executed, NotExecuted, Pending, Unknown};
use kontiki_testkit::simulation::{Group, Refused};

use crate::simulation::bank::{Bank, Bug, Command, bank, bank_with, deposit, tally};
use crate::simulation::{assert_contains, panic_of};

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn anna(bank: &Bank) -> u64 {
    bank.balances.get("Anna").copied().unwrap_or(0)
}

/// Returns a group in which all nodes have a session, and Anna has 3.
fn started() -> Group<Bank> {
    let mut group = bank().start();
    for node in 1..=3 {
        assert_eq!(group.execute(node, deposit("Anna", 1)), Executed(node));
    }
    group.run_for(secs(1));
    group
}

#[test]
fn node_1_leads_at_first_and_any_voter_can_be_elected() {
    for (seed, nodes) in [(1, 1), (2, 2), (3, 3), (4, 5), (5, 9)] {
        let mut group = bank().nodes(nodes).seed(seed).start();
        assert_eq!(group.leader(), 1);
        group.elect(nodes);
        assert_eq!(group.leader(), nodes);
    }
}

#[test]
fn a_command_whose_answer_is_lost_is_executed_once() {
    let mut group = started();
    group.cut(1, 2);
    group.cut(3, 2);
    let call = group.begin(2, deposit("Anna", 10));
    group.run_for(secs(4));
    assert_eq!((group.outcome(call), group.state(1, anna)), (Pending, 13));
    group.snapshot(1).response(); // Node 2 will never apply the entry, so it has to ask again.
    group.heal();
    assert_eq!(group.finish(call), Executed(13));
    group.assert_converged();
    assert_eq!(group.state(2, anna), 13);
}

#[test]
fn a_minority_neither_executes_nor_reads() {
    let mut group = started();
    group.partition(&[1], &[2, 3]);
    assert_eq!(group.execute(1, deposit("Anna", 10)), Unknown);
    assert_eq!(group.execute(1, deposit("Anna", 10)), NotExecuted(Refused::Unavailable));
    assert_eq!(group.read(1, anna), NotExecuted(Refused::Unavailable));
    assert_eq!(group.execute(3, deposit("Anna", 100)), Executed(103));
    assert_eq!(group.state(1, anna), 3);
    assert_contains(&panic_of(|| group.elect(1)), &["cannot elect node 1"]);
    group.heal();
    assert_eq!(group.read(1, anna), Executed(103));
}

#[test]
fn a_crash_ends_the_calls_of_its_node_and_loses_nothing() {
    let mut group = started();
    let call = group.begin(1, Command::Fee);
    group.crash(1);
    assert_eq!(group.finish(call), Unknown);
    assert_eq!(group.execute(1, Command::Fee), NotExecuted(Refused::Stopped));
    assert_contains(&panic_of(|| group.state(1, anna)), &["node 1 is down"]);
    let balance = group.execute(2, deposit("Anna", 10)).response();
    group.cut_power(2);
    group.cut_power(3);
    assert_contains(&panic_of(|| group.leader()), &["no leader is elected"]);
    group.restart(1);
    group.restart(3);
    assert_eq!(group.read(1, anna), Executed(balance));
}

#[test]
fn a_paused_node_answers_when_it_is_resumed() {
    let mut group = started();
    group.pause(2);
    let call = group.begin(2, deposit("Anna", 10));
    group.run_for(secs(3));
    assert_eq!((group.outcome(call), group.state(1, anna)), (Pending, 3));
    group.resume(2);
    assert_eq!(group.finish(call), Executed(13));
}

#[test]
fn stalled_disks_hold_a_command_back() {
    let mut group = started();
    group.stall_disk(2);
    group.stall_disk(3);
    let call = group.begin(1, deposit("Anna", 10));
    group.run_for(secs(2));
    assert_eq!(group.outcome(call), Pending);
    group.repair_disk(3);
    assert_eq!(group.finish(call), Executed(13));
}

#[test]
fn a_damaged_log_is_repaired_from_a_peer() {
    let mut group = started();
    group.damage_disk(2);
    group.crash(1);
    group.crash(3);
    group.restart(2);
    group.run_for(secs(1));
    assert!(group.state(2, anna) < 3, "node 2 has lost entries");
    group.assert_converged();
    assert_eq!(group.state(2, anna), 3);
}

#[test]
fn members_are_added_and_removed() {
    let mut group = started();
    assert_eq!(group.snapshot(1), Executed(()));
    assert_eq!(group.add_voter(4), Executed(()));
    assert_eq!(group.add_learner(5), Executed(()));
    assert!(matches!(group.add_voter(4), NotExecuted(Refused::Invalid(_))));
    assert_eq!(group.promote(5), Executed(()));
    assert_eq!(group.remove(2), Executed(()));
    assert_eq!(group.execute(5, deposit("Anna", 1)), Executed(4));
    group.elect(5);
    group.assert_converged();
    assert_eq!((group.members(), group.is_running(2)), (vec![1, 3, 4, 5], false));
}

#[test]
fn a_timer_fires_once_at_its_time_under_another_leader() {
    let mut group = started();
    group.execute(1, Command::Promise("Anna".into(), 60));
    group.crash(1);
    group.run_for(secs(59));
    assert_eq!(group.state(2, anna), 3);
    group.run_for(secs(2));
    assert_eq!(group.state(2, anna), 4);
    group.run_for(secs(60));
    assert_eq!(group.state(3, anna), 4);
}

#[test]
fn a_release_is_rolled_back_only_until_its_version_is_active() {
    let mut group = tally::first().start();
    let mut next = group.as_release::<tally::Second<2>>();
    group.execute(1, "Anna".into());
    let unknown = group.as_release::<tally::Unversioned>().execute(2, None);
    assert_eq!(unknown, NotExecuted(Refused::Unreadable(1)));
    group.restart_as(3, tally::second::<2>());
    assert_eq!(group.activate_version(3, 2), NotExecuted(Refused::Behind(vec![1, 2])));
    assert_eq!(next.execute(3, String::new()), NotExecuted(Refused::Inactive));
    assert_contains(&panic_of(|| next.state(1, |_| ())), &["node 1 runs", "as_release"]);
    group.restart_as(3, tally::first());
    assert_eq!(group.execute(3, "Anna".into()), Executed(()));
    for node in 1..=3 {
        group.restart_as(node, tally::second::<2>());
    }
    assert_eq!(group.activate_version(2, 2), Executed(()));
    next.execute(1, "Anna".into());
    assert_eq!(next.read(2, |it| (it.counts["Anna"], it.counts["anna"])), Executed((2, 1)));
    group.restart_as(3, tally::first());
    group.run_for(secs(1));
    assert!(!group.is_running(3));
    assert_contains(&panic_of(|| group.assert_converged()), &["node 3 stops", "active version 2"]);
}

#[test]
fn a_failure_in_a_script_is_explained() {
    let mut group = bank_with(Bug::Skipped).seed(4).start();
    group.execute(2, deposit("Anna", 1));
    group.snapshot(2);
    group.restart(2);
    let message = panic_of(|| group.execute(2, deposit("Ben", 5)));
    let first = "`stamp` differs after `Deposit(name: \"Ben\", amount: 5)`";
    assert_contains(&message, &[first, "node 2 has 1\n  the model has 2", "seed: 4", "diagram: /"]);
}

#[test]
fn a_group_without_a_majority_of_intact_disks_does_not_converge() {
    let mut group = started();
    (1..=3).for_each(|node| group.damage_disk(node));
    assert_contains(&panic_of(|| group.assert_converged()), &["does not converge"]);
}

#[test]
fn wrong_input_is_refused_with_advice() {
    let mut group = bank().start();
    assert_contains(&panic_of(|| group.crash(4)), &["no node 4; use one of [1, 2, 3]"]);
    assert_contains(&panic_of(|| group.perform("slow N7 5ms")), &["no node 7"]);
    assert_contains(&panic_of(|| group.perform("dance")), &["cannot perform `dance`"]);
    assert_contains(&panic_of(|| group.add_voter(0)), &["numbers begin at 1"]);
    assert_contains(&panic_of(|| group.partition(&[1, 2], &[2, 3])), &["on both sides"]);
    assert_contains(&panic_of(|| bank().nodes(0)), &["use 1 to 9"]);
    assert_eq!(group.execute(1, deposit(&"x".repeat(9 << 20), 1)), NotExecuted(Refused::TooLarge));
}
