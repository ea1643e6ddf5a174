//! An exhaustive search of three supervisors, for the invariants in the comment of their module.
//!
//! A scenario says how each member treats one or two commands. The search takes every sequence of steps within
//! its bounds: commands, checks, reports, polls whose replies are lost or late, proposals that arrive late or
//! never, repairs, and restarts. After each step, it lets the faults end, and judges the group at rest.
//!
//! `KONTIKI_EXTRA_STEPS` makes all searches deeper. Each further step takes about four times as long.

mod check;
mod node;
mod nodes;
mod world;

use check::{Scenario, Violation};
use node::Conduct::{self, Errs, ErrsOnce, Executes, Panics, PanicsOnce, Skips};
use node::{COMMANDS_MAX, Code};
use world::Budget;

const ALL_FAULTS: Budget =
    Budget { checks: 2, polls: 2, silences: 2, delays: 1, refusals: 1, restarts: 1 };
const NO_RESTART: Budget = Budget { restarts: 0, ..ALL_FAULTS };
const ONLY_RESTART: Budget = Budget { polls: 0, delays: 0, ..ALL_FAULTS };

/// Returns a scenario in which each member treats each command in this way.
fn scenario<const COMMANDS: usize>(
    commands: [[Conduct; 3]; COMMANDS],
    budget: Budget,
    steps: usize,
) -> Scenario {
    let code = |member: usize| {
        let mut conduct = [Executes; COMMANDS_MAX];
        conduct[..COMMANDS].copy_from_slice(&commands.map(|command| command[member]));
        Code { conduct, ..Code::default() }
    };
    let extra =
        std::env::var("KONTIKI_EXTRA_STEPS").map_or(0, |text| text.parse().expect("a number"));
    Scenario { codes: [0, 1, 2].map(code), commands: COMMANDS, budget, steps: steps + extra }
}

impl Scenario {
    fn with_old(mut self, members: &[usize]) -> Self {
        members.iter().for_each(|member| self.codes[*member].is_old = true);
        self
    }

    #[track_caller]
    fn assert_holds(&self, ignored: &[Violation]) {
        match self.search(ignored) {
            Ok(worlds) => println!("{worlds} worlds"),
            Err((violation, story)) => panic!("{violation:?} in {story}"),
        }
    }

    #[track_caller]
    fn assert_finds(&self, expected: Violation, ignored: &[Violation]) {
        assert_eq!(self.search(ignored).map_err(|(violation, _)| violation), Err(expected));
    }
}

#[test]
fn a_command_may_panic_on_any_members() {
    for command in [[Executes, Executes, Panics], [Executes, Panics, Panics], [Panics; 3]] {
        scenario([command], NO_RESTART, 7).assert_holds(&[]);
    }
}

#[test]
fn members_may_restart_while_a_panic_is_decided() {
    for panics in [Panics, PanicsOnce] {
        for command in [[Executes, Executes, panics], [Executes, panics, panics], [panics; 3]] {
            scenario([command], ALL_FAULTS, 5).assert_holds(&[]);
        }
    }
}

#[test]
fn an_operator_may_skip_a_command_on_any_members() {
    let others = [Executes, Panics, Skips];
    for (at, second) in others.into_iter().enumerate() {
        for third in &others[at..] {
            scenario([[Skips, second, *third]], ALL_FAULTS, 5).assert_holds(&[]);
        }
    }
}

#[test]
fn a_member_with_a_wrong_digest_may_be_killed_at_any_point_of_its_repair() {
    for errs in [Errs, ErrsOnce] {
        scenario([[errs, Executes, Executes]], ONLY_RESTART, 8).assert_holds(&[]);
    }
}

#[test]
fn wrong_digests_may_meet_panics() {
    let wrong = [Errs, Executes, Executes];
    for command in [[Executes, Panics, Panics], [Panics, Executes, Executes], [Panics; 3]] {
        scenario([wrong, command], NO_RESTART, 7).assert_holds(&[]);
    }
    for command in [[Errs, Panics, Panics], [Errs, Panics, Executes], [Errs, Skips, Skips]] {
        scenario([command], ALL_FAULTS, 5).assert_holds(&[]);
    }
}

#[test]
fn two_commands_may_panic_on_different_members() {
    let first = [Executes, Panics, Panics];
    for second in [[Panics, Executes, Executes], [Panics, Panics, Executes]] {
        scenario([first, second], Budget { silences: 0, ..NO_RESTART }, 6).assert_holds(&[]);
    }
}

#[test]
fn one_member_may_run_the_previous_release() {
    let commands = [
        [Executes, Executes, Panics],
        [Executes, Panics, Panics],
        [Skips, Skips, Executes],
        [Errs, Executes, Executes],
    ];
    for command in commands {
        for old in [0, 2] {
            // An old member that hears neither of the others still rejects a command alone.
            let silences = if command[old] == Panics { 1 } else { 2 };
            let budget = Budget { silences, ..NO_RESTART };
            scenario([command], budget, 6).with_old(&[old]).assert_holds(&[]);
        }
    }
}

/// The manual names these combinations of faults, after which the group needs an operator.
#[test]
fn a_group_that_cannot_decide_stops_and_discards_no_result() {
    let wrong_then_panics = [[Errs, Executes, Executes], [Executes, Panics, Panics]];
    let crosswise = [[Executes, Panics, Panics], [Panics, Executes, Executes]];
    for stuck in [
        scenario(wrong_then_panics, ONLY_RESTART, 6),
        scenario(wrong_then_panics, NO_RESTART, 6).with_old(&[0]),
        scenario(crosswise, NO_RESTART, 6),
    ] {
        stuck.assert_finds(Violation::OutOfService, &[]);
        stuck.assert_holds(&[Violation::OutOfService]);
    }
}

#[test]
fn the_rules_of_the_previous_release_let_one_member_overrule_two_and_stop_all() {
    let canary = scenario([[Executes, Executes, Panics]], NO_RESTART, 6).with_old(&[0, 1, 2]);
    canary.assert_finds(Violation::MajorityOverruled, &[]);
    canary.assert_finds(Violation::OutOfService, &[Violation::MajorityOverruled]);
}

#[test]
fn the_rules_of_the_previous_release_keep_a_member_out_that_is_killed_after_its_repair() {
    let repaired = scenario([[Errs, Executes, Executes]], ONLY_RESTART, 8).with_old(&[0, 1, 2]);
    repaired.assert_finds(Violation::OutOfService, &[]);
}

#[test]
fn a_gate_that_ignores_an_undecided_panic_is_found() {
    let mut leaky = scenario([[Executes, Executes, Panics]], NO_RESTART, 6);
    leaky.codes[2].has_leaky_gate = true;
    leaky.assert_finds(Violation::ResultDiscarded, &[]);
}
