//! A node that must stop for good stores what it has learned, and only then asks for the stop.

use kontiki_core::{
    Config, Effect, Event, Incarnation, Instant, Membership, NodeId, Raft, Refusal, RequestId,
    Requests, RoleKind, Saved, Stop, Write,
};

const LATER: Instant = Instant(60_000_000_000);

fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

/// Returns the empty disk of node 1, among this many founders.
fn founder(voters: u64) -> Saved {
    let founders = Membership::founded((1..=voters).map(|id| (node(id), ""))).expect("voters");
    Saved { incarnation: Incarnation::new(7), ..Saved::first_start(founders) }
}

fn start(saved: Saved) -> Raft {
    Raft::restore(Config::new(node(1)), saved, 1, Instant(0)).expect("a valid state")
}

fn step(raft: &mut Raft, event: Event) -> Vec<Effect> {
    let mut effects = Vec::new();
    raft.handle(LATER, event, &mut effects);
    effects
}

/// Returns the last write of a node that is told to stop.
fn stop(raft: &mut Raft, reason: &Stop) -> Write {
    match &step(raft, Event::Stop(reason.clone()))[..] {
        [Effect::Persist(write)] => write.clone(),
        other => panic!("expected only a write, but got {other:?}"),
    }
}

fn restart_after(reason: Stop, saved: Saved) -> Raft {
    let write = stop(&mut start(saved.clone()), &reason);
    start(Saved { knowledge: *write.knowledge.expect("the write has the knowledge"), ..saved })
}

#[test]
fn the_stop_follows_its_write_and_requests_are_refused_meanwhile() {
    let mut raft = start(founder(3));
    let reason = Stop::RunsTwice("delete this copy".into());
    let write = stop(&mut raft, &reason);
    assert_eq!(raft.deadline(), None);
    let requests = Requests::one(RequestId(1));
    let refusal = Effect::Refuse { requests, reason: Refusal::StorageFailed };
    assert_eq!(step(&mut raft, Event::Read { requests, lease: false }), [refusal]);
    assert_eq!(step(&mut raft, Event::Persisted(write.ticket)), [Effect::Stop(reason)]);
}

#[test]
fn a_refused_copy_restarts_as_a_restored_disk() {
    let waits = |reason| restart_after(reason, founder(3)).awaited_voters().is_some();
    assert!(waits(Stop::RunsTwice(String::new())));
    assert!(!waits(Stop::Removed(String::new())));
}

#[test]
fn the_only_founder_founds_no_group_after_a_call_of_its_own() {
    let role = |reason| {
        let mut raft = restart_after(reason, founder(1));
        step(&mut raft, Event::Timer);
        raft.role()
    };
    assert_eq!(role(Stop::WrongDisk(String::new())), RoleKind::Follower);
    assert_eq!(role(Stop::Removed(String::new())), RoleKind::Candidate);
}
