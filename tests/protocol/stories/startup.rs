//! Starting a node from recovered state, and snapshots that are reported out of order.

use std::sync::Arc;

use kontiki_core::{
    Config, Effect, Event, Incarnation, Index, Instant, LogPosition, Membership, Raft,
    RestoreError, Saved, Snapshot, Term, TermRuns,
};
use kontiki_testkit::internal::cluster::node;

fn founders() -> Membership {
    Membership::new([node(1), node(2), node(3)]).expect("there are voters")
}

fn at(index: u64) -> LogPosition {
    LogPosition { term: Term(1), index: Index(index) }
}

/// Returns a log with the entries `base + 1..=last`, and a snapshot up to `snapshot`.
fn saved(base: u64, last: u64, snapshot: u64) -> Saved {
    let mut log = TermRuns::starting_after(at(base));
    log.push(Index(base + 1), Index(last), Term(1));
    Saved {
        incarnation: Incarnation::new(1),
        log,
        snapshot: at(snapshot),
        ..Saved::first_start(founders())
    }
}

fn start(saved: Saved) -> Result<Raft, RestoreError> {
    Raft::restore(Config::new(node(1)), saved, 1, Instant(0))
}

#[test]
fn entries_covered_by_a_snapshot_are_committed() {
    let mut raft = start(saved(3, 10, 8)).expect("valid state");
    assert_eq!(raft.commit_index(), Index(8));
    // The state machine is empty, and the log is compacted.
    let mut effects = Vec::new();
    raft.handle(Instant(0), Event::Timer, &mut effects);
    assert!(effects.contains(&Effect::Install { last: at(8) }), "{effects:?}");
}

#[test]
fn an_older_snapshot_is_ignored() {
    let mut raft = start(Saved { applied: Index(10), ..saved(3, 10, 8) }).expect("valid state");
    let taken = |index, raft: &mut Raft| {
        let membership = Arc::new(founders());
        let snapshot = Snapshot { last: at(index), membership, membership_index: Index::ZERO };
        let mut effects = Vec::new();
        raft.handle(Instant(0), Event::SnapshotTaken(snapshot), &mut effects);
        effects.iter().filter(|effect| matches!(effect, Effect::Persist(_))).count()
    };
    assert_eq!(taken(5, &mut raft), 0, "an older snapshot");
    assert_eq!(taken(8, &mut raft), 0, "the same snapshot");
    assert_eq!(taken(9, &mut raft), 1, "a newer snapshot is recorded");
    assert_eq!(raft.snapshot(), at(9));
}

#[test]
fn invalid_state_is_rejected() {
    let needed = Saved { applied: Index(11), ..saved(3, 10, 8) };
    let error = start(needed).expect_err("an entry is missing");
    assert_eq!(error, RestoreError::LogTooShort { last: Index(10), needed: Index(11) });
    let no_membership = Saved { memberships: Vec::new(), ..saved(3, 10, 8) };
    assert_eq!(start(no_membership).expect_err("no membership"), RestoreError::NoMembership);
    let repeated = vec![(Index(4), Arc::new(founders())), (Index(4), Arc::new(founders()))];
    let repeated = Saved { memberships: repeated, ..saved(3, 10, 8) };
    assert_eq!(start(repeated).expect_err("out of order"), RestoreError::NoMembership);
}

#[test]
fn a_disk_without_an_identity_is_refused() {
    let saved = Saved::first_start(founders());
    assert_eq!(start(saved).err(), Some(RestoreError::NoIncarnation));
}
