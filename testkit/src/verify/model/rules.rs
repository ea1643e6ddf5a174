//! The rules for each step of a single node, checked before its effects are executed. Facts that
//! concern other nodes are collected for [`super::record`]. A violation panics.
//!
//! Promises are checked by induction over the disk: the durable term never decreases, a durable
//! vote never changes within a term, and a promise is sent only if it is durable.

use std::sync::Arc;

use kontiki_core::{
    AppendReply, Effect, Envelope, Index, LogPosition, Membership, Message, NodeId, Outcome as End,
    Payload, Requests, RoleKind, Snapshot, Term,
};

use super::local::{Local, Open, Outcome};
use crate::oracles::configurations::{may_follow, reverts_joint};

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

/// The state of a node before an event.
pub(super) struct Before {
    term: Term,
    vote: Option<NodeId>,
    role: RoleKind,
    commit: Index,
    applied: Index,
}

impl Before {
    pub(super) fn of(local: &Local) -> Self {
        let raft = &local.raft;
        Self {
            term: raft.term(),
            vote: raft.vote(),
            role: raft.role(),
            commit: raft.commit_index(),
            applied: raft.applied_index(),
        }
    }
}

/// Checks the effects of the core before they are executed.
pub(super) fn observe(before: &Before, local: &mut Local, effects: &[Effect], facts: &mut Facts) {
    grows(before, local);
    leads(before, local, facts);
    commits(before, local, facts);
    let mut next = local.machine.next();
    for effect in effects {
        match effect {
            Effect::Send(envelope) => promises(local, envelope),
            Effect::Persist(write) => {
                facts.wrote |= write.truncate.is_some() || !write.entries.is_empty();
                configurations(local, write);
            }
            Effect::Apply { first, last } => {
                assert_eq!(*first, next, "entries are applied in order and once");
                next = last.next();
                for index in (first.0..=last.0).map(Index) {
                    let term = local.store.durable().term_at(index);
                    let term = term.expect("applied entries are durable");
                    facts.applied.push(LogPosition { term, index });
                }
            }
            Effect::Install { last } => {
                let durable = local.store.durable().snapshot().last;
                assert_eq!(durable, *last, "the log refers to the installed snapshot");
                assert!(last.index >= next, "an installed snapshot is not outdated");
                next = last.index.next();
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
            Effect::SendSnapshot { .. }
            | Effect::CancelSnapshots
            | Effect::Load { .. }
            | Effect::PeerRegressed { .. } // A delayed reply can cause it.
            | Effect::MembershipChanged { .. }
            | Effect::RoleChanged(_) => {}
        }
    }
}

/// Checks that terms and commit indexes never decrease and votes never change (Raft figure 2).
fn grows(before: &Before, local: &Local) {
    let raft = &local.raft;
    assert!(raft.term() >= before.term, "the term decreases");
    assert!(raft.commit_index() >= before.commit, "the commit index decreases");
    assert!(raft.applied_index() >= before.applied, "the applied index decreases");
    let kept = raft.vote() == before.vote || before.vote.is_none();
    assert!(raft.term() > before.term || kept, "the vote changes within {:?}", before.term);
}

fn leads(before: &Before, local: &Local, facts: &mut Facts) {
    let raft = &local.raft;
    if raft.role() != RoleKind::Leader {
        return;
    }
    voted(local, raft.id(), "leads");
    if before.role == RoleKind::Leader && before.term == raft.term() {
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

/// Checks that promises are durable before they are sent (Raft figure 2).
fn promises(local: &Local, envelope: &Envelope) {
    let (raft, image) = (&local.raft, local.store.durable());
    match &envelope.message {
        Message::VoteReply { granted: true } => voted(local, envelope.to, "grants a vote"),
        Message::Vote { last, .. } => {
            voted(local, raft.id(), "campaigns");
            let durable = image.term_at(last.index);
            assert_eq!(
                durable,
                Some(last.term),
                "{:?} campaigns with a log that is not durable",
                raft.id()
            );
        }
        Message::AppendReply(AppendReply::Accept { matched }) => {
            assert_eq!(envelope.term, raft.term(), "an acknowledgement has an older term");
            if *matched < image.base().index {
                return; // A snapshot covers it.
            }
            let durable = image.term_at(*matched);
            assert!(durable.is_some(), "{:?} acknowledges an entry that is not durable", raft.id());
            let held = raft.term_at(*matched).or(durable);
            assert_eq!(durable, held, "{:?} acknowledges a truncated log", raft.id());
        }
        _ => {}
    }
}

/// Checks that the vote for `candidate` is durable (Raft §5.2).
fn voted(local: &Local, candidate: NodeId, verb: &str) {
    let durable = local.store.durable().hard_state;
    let (id, term) = (local.raft.id(), local.raft.term());
    assert_eq!(
        (durable.term, durable.vote),
        (term, Some(candidate)),
        "{id:?} {verb} in {term:?} before its vote is durable"
    );
}

/// Checks that voters change only through a joint configuration, and one change at a time (Raft §6,
/// thesis §4).
fn configurations(local: &Local, write: &kontiki_core::Write) {
    let (raft, log) = (&local.raft, local.store.live());
    let kept = write.truncate.unwrap_or(log.last_index());
    let (mut before, known) = log.membership_at(kept);
    let mut known = Arc::clone(known);
    for entry in write.entries.iter() {
        let Payload::Membership(membership) = &entry.payload else { continue };
        assert!(follows(&known, membership), "{membership} must not follow {known}");
        if raft.role() == RoleKind::Leader {
            let is_allowed = may_follow(raft, before, reverts_joint(&known, membership));
            assert!(is_allowed, "two membership changes at once");
        }
        (before, known) = (entry.index, Arc::clone(membership));
    }
}

fn follows(before: &Membership, after: &Membership) -> bool {
    if reverts_joint(before, after) {
        return true;
    }
    let voters = |of: &Membership| of.voters().collect::<Vec<_>>();
    let comes_back = after.members().iter().any(|member| before.was_removed(member.id));
    let forgets = before.removed().iter().any(|id| !after.was_removed(*id));
    if comes_back || forgets || after.voters().len() == 0 {
        return false;
    }
    match (before.is_joint(), after.is_joint()) {
        _ if before.members().is_empty() => true, // A joining node.
        (false, true) => after.outgoing().eq(before.voters()),
        (true, true) => false,
        (_, false) => voters(before) == voters(after),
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
    let (raft, image) = (&step.local.raft, step.local.store.live());
    assert_eq!(
        raft.membership_index(),
        image.membership().0,
        "the core uses another configuration than its log contains"
    );
    assert_eq!(
        raft.membership(),
        image.membership().1,
        "the core uses another configuration than its log contains"
    );
    let (old, new) = (before.store.durable().hard_state, step.local.store.durable().hard_state);
    let is_restored = step.local.restores > before.restores;
    assert!(new.term >= old.term || is_restored, "the durable term decreases");
    assert_eq!(raft.contradiction(), None, "a node contradicts its leader");
    // Faulty disks may lose a vote. The checker must detect the consequences, not the loss.
    let kept = new.vote == old.vote || new.vote.is_none() || old.vote.is_none();
    assert!(new.term > old.term || kept, "the durable vote changes within {:?}", old.term);
    let (old, new) = (&before.store, &step.local.store);
    step.facts.wrote |= old.live().log().len() != new.live().log().len();
}
