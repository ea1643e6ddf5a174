//! **State Machine Safety** (Raft §5.4.3, figure 3): if a node has applied an entry at an index,
//! no other node ever applies a different entry there.
//!
//! This is checked at commit time already. Applied entries must also be durable on the node and
//! applied once and in order. Entries that a leader commits must be durable on a majority (Raft
//! §5.3, §5.4.2).

use std::collections::BTreeMap;

use kontiki_core::{Effect, Index, LogPosition, NodeId, Raft, RoleKind};

use super::{Ledger, NodeView, Step, has_quorum};
use crate::cluster::Image;

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    /// The commit index last seen on each node, and in which run.
    seen: BTreeMap<NodeId, (u64, Index)>,
    installed: u64,
}

impl Oracle {
    pub(super) fn installed(&self) -> u64 {
        self.installed
    }

    pub(super) fn observe_commit(&mut self, ledger: &mut Ledger, step: &Step<'_, impl NodeView>) {
        let (raft, run) = (step.raft, step.member().run());
        let (commit, mut from) = (raft.commit_index(), Index::ZERO);
        if let Some(&(known, seen)) = self.seen.get(&step.id)
            && known == run
        {
            from = seen;
        }
        if commit <= from {
            return;
        }
        self.seen.insert(step.id, (run, commit));
        if raft.role() == RoleKind::Leader && commit > ledger.committed() {
            assert_eq!(
                raft.term_at(commit),
                Some(raft.term()),
                "Raft §5.4.2: a leader commits only entries of its own term by counting replicas"
            );
            let holds = |voter: NodeId| {
                step.members.get(&voter).is_some_and(|member| holds(member, raft, commit))
            };
            // Use the configuration from before this step. One that the step appends does not count
            // yet.
            let (_, membership) = step.member().live().membership();
            assert!(
                has_quorum(membership, holds),
                "{:?} commits {commit:?}, which is not durable on a majority of {membership:?}",
                step.id
            );
        }
        for index in (from.0 + 1..=commit.0).map(Index) {
            match raft.term_at(index) {
                Some(term) => ledger.commit(index, term, raft.term()),
                None => {
                    let covered = index < raft.base().index && index <= ledger.committed();
                    assert!(covered, "{:?} lacks {index:?}, which is committed", step.id);
                }
            }
        }
    }

    pub(super) fn observe_apply(&mut self, ledger: &Ledger, step: &Step<'_, impl NodeView>) {
        let member = step.member();
        let mut next = member.applied().next();
        for effect in step.effects {
            if let &Effect::Install { last } = effect {
                let durable = member.durable().snapshot().last;
                assert_eq!(
                    durable, last,
                    "{:?} installs a snapshot that its log does not refer to",
                    step.id
                );
                assert!(
                    last.index >= next,
                    "{:?} does not apply entries once and in order",
                    step.id
                );
                next = last.index.next();
                self.installed += 1;
            }
            let &Effect::Apply { first, last } = effect else { continue };
            assert_eq!(first, next, "{:?} does not apply entries once and in order", step.id);
            assert!(first <= last, "{:?} applies an empty range", step.id);
            for index in (first.0..=last.0).map(Index) {
                let durable = member.durable().term_at(index);
                assert_eq!(
                    durable,
                    ledger.committed_term(index),
                    "{:?} applies {index:?} before it is durable or committed",
                    step.id
                );
            }
            next = last.next();
        }
    }
}

/// Returns whether a member holds the entry at `index` durably. A damaged log counts if it held the
/// entry before: such a node votes for no candidate that lacks the entry. A replaced disk counts as
/// well, because the group does not accept the node as the same voter.
fn holds(member: &impl NodeView, raft: &Raft, index: Index) -> bool {
    let (image, term) = (member.durable(), raft.term_at(index));
    let claims = image.repair_target().is_some_and(|repair_target| {
        term.is_some_and(|term| repair_target.last >= LogPosition { term, index })
    });
    let is_in = |image: &Image| image.term_at(index) == term || image.base().index > index;
    is_in(image) || claims || member.lost().is_some_and(is_in)
}
