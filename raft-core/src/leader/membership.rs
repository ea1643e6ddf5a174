//! Membership changes by joint consensus (Raft §6, thesis §4.3). One change runs at a time. Each
//! step is a log entry, so that a later leader can finish the change.
//!
//! ```text
//!   request ─▶ learners catch up ─▶ probe ─▶ joint phase ─▶ new configuration
//!                                     │           │
//!                             refused ◀┘           └▶ reverted
//! ```
//!
//! A leader that is not a voter of the new configuration then transfers its leadership.
//!
//! **Availability.** A group needs a majority of its voters to answer and to make entries durable.
//! During a joint phase, which takes a few round trips, it needs a majority of the old voters and a
//! majority of the new ones. Two rules keep failed voters from stopping the group:
//!
//! - **Probe.** The leader appends an empty entry after the request. The joint phase begins when a
//!   majority of the old voters, a majority of the new ones, and every learner to be promoted have
//!   that entry. Heartbeat replies do not count, because they do not prove that the disk works.
//! - **Revert.** If the new voters fail before the joint phase is committed, the leader appends the
//!   previous configuration again, and the group continues with the old voters.
//!
//! One case remains: a majority of the new voters fails within these round trips, either after the
//! joint phase is committed or together with its leader. The group then waits for them. A *forced*
//! change skips both rules.

use alloc::sync::Arc;

use super::Leader;
use crate::admin::{AdminOutcome, Caller};
use crate::membership::MemberFacts;
use crate::node::Node;
use crate::progress::{CatchUp, Progress};
use crate::untracked::Untracked;
use crate::{
    ChangeError, ChangeSet, Entry, Index, Instant, Member, MemberState, Membership, NodeId,
    Payload, Refusal,
};

/// The time during which a removed member still receives messages, in election timeouts. It learns
/// of its removal from them.
const REMOVAL_NOTICE: u32 = 4;

/// A change whose first entry is in the log, and whose caller waits for the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct OpenChange {
    caller: Caller,
    /// The index of its first entry.
    index: Index,
    mode: ChangeMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ChangeMode {
    Normal,
    /// The caller forced the change, so it is never reverted.
    Forced,
    Reverted,
}

impl OpenChange {
    /// Reports the outcome of a change that is committed. `in_force` is the index of the current
    /// configuration.
    fn end(self, node: &mut Node, in_force: Index) {
        match self.mode {
            ChangeMode::Reverted => {
                node.refuse_admin(self.caller, Refusal::Change(ChangeError::NoLiveQuorum));
            }
            ChangeMode::Normal | ChangeMode::Forced => {
                node.end_admin(self.caller, AdminOutcome::Changed(in_force));
            }
        }
    }

    /// Reports the outcome as unknown. Another leader may finish the change.
    pub(super) fn end_as_unknown(self, node: &mut Node) {
        node.end_admin(self.caller, AdminOutcome::Unknown);
    }
}

/// A joint phase that begins once its voters have the probe entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingJoint {
    after: Membership,
    /// The caller. `None` if the leader promotes learners automatically.
    caller: Option<Caller>,
    /// The index of the probe entry, which the voters must make durable.
    probe: Index,
    until: Untracked<Instant>,
}

impl PendingJoint {
    pub(super) fn refuse(self, node: &mut Node, reason: Refusal) {
        if let Some(caller) = self.caller {
            node.refuse_admin(caller, reason);
        }
    }
}

impl Leader {
    /// Handles a request to change the members.
    pub(crate) fn on_change(&mut self, node: &mut Node, caller: Caller, set: &ChangeSet) {
        let after = match self.changed(node, set) {
            Ok(after) => after,
            Err(reason) => return node.refuse_admin(caller, reason),
        };
        self.pending_joint = None; // A promotion that has not begun is retried later.
        if after.is_joint() && !set.force {
            return self.probe_voters(node, after, Some(caller));
        }
        let index = self.append_membership(node, after);
        let mode = if set.force { ChangeMode::Forced } else { ChangeMode::Normal };
        self.open_change = Some(OpenChange { caller, index, mode });
        self.replicate(node);
    }

    /// Returns the configuration after `set`, or the reason why it cannot be made now.
    fn changed(&self, node: &Node, set: &ChangeSet) -> Result<Membership, Refusal> {
        let (in_force, _) = node.configurations.newest();
        if self.transfer.is_some() {
            return Err(Refusal::Transferring);
        }
        // Otherwise two leaders could each commit a change that the other has not seen, with
        // majorities that do not overlap (Ongaro, raft-dev, 2015: a bug in single-server changes).
        if node.log.term_at(node.commit) != Some(node.term) {
            return Err(Refusal::Change(ChangeError::TooEarly));
        }
        if self.is_changing(node) {
            return Err(Refusal::Change(ChangeError::InProgress));
        }
        if set.expected.is_some_and(|expected| expected != in_force) {
            return Err(Refusal::Change(ChangeError::NotExpected { in_force }));
        }
        let after = self
            .with_member_facts(node, |known| node.membership.changed_under(&set.changes, known));
        let after = after.map_err(Refusal::Change)?;
        if !set.force && !self.has_working_quorum(node, &after) {
            return Err(Refusal::Change(ChangeError::NoLiveQuorum));
        }
        Ok(after)
    }

