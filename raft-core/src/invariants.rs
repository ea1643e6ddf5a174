//! Runtime checks of Raft's safety properties (Raft, figure 3) and of the node's own invariants.
//! The checks cover the state after each event, and the step from the previous state.
//!
//! [`Config::check_invariants`](crate::Config::check_invariants) enables the checks: by default in
//! debug builds, and in simulations.

use crate::raft::{Raft, Role};
use crate::{Index, LogPosition, NodeId, RoleKind, Term};

/// The parts of a state that are compared with the next state.
pub(crate) struct Summary {
    term: Term,
    vote: Option<NodeId>,
    role: RoleKind,
    leader: Option<NodeId>,
    last: LogPosition,
    commit: Index,
    commit_term: Option<Term>,
    applied: Index,
    durable: Index,
}

impl Summary {
    #[cold]
    pub(crate) fn of(raft: &Raft) -> Self {
        let commit = raft.commit_index();
        Self {
            term: raft.term(),
            vote: raft.vote(),
            role: raft.role(),
            leader: raft.leader(),
            last: raft.last(),
            commit,
            commit_term: raft.term_at(commit),
            applied: raft.applied_index(),
            durable: raft.durable_index(),
        }
    }

    /// Checks the new state, and the step from the recorded state to it.
    #[cold]
    pub(crate) fn check(&self, after: &Raft) {
        self.check_state(after);
        self.check_step(after);
    }

    fn check_state(&self, raft: &Raft) {
        let (node, role) = (&raft.node, &raft.role);
        node.check();
        if let Role::Leader(leader) = role {
            leader.check(node);
            assert_eq!(node.vote, Some(node.id()), "a leader has voted for itself (Raft §5.2)");
        }
    }

    fn check_step(&self, raft: &Raft) {
        assert!(raft.term() >= self.term, "the term never decreases (Raft §5.1)");
        assert!(raft.commit_index() >= self.commit, "the commit index never decreases");
        assert!(raft.applied_index() >= self.applied, "the applied index never decreases");
        let covered = self.commit <= raft.base().index;
        let kept = raft.term_at(self.commit) == self.commit_term;
        assert!(covered || kept, "committed entries are never replaced (Raft §5.4)");
        if raft.term() > self.term {
            return;
        }
        if self.vote.is_some() {
            assert_eq!(raft.vote(), self.vote, "one vote per term (Raft §5.2)");
        }
        if let (Some(old), Some(new)) = (self.leader, raft.leader()) {
            assert_eq!(old, new, "one leader per term (Raft §5.2, Election Safety)");
        }
        if self.role == RoleKind::Leader && raft.role() == RoleKind::Leader {
            assert!(
                raft.last() >= self.last,
                "a leader only appends (Raft §5.3, Leader Append-Only)"
            );
            assert!(
                raft.durable_index() >= self.durable,
                "durable entries of a leader stay durable"
            );
        }
    }
}
