//! The state that a node has in every role: term, vote, log, commit index, and unsent messages.
//!
//! Everything that an event changes goes to storage in one atomic write at the end of the event
//! ([`Node::end_event`]), so that term, vote and entries change together. A new commit index alone
//! causes no write. A committed entry is applied only once it is durable on this node, as is the
//! current term.

mod disks;
mod founding;
mod history;
mod lost;
mod outbox;
mod promises;
mod remember;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use rand::{Rng, SeedableRng};
use rand_pcg::Pcg32;

use self::outbox::Deferred;
pub(crate) use self::outbox::Promise;
use crate::admin::{AdminOutcome, Caller};
use crate::backlog::Backlog;
use crate::configurations::Configurations;
use crate::election_timer::{ElectionTimer, Input, TimerContext};
use crate::event::emit;
use crate::forwarded::Forwarded;
use crate::lease::LeasePromises;
use crate::log::{Log, LogChange};
use crate::pace::{self, OwnPace, PeerPace};
use crate::proposals::Proposals;
use crate::raft::ReportCollector;
use crate::retention::Retention;
use crate::stop::PendingStop;
use crate::untracked::Untracked;
use crate::{
    Config, Effect, Entries, HardState, Incarnation, Index, Instant, Knowledge, LogPosition,
    Membership, Message, NodeId, Refusal, RepairTarget, Requests, Saved, SnapshotMark, Term,
    Ticket, TransferError, Write,
};

/// Invariants:
/// - `applied <= applying <= commit <= last` and `applying <= durable`, except that `applying` may
///   be ahead after the start on a damaged log.
/// - Within a term, `vote` changes only from `None` to a candidate (Raft §5.2).
/// - `membership` is the newest of `configurations` (Raft §6).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) config: Config,
    /// The identity of this node's disk. The replicas of a host need none, except the root.
    pub(crate) incarnation: Option<Incarnation>,
    /// The configurations in the snapshot and in the log.
    pub(crate) configurations: Configurations,
    /// The configuration in force.
    pub(crate) membership: Arc<Membership>,
    /// True if an effect has reported that `membership` is committed.
    is_commit_reported: bool,
    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
    pub(crate) election_timer: Untracked<ElectionTimer>,
    pub(crate) log: Log,
    /// The write latency of this node's disk.
    pub(crate) pace: Untracked<OwnPace>,
    /// The commit latency, from which a follower estimates the disks of the other members.
    pub(crate) commit_pace: Untracked<PeerPace>,
    retention: Untracked<Retention>,
    /// The entries up to this index are exempt from log retention; see
    /// [`Raft::release_log`](crate::Raft::release_log).
    pub(crate) released: Untracked<Index>,
    /// Peers get a snapshot instead of the entries up to this index, once a snapshot covers them.
    pub(crate) withheld: Untracked<Index>,
    /// While this is set, compaction ignores the age of entries, and keeps all entries after this
    /// index whatever the size of the log.
    pub(crate) history_after: Untracked<Option<Index>>,
    pub(crate) commit: Index,
    /// The applied index of the state machine at the start. These entries are committed, even if a
    /// damaged log no longer has them.
    restored: Index,
    /// The last index for which [`Effect::Apply`] was returned.
    pub(crate) applying: Index,
    /// The last index that the state machine has applied.
    pub(crate) applied: Index,
    /// The apply lag of the state machine.
    pub(crate) backlog: Untracked<Backlog>,
    /// The last entry of the newest durable snapshot.
    pub(crate) snapshot: LogPosition,
    /// Set if the log is damaged, until it is repaired; see [`RepairTarget`].
    pub(crate) repair_target: Option<RepairTarget>,
    /// Facts that the log does not show. `repair_target` and `report_collector` override their
    /// copies in it.
    pub(crate) knowledge: Box<Knowledge>,
    /// True if the knowledge has changed since it was last written.
    pub(crate) is_knowledge_new: bool,
    /// Set while this restored node waits for the reports of the other voters.
    pub(crate) report_collector: Option<Box<ReportCollector>>,
    pub(crate) proposals: Proposals,
    pub(crate) forwarded: Forwarded,
    /// A transfer of leadership from this node to another, whose outcome is not known yet.
    pub(crate) open_transfer: Option<OpenTransfer>,
    /// The disks that peers have identified.
    pub(crate) identified: BTreeMap<NodeId, Incarnation>,
    /// True if a disk counts only after it is recorded; see `disks.rs`.
    pub(crate) needs_records: bool,
    /// The voters that have not granted this founder's pre-vote, since a round ended without them.
    pub(crate) awaited_founders: Untracked<Vec<NodeId>>,
    /// True if the messages of other groups may be queued before those of this node.
    pub(crate) shares_links: bool,
    pub(crate) lease_promises: Untracked<LeasePromises>,
    /// True if storage has failed, or the node stops. No vote or acknowledgement is sent afterwards.
    pub(crate) failed: bool,
    pub(crate) pending_stop: Option<Box<PendingStop>>,
    /// A random number, drawn at each start, that tells this process from the node's earlier ones.
    pub(crate) session: Untracked<u64>,
    /// The number of the last read request to a leader.
    pub(crate) last_read_request: Untracked<u64>,
    /// The last leader and its term, from its loss until this node has a leader again.
    pub(crate) lost_leader: Untracked<Option<(NodeId, Term)>>,
    pub(crate) started_at: Untracked<Instant>,
    pub(crate) now: Untracked<Instant>,
    /// The hard state in storage, including the write in progress.
    written_state: HardState,
    /// The change of the log by the current event.
    change: Option<LogChange>,
    /// The snapshot to be recorded by the current event.
    mark: Option<Box<SnapshotMark>>,
    /// The write that must be durable before the state machine advances: the mark of a received snapshot,
    /// or the current term. Applied entries count as committed after a restart, so the node must not
    /// return to a term whose leader may lack them (Raft, figure 8).
    apply_ticket: Ticket,
    newest_ticket: Ticket,
    durable_ticket: Ticket,
    /// The write of a term that this node started itself. Until it is durable, or the term has a
    /// leader, no message of the term is sent. A node whose disk hangs therefore deposes no leader.
    term_ticket: Ticket,
    /// The messages that wait for a write to become durable, each with that write.
    outbox: VecDeque<Deferred>,
    /// The number of promises at the end of `outbox` that the current event added. Their write is
    /// known only at the end of the event.
    deferred_in_event: usize,
    pub(crate) effects: Vec<Effect>,
}

