//! **One membership change at a time** (Raft §6, thesis §4). In every log, voters change only
//! through a joint configuration. A leader appends a configuration only when the previous one is
//! committed, or to revert a joint configuration that it started itself. A node uses the newest
//! configuration in its snapshot and log, committed or not. A promoted learner held at least the
//! log up to the entry that added it (thesis §4.2.1).

use core::time::Duration;
use std::collections::BTreeMap;

use kontiki_core::{
    Effect, Entry, Index, Instant, MemberState, Membership, NodeId, Payload, Raft, RoleKind,
};

use super::{CoreTurn, NodeView};
use crate::cluster::Image;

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
    pub(super) fn observe(&mut self, step: &CoreTurn<'_, impl NodeView>) {
        for (id, learner) in &mut self.learners {
            let log = step.members.get(id).map(|member| member.durable());
            if log.is_some_and(|log| log.last_index() >= learner.added) {
                learner.held_at = Some(step.now);
            }
        }
        check_changes(step.raft, step.member().live(), step.effects, |entry, before, after| {
            self.observe_learners(step, entry, before, after);
        });
    }

    fn observe_learners(
        &mut self,
        step: &CoreTurn<'_, impl NodeView>,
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
}

/// Checks the configurations that a step appends to `log`. Calls `on_lead` with each one that the
/// node appends as the leader, and with the one before it.
pub fn check_changes(
    raft: &Raft,
    log: &Image,
    effects: &[Effect],
    mut on_lead: impl FnMut(&Entry, &Membership, &Membership),
) {
    let id = raft.id();
    for effect in effects {
        let Effect::Persist(write) = effect else { continue };
        let mut newest = None;
        for entry in write.entries.iter() {
            let Payload::Membership(after) = &entry.payload else { continue };
            let kept = write.truncate.unwrap_or(log.last_index());
            let (index, before) = newest.unwrap_or_else(|| log.membership_at(kept));
            assert!(follows(before, after), "{id:?} appends {after:?} after {before:?}");
            if raft.role() == RoleKind::Leader {
                let is_allowed = may_follow(raft, index, reverts_joint(before, after))
                    || index <= raft.commit_index() && is_first_record(before, after);
                assert!(is_allowed, "{id:?} starts two membership changes at once");
                on_lead(entry, before, after);
            }
            newest = Some((entry.index, after));
        }
    }
}

/// Checks that a node uses the newest configuration in its log.
pub fn check_in_use(raft: &Raft, log: &Image) {
    let (id, used) = (raft.id(), (raft.membership_index(), raft.membership()));
    assert_eq!(used, log.membership(), "{id:?} uses another configuration than its log contains");
}

/// Checks that only a voter of the newest or the previous configuration campaigns (thesis §4.2.2).
pub fn check_candidate(raft: &Raft, log: &Image) {
    let id = raft.id();
    if raft.role() == RoleKind::Candidate && !raft.membership().is_voter(id) {
        let (_, previous) = log.membership_at(raft.membership_index().prev());
        assert!(previous.is_voter(id), "{id:?} campaigns although it is no voter");
    }
}

/// Returns whether a leader may append a configuration now, after the one at `before`.
fn may_follow(raft: &Raft, before: Index, reverts_joint: bool) -> bool {
    let commit = raft.commit_index();
    let term_of = |index| raft.term_at(index) == Some(raft.term());
    if reverts_joint {
        before > commit && term_of(before)
    } else {
        before <= commit && term_of(commit)
    }
}

/// Returns whether `after` only adds disks to a configuration that lacks those of a majority.
fn is_first_record(before: &Membership, after: &Membership) -> bool {
    !before.has_quorum(|id| before.member(id).is_some_and(|member| member.incarnation.is_some()))
        && before.clone().without_incarnations() == after.clone().without_incarnations()
}

/// Returns whether `after` reverts the joint phase of `before` to its old voters.
fn reverts_joint(before: &Membership, after: &Membership) -> bool {
    before.is_joint() && !after.is_joint() && before.outgoing().eq(after.voters())
}

/// Returns whether `after` may directly follow `before`: the voters stay the same, or a joint
/// configuration is entered or left.
fn follows(before: &Membership, after: &Membership) -> bool {
    if reverts_joint(before, after) {
        return true; // Learners that were removed together with voters return too.
    }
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
        (_, false) => before.voters().eq(after.voters()),
        (false, true) => before.voters().eq(after.outgoing()),
        (true, true) => false,
    }
}