    pub(super) fn with_member_facts<T>(
        &self,
        node: &Node,
        decide: impl FnOnce(MemberFacts<'_>) -> T,
    ) -> T {
        let is_live = |peer: &Progress| peer.is_live(node.now.0, node.config.election_timeout);
        decide(MemberFacts {
            is_ready: &|id| self.is_ready(node, id),
            is_live: &|id| self.peers.get(id).is_none_or(is_live),
            announced_at: &|id| node.configurations.announced_at(id),
        })
    }

    /// Returns whether a membership change is in progress, which the next one has to wait for.
    fn is_changing(&self, node: &Node) -> bool {
        let (in_force, membership) = node.configurations.newest();
        let is_pending = self.pending_joint.as_ref().is_some_and(|it| it.caller.is_some());
        in_force > node.commit || membership.is_joint() || is_pending
    }

    /// Returns whether a learner could vote now: it has caught up, and works.
    fn is_ready(&self, node: &Node, id: NodeId) -> bool {
        self.peers.get(id).is_some_and(|progress| {
            let catch_up = progress.catch_up.as_ref();
            let has_caught_up = catch_up.is_some_and(|catch_up| catch_up.done);
            has_caught_up && self.is_healthy(node, id)
        })
    }

    /// Returns whether a majority of the voters in `after` seems to work.
    fn has_working_quorum(&self, node: &Node, after: &Membership) -> bool {
        after.has_quorum(|id| self.is_healthy(node, id))
    }

    /// Returns whether a voter is live, counts towards quorums, and makes entries durable in time.
    fn is_healthy(&self, node: &Node, id: NodeId) -> bool {
        if !node.counts(id) {
            return false;
        }
        let lag_threshold = self.lag_threshold.index;
        if id == node.id() {
            let allowed = node.config.disk_stall_timeout.max(node.step_timeout());
            return node.log.durable() >= lag_threshold && node.writing_for() < allowed;
        }
        let (now, timeout) = (node.now.0, node.config.election_timeout);
        self.peers.get(id).is_some_and(|progress| progress.is_healthy(now, timeout, lag_threshold))
    }

    /// Appends the probe entry that the voters in `after` must hold before the joint phase begins.
    fn probe_voters(&mut self, node: &mut Node, after: Membership, caller: Option<Caller>) {
        let probe = node.log.last_index().next();
        let until = Untracked(node.now.0 + self.longest_step_timeout(node));
        self.pending_joint = Some(PendingJoint { after, caller, probe, until });
        self.append(node, Entry { index: probe, term: node.term, payload: Payload::Empty }.into());
        self.replicate(node);
    }

    /// Returns the reason why the joint phase cannot begin yet, if there is one.
    fn joint_delay_cause(&self, node: &Node, pending: &PendingJoint) -> Option<ChangeError> {
        let PendingJoint { after, probe, .. } = pending;
        let held = |id| match self.peers.get(id) {
            _ if id == node.id() => node.log.durable(),
            progress => progress.map_or(Index::ZERO, |progress| progress.matched),
        };
        if !after.has_quorum(|id| held(id) >= *probe) {
            return Some(ChangeError::NoLiveQuorum);
        }
        let lags = |it: &&Member| it.state == MemberState::Joining && held(it.id) < *probe;
        let lagging = after.members().iter().find(lags);
        lagging.map(|learner| ChangeError::LearnerLags(learner.id))
    }

    /// Begins the pending joint phase if its voters hold the probe entry in time.
    pub(super) fn try_enter_joint(&mut self, node: &mut Node) {
        let Some(pending) = self.pending_joint.take() else { return };
        if pending.until.0 <= node.now.0 || self.joint_delay_cause(node, &pending).is_some() {
            self.pending_joint = Some(pending);
            return;
        }
        let index = self.append_membership(node, pending.after);
        if let Some(caller) = pending.caller {
            self.open_change = Some(OpenChange { caller, index, mode: ChangeMode::Normal });
        }
        self.replicate(node);
    }

    /// Refuses the pending joint phase if its voters did not store the probe entry in time.
    pub(super) fn expire_pending_joint(&mut self, node: &mut Node) {
        let is_over = |pending: &mut PendingJoint| pending.until.0 <= node.now.0;
        let Some(pending) = self.pending_joint.take_if(is_over) else { return };
        let reason = self.joint_delay_cause(node, &pending).unwrap_or(ChangeError::NoLiveQuorum);
        pending.refuse(node, Refusal::Change(reason));
    }

    /// Reverts a joint phase that cannot be committed because its new voters have failed.
    ///
    /// This is safe only for the leader that began the joint phase, and only before it is
    /// committed: no leader can have moved on to the new configuration. Every joint quorum contains
    /// a majority of the old voters, which alone decide afterwards.
    pub(super) fn revert_joint(&mut self, node: &mut Node) {
        let (in_force, joint) = node.configurations.newest();
        let is_own = node.log.term_at(in_force) == Some(node.term);
        let is_forced = self.open_change.is_some_and(|it| it.mode == ChangeMode::Forced);
        if in_force <= node.commit || !joint.is_joint() || !is_own || is_forced {
            return;
        }
        let Some(before) = node.configurations.previous() else { return };
        let (now, timeout) = (node.now.0, node.config.election_timeout);
        let is_live = |id| {
            let is_live = |progress: &Progress| progress.is_live(now, timeout);
            id == node.id() || self.peers.get(id).is_some_and(is_live)
        };
        let is_held_up =
            !self.has_working_quorum(node, joint) && self.has_working_quorum(node, before);
        if joint.has_quorum(is_live) && !is_held_up {
            return;
        }
        let before = Membership::clone(before);
        self.append_membership(node, before);
        if let Some(open_change) = &mut self.open_change {
            open_change.mode = ChangeMode::Reverted;
        }
        self.replicate(node);
    }

    /// Appends a configuration, which comes into force immediately (Raft §6).
    fn append_membership(&mut self, node: &mut Node, membership: Membership) -> Index {
        let index = node.log.last_index().next();
        let payload = Payload::Membership(Arc::new(membership));
        self.append(node, Entry { index, term: node.term, payload }.into());
        self.track_members(node);
        index
    }

    /// Tracks the progress of every member, and of removed members until they know of their
    /// removal.
    pub(super) fn track_members(&mut self, node: &Node) {
        let (last, now) = (node.log.last_index(), node.now.0);
        for member in node.membership.members().iter().filter(|member| member.id != node.id()) {
            let progress = self.peers.get_or_insert(member.id, Progress::new(last, now));
            progress.untrack_at = None; // Its removal may have been reverted.
            if node.membership.is_voter(member.id) {
                progress.catch_up = None;
            } else if progress.catch_up.is_none() {
                progress.catch_up = Some(CatchUp::new(last, now));
            }
        }
        let untrack_at = Untracked(now + node.config.election_timeout * REMOVAL_NOTICE);
        for (id, progress) in self.peers.iter_mut() {
            if node.membership.member(id).is_none() && progress.untrack_at.is_none() {
                progress.untrack_at = Some(untrack_at);
            }
        }
    }

    /// Continues or completes a change after the commit index has advanced.
    pub(super) fn on_commit(&mut self, node: &mut Node) {
        self.continue_change(node);
        let (in_force, _) = node.configurations.newest();
        if in_force > node.commit {
            return;
        }
        // The change is complete once its entry is committed and the configuration is no longer
        // joint. A leadership transfer may delay the end of the joint phase.
        let is_over = |it: &mut OpenChange| it.index <= node.commit && !node.membership.is_joint();
        if let Some(open_change) = self.open_change.take_if(is_over) {
            open_change.end(node, in_force);
        }
        self.try_send_timeout_now(node);
        if !node.membership.is_voter(node.id()) && self.transfer.is_none() {
            // Thesis §4.2.2: a removed leader manages the group until its removal is committed.
            if let Some(best) = self.best_successor(node) {
                self.start_transfer(node, best, None);
            }
        }
    }

    /// Takes the next step of a change once the previous one is committed: ends a joint phase
    /// (Raft §6), even one that an earlier leader began; promotes learners; records new disks.
    pub(super) fn continue_change(&mut self, node: &mut Node) {
        self.untrack_removed(node);
        // Every step changes the state or the disk of a member, so most commits need none.
        let knows_disks = node.incarnation.is_some() || !node.identified.is_empty();
        let is_final = |it: &Member| {
            it.state == MemberState::VOTER && (it.incarnation.is_some() || !knows_disks)
        };
        if !node.membership.members().iter().all(is_final) {
            self.take_next_step(node);
        }
    }

    #[cold]
    fn take_next_step(&mut self, node: &mut Node) {
        let (in_force, _) = node.configurations.newest();
        let settled = in_force <= node.commit && node.log.term_at(node.commit) == Some(node.term);
        if !settled || self.transfer.is_some() || self.pending_joint.is_some() {
            return;
        }
        let left = node.membership.after_joint();
        if left.is_none()
            && let Some(after) = self.promoted(node)
        {
            return self.probe_voters(node, after, None);
        }
        let Some(next) = left.or_else(|| node.with_new_disks()) else { return };
        self.append_membership(node, next);
        self.replicate(node);
    }

    /// Returns the joint phase that promotes the learners that are ready. The voters that they
    /// replace stay if too few of the others work.
    fn promoted(&self, node: &Node) -> Option<Membership> {
        let promoted = self.with_member_facts(node, |known| node.membership.promoted_under(known));
        promoted.filter(|after| self.has_working_quorum(node, after))
    }

    /// Stops tracking removed members that know of their removal, or had enough time to learn of
    /// it.
    fn untrack_removed(&mut self, node: &Node) {
        let (in_force, _) = node.configurations.newest();
        let stays = |progress: &Progress| {
            progress.untrack_at.is_none_or(|at| {
                let knows = progress.commit_sent.min(progress.matched) >= in_force;
                node.now.0 < at.0 && !knows
            })
        };
        self.peers.retain(stays);
    }
}