/// A transfer of leadership from this node, whose outcome is not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OpenTransfer {
    pub(crate) caller: Caller,
    pub(crate) to: NodeId,
    pub(crate) until: Untracked<Instant>,
}

impl Node {
    pub(crate) fn restore(
        config: Config,
        saved: Saved,
        configurations: Configurations,
        seed: u64,
        now: Instant,
    ) -> Self {
        let HardState { term, vote, commit } = saved.hard_state;
        let log = Log::restore(saved.log);
        let membership = Arc::clone(configurations.newest().1);
        let base = log.base();
        let retention = Retention::restored(base.index, log.last_index(), now);
        let mut rng = Pcg32::seed_from_u64(seed);
        let lease_promises = LeasePromises::new(now, &config, saved.knowledge.lease_promise_ms);
        Self {
            incarnation: saved.incarnation,
            configurations,
            membership,
            is_commit_reported: false,
            term,
            vote,
            // Applied entries and those in a snapshot are committed.
            commit: commit.max(saved.applied).max(saved.snapshot.index).min(log.last_index()),
            restored: saved.applied,
            applying: saved.applied,
            applied: saved.applied,
            backlog: Untracked::default(),
            log,
            pace: Untracked::default(),
            commit_pace: Untracked::default(),
            retention: Untracked(retention),
            released: Untracked(Index::ZERO),
            history_after: Untracked(None),
            withheld: Untracked(Index::ZERO),
            snapshot: saved.snapshot.max(base),
            repair_target: saved.repair_target,
            knowledge: Box::new(saved.knowledge),
            is_knowledge_new: false,
            report_collector: None,
            proposals: Proposals::default(),
            forwarded: Forwarded::default(),
            open_transfer: None,
            identified: BTreeMap::new(),
            needs_records: true,
            awaited_founders: Untracked::default(),
            shares_links: false,
            lease_promises: Untracked(lease_promises),
            failed: false,
            pending_stop: None,
            session: Untracked(rng.next_u64()),
            last_read_request: Untracked(rng.next_u64() >> 1),
            election_timer: Untracked(ElectionTimer::new(&config, rng)),
            lost_leader: Untracked(None),
            started_at: Untracked(now),
            now: Untracked(now),
            written_state: saved.hard_state,
            change: None,
            mark: None,
            apply_ticket: Ticket::ZERO,
            newest_ticket: Ticket::ZERO,
            durable_ticket: Ticket::ZERO,
            term_ticket: Ticket::ZERO,
            outbox: VecDeque::new(),
            deferred_in_event: 0,
            effects: Vec::new(),
            config,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.id
    }

    /// Returns the other voters, in a joint phase those of both configurations.
    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        let others = self.membership.members().iter().map(|member| member.id);
        others.filter(|&id| id != self.id() && self.membership.is_voter(id)).collect()
    }

