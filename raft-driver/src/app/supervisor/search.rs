//! An exhaustive search of three supervisors, for the invariants in the comment of their module.
//!
//! A scenario says how each member treats one or two commands. The search takes every sequence of steps within
//! its bounds: commands, checks, reports, polls whose replies are lost or late, proposals that arrive late or
//! never, repairs, snapshots, and restarts. After each step, it lets the faults end, and judges the group at rest.
//!
//! `KONTIKI_EXTRA_STEPS` makes all searches deeper. Each further step takes about four times as long.

mod check;
mod node;
mod nodes;
mod world;

use check::{Excuse, Scenario, Violation};
use node::Conduct::{self, Errs, ErrsOnce, Executes, Panics, PanicsLater, PanicsOnce, Skips};
use node::{COMMANDS_MAX, Code};
use world::Budget;

const ALL_FAULTS: Budget =
    Budget { checks: 2, polls: 2, silences: 2, delays: 1, refusals: 1, restarts: 1, snapshots: 0 };
const NO_RESTART: Budget = Budget { restarts: 0, ..ALL_FAULTS };
const ONLY_RESTART: Budget = Budget { polls: 0, delays: 0, ..ALL_FAULTS };
const ONLY_SNAPSHOT: Budget = Budget { restarts: 0, snapshots: 1, ..ONLY_RESTART };

const DOUBT: Violation = Violation::Stopped(Excuse::Doubt);

const WRONG_THEN_PANICS: [[Conduct; 3]; 2] =
    [[Errs, Executes, Executes], [Executes, Panics, Panics]];
const CROSSWISE: [[Conduct; 3]; 2] = [[Executes, Panics, Panics], [Panics, Executes, Executes]];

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
            // A member on which the command panics needs the skip too, once it has restarted.
            let ignored = if [second, *third].contains(&Panics) { &[DOUBT][..] } else { &[] };
            scenario([[Skips, second, *third]], ALL_FAULTS, 5).assert_holds(ignored);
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
        scenario([first, second], NO_RESTART, 6).assert_holds(&[]);
    }
}

#[test]
fn a_member_that_has_consented_to_a_rejection_may_fetch_a_state_with_the_command() {
    let only_polls = Budget { polls: 2, ..Budget::default() };
    let commands = [[Executes, Panics, Panics], [Panics, Panics, Executes]];
    scenario(commands, only_polls, 7).assert_holds(&[]);
}

#[test]
fn a_wrong_member_may_be_repaired_before_its_report_overrules_the_others() {
    let only_checks = Budget { checks: 2, ..Budget::default() };
    scenario(WRONG_THEN_PANICS, only_checks, 8).assert_holds(&[]);
}

#[test]
fn a_member_may_restart_between_crosswise_panics() {
    let polls_and_restart = Budget { checks: 0, delays: 0, refusals: 0, ..ALL_FAULTS };
    scenario(CROSSWISE, polls_and_restart, 6).assert_holds(&[DOUBT]);
}

#[test]
fn a_release_that_panics_on_an_old_command_loses_no_result() {
    let rollout = Budget { checks: 1, polls: 1, delays: 0, restarts: 3, ..ALL_FAULTS };
    for others in [[Executes; 2], [PanicsLater, Executes], [PanicsLater; 2]] {
        let command = [PanicsLater, others[0], others[1]];
        scenario([command], rollout, 6).assert_holds(&[DOUBT]);
    }
}

#[test]
fn a_member_that_is_too_late_for_a_veto_gives_no_response_that_is_lost() {
    for command in [[Executes, Panics, Panics], [Executes, Executes, Panics]] {
        let mut late = scenario([command], NO_RESTART, 7);
        late.codes[0].is_late = true;
        late.assert_holds(&[]);
    }
}

/// The vote of a member is lost if it takes a snapshot before it reports.
#[test]
fn a_majority_keeps_its_state_against_a_wrong_member_that_has_overruled_it() {
    scenario(WRONG_THEN_PANICS, ONLY_SNAPSHOT, 6).assert_holds(&[DOUBT]);
}

#[test]
fn a_member_may_take_a_snapshot_before_it_reports() {
    scenario([[Errs, Executes, Executes]], ONLY_SNAPSHOT, 6).assert_holds(&[]);
    scenario([[Executes, Panics, Panics]], ONLY_SNAPSHOT, 6).assert_holds(&[DOUBT]);
}

#[test]
#[ignore = "slow: searches four scenarios twice"]
fn a_group_stops_only_if_its_majority_may_not_keep_its_state() {
    let once_wrong_then_panics = [[ErrsOnce, Executes, Executes], WRONG_THEN_PANICS[1]];
    let wrong_then_skips = [WRONG_THEN_PANICS[0], [Executes, Skips, Skips]];
    let two_restarts = Budget { restarts: 2, ..ONLY_RESTART };
    for (stuck, excuse) in [
        (scenario([[Panics; 3]], two_restarts, 5), Excuse::Doubt),
        (scenario(WRONG_THEN_PANICS, two_restarts, 6), Excuse::Doubt),
        (scenario(once_wrong_then_panics, ONLY_RESTART, 6), Excuse::ChangedPast),
        (scenario(wrong_then_skips, NO_RESTART, 5), Excuse::Skip),
    ] {
        let expected = Violation::Stopped(excuse);
        stuck.assert_finds(expected, &Vec::from_iter((expected != DOUBT).then_some(DOUBT)));
        stuck.assert_holds(&[expected, DOUBT]);
    }
}

#[test]
fn a_gate_that_ignores_an_undecided_panic_is_found() {
    let mut leaky = scenario([[Executes, Executes, Panics]], NO_RESTART, 6);
    leaky.codes[2].has_leaky_gate = true;
    leaky.assert_finds(Violation::ResultDiscarded, &[]);
}
