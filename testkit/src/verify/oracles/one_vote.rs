//! **One vote per term** (Raft §5.2): a node votes for at most one candidate in a term, also across
//! restarts. A candidate votes for itself.

use std::collections::BTreeMap;

use kontiki_core::{Effect, Envelope, Message, NodeId, RoleKind, Term};

use super::{NodeView, Step};

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    votes: BTreeMap<(NodeId, Term), NodeId>,
}

impl Oracle {
    pub(super) fn observe(&mut self, step: &Step<'_, impl NodeView>) {
        for effect in step.effects {
            let Effect::Send(Envelope { to, term, message, .. }) = effect else { continue };
            match message {
                Message::VoteReply { granted: true } => self.record(step.id, *term, *to),
                Message::Vote { .. } => self.record(step.id, *term, step.id),
                _ => {}
            }
        }
        let raft = step.raft;
        if raft.role() == RoleKind::Leader {
            self.record(step.id, raft.term(), step.id);
        }
    }

    /// Forgets the votes of a node with a replaced disk. The group must treat it as a different
    /// voter.
    pub(super) fn on_new_disk(&mut self, id: NodeId) {
        self.votes.retain(|(voter, _), _| *voter != id);
    }

    /// Forgets the candidacies of a node that was restored from a copy. They ended with its
    /// process, and it may be the only node that knew of them. Its votes for others still bind it.
    pub(super) fn on_restore(&mut self, id: NodeId) {
        self.votes.retain(|(voter, _), candidate| (*voter, *candidate) != (id, id));
    }

    fn record(&mut self, voter: NodeId, term: Term, candidate: NodeId) {
        let known = *self.votes.entry((voter, term)).or_insert(candidate);
        assert_eq!(known, candidate, "{voter:?} votes twice in {term:?}");
    }
}
