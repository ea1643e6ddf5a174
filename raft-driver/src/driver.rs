//! The sans-I/O event loop of one replica. The driver connects the Raft core with its callers, and
//! turns its effects into work for the engine. The tokio engine and the simulator run the same
//! code.
//!
//! ```text
//!   proposals ─┐                    ┌─▶ writes     (storage thread)
//!   reads ─────┤                    ├─▶ sends      (transport)
//!   admin ─────┤                    ├─▶ tasks      (apply thread)
//!   envelopes ─┼─▶ Driver ─▶ Raft ──┼─▶ loads      (reader)
//!   done ──────┤                    ├─▶ snapshots  (files, transport)
//!   timer ─────┘                    └─▶ results    (callers)
//! ```
//!
//! Each caller is answered exactly once: a proposal after its entry is applied, and a read after
//! its index is. A request waits for the next leader only if it was certainly not executed. An
//! unknown outcome is reported, and never retried here. Admission control bounds the number of
//! pending requests, and the apply thread gets at most two batches at a time.

mod observer;
mod pending;
mod reads;
mod replay;
mod reports;
mod retry;
mod sleep;
mod snapshot_calls;
mod snapshots;
mod stamping;
mod streams;
mod work;

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{
    AdminRequest, Effect, Entries, Event, Index, Instant, LogPosition, Outcome, Raft, Refusal,
    Requests, RoleKind, Snapshot, Term,
};

use crate::clock::ReplicatedClock;
use crate::outcome::{NoSnapshot, RequestResult};
use crate::threshold::Threshold;
use crate::waiters::Waiters;
use observer::Observed;
pub use observer::Observer;
pub use pending::ReadKind;
use pending::{AllowedLeader, Commands, PendingRequest, PendingRequests, Request};
use reads::Confirmed;
use replay::ReplayPace;
use reports::Exchanges;
pub use reports::Questions;
use snapshot_calls::SnapshotCalls;
pub use snapshots::{DurableState, SnapshotPolicy};
use snapshots::{SnapshotRequest, Snapshots};
use stamping::ClockWait;
pub use work::{
    Batch, BuildFailed, Input, Load, MembershipUpdate, Progress, Regression, SnapshotJob, Task,
    Work,
};

/// The maximum number of batches in the queue of the apply thread: one in progress, and the next
/// one.
const APPLY_BATCHES_MAX: usize = 2;
/// The maximum size of a batch to apply. A larger entry is applied alone.
const APPLY_BYTES_MAX: Threshold = Threshold { usual: 1 << 20, shrunk: 8 << 10 };
/// The maximum number of pending requests. Admission control refuses further ones.
const CALLS_MAX: Threshold = Threshold { usual: 1 << 17, shrunk: 800 };

/// Runs the core, and answers the callers that wait for it.
///
/// `W` identifies a waiting caller. Each is answered exactly once. Requests that were not executed
/// because the leader changed are sent to the next leader, until the time that
/// [`with_retry_timeout`](Self::with_retry_timeout) sets has passed.
#[derive(Debug)]
#[doc(alias("RawNode", "event loop"))]
pub struct Driver<W> {
    raft: Raft,
    effects: Vec<Effect>,
    waiters: Waiters<Call<W>>,
    /// The callers of committed entries that were not passed to the apply thread yet.
    committed: VecDeque<(Index, W)>,
    /// Confirmed reads whose index is not applied yet, in ascending order.
    confirmed: VecDeque<Confirmed<W>>,
    /// The last index that was passed to the apply thread.
    applying: Index,
    /// The last index that may be passed to the apply thread.
    applicable: Index,
    /// True while no entries are passed to the apply thread.
    holds_entries: bool,
    batches: usize,
    replay: ReplayPace,
    installs: usize,
    /// The snapshot with which the state machine starts, until it is restored.
    first_install: Option<LogPosition>,
    pending: PendingRequests<W>,
    commands: Commands,
    /// The time during which a request may wait for a leader or be retried.
    retry_timeout: Duration,
    /// True if the transport can reach the leader.
    is_leader_reachable: bool,
    snapshots: Snapshots,
    snapshot_calls: SnapshotCalls<W>,
    /// `None` unless the engine sends and receives peer reports.
    exchanges: Option<Exchanges>,
    observed: Observed,
    clock: Option<ReplicatedClock>,
    clock_wait: Option<Box<ClockWait>>,
    /// The time by which the timers of the core are late on a busy host.
    pub(crate) timer_slack: Duration,
}

