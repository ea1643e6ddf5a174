//! **One membership change at a time** (Raft §6, thesis §4). In every log, voters change only
//! through a joint configuration. A leader appends a configuration only when the previous one is
//! committed, or to revert a joint configuration that it started itself. A node uses the newest
//! configuration in its snapshot and log, committed or not. A promoted learner held at least the
//! log up to the entry that added it (thesis §4.2.1).

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{
    Effect, Entry, Index, Instant, MemberState, Membership, NodeId, Payload, Raft, RoleKind,
    Snapshot,
};

use super::{Ledger, NodeView, Step};

/// The longest time after a learner has lost its log in which a leader may still promote it. A
/// leader trusts an acknowledgement for one election timeout, which is a second here, by a clock
/// that may be slow.
const HELD_WITHIN: Duration = Duration::from_millis(1200);

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    learners: BTreeMap<NodeId, Learner>,
}

#[derive(Clone, Copy, Debug)]
struct Learner {
    /// The first entry in any log that names the learner.
    added: Index,
    /// The last time that its disk held the log up to that entry.
    held_at: Option<Instant>,
}

impl Oracle {
    pub(super) fn observe(&mut self, step: &Step<'_, impl NodeView>) {
        let (raft, log) = (step.raft, step.member().live());
        for (id, learner) in &mut self.learners {
            let log = step.members.get(id).map(|member| member.durable());
            if log.is_some_and(|log| log.last_index() >= learner.added) {
                learner.held_at = Some(step.now);
            }
        }
        for effect in step.effects {
            let Effect::Persist(write) = effect else { continue };
            let kept = write.truncate.unwrap_or(log.last_index());
            let (mut before, known) = log.membership_at(kept);
            let mut known = Arc::clone(known);
            for entry in write.entries.iter() {
                let Payload::Membership(membership) = &entry.payload else { continue };
                assert!(
                    follows(&known, membership),
                    "{:?} appends {membership:?} after {known:?}",
                    step.id
                );
                if raft.role() == RoleKind::Leader {
                    assert!(
                        may_follow(raft, before, reverts_joint(&known, membership)),
                        "{:?} starts two membership changes at once",
                        step.id
                    );
                    self.observe_learners(step, entry, &known, membership);
                }
                (before, known) = (entry.index, Arc::clone(membership));
            }
        }
    }

    fn observe_learners(
        &mut self,
        step: &Step<'_, impl NodeView>,
        entry: &Entry,
        before: &Membership,
        after: &Membership,
    ) {
        for member in after.members() {
            match member.state {
                MemberState::Learner { .. } => {
                    let new = Learner { added: entry.index, held_at: None };
                    let learner = self.learners.entry(member.id).or_insert(new);
                    learner.added = entry.index.min(learner.added);
                }
                MemberState::Joining if before.is_learner(member.id) => {
                    let learner = self.learners.get(&member.id);
                    let held_at = learner.and_then(|learner| learner.held_at);
                    let holds = held_at.is_some_and(|at| step.now.since(at) < HELD_WITHIN);
                    assert!(
                        holds,
                        "{:?} promotes {:?}, which lacks part of the log: {learner:?}",
                        step.id, member.id
                    );
                }
                MemberState::Joining | MemberState::Voter { .. } | MemberState::Leaving(_) => {}
            }
        }
    }

    /// Checks that a node uses the newest configuration in its log.
    pub(super) fn after(&self, id: NodeId, raft: &Raft, member: &impl NodeView) {
        if raft.deadline().is_none() {
            return; // The storage has failed.
        }
        let (index, membership) = member.live().membership();
        assert_eq!(
            raft.membership_index(),
            index,
            "{id:?} uses another configuration than its log contains"
        );
        assert_eq!(
            raft.membership(),
            membership,
            "{id:?} uses another configuration than its log contains"
        );
    }

    /// Checks that a snapshot contains the configuration at its end.
    pub(super) fn on_snapshot(&self, ledger: &Ledger, id: NodeId, snapshot: &Snapshot) {
        let (index, membership) = ledger.membership_at(snapshot.last.index);
        assert_eq!(
            snapshot.membership_index, index,
            "{id:?} stores an outdated configuration in its snapshot"
        );
        assert_eq!(
            &snapshot.membership, membership,
            "{id:?} stores a wrong configuration in its snapshot"
        );
        let term = ledger.committed_term(snapshot.last.index);
        assert_eq!(term, Some(snapshot.last.term), "{id:?} takes a snapshot with a wrong term");
    }
}

/// Returns whether a leader may append a configuration now, after the one at `before`.
pub(crate) fn may_follow(raft: &Raft, before: Index, reverts_joint: bool) -> bool {
    let commit = raft.commit_index();
    let term_of = |index| raft.term_at(index) == Some(raft.term());
    if reverts_joint {
        before > commit && term_of(before)
    } else {
        before <= commit && term_of(commit)
    }
}

/// Returns whether `after` reverts the joint phase of `before` to its old voters.
pub(crate) fn reverts_joint(before: &Membership, after: &Membership) -> bool {
    before.is_joint() && !after.is_joint() && before.outgoing().eq(after.voters())
}

/// Returns whether `after` may directly follow `before`: the voters stay the same, or a joint
/// configuration is entered or left.
fn follows(before: &Membership, after: &Membership) -> bool {
    if reverts_joint(before, after) {
        return true; // Learners that were removed together with voters return too.
    }
    let voters = |of: &Membership| of.voters().collect::<Vec<_>>();
    let outgoing = |of: &Membership| of.outgoing().collect::<Vec<_>>();
    let gone = |id: &NodeId| before.was_removed(*id);
    let comes_back = after.members().iter().any(|member| gone(&member.id));
    let forgets = before.removed().iter().any(|id| !after.was_removed(*id));
    if comes_back || forgets || after.voters().len() == 0 {
        return false;
    }
    if before.members().is_empty() {
        return true; // A joining node receives its first configuration.
    }
    match (before.is_joint(), after.is_joint()) {
        (false, false) => voters(before) == voters(after),
        (false, true) => outgoing(after) == voters(before),
        (true, false) => voters(before) == voters(after),
        (true, true) => false,
    }
}

/// Returns the configuration at `index` from a list of committed ones.
pub(super) fn at(known: &[(Index, Arc<Membership>)], index: Index) -> (Index, &Arc<Membership>) {
    let after = known.partition_point(|(start, _)| *start <= index);
    let (start, membership) = &known[after - 1];
    (*start, membership)
}
