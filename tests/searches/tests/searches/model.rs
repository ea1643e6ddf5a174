//! The model checker finds no violation in the core, and detects the consequences of faulty disks.

use std::process::Command;

use kontiki_searches::model::{Bounds, Counterexample, Disks, Opening, check, configurations};

fn led() -> Bounds {
    Bounds { opening: Opening::Led, ..Bounds::default() }
}

/// Checks that the search finishes without a violation. Returns the number of states.
fn assert_no_violation(bounds: Bounds) -> u64 {
    let figures = check(&bounds, 1_000_000).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(figures.is_exhausted, "{bounds}: {figures}");
    figures.states
}

fn find_violation(bounds: Bounds) -> Counterexample {
    let found = check(&bounds, 1_000_000);
    *found.expect_err("the checker finds a violation")
}

#[test]
fn elections_are_safe() {
    let states = assert_no_violation(Bounds { last_max: 1, ..Bounds::default() });
    assert!(states > 1_000, "only {states} states");
}

#[test]
fn replication_is_safe_during_a_leader_change() {
    assert_no_violation(Bounds { last_max: 3, proposals: 1, timeouts: Some(1), ..led() });
}

#[test]
fn delayed_writes_are_safe_during_crashes() {
    assert_no_violation(Bounds {
        term_max: 1,
        last_max: 1,
        stalls: 1,
        crashes: 1,
        ..Bounds::default()
    });
}

#[test]
fn replacing_an_unreachable_or_sleeping_leader_is_safe() {
    let stable = Bounds { pre_vote: true, check_quorum: true, ..led() };
    assert_no_violation(Bounds { silence: true, timeouts: Some(1), ..stable });
}

#[test]
#[ignore = "slow: explores many states"]
fn removing_a_voter_is_safe() {
    let changes = configurations().into_iter().find(|it| it.name == "removal");
    let changes = changes.expect("the configuration exists").bounds.changes;
    assert_no_violation(Bounds { term_max: 1, last_max: 4, changes, symmetry: false, ..led() });
}

#[test]
#[ignore = "slow: explores many states"]
fn symmetry_reduces_the_number_of_states() {
    let bounds = Bounds { last_max: 1, ..Bounds::default() };
    let merged = check(&bounds, 1_000_000).expect("no violation");
    let all = check(&Bounds { symmetry: false, ..bounds }, 1_000_000).expect("no violation");
    assert_eq!(merged.depth, all.depth, "symmetry does not change the depth");
    assert!(5 * merged.states < all.states && all.states <= 6 * merged.states, "{merged}\n{all}");
}

#[test]
fn detects_two_leaders_when_a_disk_loses_votes() {
    let bounds = Bounds { disks: Disks::ForgetVotes, crashes: 1, last_max: 1, ..Bounds::default() };
    let violation = find_violation(bounds);
    assert!(violation.rule.contains("two leaders of t1"), "{violation}");
    // Two nodes campaign. The third votes for one, loses its vote and votes for the other.
    assert_eq!(violation.actions.len(), 7, "expected a shortest sequence:\n{violation}");
    assert!(violation.actions.iter().any(|line| line.contains("crashes")), "{violation}");
}

#[test]
fn detects_a_disk_that_ignores_syncs() {
    let violation = find_violation(Bounds { disks: Disks::LieAboutSyncs, ..Bounds::default() });
    assert!(violation.rule.contains("before its vote is durable"), "{violation}");
    assert_eq!(violation.actions.len(), 1, "{violation}");
}

#[test]
fn search_stops_at_the_state_limit() {
    let figures = check(&Bounds::default(), 50).expect("no violation");
    assert!(!figures.is_exhausted && (50..100).contains(&figures.states), "{figures}");
}

#[test]
fn search_is_deterministic_across_processes() {
    let one = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki-searches"));
        let output = command.args(["model", "--config", "replication", "--states-max", "2000"]);
        let output = output.output().expect("the command runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("the output is UTF-8")
    };
    let (first, second) = (one(), one());
    assert!(first.contains("digest"), "{first}");
    assert_eq!(first, second);
}

#[test]
fn rejects_an_unknown_configuration() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki-searches"));
    let output =
        command.args(["model", "--config", "everything"]).output().expect("the command runs");
    assert_eq!(output.status.code(), Some(2));
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(error.contains("unknown search everything, expected one of "), "{error}");
}