/// A request that the core has not ended yet.
#[derive(Debug)]
struct Call<W> {
    kind: Kind,
    /// The deadline of its retries.
    until: Instant,
    waiter: W,
}

#[derive(Debug)]
enum Kind {
    Proposal,
    Read(ReadKind),
    Admin(Box<AdminRequest>, AllowedLeader),
}

/// The settings of a driver.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The election timeout of the core.
    pub election_timeout: Duration,
    /// When to take snapshots.
    pub policy: SnapshotPolicy,
    /// The durable state at the start.
    pub durable_state: DurableState,
}

impl<W> Driver<W> {
    /// Creates a driver for a restored core.
    pub fn new(raft: Raft, settings: Settings) -> Self {
        let applied = raft.applied_index();
        let Settings { election_timeout, policy, durable_state } = settings;
        Self {
            snapshots: Snapshots::new(policy, durable_state, raft.snapshot().index),
            first_install: durable_state.first_install(&raft),
            raft,
            effects: Vec::new(),
            waiters: Waiters::new(),
            committed: VecDeque::new(),
            confirmed: VecDeque::new(),
            applying: applied,
            applicable: applied,
            holds_entries: false,
            batches: 0,
            replay: ReplayPace::new(),
            installs: 0,
            pending: PendingRequests::new(),
            commands: Commands::default(),
            retry_timeout: election_timeout * 2,
            is_leader_reachable: true,
            snapshot_calls: SnapshotCalls::new(),
            exchanges: None,
            timer_slack: Duration::ZERO,
            observed: Observed::default(),
            clock: None,
            clock_wait: None,
        }
    }

    /// Sets the time during which a request may wait for a leader. Two election timeouts by
    /// default.
    #[must_use]
    pub fn with_retry_timeout(mut self, retry_timeout: Duration) -> Self {
        self.retry_timeout = retry_timeout;
        self
    }

    /// Sets whether the transport can reach the leader. While it cannot, requests wait here: if
    /// they were sent and lost, their outcome would be unknown.
    pub fn set_leader_reachable(&mut self, is_reachable: bool) {
        self.is_leader_reachable = is_reachable;
    }

    /// Returns whether requests wait for a leader.
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Reports every step of the core to `observer` from now on.
    pub fn observe(&mut self, observer: Box<dyn Observer>) {
        self.observed = Observed(Some(observer));
    }

    /// Returns the core.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Proposes a batch of commands. Leaves `proposals` empty.
    #[doc(alias("client_write", "submit"))]
    pub fn propose(&mut self, now: Instant, proposals: &mut Vec<(Bytes, W)>, work: &mut Work<W>) {
        if proposals.is_empty() {
            return;
        }
        let until = now + self.retry_timeout;
        if self.is_full() {
            let waiters = proposals.drain(..).map(|(_, waiter)| waiter);
            return refuse_all(waiters, Refusal::Overloaded, work);
        }
        self.begin_clock_wait(now);
        if self.clock_wait.is_some() {
            self.follow_up(now, work); // The wait may have ended since the last input.
        }
        if let Some(reason) = self.proposal_refusal() {
            for (command, waiter) in proposals.drain(..) {
                let request = Request::Propose(command);
                self.pending.add(PendingRequest { request, reason, until, waiter });
            }
            return;
        }
        let entries = Entries::proposal(proposals.iter_mut().map(|(b, _)| mem::take(b)));
        let call = |(_, waiter)| Call { kind: Kind::Proposal, until, waiter };
        self.submit(now, entries, proposals.drain(..).map(call), work);
    }

