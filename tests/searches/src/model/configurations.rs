//! The predefined searches.

use kontiki_core::{Change, NewMember};

use super::bounds::{Bounds, Counting, Opening};
use super::search::{Counterexample, Figures, search};
use kontiki_testkit::internal::cluster::node;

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

impl Configuration {
    /// Runs the search like [`check_watched`](super::check_watched). Some searches also record the disks of
    /// the members, which their bounds do not show.
    ///
    /// # Errors
    /// Returns the first violation with a shortest sequence of actions that leads to it.
    pub fn check(
        &self,
        states_max: u64,
        watch: impl FnMut(&Figures),
    ) -> Result<Figures, Box<Counterexample>> {
        let records = recorded_disks().iter().any(|other| other.name == self.name);
        let counting = if records { Counting::RecordedDisks } else { Counting::AllVoters };
        search(&self.bounds, counting, states_max, watch)
    }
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
    all.extend(pre_votes());
    all.extend(recorded_disks());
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

/// Returns bounds with a leader and the default settings. One follower needs two timeouts to campaign, and
/// another node one to grant its pre-vote.
fn led_with_pre_vote() -> Bounds {
    Bounds { pre_vote: true, check_quorum: true, timeouts: Some(3), ..led() }
}

fn pre_votes() -> Vec<Configuration> {
    let written = || Bounds { last_max: 3, proposals: 1, ..led_with_pre_vote() };
    let named = || Bounds { symmetry: false, ..led_with_pre_vote() };
    let learner = Change::AddLearner(NewMember { id: node(3), address: String::new() });
    vec![
        small("pre-vote-replication", "an entry and a second leader, with PreVote", written()),
        small(
            "pre-vote-learner",
            "two voters get a learner and lose their leader, with PreVote",
            Bounds { founders: 2, others: 1, last_max: 3, changes: vec![vec![learner]], ..named() },
        ),
        small(
            "pre-vote-transfer",
            "a leadership transfer, with PreVote",
            Bounds { transfers: 1, timeouts: Some(2), ..named() },
        ),
        small(
            "pre-vote-crash",
            "a second leader, a crash and a delayed write, with PreVote",
            Bounds { stalls: 1, crashes: 1, timeouts: Some(2), ..led_with_pre_vote() },
        ),
        small(
            "pre-vote-restore",
            "one log is damaged or restored from a copy, with PreVote",
            Bounds { damages: 1, timeouts: Some(2), repeats: false, ..written() },
        ),
        large(
            "pre-vote-removal",
            "three voters become two, with PreVote",
            Bounds { last_max: 4, changes: vec![vec![Change::Remove(node(3))]], ..named() },
        ),
    ]
}

/// Returns the searches in which only recorded disks count. The first record takes an entry, and so does
/// that of a late founder.
fn recorded_disks() -> Vec<Configuration> {
    let founding = || Bounds { opening: Opening::Start, last_max: 3, ..led_with_pre_vote() };
    vec![
        small(
            "recorded-founding",
            "the first leader records the disks",
            Bounds { term_max: 1, timeouts: Some(1), heartbeats: true, ..founding() },
        ),
        small(
            "recorded-late",
            "a later leader records the disk of a founder that the first record lacks",
            Bounds {
                opening: Opening::LateFounder,
                timeouts: Some(1),
                symmetry: false,
                ..founding()
            },
        ),
        small(
            "recorded-elections",
            "a second election while the disks are being recorded",
            Bounds { timeouts: Some(2), ..founding() },
        ),
        small(
            "recorded-crash",
            "a crash while the disks are being recorded",
            Bounds { timeouts: Some(2), crashes: 1, ..founding() },
        ),
    ]
}
