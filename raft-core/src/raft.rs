//! [`Raft`], the entry point of the sans-I/O core: dispatches each event to the current role
//! (follower, pre-candidate, candidate or leader).
//!
//! Handling an event never fails: an outdated event is ignored, and a refusal is an effect. After a
//! storage failure or a [stop](crate::Stop), the node refuses all requests and no longer takes part
//! in the protocol.

mod receive;
mod reports;
mod restore;
mod roles;
mod sleep;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

pub(crate) use self::reports::ReportCollector;
pub use self::restore::{RestoreError, restore_hosted};
use crate::admin::Caller;
use crate::candidate::{Candidate, PreCandidate};
use crate::election_timer::Input;
use crate::follower::Follower;
use crate::invariants::Summary;
use crate::leader::Leader;
use crate::node::Node;
use crate::reads::Reader;
use crate::{
    AdminRequest, Effect, Entries, Event, Incarnation, Index, Instant, NodeId, Refusal, RequestId,
    Requests, RoleChange, Stop, Ticket,
};

/// A node of a Raft group.
///
/// The caller performs the returned effects in any order, except that [`Effect::Persist`] effects
/// keep their order, and so do [`Effect::Apply`] and [`Effect::Install`] effects.
///
/// ```
/// use kontiki_core::{Config, Event, Incarnation, Instant, Membership, NodeId, Raft, RoleKind, Saved};
///
/// let id = NodeId::new(1).expect("not zero");
/// let mut saved = Saved::first_start(Membership::new([id]).expect("not empty"));
/// saved.incarnation = Incarnation::new(0x5eed); // A random number that the log keeps.
/// let mut raft = Raft::restore(Config::new(id), saved, 42, Instant(0))?;
///
/// let mut effects = Vec::new();
/// let due = raft.deadline().expect("a single voter campaigns at once");
/// raft.handle(due, Event::Timer, &mut effects); // requests a durable write of its vote
/// assert_eq!(raft.role(), RoleKind::Candidate);
/// # Ok::<(), kontiki_core::RestoreError>(())
/// ```
#[doc(alias = "RawNode")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Raft {
    pub(crate) node: Node,
    pub(crate) role: Role,
    reported_role: RoleChange,
}

/// The role, with the state that exists only in this role.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(PreCandidate),
    Candidate(Candidate),
    Leader(Box<Leader>),
}