    fn submit(
        &mut self,
        now: Instant,
        mut entries: Entries,
        calls: impl IntoIterator<Item = Call<W>>,
        work: &mut Work<W>,
    ) {
        if entries.is_empty() {
            return;
        }
        self.correct_time_of_day(now, work);
        let requests = self.waiters.add(calls);
        // A leader sets the indexes of the entries in place, so share them only afterwards.
        let in_place = self.raft.role() == RoleKind::Leader && !self.retries_unstamped(&entries);
        let first = self.raft.last().index.next();
        self.commands.add(requests, if in_place { Entries::EMPTY } else { entries.clone() });
        self.stamp(now, &mut entries);
        self.handle_event(now, Event::Propose { requests, entries }, work);
        let last = Index(first.0 + requests.count - 1);
        if in_place && let Some(appended) = self.raft.recent_entries(first, last, usize::MAX) {
            self.commands.fill(requests, appended);
        }
        self.follow_up(now, work);
    }

    /// Changes the members or transfers leadership. Any node accepts the request.
    #[doc(alias("ConfChange", "membership change", "leadership transfer"))]
    pub fn admin(&mut self, now: Instant, operation: AdminRequest, waiter: W, work: &mut Work<W>) {
        if self.is_full() {
            return refuse_all([waiter], Refusal::Overloaded, work);
        }
        let until = now + self.retry_timeout;
        self.submit_admin(now, (Box::new(operation), AllowedLeader::Any), (until, waiter), work);
    }

    /// Transfers leadership to the most suitable voter if this node is the leader.
    #[doc(alias("step down", "TimeoutNow"))]
    pub fn resign(&mut self, now: Instant, waiter: W, work: &mut Work<W>) {
        let (operation, until) = (Box::new(AdminRequest::Transfer(None)), now + self.retry_timeout);
        self.submit_admin(now, (operation, AllowedLeader::ThisNode), (until, waiter), work);
    }

    fn submit_admin(
        &mut self,
        now: Instant,
        (operation, allowed): (Box<AdminRequest>, AllowedLeader),
        (until, waiter): (Instant, W),
        work: &mut Work<W>,
    ) {
        if allowed == AllowedLeader::ThisNode && self.raft.role() != RoleKind::Leader {
            let leader = self.raft.leader();
            return refuse_all([waiter], Refusal::NotLeader { leader }, work);
        }
        if let Some(reason) = self.read_refusal() {
            let request = Request::Admin(operation, allowed);
            return self.pending.add(PendingRequest { request, reason, until, waiter });
        }
        let copy = AdminRequest::clone(&operation);
        let request =
            self.waiters.add([Call { kind: Kind::Admin(operation, allowed), until, waiter }]);
        self.step(now, Event::Admin { request: request.first, operation: copy }, work);
    }

    /// Lets the next snapshot remove the entries up to `index`; see [`Raft::release_log`].
    #[doc(alias = "compaction")]
    pub fn release_log(&mut self, index: Index) {
        self.raft.release_log(index);
    }

    fn is_full(&self) -> bool {
        let waiting = self.waiters.open() + self.pending.len() + self.snapshot_calls.len();
        waiting + self.committed.len() + self.confirmed.len() >= CALLS_MAX.get()
    }

