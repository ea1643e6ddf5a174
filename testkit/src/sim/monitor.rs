//! Observes the replicas of a group: their shadows, the oracles, the coverage marks and the timeline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kontiki_core::{
    Effect, Event, Index, Instant, Membership, Message, NodeId, Outcome, Raft, RequestId, RoleKind,
};
use kontiki_driver::Observer;
use kontiki_driver::trace::RecordKind;
use parking_lot::{Mutex, MutexGuard};

use super::marks::{Mark, Marks};
use super::shadow::Shadow;
use crate::oracles::{CoreTurn, NodeView as _, Oracles};
use crate::trace::recording::Recording;

/// The shared observer of a group. Clones share the same state.
#[derive(Clone)]
pub(super) struct Monitor(Arc<Mutex<MonitorState>>);

pub(super) struct MonitorState {
    pub(super) now: Instant,
    pub(super) shadows: BTreeMap<NodeId, Shadow>,
    pub(super) oracles: Oracles,
    pub(super) marks: Marks,
    pub(super) elections: u64,
    roles: BTreeMap<NodeId, RoleKind>,
    /// The paused nodes.
    pub(super) paused: BTreeSet<NodeId>,
    /// The snapshots that leaders were asked to send, as pairs of leader and peer.
    pub(super) requested_snapshots: BTreeSet<(NodeId, NodeId)>,
    /// The reads that a lease may serve.
    leased: BTreeSet<(NodeId, RequestId)>,
    /// The latest membership known to each node.
    members: BTreeMap<NodeId, (Index, Arc<Membership>)>,
    /// The readable timeline, if it was requested.
    pub(super) timeline: Option<Vec<String>>,
    /// The recorded trace.
    pub(super) recording: Recording,
}

