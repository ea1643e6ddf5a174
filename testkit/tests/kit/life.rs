//! Explores the life of members exhaustively: `decide`, `admit` and the core, on three founders and a
//! newcomer.
//!
//! A *period* runs any set of machines, with any of them campaigning first, until nothing changes. It may be
//! interrupted after any write to a disk. Between periods, a disk is lost or returns, or a node starts with
//! the answers of any set of others. Every sequence within the bounds is tried, with two checks:
//!
//! - **Safety.** No committed entry is overwritten while only a minority of the disks is lost.
//! - **Healing.** From every state, all machines become voters once they run.
//!
//! The messages of a period arrive in order. The model checker of the core covers the other orders.

mod group;
mod machine;
mod search;

use self::search::{Bounds, Failure, Rules, explore};

const FOUNDING: Bounds = Bounds {
    rules: Rules::Current,
    machines: 3,
    is_founded: false,
    replaces_silent_voters: false,
    never_founds: false,
    periods: 3,
    interruptions: 0,
    losses: 1,
    returns: 0,
    lone_starts: 0,
};
const GROWING: Bounds =
    Bounds { machines: 4, is_founded: true, periods: 1, interruptions: 1, losses: 2, ..FOUNDING };
const RETURNING: Bounds = Bounds { machines: 3, losses: 1, returns: 1, ..GROWING };

fn pass(bounds: Bounds) {
    match explore(bounds) {
        Ok(counts) => println!("{counts:?} within {bounds:?}"),
        Err((failure, story)) => panic!("{failure:?} within {bounds:?}\n{story}"),
    }
}

fn failure(bounds: Bounds) -> Failure {
    let (failure, story) = explore(bounds).expect_err("the fault is found");
    println!("{story}");
    failure
}

#[test]
fn a_late_founder_loses_writes_unless_its_disk_must_be_recorded() {
    assert_eq!(failure(Bounds { rules: Rules::AllDisksCount, ..FOUNDING }), Failure::Overwritten);
    pass(FOUNDING);
}

#[test]
fn an_unreached_founder_founds_no_second_group() {
    for never_founds in [false, true] {
        pass(Bounds { never_founds, periods: 2, interruptions: 1, lone_starts: 1, ..FOUNDING });
    }
}

#[test]
fn replacements_block_each_other_unless_each_has_its_own_successor() {
    for bounds in [GROWING, RETURNING] {
        assert_eq!(failure(Bounds { rules: Rules::OneReplacement, ..bounds }), Failure::Stuck);
        pass(bounds);
    }
}

#[test]
#[ignore = "slow: takes minutes"]
fn every_interrupted_founding_is_safe_and_heals() {
    for never_founds in [false, true] {
        pass(Bounds { never_founds, interruptions: 1, losses: 2, lone_starts: 1, ..FOUNDING });
    }
}

#[test]
#[ignore = "slow: takes minutes"]
fn every_return_of_a_volume_is_safe_and_heals() {
    pass(Bounds { periods: 2, interruptions: 2, losses: 2, ..RETURNING });
}

#[test]
#[ignore = "slow: takes minutes"]
fn every_founding_with_a_newcomer_is_safe_and_heals() {
    pass(Bounds { periods: 2, is_founded: false, returns: 1, ..GROWING });
}

#[test]
#[ignore = "slow: takes minutes"]
fn every_replacement_of_silent_voters_is_safe_and_heals() {
    pass(Bounds { periods: 2, replaces_silent_voters: true, ..GROWING });
}