    /// Handles an input, and adds the resulting work to `work`.
    pub fn handle(&mut self, now: Instant, input: Input, work: &mut Work<W>) {
        let event = match input {
            Input::Timer => {
                self.snapshots.on_timer(now, &mut work.snapshots);
                Event::Timer
            }
            Input::Receive(envelope) => {
                self.note_sender(envelope.from);
                self.receive(now, envelope, work);
                return self.follow_up(now, work);
            }
            Input::Persisted(ticket) => {
                self.snapshots.on_persisted(ticket, &mut work.snapshots);
                self.snapshot_calls.on_persisted(ticket, work);
                Event::Persisted(ticket)
            }
            Input::StorageFailed => Event::StorageFailed,
            Input::Loaded { peer, entries } => Event::Loaded { peer, entries },
            Input::Applied(progress) => {
                self.batches -= 1;
                self.replay.on_applied(now);
                if let Some(clock) = &self.clock {
                    clock.on_applied(now);
                }
                self.snapshots.on_applied(progress);
                self.on_applied(progress.applied, work)
            }
            Input::Installed(index) => {
                self.installs -= 1;
                self.on_applied(index, work)
            }
            Input::Built(Ok(snapshot)) => return self.on_built(now, snapshot, work),
            Input::Built(Err(BuildFailed)) => {
                self.snapshots.on_build_failed(now);
                Event::Timer // The core is not concerned.
            }
            Input::SnapshotReceived { from, term, snapshot } => {
                self.snapshots.on_received(now, snapshot.last);
                Event::SnapshotReceived { from, term, snapshot }
            }
            Input::SnapshotDamaged => {
                self.snapshots.on_damaged(&mut work.snapshots);
                Event::Timer // The core is not concerned.
            }
            Input::SnapshotSent { peer, last } => {
                self.snapshots.on_sent(now, peer);
                Event::SnapshotSent { peer, last }
            }
            Input::Identified { peer, incarnation } => Event::Identified { peer, incarnation },
            Input::PeerGone(peer) => Event::PeerGone(peer),
            Input::Stop(reason) => Event::Stop(reason),
        };
        self.step(now, event, work);
    }

    /// Handles a captured state that has applied everything up to `index`, or `None` if capturing
    /// has failed. Returns the description of the snapshot to build. Report the result as
    /// [`Input::Built`].
    pub fn captured(&mut self, now: Instant, index: Option<Index>) -> Option<Snapshot> {
        let snapshot = index.and_then(|index| self.raft.snapshot_at(index));
        match snapshot {
            Some(_) => self.snapshots.on_captured(),
            // Capturing has failed, or a snapshot has replaced the log in the meantime.
            None => self.snapshots.on_build_failed(now),
        }
        snapshot
    }

    /// Returns the last entry of the snapshot file that peers get, if there is one.
    pub fn snapshot_file(&self) -> Option<LogPosition> {
        self.snapshots.file()
    }

    /// Returns whether the log or a peer waits for a snapshot, or an attempt at one has just failed.
    pub fn needs_snapshot(&self, now: Instant) -> bool {
        let base = self.raft.base().index;
        let peer_waits = self.raft.peers().any(|peer| peer.is_live && peer.matched < base);
        peer_waits || self.snapshots.is_file_needed(now)
    }

    /// Returns the next entry for the state machine if the log no longer has it, and no snapshot is
    /// about to be installed. The node cannot continue then.
    pub fn missing_entry(&self, progress: Progress) -> Option<Index> {
        let is_short = progress.applied < progress.last && self.installs == 0;
        is_short.then(|| progress.applied.next())
    }

    /// Returns whether the log still has the entries of a load that has begun in `term`.
    ///
    /// A read runs beside the writes, which may truncate or compact its entries. So a failed read is a
    /// [failure of the storage](Input::StorageFailed) only if this returns true. Otherwise, report it as
    /// [`Input::Loaded`] without entries.
    pub fn has_entries_of(&self, load: &Load, term: Term) -> bool {
        // Raft §5.3: a leader never truncates its log.
        let still_leads = self.raft.role() == RoleKind::Leader && self.raft.term() == term;
        still_leads && load.first > self.raft.base().index
    }

    /// Returns whether no caller is waiting for a response.
    pub fn is_idle(&self) -> bool {
        let is_applied = self.committed.is_empty() && self.batches == 0;
        self.waiters.is_empty() && self.pending.is_empty() && is_applied && !self.holds_requests()
    }

