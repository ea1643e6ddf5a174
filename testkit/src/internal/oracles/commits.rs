//! **A leader commits only an entry of its own term that is durable on a majority** (Raft §5.3,
//! §5.4.2). This looks at the disks of the voters, not at their acknowledgements. The leader must stay awake
//! for the members that still lack the entry.

use std::collections::BTreeMap;

use kontiki_core::{Index, LogPosition, Membership, NodeId, Raft, RoleKind};

use super::{CoreTurn, Ledger, NodeView};
use crate::cluster::Image;

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    /// The commit index last seen on each node, and in which run.
    seen: BTreeMap<NodeId, (u64, Index)>,
}

impl Oracle {
    pub(super) fn observe(&mut self, ledger: &mut Ledger, step: &CoreTurn<'_, impl NodeView>) {
        let (raft, run) = (step.raft, step.member().run());
        let (commit, mut from) = (raft.commit_index(), Index::ZERO);
        if let Some(&(known, seen)) = self.seen.get(&step.id)
            && known == run
        {
            from = seen;
        }
        check_sleep(step);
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
                Some(term) => ledger.commit(raft, LogPosition { term, index }),
                None => {
                    let covered = index < raft.base().index && index <= ledger.committed();
                    assert!(covered, "{:?} lacks {index:?}, which is committed", step.id);
                }
            }
        }
    }
}

/// Checks that a leader which may sleep while all members are live has no peer that lags.
fn check_sleep(step: &CoreTurn<'_, impl NodeView>) {
    let raft = step.raft;
    if raft.role() == RoleKind::Leader && raft.is_quiet(|_| true) {
        let lagging = raft.peers().find(|peer| peer.matched < raft.commit_index());
        assert!(lagging.is_none(), "{:?} may sleep, although it has the peer {lagging:?}", step.id);
    }
}

/// Returns whether `agrees` holds for a majority of the voters, and in a joint configuration for a
/// majority of both. This does not use the core's own count, which is under test.
fn has_quorum(membership: &Membership, agrees: impl Fn(NodeId) -> bool) -> bool {
    let most = |voters: Vec<NodeId>| {
        2 * voters.iter().filter(|voter| agrees(**voter)).count() > voters.len()
    };
    let outgoing: Vec<NodeId> = membership.outgoing().collect();
    most(membership.voters().collect()) && (outgoing.is_empty() || most(outgoing))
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
