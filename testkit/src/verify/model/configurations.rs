//! The predefined searches.

use kontiki_core::{Change, NewMember};

use super::bounds::{Bounds, Opening};
use crate::cluster::node;

/// A predefined search.
#[derive(Clone, Debug)]
pub struct Configuration {
    /// The name of the search.
    pub name: &'static str,
    /// A short description.
    pub about: &'static str,
    /// The expected duration.
    pub size: Size,
    /// The bounds of the search.
    pub bounds: Bounds,
}

/// The duration of a search in a release build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Size {
    /// A few seconds.
    Small,
    /// Minutes, with gigabytes of memory.
    Large,
}

/// Returns all predefined searches, small ones first.
pub fn configurations() -> Vec<Configuration> {
    let mut all = elections();
    all.extend(replication());
    all.extend(members());
    all.extend(requests());
    all.sort_by_key(|configuration| configuration.size);
    all
}

fn small(name: &'static str, about: &'static str, bounds: Bounds) -> Configuration {
    Configuration { name, about, size: Size::Small, bounds }
}

fn large(name: &'static str, about: &'static str, bounds: Bounds) -> Configuration {
    Configuration { name, about, size: Size::Large, bounds }
}

/// Returns bounds that start with N1 as the leader of term 1.
fn led() -> Bounds {
    Bounds { opening: Opening::Led, ..Bounds::default() }
}

fn elections() -> Vec<Configuration> {
    let three = Bounds::default;
    let stable = || Bounds { pre_vote: true, check_quorum: true, ..three() };
    vec![
        small(
            "elections",
            "three terms, one entry",
            Bounds { term_max: 3, last_max: 1, ..three() },
        ),
        small(
            "deposing",
            "PreVote and CheckQuorum, with a leader that sleeps or loses contact",
            Bounds { silence: true, timeouts: Some(2), opening: Opening::Led, ..stable() },
        ),
        small(
            "slow-elections",
            "votes and entries with delayed writes",
            Bounds { stalls: 1, ..three() },
        ),
        small("crashing-elections", "elections with a crash", Bounds { crashes: 1, ..three() }),
        large(
            "slow-crashing-elections",
            "elections with a crash during a write",
            Bounds { crashes: 1, stalls: 1, ..three() },
        ),
        large("long-elections", "three terms, two entries", Bounds { term_max: 3, ..three() }),
        large(
            "pre-vote-elections",
            "PreVote and CheckQuorum with new nodes",
            Bounds { last_max: 1, ..stable() },
        ),
        large(
            "five",
            "five nodes with two election timeouts",
            Bounds { founders: 5, last_max: 1, timeouts: Some(2), ..three() },
        ),
    ]
}

fn replication() -> Vec<Configuration> {
    let written = || Bounds { last_max: 3, proposals: 1, ..led() };
    vec![
        small("replication", "an entry and a second leader", written()),
        small(
            "snapshots",
            "a snapshot is taken, sent and installed",
            Bounds { snapshots: 1, ..written() },
        ),
        large(
            "crashing-snapshots",
            "a snapshot and a crash",
            Bounds { snapshots: 1, crashes: 1, timeouts: Some(1), ..written() },
        ),
        small(
            "restore",
            "one log is damaged or restored from a copy, and another node campaigns",
            Bounds { damages: 1, timeouts: Some(1), repeats: false, ..written() },
        ),
        large(
            "damage",
            "one log is damaged or restored from a copy",
            Bounds { damages: 1, ..written() },
        ),
        large(
            "slow-crashing-replication",
            "an entry, a crash and a delayed write",
            Bounds { stalls: 1, crashes: 1, timeouts: Some(1), ..written() },
        ),
        large(
            "overwriting",
            "entries of three terms",
            Bounds { term_max: 3, timeouts: Some(2), ..written() },
        ),
    ]
}

fn members() -> Vec<Configuration> {
    let remove = || vec![Change::Remove(node(3))];
    let add =
        |number| vec![Change::AddVoter(NewMember { id: node(number), address: String::new() })];
    let named = || Bounds { symmetry: false, ..led() };
    vec![
        small(
            "removal",
            "three voters become two, with a possible leader change",
            Bounds { last_max: 4, changes: vec![remove()], timeouts: Some(1), ..named() },
        ),
        large(
            "crashing-removal",
            "three voters become two, with a crash",
            Bounds {
                last_max: 4,
                changes: vec![remove()],
                timeouts: Some(1),
                crashes: 1,
                ..named()
            },
        ),
        small(
            "addition",
            "two voters become three, with a possible leader change",
            Bounds {
                founders: 2,
                others: 1,
                last_max: 5,
                changes: vec![add(3)],
                timeouts: Some(1),
                ..named()
            },
        ),
        large(
            "replacement",
            "one voter replaces the only other, or the joint configuration is reverted",
            Bounds {
                founders: 1,
                others: 1,
                term_max: 3,
                last_max: 7,
                changes: vec![[add(2), vec![Change::Remove(node(1))]].concat()],
                timeouts: Some(3),
                heartbeats: true,
                check_quorum: true,
                ..named()
            },
        ),
        large(
            "three-two-three",
            "three voters become two and three again, without duplicate messages",
            Bounds {
                repeats: false,
                others: 1,
                term_max: 1,
                last_max: 8,
                changes: vec![remove(), add(4)],
                ..named()
            },
        ),
    ]
}

fn requests() -> Vec<Configuration> {
    vec![
        small(
            "transfer",
            "a leadership transfer",
            Bounds { transfers: 1, timeouts: Some(1), symmetry: false, ..led() },
        ),
        large(
            "reads",
            "a read during a leader change",
            Bounds { reads: 1, timeouts: Some(1), ..led() },
        ),
    ]
}