    /// Ends all open requests, because the node stops.
    pub fn stop(&mut self, work: &mut Work<W>) {
        self.snapshot_calls.stop(work);
        let ended = &mut work.ended;
        ended.extend(self.committed.drain(..).map(|(_, waiter)| (waiter, RequestResult::Unknown)));
        ended.extend(self.confirmed.drain(..).map(|it| (it.reader, RequestResult::Stopped)));
        // These requests were not sent, or were refused, so they were not executed.
        ended.extend(self.pending.take().into_iter().map(|it| (it.waiter, RequestResult::Stopped)));
        ended.extend(self.waiters.drain().map(|call| match call.kind {
            Kind::Proposal | Kind::Admin(..) => (call.waiter, RequestResult::Unknown),
            Kind::Read(_) => (call.waiter, RequestResult::Stopped),
        }));
    }

    /// Returns when [`Input::Timer`] is due.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let (pending, snapshots) = (self.pending.deadline(now), self.snapshot_deadline(now));
        let exchanges = self.exchanges.as_ref().and_then(Exchanges::deadline);
        let raft = self.raft.deadline().map(|due| due + self.timer_slack);
        [raft, pending, snapshots, exchanges, self.clock_deadline()].into_iter().flatten().min()
    }

    fn step(&mut self, now: Instant, event: Event, work: &mut Work<W>) {
        self.handle_event(now, event, work);
        self.follow_up(now, work);
    }

    /// Handles everything that may be due after an event: snapshots, retries and reports.
    fn follow_up(&mut self, now: Instant, work: &mut Work<W>) {
        self.follow_up_clock(now, work);
        self.follow_up_snapshots(now, work);
        if !self.pending.is_empty() {
            self.retry(now, work);
        }
        self.exchange(now, work);
    }

    fn handle_event(&mut self, now: Instant, event: Event, work: &mut Work<W>) {
        self.observed.on_event(now, &self.raft, &event);
        self.run_core(now, work, |raft, effects| raft.handle(now, event, effects));
    }

    /// Calls the core, and performs its effects.
    #[inline(always)]
    fn run_core<T>(
        &mut self,
        now: Instant,
        work: &mut Work<W>,
        call: impl FnOnce(&mut Raft, &mut Vec<Effect>) -> T,
    ) -> T {
        let mut effects = mem::take(&mut self.effects);
        let last_term = self.raft.last().term;
        let result = call(&mut self.raft, &mut effects);
        if let Some(observer) = &mut self.observed.0 {
            observer.on_effects(now, &self.raft, &effects);
        }
        for effect in effects.drain(..) {
            if let Effect::RoleChanged(_) = effect {
                self.tell_clock_of_role(now, last_term);
            }
            self.perform(now, effect, work);
        }
        self.effects = effects;
        if self.batches == 0 {
            self.replay.on_begun(now);
        }
        self.dispatch(work);
        result
    }

    fn perform(&mut self, now: Instant, effect: Effect, work: &mut Work<W>) {
        match effect {
            Effect::Persist(write) => {
                self.snapshots.on_write(&write);
                work.writes.push(write);
            }
            Effect::Send(envelope) => work.sends.push(envelope),
            Effect::Apply { last, .. } => self.applicable = last,
            Effect::Install { last } => self.install(last, work),
            Effect::SendSnapshot { peer, term, at_least } => {
                let wanted = SnapshotRequest { peer, term, at_least };
                self.snapshots.on_wanted(now, wanted, self.raft.base(), &mut work.snapshots);
            }
            Effect::CancelSnapshots => self.snapshots.on_cancelled(&mut work.snapshots),
            Effect::Load { peer, first, last, bytes_max } => {
                work.loads.push(Load { peer, first, last, bytes_max });
            }
            Effect::ReadReady { requests, index, until } => {
                self.on_ready(requests, index, until, work);
            }
            Effect::Transferred { request, leader } => {
                self.waiters.take(Requests::one(request), |_, call| {
                    work.ended.push((call.waiter, RequestResult::Transferred(leader)));
                });
            }
            Effect::MembershipChanged { index, membership } => {
                self.begin_exchanges(now);
                work.members.push(MembershipUpdate::InForce(index, membership));
            }
            Effect::MembershipCommitted { index, membership } => {
                work.members.push(MembershipUpdate::Committed(index, membership));
            }
            Effect::Stop(reason) => work.stop = Some(reason),
            Effect::Resolve { requests, outcome } => self.resolve(now, requests, outcome, work),
            Effect::Refuse { requests, reason } => self.refuse(now, requests, reason, work),
            Effect::PeerRegressed { peer, acknowledged, holds } => {
                work.regressions.push(Regression { peer, acknowledged, holds });
            }
            Effect::RoleChanged(change) => {
                match change.leader {
                    Some(_) => self.pending.resume(),
                    None => self.keep_unreached_reads(),
                }
                self.exchange_after(now, &change);
                work.role_changes.push(change);
            }
        }
    }

    /// Replaces the state by a snapshot, after the batches in the queue of the apply thread.
    /// Entries that were not passed to it yet are covered by the snapshot.
    fn install(&mut self, last: LogPosition, work: &mut Work<W>) {
        let covered = self.committed.partition_point(|(index, _)| *index <= last.index);
        let unknown = |(_, waiter)| (waiter, RequestResult::Unknown);
        work.ended.extend(self.committed.drain(..covered).map(unknown));
        self.applying = self.applying.max(last.index);
        self.applicable = self.applicable.max(last.index);
        self.installs += 1;
        self.first_install = None;
        work.tasks.push(Task::Install(last));
    }

    fn resolve(&mut self, now: Instant, requests: Requests, outcome: Outcome, work: &mut Work<W>) {
        if outcome == Outcome::Superseded {
            return self.supersede(now, requests, work);
        }
        let (committed, applying) = (&mut self.committed, self.applying);
        self.waiters.take(requests, |offset, Call { kind, waiter, .. }| {
            let result = match (outcome, kind) {
                (Outcome::Committed { first }, Kind::Admin(..)) => RequestResult::Changed(first),
                (Outcome::Committed { first }, _) if first.0 + offset > applying.0 => {
                    let index = Index(first.0 + offset);
                    if committed.back().is_none_or(|(last, _)| *last < index) {
                        return committed.push_back((index, waiter));
                    }
                    let at = committed.partition_point(|(other, _)| *other < index);
                    return committed.insert(at, (index, waiter));
                }
                // The entry was applied before its index became known here, so its response is
                // gone.
                _ => RequestResult::Unknown,
            };
            work.ended.push((waiter, result));
        });
        self.commands.end(requests);
    }

    /// Passes committed entries to the apply thread, unless its queue is full.
    fn dispatch(&mut self, work: &mut Work<W>) {
        if let Some(last) = self.first_install {
            if self.applicable < last.index {
                return;
            }
            self.install(last, work);
        }
        let batches_max = if self.holds_entries { 0 } else { APPLY_BATCHES_MAX };
        while self.applying < self.applicable && self.batches < batches_max {
            let first = self.applying.next();
            let entries = self.raft.recent_entries(first, self.applicable, APPLY_BYTES_MAX.get());
            let last = match &entries {
                Some(entries) => Index(self.applying.0 + entries.len() as u64),
                None => self.applicable.min(Index(self.applying.0 + self.replay.entries)),
            };
            let mine = self.committed.partition_point(|(index, _)| *index <= last);
            let waiters = self.committed.drain(..mine).collect();
            work.tasks.push(Task::Apply(Batch { first, last, entries, waiters }));
            self.applying = last;
            self.batches += 1;
        }
    }
}

/// Refuses requests that the core has not seen.
fn refuse_all<W>(waiters: impl IntoIterator<Item = W>, reason: Refusal, work: &mut Work<W>) {
    work.ended.extend(waiters.into_iter().map(|waiter| (waiter, RequestResult::Refused(reason))));
}

#[cfg(test)]
mod tests;
