//! The rules that concern one node: its core, its disk and the effects of one step. They need no
//! history, so the model checker uses them too.

use kontiki_core::{
    AppendReply, Effect, Envelope, Index, LogPosition, Message, NodeId, Raft, RoleKind, Term,
};

use crate::cluster::Image;

/// The state of a core before a step.
#[derive(Clone, Copy, Debug)]
pub struct Before {
    pub term: Term,
    pub role: RoleKind,
    pub commit: Index,
    vote: Option<NodeId>,
    applied: Index,
}

impl Before {
    pub fn of(raft: &Raft) -> Self {
        Self {
            term: raft.term(),
            role: raft.role(),
            commit: raft.commit_index(),
            vote: raft.vote(),
            applied: raft.applied_index(),
        }
    }

    /// **Monotonic state** (Raft figure 2): terms, commit indexes and applied indexes never
    /// decrease, and a vote never changes within its term.
    pub fn check_monotonic(&self, raft: &Raft) {
        let (id, term) = (raft.id(), raft.term());
        assert!(term >= self.term, "{id:?} goes back from {:?} to {term:?}", self.term);
        assert!(raft.commit_index() >= self.commit, "{id:?} decreases its commit index");
        assert!(raft.applied_index() >= self.applied, "{id:?} decreases its applied index");
        let is_kept = term > self.term || self.vote.is_none() || raft.vote() == self.vote;
        assert!(is_kept, "{id:?} changes its vote in {term:?}");
    }
}

/// **Monotonic state across restarts**: a core starts with the durable values.
pub(super) fn check_start(raft: &Raft, durable: &Image) {
    let (id, commit) = (raft.id(), raft.commit_index());
    assert!(raft.term() >= durable.hard_state.term, "{id:?} forgot its term");
    let lost = durable.repair_target();
    assert_eq!(raft.repair_target(), lost, "{id:?} does not know which entries it lost");
    // A damaged log may end before the commit index.
    if lost.is_none() {
        assert!(commit >= durable.hard_state.commit, "{id:?} forgot its commit index");
        assert!(commit >= raft.applied_index(), "{id:?} applied uncommitted entries");
    }
}

/// **A promise is durable before it is sent** (Raft figure 2, thesis §3.8): votes, candidacies and
/// acknowledgements match the durable log. `covered` returns the term of an entry that a snapshot
/// has replaced in the core.
pub fn check_promises(
    raft: &Raft,
    durable: &Image,
    effects: &[Effect],
    covered: impl Fn(Index) -> Option<Term>,
) {
    let id = raft.id();
    let check_vote = |candidate: NodeId, verb: &str| {
        assert_eq!(
            (durable.hard_state.term, durable.hard_state.vote),
            (raft.term(), Some(candidate)),
            "{id:?} {verb} in {:?} before its vote is durable",
            raft.term()
        );
    };
    for effect in effects {
        let Effect::Send(Envelope { to, term, message, .. }) = effect else { continue };
        match *message {
            Message::VoteReply { granted: true } => check_vote(*to, "grants a vote"),
            Message::Vote { last, .. } => {
                check_vote(id, "campaigns");
                let is_durable = durable.term_at(last.index) == Some(last.term);
                assert!(is_durable, "{id:?} campaigns with a log that is not durable");
            }
            Message::AppendReply(AppendReply::Accept { matched }) => {
                assert_eq!(*term, raft.term(), "{id:?} acknowledges to a leader of an old term");
                if matched < durable.base().index {
                    continue; // A snapshot covers it.
                }
                let stored = durable.term_at(matched);
                assert!(stored.is_some(), "{id:?} acknowledges {matched:?}, which is not durable");
                let held = raft.term_at(matched).or_else(|| covered(matched));
                assert_eq!(stored, held, "{id:?} acknowledges {matched:?} of a truncated log");
            }
            // The acknowledgement of this leader's entries waits for their sync, and must leave first.
            Message::AppendReply(AppendReply::Reject { hint, repairing: false, .. })
                if hint.term == *term && hint.index >= durable.base().index =>
            {
                let is_acknowledged = durable.term_at(hint.index) == Some(hint.term);
                assert!(is_acknowledged, "{id:?} rejects before it has acknowledged {hint:?}");
            }
            _ => {}
        }
    }
    if raft.role() == RoleKind::Leader {
        check_vote(id, "leads");
    }
}

/// **Entries are applied once, in order and when they are durable** (Raft §5.3). `applied` is the
/// last entry of the state machine before the step. Calls `each` with every newly applied entry.
pub fn check_applying(
    id: NodeId,
    durable: &Image,
    mut applied: Index,
    effects: &[Effect],
    mut each: impl FnMut(LogPosition),
) {
    for effect in effects {
        match *effect {
            Effect::Install { last } => {
                let marked = durable.snapshot().last;
                assert_eq!(marked, last, "{id:?} installs a snapshot that its log does not name");
                assert!(last.index > applied, "{id:?} installs an outdated snapshot");
                applied = last.index;
            }
            Effect::Apply { first, last } => {
                assert_eq!(first, applied.next(), "{id:?} skips or repeats entries to apply");
                assert!(first <= last, "{id:?} applies an empty range");
                for index in (first.0..=last.0).map(Index) {
                    let Some(term) = durable.term_at(index) else {
                        panic!("{id:?} applies {index:?} before it is durable");
                    };
                    each(LogPosition { term, index });
                }
                applied = last;
            }
            _ => {}
        }
    }
}