impl Monitor {
    pub(super) fn new(founders: Membership) -> Self {
        let mut oracles = Oracles::new(founders);
        oracles.allow_repetitions();
        Self(Arc::new(Mutex::new(MonitorState {
            now: Instant(0),
            shadows: BTreeMap::new(),
            oracles,
            marks: Marks::new(),
            elections: 0,
            roles: BTreeMap::new(),
            paused: BTreeSet::new(),
            requested_snapshots: BTreeSet::new(),
            leased: BTreeSet::new(),
            members: BTreeMap::new(),
            timeline: None,
            recording: Recording::default(),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, MonitorState> {
        self.0.lock()
    }

    pub(super) fn observer(&self, id: NodeId) -> Box<dyn Observer> {
        Box::new(NodeObserver { monitor: self.clone(), id })
    }
}

impl MonitorState {
    pub(super) fn mark(&mut self, mark: Mark) {
        *self.marks.entry(mark).or_default() += 1;
    }

    /// Counts the marks whose condition is true.
    pub(super) fn mark_all<const N: usize>(&mut self, marks: [(bool, Mark); N]) {
        marks.into_iter().filter(|(holds, _)| *holds).for_each(|(_, mark)| self.mark(mark));
    }

    pub(super) fn log_event(&mut self, what: impl FnOnce() -> String) {
        let now = self.now;
        if let Some(timeline) = &mut self.timeline {
            timeline.push(format!("{:>9.3}s  {}", now.0 as f64 / 1e9, what()));
        }
    }

    pub(super) fn shadow(&mut self, id: NodeId) -> &mut Shadow {
        self.shadows.get_mut(&id).expect("each node has a shadow")
    }

    pub(super) fn on_start(&mut self, run: u64, disk: u64, raft: &Raft) {
        let id = raft.id();
        self.shadow(id).run = run;
        self.shadow(id).applied = raft.applied_index();
        self.recording.on_launch(id, run, disk);
        self.recording.on_start(id, self.now, raft);
        self.oracles.on_start(id, raft, &self.shadows[&id]);
    }

    pub(super) fn on_down(&mut self, id: NodeId) {
        self.recording.on_end(id, self.now, RecordKind::Crash);
        self.oracles.on_crash(id);
        self.roles.remove(&id);
        self.paused.remove(&id);
        self.requested_snapshots.retain(|(node, _)| *node != id);
        self.leased.retain(|(node, _)| *node != id);
    }

    fn on_event(&mut self, id: NodeId, raft: &Raft, event: &Event) {
        let now = self.now;
        self.recording.on_event(id, now, raft, event);
        self.oracles.on_event(id, now, event);
        match event {
            Event::Read { requests, lease: true } => {
                self.leased.insert((id, requests.first));
            }
            Event::Receive(envelope) if envelope.term < raft.term() => {
                self.mark(Mark::OldTermMessage);
            }
            _ => {}
        }
    }

    fn on_effects(&mut self, id: NodeId, raft: &Raft, effects: &[Effect]) {
        self.recording.on_effects(id, self.now, raft, effects);
        let (now, members) = (self.now, &self.shadows);
        self.oracles.observe(&CoreTurn { id, now, raft, members, effects });
        for effect in effects {
            self.on_effect(id, raft, effect);
        }
        let shadow = &self.shadows[&id];
        self.oracles.after(raft, shadow);
        self.mark_uncounted_majority(id, raft);
    }

    fn on_effect(&mut self, id: NodeId, raft: &Raft, effect: &Effect) {
        match effect {
            Effect::Persist(write) => {
                if write.truncate.is_some_and(|last| last < self.shadows[&id].live().last_index()) {
                    self.mark(Mark::EntriesOverwritten);
                }
                self.shadow(id).write(write.clone());
            }
            Effect::Apply { last, .. } => self.shadow(id).applied = *last,
            Effect::Install { last } => {
                self.shadow(id).applied = last.index;
                self.mark(Mark::SnapshotInstalled);
                self.log_event(|| format!("{id:?} installs the snapshot of {last:?}"));
            }
            Effect::Send(envelope) => match &envelope.message {
                Message::Propose { .. } => self.mark(Mark::ProposalForwarded),
                Message::TimeoutNow => {
                    self.log_event(|| format!("{id:?} asks {:?} to take over", envelope.to));
                }
                _ => {}
            },
            Effect::SendSnapshot { peer, .. } => {
                self.requested_snapshots.insert((id, *peer));
            }
            Effect::CancelSnapshots => self.requested_snapshots.retain(|(node, _)| *node != id),
            Effect::ReadReady { requests, until, .. } => {
                let is_leased = self.leased.remove(&(id, requests.first));
                match until {
                    Some(_) => self.mark(Mark::LeaseRead),
                    None if is_leased => self.mark(Mark::LeaseReadConfirmed),
                    None => {}
                }
            }
            Effect::Transferred { .. } => self.mark(Mark::TransferDone),
            Effect::Resolve { outcome: Outcome::Superseded, .. } => {
                self.mark(Mark::ProposalSuperseded);
            }
            Effect::Resolve { outcome: Outcome::Unknown, .. } => self.mark(Mark::ProposalUnknown),
            Effect::PeerRegressed { peer, acknowledged, holds } => self.log_event(|| {
                format!("{peer:?} regressed from {acknowledged} to {holds}, seen by {id:?}")
            }),
            Effect::MembershipChanged { index, membership } => {
                self.log_event(|| format!("{id:?} uses the membership {membership}"));
                self.on_members(id, *index, membership);
            }
            Effect::RoleChanged(change) => self.on_role(id, raft, change),
            _ => {}
        }
    }

    fn on_members(&mut self, id: NodeId, index: Index, members: &Arc<Membership>) {
        let Some((at, before)) = self.members.insert(id, (index, Arc::clone(members))) else {
            return;
        };
        if index < at {
            self.mark(Mark::ChangeUndone);
        }
        if before.is_joint() && !members.is_joint() && index > at {
            self.mark(Mark::JointConsensusLeft);
        }
        if before.voters().any(|voter| !members.is_voter(voter)) {
            self.mark(Mark::VoterRemoved);
        }
        if members.voters().any(|voter| before.is_learner(voter)) {
            self.mark(Mark::LearnerPromoted);
        }
    }

    fn on_role(&mut self, id: NodeId, raft: &Raft, change: &kontiki_core::RoleChange) {
        let before = self.roles.insert(id, change.role).unwrap_or(RoleKind::Follower);
        match (before, change.role) {
            (RoleKind::Candidate, RoleKind::Follower) => self.mark(Mark::ElectionLost),
            (RoleKind::PreCandidate, RoleKind::Follower) => self.mark(Mark::PreVoteLost),
            (RoleKind::Leader, RoleKind::Follower) => {
                if raft.last().index > raft.commit_index() {
                    self.mark(Mark::UncommittedEntriesLeft);
                }
                if raft.is_stalled() {
                    self.mark(Mark::LeaderYieldedStalled);
                }
                if change.leader.is_none() && raft.vote() == Some(id) {
                    self.mark(Mark::QuorumLost);
                }
            }
            (before, RoleKind::Leader) if before != RoleKind::Leader => self.on_elected(id),
            _ => {}
        }
        if before != change.role || change.role != RoleKind::Follower {
            let role = match change.role {
                RoleKind::Follower => "follower",
                RoleKind::PreCandidate => "pre-candidate",
                RoleKind::Candidate => "candidate",
                RoleKind::Leader => "leader",
            };
            self.log_event(|| {
                format!("{id:?} is {role} in {:?}, its log ends at {:?}", change.term, change.last)
            });
        }
    }

    fn on_elected(&mut self, id: NodeId) {
        self.elections += 1;
        let others =
            self.roles.iter().filter(|(other, role)| **other != id && **role == RoleKind::Leader);
        let others: Vec<NodeId> = others.map(|(other, _)| *other).collect();
        if !others.is_empty() {
            self.mark(Mark::TwoLeaders);
        }
        if others.iter().any(|other| self.paused.contains(other)) {
            self.mark(Mark::LeaderReplacedWhilePaused);
        }
    }

    /// Marks an entry of an old term that is on a majority but not committed (Raft §5.4.2, figure
    /// 8).
    fn mark_uncounted_majority(&mut self, id: NodeId, raft: &Raft) {
        if raft.role() != RoleKind::Leader || self.marks.contains_key(&Mark::OldTermNotCounted) {
            return;
        }
        let next = raft.commit_index().next();
        let is_old = raft.term_at(next).is_some_and(|term| term < raft.term());
        let has =
            |index| move |(peer, matched): (NodeId, Index)| (matched >= index).then_some(peer);
        let holders: Vec<NodeId> = raft.matched().filter_map(has(next)).collect();
        let counts = |voter| voter == id || holders.contains(&voter);
        if is_old && raft.durable_index() >= next && raft.membership().has_quorum(counts) {
            self.mark(Mark::OldTermNotCounted);
        }
    }
}

/// Observes one node.
struct NodeObserver {
    monitor: Monitor,
    id: NodeId,
}

impl Observer for NodeObserver {
    fn on_event(&mut self, _now: Instant, raft: &Raft, event: &Event) {
        self.monitor.lock().on_event(self.id, raft, event);
    }

    fn on_effects(&mut self, _now: Instant, raft: &Raft, effects: &[Effect]) {
        self.monitor.lock().on_effects(self.id, raft, effects);
    }
}
