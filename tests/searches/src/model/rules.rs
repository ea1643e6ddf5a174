//! The rules for each step of a single node, checked before its effects are executed. Facts that
//! concern other nodes are collected for [`super::record`]. A violation panics.
//!
//! Promises are checked by induction over the disk: the durable term never decreases, a durable
//! vote never changes within a term, and a promise is sent only if it is durable.

use std::sync::Arc;

use kontiki_core::{
    Effect, Index, LogPosition, Membership, NodeId, Outcome as End, Payload, Requests, RoleKind,
    Snapshot, Term,
};

use super::local::{Local, Open, Outcome};
use kontiki_testkit::internal::oracles::configurations::{
    check_candidate, check_changes, check_in_use,
};
use kontiki_testkit::internal::oracles::local::{Before, check_applying, check_promises};

/// The facts of a step that the other nodes must agree with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Facts {
    pub(super) elected: Option<Elected>,
    pub(super) commits: Vec<Commit>,
    /// The positions of applied entries.
    pub(super) applied: Vec<LogPosition>,
    /// The proposals that ended, with their positions and outcomes.
    pub(super) ended: Vec<(LogPosition, End)>,
    /// The snapshot that was taken.
    pub(super) snapshot: Option<Snapshot>,
    /// The log has changed, so Log Matching must be checked.
    pub(super) wrote: bool,
}

/// A newly elected leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Elected {
    pub(super) node: NodeId,
    pub(super) term: Term,
    /// The positions in its log.
    pub(super) log: Vec<LogPosition>,
}

/// A newly committed index, as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Commit {
    pub(super) index: Index,
    /// `None` if a snapshot covers the entry.
    pub(super) term: Option<Term>,
    pub(super) membership: Option<Arc<Membership>>,
    /// The current term of the node.
    pub(super) within: Term,
    /// The membership that the leader has counted, or `None` if the node is not the leader.
    pub(super) counted: Option<Arc<Membership>>,
}

/// Checks the effects of the core before they are executed.
pub(super) fn observe(before: &Before, local: &mut Local, effects: &[Effect], facts: &mut Facts) {
    let (raft, durable) = (&local.raft, local.store.durable());
    before.check_monotonic(raft);
    // The terms of entries that a snapshot has replaced are not part of a state.
    check_promises(raft, durable, effects, |index| durable.term_at(index));
    check_changes(raft, local.store.live(), effects, |_, _, _| {});
    check_candidate(raft, local.store.live());
    check_applying(raft.id(), durable, local.machine, effects, |at| facts.applied.push(at));
    leads(before, local, facts);
    commits(before, local, facts);
    for effect in effects {
        match effect {
            Effect::Persist(write) => {
                facts.wrote |= write.truncate.is_some() || !write.entries.is_empty();
            }
            Effect::ReadReady { requests, index, .. } => {
                let end = close(local, *requests);
                let Some(Open::Read(floor)) = end else { panic!("ReadReady answers only reads") };
                assert!(*index >= floor, "stale read at {index:?}, {floor:?} was committed");
            }
            Effect::Resolve { requests, outcome } => resolve(local, *requests, *outcome, facts),
            Effect::Refuse { requests, .. } => drop(close(local, *requests)),
            Effect::Transferred { request, .. } => {
                let end = close(local, Requests::one(*request));
                assert_eq!(end, Some(Open::Transfer), "Transferred answers only transfers");
            }
            Effect::Send(_)
            | Effect::Apply { .. }
            | Effect::Install { .. }
            | Effect::SendSnapshot { .. }
            | Effect::CancelSnapshots
            | Effect::Load { .. }
            | Effect::PeerRegressed { .. } // A delayed reply can cause it.
            | Effect::MembershipChanged { .. }
            | Effect::MembershipCommitted { .. }
            | Effect::RoleChanged(_) => {}
            Effect::Stop(reason) => panic!("a node stops: {reason}"),
        }
    }
}

fn leads(before: &Before, local: &Local, facts: &mut Facts) {
    let raft = &local.raft;
    let has_led = before.role == RoleKind::Leader && before.term == raft.term();
    if raft.role() != RoleKind::Leader || has_led {
        return;
    }
    let indexes = (raft.base().index.0..=raft.last().index.0).map(Index);
    let at = |index| Some(LogPosition { term: raft.term_at(index)?, index });
    let log = indexes.filter_map(at).collect();
    facts.elected = Some(Elected { node: raft.id(), term: raft.term(), log });
}

fn commits(before: &Before, local: &Local, facts: &mut Facts) {
    let raft = &local.raft;
    let counted =
        (raft.role() == RoleKind::Leader).then(|| Arc::clone(local.store.live().membership().1));
    for index in (before.commit.0 + 1..=raft.commit_index().0).map(Index) {
        let entry = raft.recent_entries(index, index, usize::MAX);
        let entry = entry.and_then(|entries| entries.first().cloned());
        let entry = entry.or_else(|| local.store.live().entry(index).cloned());
        let membership = match entry.map(|entry| entry.payload) {
            Some(Payload::Membership(membership)) => Some(membership),
            Some(Payload::Empty | Payload::Command(_)) | None => None,
        };
        // The term of the base is known, but its entry is not.
        let term = raft.term_at(index).filter(|_| index > raft.base().index);
        let (within, counted) = (raft.term(), counted.clone());
        facts.commits.push(Commit { index, term, membership, within, counted });
    }
}

/// Closes requests. Each request must end exactly once.
fn close(local: &mut Local, requests: Requests) -> Option<Open> {
    assert!(requests.count > 0, "an empty range of requests ends");
    let mut last = None;
    for number in requests.first.0..requests.end().0 {
        let open = local.open.remove(&kontiki_core::RequestId(number));
        last = Some(open.unwrap_or_else(|| panic!("request {number} ends twice")));
    }
    last
}

fn resolve(local: &mut Local, requests: Requests, end: End, facts: &mut Facts) {
    match (close(local, requests), end) {
        (Some(Open::Proposal(index, term)), End::Committed { first }) => {
            assert_eq!(index, first, "a proposal is reported at a wrong index");
            facts.ended.push((LogPosition { term, index }, end));
        }
        (Some(Open::Proposal(index, term)), _) => {
            facts.ended.push((LogPosition { term, index }, end));
        }
        (Some(Open::Change), End::Committed { .. } | End::Unknown) => {}
        (open, end) => panic!("{open:?} ends with the wrong outcome {end:?}"),
    }
}

/// Checks a node after all its effects were executed.
pub(super) fn check_settled(before: &Local, step: &mut Outcome) {
    let raft = &step.local.raft;
    check_in_use(raft, step.local.store.live());
    let (old, new) = (before.store.durable().hard_state, step.local.store.durable().hard_state);
    let is_restored = step.local.restores > before.restores;
    assert!(new.term >= old.term || is_restored, "the durable term decreases");
    assert!(raft.deadline().is_some(), "a node contradicts its leader");
    // Faulty disks may lose a vote. The checker must detect the consequences, not the loss.
    let kept = new.vote == old.vote || new.vote.is_none() || old.vote.is_none();
    assert!(new.term > old.term || kept, "the durable vote changes within {:?}", old.term);
    let (old, new) = (&before.store, &step.local.store);
    step.facts.wrote |= old.live().log().len() != new.live().log().len();
}