impl Raft {
    /// Handles an event, and adds the resulting actions to `effects`.
    ///
    /// This never fails: outdated events are ignored, and refusals are effects. If `now` is earlier
    /// than in a previous call, the previous time is used.
    #[doc(alias = "step")]
    #[inline(always)] // Leaves one branch if the caller knows the kind of the event.
    pub fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        if let Event::Applied(index) = event {
            return self.on_applied(index, now); // No effect follows from it.
        }
        self.step(
            now,
            effects,
            #[inline(always)]
            |raft| raft.on_event(event),
        );
    }

    /// Runs `change` as one event: advances the clock, collects the effects, and checks the
    /// invariants.
    #[inline(always)]
    fn step(&mut self, now: Instant, effects: &mut Vec<Effect>, change: impl FnOnce(&mut Self)) {
        let before = self.node.config.check_invariants.then(|| Box::new(Summary::of(self)));
        mem::swap(&mut self.node.effects, effects);
        self.node.now.0 = self.node.now.0.max(now);
        change(self);
        self.end_event();
        mem::swap(&mut self.node.effects, effects);
        if let Some(before) = before {
            before.check(self);
        }
    }

    /// Ends the [retention](crate::Config::log_retention) of the entries up to `index`, so that the next
    /// snapshot removes them from the log.
    pub fn release_log(&mut self, index: Index) {
        self.node.released.0 = index;
    }

    /// Sends peers a snapshot instead of the entries up to `index`, although those stay in the log.
    pub fn withhold_log(&mut self, index: Index) {
        self.node.withheld.0 = index;
    }

    /// Makes compaction keep all entries after an index, and the earlier ones within the limit in
    /// bytes, whatever their age. `None` returns to the usual retention.
    pub fn keep_history_after(&mut self, index: Option<Index>) {
        self.node.history_after.0 = index;
    }

    /// Returns about when the oldest entry in the log was written. Entries from before the start count as
    /// written at the start.
    pub fn oldest_entry_at(&self) -> Option<Instant> {
        self.node.oldest_entry_at()
    }

    /// Returns whether this leader keeps entries for a peer that gets a snapshot, or catches up after one.
    pub fn keeps_log_for_peers(&self) -> bool {
        self.keep_after().is_some()
    }

    /// Removes the entries that the newest snapshot covers and that are no longer retained. An idle
    /// group would keep them until its next snapshot.
    #[doc(alias = "log compaction")]
    pub fn compact(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.step(now, effects, |raft| raft.node.compact_again(raft.keep_after()));
    }

    /// Returns when [`Event::Timer`] is due. `None` after a storage failure or a stop.
    pub fn deadline(&self) -> Option<Instant> {
        if self.node.failed {
            return None;
        }
        let role = match &self.role {
            Role::Follower(follower) => follower.deadline(&self.node),
            Role::PreCandidate(_) | Role::Candidate(_) => self.node.election_timer.deadline(),
            Role::Leader(leader) => leader.deadline(&self.node),
        };
        let unapplied = self.node.has_unapplied().then_some(self.node.now.0);
        let open_transfer = self.node.open_transfer.map(|transfer| transfer.until.0);
        [self.node.proposals.deadline(), unapplied, open_transfer]
            .into_iter()
            .flatten()
            .chain([role])
            .min()
    }

    #[inline(always)]
    fn on_event(&mut self, event: Event) {
        if self.node.failed {
            self.dispatch_failed(event);
        } else {
            self.dispatch(event);
        }
    }

    /// Handles an event after a storage failure or a stop. This node no longer takes part in the protocol.
    #[inline(always)]
    fn dispatch_failed(&mut self, event: Event) {
        match event {
            Event::Propose { requests, .. } | Event::Read { requests, .. } => {
                self.node.refuse(requests, Refusal::StorageFailed);
            }
            Event::Admin { request, .. } => {
                self.node.refuse(Requests::one(request), Refusal::StorageFailed);
            }
            Event::Persisted(ticket) => self.node.end_stop(ticket),
            _ => {}
        }
    }

    #[inline(always)] // Avoids a copy of the event.
    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Applied(_) => {} // Handled in `handle`.
            Event::Timer => self.on_timer(),
            Event::Receive(envelope) => self.on_receive(envelope),
            Event::Propose { requests, .. } | Event::Read { requests, .. }
                if requests.count == 0 => {}
            Event::Propose { requests, entries } => self.on_propose(requests, entries),
            Event::Read { requests, lease } => self.on_read(requests, lease),
            Event::Admin { request, operation } => self.on_admin(request, operation),
            Event::Identified { peer, incarnation } => self.on_identified(peer, incarnation),
            Event::PeerGone(peer) => self.on_lost(peer),
            Event::Persisted(ticket) => self.on_persisted(ticket),
            Event::StorageFailed => {
                if let Role::Leader(role) = &mut self.role {
                    role.resign(&mut self.node);
                }
                self.become_follower(None);
                self.node.on_storage_failed();
            }
            Event::Stop(reason) => self.stop(reason),
            Event::Loaded { peer, entries } => {
                if let Role::Leader(role) = &mut self.role {
                    role.on_loaded(&mut self.node, peer, entries);
                }
            }
            Event::SnapshotTaken(snapshot) => {
                self.node.on_snapshot_taken(snapshot, self.keep_after());
            }
            Event::SnapshotReceived { from, term, snapshot } => {
                self.on_snapshot_received(from, term, snapshot);
            }
            Event::SnapshotSent { peer, last } => {
                if let Role::Leader(role) = &mut self.role {
                    role.on_snapshot_sent(&mut self.node, peer, last.map(|last| last.index));
                }
            }
        }
    }

    #[cold]
    fn stop(&mut self, reason: Stop) {
        self.become_follower(None);
        self.node.begin_stop(reason);
    }

    /// Records the disk of a peer. A founder may return with another disk before the first election. The
    /// earlier disk may have voted, so an election that began with it must not count the new one.
    fn on_identified(&mut self, peer: NodeId, disk: Incarnation) {
        let earlier = self.node.identified.insert(peer, disk);
        let is_campaigning = matches!(self.role, Role::PreCandidate(_) | Role::Candidate(_));
        if is_campaigning && self.node.would_found() && earlier.is_some_and(|old| old != disk) {
            self.become_follower(None);
        }
    }

    fn keep_after(&self) -> Option<Index> {
        match &self.role {
            Role::Leader(role) => role.keep_after(&self.node),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    fn on_propose(&mut self, requests: Requests, entries: Entries) {
        match &mut self.role {
            Role::Follower(role) => role.on_propose(&mut self.node, requests, entries),
            Role::PreCandidate(_) | Role::Candidate(_) => self.refuse_as_not_leader(requests),
            Role::Leader(role) => role.on_propose(&mut self.node, requests, entries),
        }
    }

    fn on_read(&mut self, requests: Requests, lease: bool) {
        match &mut self.role {
            Role::Follower(role) => role.on_read(&mut self.node, requests),
            Role::PreCandidate(_) | Role::Candidate(_) => self.refuse_as_not_leader(requests),
            Role::Leader(role) if lease => role.on_lease_read(&mut self.node, requests),
            Role::Leader(role) => role.on_read(&mut self.node, Reader::Local(requests)),
        }
    }

    fn on_admin(&mut self, request: RequestId, operation: AdminRequest) {
        match &mut self.role {
            Role::Follower(role) => role.on_admin(&mut self.node, request, operation),
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.refuse_as_not_leader(Requests::one(request));
            }
            Role::Leader(role) => role.on_admin(&mut self.node, Caller::Local(request), operation),
        }
    }

    /// Refuses requests that need a leader, and names the leader if it is known.
    fn refuse_as_not_leader(&mut self, requests: Requests) {
        let leader = self.leader();
        self.node.refuse(requests, Refusal::NotLeader { leader });
    }

    fn on_timer(&mut self) {
        let now = self.node.now.0;
        self.node.proposals.on_timer(now, &mut self.node.effects);
        self.node.resolve_transfer(|transfer| transfer.until.0 <= now, None);
        if let Role::Follower(role) = &mut self.role {
            role.on_timer(&mut self.node);
        }
        match &mut self.role {
            Role::Leader(role) => {
                if !role.on_timer(&mut self.node) {
                    self.become_follower(None);
                }
            }
            _ if !self.node.has_timed_out() => {}
            &mut Role::Follower(Follower { leader: Some(leader), heard_at, .. }) => {
                self.node.tell_timer(Input::LeaderSilent(leader, heard_at.0));
                self.on_lost(leader);
            }
            // A candidate waits for its vote, however long the disk takes.
            _ if self.node.may_campaign() || self.node.election_timer.is_syncing_vote() => {
                self.campaign()
            }
            // A node that may not campaign waits for another leader.
            _ => self.become_follower(None),
        }
    }

    /// Handles the loss of a peer: its process has ended, or it has fallen silent. If it was the
    /// leader, the next election starts soon instead of after an election timeout.
    fn on_lost(&mut self, peer: NodeId) {
        if matches!(&self.role, Role::Follower(role) if role.leader == Some(peer)) {
            self.node.lost_leader.0 = Some((peer, self.node.term));
            self.become_follower(None);
            self.node.tell_timer(Input::LeaderLost);
        }
    }

    /// Records the applied index. A follower also evicts cached entries here. A leader does that
    /// after its writes instead, when no caller is waiting.
    fn on_applied(&mut self, index: Index, now: Instant) {
        self.node.on_applied(index, now);
        if !matches!(self.role, Role::Leader(_)) {
            self.node.log.evict_unneeded(self.node.applied);
        }
    }

    fn on_persisted(&mut self, ticket: Ticket) {
        let own_vote = self.node.on_persisted(ticket);
        match &mut self.role {
            Role::Candidate(role) if own_vote => {
                role.record_vote(self.node.id(), true);
                self.try_become_leader();
            }
            Role::Leader(role) => role.on_persisted(&mut self.node),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    fn end_event(&mut self) {
        self.node.end_event();
        let known = &self.reported_role;
        if (known.term, known.role, known.leader) != (self.node.term, self.role(), self.leader()) {
            self.report_role_change();
        }
    }

    #[cold]
    fn report_role_change(&mut self) {
        let (term, role, leader) = (self.node.term, self.role(), self.leader());
        let known = self.reported_role;
        self.reported_role = RoleChange { term, role, leader, last: self.node.log.last() };
        self.node.effects.push(Effect::RoleChanged(self.reported_role));
        if leader.is_some() && (known.term, known.leader) != (term, leader) {
            let answered_by = match self.node.lost_leader.take() {
                // A leader that was lost and replaced is not expected to reply.
                Some((lost, _)) if Some(lost) != leader => self.node.now.0,
                // A heartbeat interval is at least half a round trip.
                Some(_) | None => self.node.now.0 + self.node.config.heartbeat_interval * 2,
            };
            self.node.proposals.on_new_leader(answered_by);
        }
        self.node.resolve_transfer(|_| leader.is_some(), leader);
    }
}