    /// Returns whether this node may start an election. It must be a voter with a complete log and
    /// a working disk.
    ///
    /// A voter that its newest configuration removes may still campaign until that configuration is
    /// committed: if no other node has the entry, no other node can win. It does not count its own
    /// vote (thesis §4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        let (index, membership) = self.configurations.newest();
        let was_voter = self.configurations.previous().is_some_and(|old| old.is_voter(self.id()));
        let is_entitled = membership.is_voter(self.id()) || (was_voter && index > self.commit);
        is_entitled && !self.lacks_entries() && !self.is_stalled()
    }

    /// Returns whether a write has been in progress for longer than the stall timeout.
    pub(crate) fn is_stalled(&self) -> bool {
        self.writing_for() >= self.config.disk_stall_timeout
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.writing_for() >= self.config.disk_stuck_timeout()
    }

    /// Returns the age of the oldest write in progress, or zero.
    pub(crate) fn writing_for(&self) -> Duration {
        self.log.writing_since().map_or(Duration::ZERO, |since| self.now.since(since))
    }

    /// Returns the timeout of a step that needs disks as fast as this node's. It is at least an
    /// election timeout.
    pub(crate) fn step_timeout(&self) -> Duration {
        pace::step_timeout(self.pace.usual(&self.config), &self.config)
    }

    /// Returns whether committed entries wait long for the state machine.
    pub(crate) fn is_behind(&self) -> bool {
        self.backlog.is_behind(self.now.0, &self.config)
    }

    /// Handles a message from the leader of the current term.
    pub(crate) fn on_leader_heard(&mut self) {
        // A majority has voted in this term, so this node may send messages of it.
        self.term_ticket = Ticket::ZERO;
        self.lease_promises.renew(self.now.0, &self.config);
    }

    /// Returns whether every write is durable, every committed entry applied, and every request
    /// ended.
    pub(crate) fn is_settled(&self) -> bool {
        self.durable_ticket == self.newest_ticket
            && self.applied >= self.commit
            && self.proposals.is_empty()
            && self.open_transfer.is_none()
    }

    pub(crate) fn free_memory(&mut self) {
        self.log.free_memory();
        self.outbox.shrink_to_fit();
        if self.proposals.is_empty() {
            self.proposals = Proposals::default();
        }
    }

    /// Passes an input to the election timer.
    #[inline(always)]
    pub(crate) fn tell_timer(&mut self, input: Input) {
        let context = TimerContext {
            now: self.now.0,
            config: &self.config,
            backlog: &self.backlog,
            promised_until: self.lease_promises.until(),
        };
        self.election_timer.handle(input, context);
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.election_timer.deadline() <= self.now.0
    }

    /// Votes for a candidate, in the write at the end of this event.
    pub(crate) fn cast_vote(&mut self, candidate: NodeId) {
        if self.vote.replace(candidate) != Some(candidate) {
            self.tell_timer(Input::VoteCast(self.newest_ticket.next()));
        }
    }

    /// Returns the deadline of a pending request whose leader is lost now. Its outcome is then
    /// reported as unknown.
    pub(crate) fn unknown_at(&self) -> Instant {
        self.now.0 + self.config.election_timeout
    }

    /// Returns the offset between the callers' request ids and those in forwarded requests. Request
    /// ids start again after a restart. The offset keeps replies to requests from before the
    /// restart from matching new ones.
    pub(crate) fn forwarded_id_offset(&self) -> u64 {
        self.session.0 >> 1
    }

    /// Forwards a proposal to the leader.
    pub(crate) fn forward(&mut self, leader: NodeId, requests: Requests, entries: Entries) {
        // One election timeout for the reply, and another one to notice that the leader has failed.
        // Large entries get their time on a slow link too, because a retry would send them again.
        let on_the_wire = pace::on_slow_link(entries.size_bytes());
        let unknown_at = self.unknown_at() + self.config.election_timeout + on_the_wire;
        self.proposals.on_forwarded(requests, unknown_at);
        let (session, requests) = (self.session.0, requests.shifted(self.forwarded_id_offset()));
        self.send(leader, Message::Propose { session, requests, entries });
    }

    /// Handles the reply of the leader of `term` to a forwarded proposal. If `term` has ended,
    /// entries that this leader accepted may or may not be committed.
    pub(crate) fn on_propose_reply(
        &mut self,
        requests: Requests,
        outcome: Result<Index, Refusal>,
        term: Term,
        leader: Option<NodeId>,
    ) {
        let requests = requests.shifted(self.forwarded_id_offset().wrapping_neg());
        self.proposals.on_reply(requests, outcome, term, &mut self.effects);
        // If the reply is late, the entries may be committed already, or the leader may be lost.
        self.proposals.on_commit(self.applying, &self.log, &mut self.effects);
        if leader.is_none() {
            self.proposals.on_leader_lost(self.unknown_at());
        }
    }

    /// Adopts a newer term (Raft §5.1). This clears the vote, and drops unsent messages of the old
    /// term.
    pub(crate) fn advance_term(&mut self, term: Term) {
        assert!(term > self.term, "terms only increase");
        (self.term, self.vote) = (term, None);
        self.apply_ticket = self.newest_ticket.next(); // The write at the end of this event.
        self.commit_pace.on_lost();
        self.term_ticket = Ticket::ZERO;
        self.outbox.clear();
        self.deferred_in_event = 0;
        self.proposals.on_leader_lost(self.unknown_at());
    }

    /// Starts a new term, in which this candidate votes for itself (Raft §5.2).
    pub(crate) fn begin_term(&mut self) {
        self.advance_term(self.term.next());
        self.cast_vote(self.id());
        self.term_ticket = self.newest_ticket.next(); // The write at the end of this event.
    }

    /// Appends entries as the leader.
    pub(crate) fn append(&mut self, entries: Entries) {
        self.log.append(entries.clone());
        self.change(LogChange { truncate: None, entries });
    }

    /// Returns whether an entry exceeds the maximum size.
    pub(crate) fn is_too_large(&self, entries: &Entries) -> bool {
        entries.iter().any(|entry| entry.payload.len() > self.config.entry_bytes_max)
    }

    /// Advances the commit index. Older values have no effect.
    pub(crate) fn commit_up_to(&mut self, commit: Index) {
        assert!(commit <= self.log.last_index(), "only entries in the log can be committed");
        self.commit = self.commit.max(commit);
        self.commit_pace.on_accept(self.commit, self.now.0);
    }

    pub(crate) fn refuse(&mut self, requests: Requests, reason: Refusal) {
        self.effects.push(Effect::Refuse { requests, reason });
    }

    /// Handles the completion of `ticket` and of all earlier writes. Returns whether this
    /// candidate's vote for itself became durable.
    pub(crate) fn on_persisted(&mut self, ticket: Ticket) -> bool {
        assert!(ticket <= self.newest_ticket, "only requested writes can complete");
        if let Some(since) = self.log.writing_since().filter(|_| ticket > self.durable_ticket) {
            self.pace.on_durable(since, self.now.0);
        }
        self.durable_ticket = self.durable_ticket.max(ticket);
        self.tell_timer(Input::Persisted(self.durable_ticket, self.pace.usual(&self.config)));
        self.log.on_persisted(ticket);
        self.log.evict(self.config.recent_bytes_max);
        // The log is repaired once it reaches its former end again, or has entries of a later term:
        // then the missing entries were not committed.
        let log = &self.log;
        self.repair_target.take_if(|target| log.position_at(log.durable()) >= Some(target.last));
        self.send_deferred()
    }

    /// Reports the outcome of a transfer from this node if `is_over` returns true. `leader` is the
    /// new leader, if there is one.
    pub(crate) fn resolve_transfer(
        &mut self,
        is_over: impl FnOnce(&OpenTransfer) -> bool,
        leader: Option<NodeId>,
    ) {
        let Some(transfer) = self.open_transfer.take_if(|transfer| is_over(transfer)) else {
            return;
        };
        let OpenTransfer { caller, to, .. } = transfer;
        match leader {
            Some(leader) if leader == to => {
                self.end_admin(caller, AdminOutcome::Transferred(leader));
            }
            Some(_) | None => {
                self.refuse_admin(caller, Refusal::Transfer(TransferError::Failed(to)));
            }
        }
    }

    /// Drops all unsent messages permanently, because the content of the disk is unknown.
    pub(crate) fn on_storage_failed(&mut self) {
        self.failed = true;
        self.outbox.clear();
        self.deferred_in_event = 0;
        self.proposals.on_leader_lost(self.now.0);
        self.resolve_transfer(|_| true, None);
    }

    /// Ends an event: writes its changes, sends the messages that need no write, and returns the
    /// entries that can be applied. Entries are applied only once they are durable on this node.
    pub(crate) fn end_event(&mut self) {
        if self.failed {
            (self.change, self.mark) = (None, None);
            self.outbox.clear();
            self.deferred_in_event = 0;
            self.proposals.on_timer(Instant(u64::MAX), &mut self.effects);
            return;
        }
        let state = self.hard_state();
        // A new commit index alone needs no write, because the node learns it again after a restart.
        let has_new_term_or_vote =
            (self.written_state.term, self.written_state.vote) != (state.term, state.vote);
        if has_new_term_or_vote || self.change.is_some() || self.mark.is_some() {
            self.write();
        } else if self.is_knowledge_new {
            self.write_new_knowledge();
        }
        if self.deferred_in_event > 0 {
            self.assign_write();
        }
        if !self.is_commit_reported {
            self.report_committed_membership();
        }
        if self.apply_ticket > self.durable_ticket {
            return;
        }
        if self.applying < self.log.base().index {
            // The log no longer has the next entries for the state machine, so restore a snapshot.
            self.effects.push(Effect::Install { last: self.snapshot });
            self.applying = self.snapshot.index;
            self.backlog.on_requested(self.applying, self.now.0);
        }
        let target = self.log.durable().min(self.commit);
        if target > self.applying {
            self.apply_up_to(target);
        }
    }

    fn apply_up_to(&mut self, last: Index) {
        self.proposals.on_commit(last, &self.log, &mut self.effects);
        emit(&mut self.effects, Effect::Apply { first: self.applying.next(), last });
        self.applying = last;
        self.backlog.on_requested(last, self.now.0);
    }

    fn hard_state(&self) -> HardState {
        HardState { term: self.term, vote: self.vote, commit: self.commit }
    }

    pub(crate) fn written_commit(&self) -> Index {
        self.written_state.commit
    }

    pub(crate) fn write_commit(&mut self) {
        if !self.failed && self.written_state.commit < self.commit {
            self.write();
        }
    }

    /// Writes the changes of this event.
    fn write(&mut self) {
        let LogChange { truncate, entries } = self.change.take().unwrap_or_default();
        if let Some(last) = truncate {
            self.retention.truncate(last);
        }
        if let Some(last) = entries.last() {
            self.retention.add(last.index, entries.size_bytes(), self.now.0, &self.config);
            if last.index > self.commit {
                self.commit_pace.on_sent(last.index, self.now.0);
            }
        }
        let state = self.hard_state();
        let is_empty = entries.is_empty() && truncate.is_none() && self.mark.is_none();
        let hard_state = (self.written_state != state || is_empty).then_some(state);
        self.written_state = state;
        self.newest_ticket = self.newest_ticket.next();
        let snapshot = self.mark.take();
        self.log.on_write(self.newest_ticket, self.now.0);
        let ticket = self.newest_ticket;
        let knowledge = self.take_new_knowledge(ticket);
        emit(
            &mut self.effects,
            Effect::Persist(Write { ticket, truncate, entries, hard_state, snapshot, knowledge }),
        );
    }

    /// Returns whether entries can be applied that no event has returned yet, as after a restart.
    pub(crate) fn has_unapplied(&self) -> bool {
        let waits = self.apply_ticket > self.durable_ticket;
        !self.failed && !waits && self.commit.min(self.log.durable()) > self.applying
    }

    pub(crate) fn on_applied(&mut self, index: Index, now: Instant) {
        assert!(index <= self.applying, "only requested entries can be applied");
        self.applied = self.applied.max(index);
        self.backlog.on_applied(self.applied, self.applying, now.max(self.now.0), &self.config);
    }

    /// Checks the invariants.
    pub(crate) fn check(&self) {
        assert!(self.applied <= self.applying, "entries are applied in order");
        let committed = self.commit.max(self.restored);
        assert!(self.applying <= committed, "only committed entries are applied");
        assert!(self.failed || self.commit <= self.log.last_index(), "committed entries exist");
        let durable = self.log.durable().max(self.restored);
        assert!(self.applying <= durable, "only durable entries are applied");
        assert!(self.written_state.term <= self.term, "storage has no later term");
        assert!(self.durable_ticket <= self.newest_ticket, "only requested writes complete");
        assert!(self.deferred_in_event == 0 && self.change.is_none(), "the event has ended");
        assert!(self.mark.is_none(), "the event has ended");
        assert!(self.log.base().index <= self.snapshot.index, "a snapshot covers removed entries");
        assert!(
            Arc::ptr_eq(&self.membership, self.configurations.newest().1),
            "the newest is used"
        );
        let waits = |deferred: &Deferred| deferred.needs > self.durable_ticket;
        assert!(self.outbox.iter().all(waits), "durable messages were sent");
        self.log.check();
        self.proposals.check();
    }
}
