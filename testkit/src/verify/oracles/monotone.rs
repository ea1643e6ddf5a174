//! **Monotonic state** (Raft figure 2): terms, commit indexes and applied indexes never decrease.
//! Across restarts this holds for their durable values.

use std::collections::BTreeMap;

use kontiki_core::{Index, NodeId, Raft, Term};

use super::{NodeView, Step};

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    seen: BTreeMap<NodeId, Mark>,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    term: Term,
    commit: Index,
    applied: Index,
}

impl Oracle {
    pub(super) fn on_start(&mut self, id: NodeId, raft: &Raft, member: &impl NodeView) {
        let (term, commit) = (raft.term(), raft.commit_index());
        let (image, applied) = (member.durable(), raft.applied_index());
        let saved = image.hard_state;
        assert!(term >= saved.term, "{id:?} forgot its term");
        // A damaged log may end before what was committed.
        let is_whole = image.repair_target().is_none();
        assert!(commit >= saved.commit || !is_whole, "{id:?} forgot its commit index");
        assert!(commit >= applied || !is_whole, "{id:?} applied uncommitted entries");
        assert_eq!(
            raft.repair_target(),
            image.repair_target(),
            "{id:?} does not know which entries it lost"
        );
        self.seen.insert(id, Mark { term, commit, applied });
    }

    pub(super) fn observe(&mut self, step: &Step<'_, impl NodeView>) {
        let raft = step.raft;
        let seen = self.seen.get_mut(&step.id).expect("the node has started");
        let (term, commit) = (raft.term(), raft.commit_index());
        let applied = raft.applied_index();
        assert!(term >= seen.term, "{:?} goes back from {:?} to {term:?}", step.id, seen.term);
        assert!(commit >= seen.commit, "{:?} decreases its commit index", step.id);
        assert!(applied >= seen.applied, "{:?} decreases its applied index", step.id);
        *seen = Mark { term, commit, applied };
    }
}
