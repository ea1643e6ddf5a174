//! The client side of the event loop: a [`Link`] sends requests to a replica, and waits for their
//! replies. Handles and sessions use it. It does not keep the node running.
//!
//! A request takes a permit (backpressure), goes into the replica's mailbox, and is answered on a
//! oneshot channel within the call timeout. Requests for a snapshot or for a repair have no
//! timeout. A stale read has none either, and sends no request: it only waits for the applied
//! index. An index from a caller may never be reached, so [`Link::await_index`] limits that wait. The
//! link also holds the watch channels with the replica's status, from which it explains a timeout.
//!
//! A request that got no permit in time was not sent, and so has no effect. The outcome of a
//! proposal or a membership change that was sent and not answered is unknown.

use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kontiki_core::{ChangeSet, Entries, Index, Membership, NodeId, SnapshotStore};
use kontiki_driver::clock::ReplicatedClock;
use kontiki_driver::{Captured, ReadKind};
use kontiki_platform::{Boxed, Platform};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, timeout_at};

use crate::clock::Clock;
use crate::engine::blocking::Blocking;
use crate::engine::mailbox::Mailbox;
use crate::engine::pacer::Pacer;
use crate::engine::proposing::ProposalGate;
use crate::engine::proposing::Run;
use crate::engine::reads::{Consistency, ReadPermit};
use crate::engine::removal;
use crate::engine::sources::Sources;
use crate::error::{
    ChangeMembershipError, NamesMember, NotExecuted, ReadError, ReplicaDown, SnapshotError,
    StopReason, Symptom, TransferLeadershipError,
};
use crate::peers::Rpcs;
use crate::status::{FencingToken, GivenId, Leadership, LeadershipWatch, Members, Status};
use crate::sync::watch;
use kontiki_driver::sessions::linger::Callers;
use kontiki_driver::sessions::linger::HostLoad;

/// Sends requests to the driver of a node. Clones share the connection.
pub(crate) struct Link<R>(Arc<LinkState<R>>);

/// A [`Link`] that does not keep its channels.
pub(crate) struct WeakLink<R>(Weak<LinkState<R>>);

/// The channels, limits and status that all clones of a [`Link`] share.
pub(crate) struct LinkState<R> {
    pub(crate) requests: Arc<Mailbox<Request<R>>>,
    /// A permit for each request that may still wait for the engine, which returns it.
    pub(crate) request_permits: Arc<Semaphore>,
    pub(crate) blocking: Blocking,
    /// Runs queries, and other jobs that lock a state and may therefore wait for a query.
    pub(crate) locking: Blocking,
    /// The times at which the replica may propose a check of the digests.
    pub(crate) checks: Pacer,
    /// A permit for each byte of commands that may still become pending.
    pub(crate) budget: Arc<Semaphore>,
    /// The number of all those permits.
    pub(crate) budget_bytes: usize,
    pub(crate) proposals: ProposalGate,
    pub(crate) callers: Callers,
    pub(crate) host_load: HostLoad,
    /// A permit for each state that may still be fetched from another replica.
    pub(crate) fetching: Arc<Semaphore>,
    pub(crate) entry_bytes_max: usize,
    pub(crate) key_memory_bytes: Option<u64>,
    /// The longest time that a call may take.
    pub(crate) call_timeout: Duration,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) members: watch::Receiver<Members>,
    pub(crate) applied: watch::Receiver<Index>,
    /// The last entry that was applied more than [`REPLY_TIME`](kontiki_driver::protocol::REPLY_TIME) after its commit.
    pub(crate) applied_late: Mutex<Index>,
    /// Becomes true when the replica stops because its removal is committed.
    pub(crate) is_removed: watch::Receiver<bool>,
    /// True once a call on this node has requested its removal.
    pub(crate) has_asked_to_leave: AtomicBool,
    /// The clock of the times in read permits.
    pub(crate) clock: Clock,
    pub(crate) time: ReplicatedClock,
    pub(crate) election_timeout: Duration,
    pub(crate) stopped: watch::Receiver<Option<StopReason>>,
    pub(crate) status: Arc<Mutex<Status>>,
    pub(crate) rpcs: Rpcs,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    /// Captures the state machine between two of its tasks. The call blocks.
    pub(crate) capture: Box<dyn Fn() -> Result<Captured, String> + Send + Sync>,
    pub(crate) metrics: Sources,
    pub(crate) platform: Platform,
    pub(crate) runtime: tokio::runtime::Handle,
    /// Set for the replicas of a host, including its root.
    pub(crate) host: OnceLock<Box<dyn HostRules>>,
    /// The id in the node's settings, if the builder has started it.
    pub(crate) first_id: OnceLock<NodeId>,
    /// A number that all members have stored, and that each restore or recovery changes. The builder sets it.
    pub(crate) origin: OnceLock<u64>,
    /// Writes a checkpoint of a state that is durable by itself, so that a snapshot can include all
    /// of it.
    pub(crate) save: OnceLock<Box<dyn Fn() -> Boxed<'static, ()> + Send + Sync>>,
    /// The last change of an `App` that a replay may be unable to pass. `None` for other state machines.
    pub(crate) changed_at: Mutex<Option<Index>>,
    /// True while an `App` lacks the initial state of its group.
    pub(crate) is_unfounded: AtomicBool,
    /// The size of the capture of an `App` that another thread still reads, or zero.
    pub(crate) unfinished_capture_bytes: AtomicU64,
    /// Set by a host before the callers of a replica that is down get their errors.
    pub(crate) down: Mutex<Option<Box<ReplicaDown>>>,
    /// Set by a host while the group counts as removed. The replica then refuses even stale reads.
    pub(crate) remnant: Mutex<Option<Box<ReplicaDown>>>,
}

/// The rules that a host adds to the calls of one of its replicas.
pub(crate) trait HostRules: Send + Sync {
    /// Returns the replicated clock that the group follows, or `None` if it keeps its own.
    fn root_clock(&self) -> Option<&ReplicatedClock>;

    /// Returns the id by which errors name a member.
    fn process_of(&self, member: NodeId) -> NodeId {
        member
    }

    /// Returns the members of the root, unless this is the root.
    fn hosts(&self) -> Option<Arc<Membership>> {
        None
    }

    /// Checks a membership change, and returns the request to propose.
    fn check_change(&self, set: ChangeSet) -> Boxed<'_, Result<ChangeSet, ChangeMembershipError>>;
}

/// A request to the driver.
pub(crate) enum Request<R> {
    Propose(Run<R>),
    Read(ReadKind, ReadCaller),
    Change(ChangeSet, ChangeCaller),
    Transfer(Option<NodeId>, TransferCaller),
    Snapshot(SnapshotCaller),
    SnapshotFile(SnapshotCaller),
    /// This request and the next take a snapshot that keeps the history for a replay. The index is
    /// [`LinkState::changed_at`].
    ExtraSnapshot(Index, SnapshotCaller),
    ExtraSnapshotFile(Index, SnapshotCaller),
    /// Lets the next snapshot remove the entries up to this index.
    ReleaseLog(Index),
    /// Makes peers get a snapshot instead of the entries up to this index, once a snapshot covers
    /// them.
    WithholdLog(Index),
    /// Passes no further entries to the state machine. The answer is the last one that it was given.
    HoldEntries(oneshot::Sender<Index>),
    ReleaseEntries,
    /// Asks for the committed entries after this index, as far as they are in memory.
    CommittedAfter(Index, oneshot::Sender<Vec<Entries>>),
    /// The state machine has become durable up to this index, or has failed, between two tasks.
    Saved(Result<Index, String>),
    /// Transfers the leadership, and stops with this reason.
    Shutdown(Box<StopReason>),
}

/// The caller of a read.
pub(crate) type ReadCaller = oneshot::Sender<Result<ReadPermit, ReadError>>;
/// The caller of a membership change.
pub(crate) type ChangeCaller = oneshot::Sender<Result<Index, ChangeMembershipError>>;
/// The caller of a leadership transfer.
pub(crate) type TransferCaller = oneshot::Sender<Result<NodeId, TransferLeadershipError>>;
/// The caller of a snapshot request.
pub(crate) type SnapshotCaller = oneshot::Sender<Result<Index, SnapshotError>>;

/// The longest call timeout that takes effect. It is beyond the end of all calls, and all clocks can represent it.
pub(crate) const FOREVER: Duration = Duration::from_secs(1 << 30);

/// The reason why the driver has not answered a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NoAnswer {
    /// The request got no permit before the call timeout, so it was not sent.
    NotSent,
    /// The node had stopped before the request was sent.
    Stopped,
    /// The node stopped before it answered.
    Dropped,
    /// The call timeout has passed.
    TimedOut,
}

impl<R: Send + 'static> Link<R> {
    pub(crate) fn new(shared: LinkState<R>) -> Self {
        Self(Arc::new(shared))
    }

    pub(crate) fn downgrade(&self) -> WeakLink<R> {
        WeakLink(Arc::downgrade(&self.0))
    }

    pub(crate) async fn read(&self, consistency: Consistency) -> Result<ReadPermit, ReadError> {
        let kind = match consistency {
            Consistency::Linearizable => ReadKind::Confirmed,
            Consistency::Lease => ReadKind::Leased,
            Consistency::Stale { at_least } => return self.read_stale(at_least).await,
        };
        self.read_until(kind, self.deadline()).await
    }

    pub(crate) async fn read_until(
        &self,
        kind: ReadKind,
        deadline: Instant,
    ) -> Result<ReadPermit, ReadError> {
        let answer = self.ask(|answer| Request::Read(kind, answer), deadline).await;
        let result = answer.unwrap_or_else(|reason| match reason {
            NoAnswer::NotSent => Err(ReadError::Overloaded),
            NoAnswer::Stopped | NoAnswer::Dropped => Err(ReadError::Stopped),
            NoAnswer::TimedOut => Err(self.read_delay()),
        });
        result.map_err(|error| self.explain(error))
    }

    /// Returns the reason why no leader has taken a command.
    pub(crate) fn unavailable(&self) -> NotExecuted {
        let (mut ids, causes): (Vec<_>, Vec<_>) = self.metrics.refusals().into_iter().unzip();
        let status = self.status.lock();
        let group = &status.members.membership;
        ids.retain(|id| group.is_voter(*id));
        let blocks = match status.leadership.leader {
            Some(leader) => ids.contains(&leader),
            None => !ids.is_empty() && 2 * ids.len() >= group.voters().count(),
        };
        let founders = &status.awaited_founders;
        if blocks || ids.iter().any(|id| founders.contains(id)) {
            NotExecuted::Unreachable(causes.join("; "))
        } else if founders.is_empty() {
            NotExecuted::Unavailable
        } else {
            NotExecuted::AwaitsFounders(founders.clone())
        }
    }

    /// Returns the reason why a command has waited behind others until its time was up. Commands also pile
    /// up while there is no leader, or during a replay, and that is not overload.
    pub(crate) fn delay_cause(&self) -> NotExecuted {
        let Status { applied, committed, leadership, replay_target, .. } = *self.status.lock();
        match leadership.leader {
            _ if self.stopped.borrow().is_some() => NotExecuted::Stopped,
            Some(_) if replay_target.is_some() => NotExecuted::Behind { applied, committed },
            Some(_) => NotExecuted::Overloaded,
            None => self.unavailable(),
        }
    }

    /// Returns the reason why a command has timed out while it waited for this replica to catch up.
    pub(crate) fn lag(&self) -> NotExecuted {
        let Status { applied, committed, missing, .. } = *self.status.lock();
        let committed = missing.unwrap_or(committed);
        match self.delay_cause() {
            NotExecuted::Overloaded if applied < committed => {
                NotExecuted::Behind { applied, committed }
            }
            cause => cause,
        }
    }

    /// Returns the reason why a read has timed out. A node that has applied its log waits for the leader,
    /// unless the leader has answered with an index beyond that log.
    fn read_delay(&self) -> ReadError {
        let Status { applied, last, leadership, missing, .. } = *self.status.lock();
        if applied < last || missing.is_some() || leadership.is_leader() {
            return ReadError::TimedOut;
        }
        ReadError::NoLeader { leader: leadership.leader }
    }

    /// Waits until the index of a caller's stale read is applied, for at most `max_wait`. Returns at
    /// once for any other read.
    pub(crate) async fn await_index(
        &self,
        consistency: Consistency,
        max_wait: Duration,
    ) -> Result<(), ReadError> {
        let Consistency::Stale { at_least } = consistency else { return Ok(()) };
        if at_least <= *self.applied.borrow() {
            return Ok(());
        }
        Box::pin(self.await_missing_index(at_least, max_wait)).await
    }

    /// Waits for an index that is not applied yet. If it is late, asks the leader whether it exists.
    async fn await_missing_index(
        &self,
        at_least: Index,
        max_wait: Duration,
    ) -> Result<(), ReadError> {
        let until = deadline(max_wait);
        let checking = async {
            sleep(self.election_timeout.min(max_wait / 2)).await;
            // A confirmed read covers every index that a call has returned before it (thesis §6.4).
            let confirmed = self.read_until(ReadKind::Confirmed, until).await.ok();
            match confirmed.map(|permit| permit.index) {
                Some(committed) if committed < at_least => {
                    ReadError::UnknownIndex { at_least, committed }
                }
                Some(_) | None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            read = timeout_at(until, self.read_stale(at_least)) => {
                read.map_err(|_| self.explain(ReadError::TimedOut))?.map(drop)
            }
            error = checking => Err(error),
        }
    }

    async fn read_stale(&self, at_least: Index) -> Result<ReadPermit, ReadError> {
        if self.remnant.lock().is_some() {
            return Err(self.explain(ReadError::NoLeader { leader: None }));
        }
        let mut applied = self.applied.clone();
        let index = applied.wait_for(|applied| *applied >= at_least).await;
        match (index, &*self.stopped.borrow()) {
            (Ok(index), None) => Ok(ReadPermit::new(index, None, self.clock)),
            (Ok(_), Some(_)) | (Err(_), _) => Err(self.explain(ReadError::Stopped)),
        }
    }

    pub(crate) async fn change_membership(
        &self,
        set: ChangeSet,
    ) -> Result<Index, ChangeMembershipError> {
        let set = self.check_change(set).await?;
        self.make_change(set, self.deadline()).await
    }

    /// Applies the rules of the host, if this is one of its replicas.
    pub(super) async fn check_change(
        &self,
        set: ChangeSet,
    ) -> Result<ChangeSet, ChangeMembershipError> {
        match self.host.get() {
            Some(host) => host.check_change(set).await.map_err(|error| self.explain(error)),
            None => Ok(set),
        }
    }

    pub(super) async fn make_change(
        &self,
        set: ChangeSet,
        deadline: Instant,
    ) -> Result<Index, ChangeMembershipError> {
        removal::note_request(self, &set);
        let result = match self.request_change(&set, deadline).await {
            Err(ChangeMembershipError::Unknown) => removal::conclude(self, &set, deadline).await,
            result => result,
        };
        result.map_err(|error| self.explain(error))
    }

    pub(crate) async fn request_change(
        &self,
        set: &ChangeSet,
        deadline: Instant,
    ) -> Result<Index, ChangeMembershipError> {
        let answer = self.ask(|answer| Request::Change(set.clone(), answer), deadline).await;
        answer.unwrap_or_else(|reason| match reason {
            NoAnswer::NotSent => Err(ChangeMembershipError::Busy),
            NoAnswer::Stopped => Err(ChangeMembershipError::Stopped),
            NoAnswer::Dropped | NoAnswer::TimedOut => Err(ChangeMembershipError::Unknown),
        })
    }

    pub(crate) async fn transfer_leadership(
        &self,
        to: Option<NodeId>,
    ) -> Result<NodeId, TransferLeadershipError> {
        let answer = self.ask(|answer| Request::Transfer(to, answer), self.deadline()).await;
        let result = answer.unwrap_or_else(|reason| match reason {
            NoAnswer::NotSent => Err(TransferLeadershipError::Busy),
            NoAnswer::Stopped | NoAnswer::Dropped => Err(TransferLeadershipError::Stopped),
            NoAnswer::TimedOut => Err(TransferLeadershipError::TimedOut),
        });
        result.map_err(|error| self.explain(error))
    }

    pub(crate) async fn snapshot(&self) -> Result<Index, SnapshotError> {
        self.snapshot_by(Request::Snapshot).await
    }

    pub(crate) async fn snapshot_by(
        &self,
        request: impl FnOnce(SnapshotCaller) -> Request<R>,
    ) -> Result<Index, SnapshotError> {
        if let Some(save) = self.save.get() {
            save().await;
        }
        let result = self.ask(request, deadline(Duration::MAX)).await;
        result.unwrap_or(Err(SnapshotError::Stopped)).map_err(|error| self.explain(error))
    }

    /// Lets the next snapshot remove the entries up to `index`, although they are recent.
    pub(crate) async fn release_log(&self, index: Index) {
        self.send(Request::ReleaseLog(index)).await;
    }

    /// Leaves further entries in the log until [`Request::ReleaseEntries`]. Returns the last entry that
    /// the state machine will have applied, unless the node stops.
    pub(crate) async fn hold_entries(&self) -> Option<Index> {
        self.ask(Request::HoldEntries, deadline(Duration::MAX)).await.ok()
    }

    /// Returns consecutive committed entries that begin after this index. There are none if the first is no longer in
    /// memory.
    pub(crate) async fn committed_after(&self, index: Index) -> Vec<Entries> {
        let request = |answer| Request::CommittedAfter(index, answer);
        self.ask(request, self.deadline()).await.unwrap_or_default()
    }

    /// Waits for a permit, and sends a request. Returns false if the node has stopped.
    pub(crate) async fn send(&self, request: Request<R>) -> bool {
        self.request_permits
            .acquire()
            .await
            .is_ok_and(|permit| send(&self.requests, permit, request))
    }

    /// Returns when a call that begins now ends at the latest.
    pub(crate) fn deadline(&self) -> Instant {
        deadline(self.call_timeout)
    }

    /// Sends a request, and waits for its reply until the deadline.
    pub(super) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request<R>,
        deadline: Instant,
    ) -> Result<T, NoAnswer> {
        // A stopped node answers at once, and a loop of retries must let other tasks run.
        consume_budget().await;
        answer_of(self.submit(request, deadline).await?, deadline).await
    }

    pub(super) async fn submit<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request<R>,
        deadline: Instant,
    ) -> Result<oneshot::Receiver<T>, NoAnswer> {
        submit(&self.requests, &self.request_permits, request, deadline).await
    }

    pub(crate) async fn request_shutdown(&self) {
        self.request_stop(StopReason::Shutdown).await;
    }

    pub(crate) async fn request_stop(&self, reason: StopReason) {
        self.send(Request::Shutdown(Box::new(reason))).await;
    }

    pub(crate) fn stopped(&self) -> impl Future<Output = StopReason> + Send + use<R> {
        let mut stopped = self.stopped.clone();
        async move {
            let reason = stopped.wait_for(Option::is_some).await;
            // The sender is dropped without a reason when the runtime shuts down.
            reason.ok().flatten().unwrap_or(StopReason::Shutdown)
        }
    }

    /// Returns the reason why this replica of a host is down, if it is.
    pub(crate) fn down(&self) -> Option<Box<ReplicaDown>> {
        let failure = self.down.lock().clone();
        let failure = failure.filter(|down| !down.awaits_repair || self.status.lock().is_unaided());
        let mut down = failure.or_else(|| self.remnant.lock().clone())?;
        if let Some((hosts, host)) =
            self.host.get().and_then(|host| host.hosts()).zip(NodeId::new(down.host))
        {
            down.host = GivenId::of(&hosts, host).id;
        }
        Some(down)
    }

    /// Rewrites an error for its caller. If this replica is down, the error says so instead of, for
    /// example, "no leader". A member of a hosted group is named by its host.
    pub(crate) fn explain<E: Symptom + NamesMember>(&self, mut error: E) -> E {
        if let Some((host, member)) = self.host.get().zip(error.member()) {
            *member = host.process_of(*member);
        }
        match self.down() {
            Some(down) => error.caused_by(down),
            None => error,
        }
    }

    pub(crate) fn current_status(&self) -> Status {
        let mut status = self.status.lock().clone();
        status.hosts = self.host.get().and_then(|host| host.hosts());
        status.given = status.given_id(status.id);
        status.stopped = self.stopped.borrow().clone();
        status.conflicts = self.metrics.conflicts();
        status.plaintext = self.metrics.plaintext();
        status.refusals = self.metrics.refusals().into_iter().map(|(_, cause)| cause).collect();
        status
    }

    /// Returns the members after all changes that were committed before this call.
    pub(crate) async fn newest_members(&self) -> Result<Members, ChangeMembershipError> {
        self.read(Consistency::Linearizable).await.map_err(|error| match error {
            ReadError::Stopped => ChangeMembershipError::Stopped,
            ReadError::ReplicaDown(down) => ChangeMembershipError::ReplicaDown(down),
            ReadError::Overloaded => ChangeMembershipError::Busy,
            _ => ChangeMembershipError::NotLeader { leader: None },
        })?;
        Ok(self.members.borrow().clone())
    }

    pub(crate) fn leadership(&self) -> LeadershipWatch {
        LeadershipWatch(self.leadership.clone())
    }

    pub(crate) fn fencing_token(&self) -> Option<FencingToken> {
        let leadership = self.leadership().current();
        leadership.is_leader().then_some(FencingToken(leadership.term.0))
    }
}

/// Returns when a call that begins now ends at the latest.
pub(crate) fn deadline(call_timeout: Duration) -> Instant {
    Instant::now() + call_timeout.min(FOREVER)
}

/// Sends a request to the driver.
async fn submit<R, T>(
    requests: &Mailbox<Request<R>>,
    request_permits: &Semaphore,
    request: impl FnOnce(oneshot::Sender<T>) -> Request<R>,
    deadline: Instant,
) -> Result<oneshot::Receiver<T>, NoAnswer> {
    let (answer, answered) = oneshot::channel();
    let permit = match request_permits.try_acquire() {
        Ok(permit) => Ok(permit),
        Err(_) => {
            timeout_at(deadline, request_permits.acquire()).await.map_err(|_| NoAnswer::NotSent)?
        }
    };
    if !permit.is_ok_and(|permit| send(requests, permit, request(answer))) {
        return Err(NoAnswer::Stopped);
    }
    Ok(answered)
}

/// Waits for the answer to a request. The driver answers every request; the deadline is for a node that is
/// overloaded, or whose disk or state machine hangs.
pub(super) async fn answer_of<T>(
    answered: oneshot::Receiver<T>,
    deadline: Instant,
) -> Result<T, NoAnswer> {
    let answered = timeout_at(deadline, answered).await.map_err(|_| NoAnswer::TimedOut)?;
    answered.map_err(|_| NoAnswer::Dropped)
}

fn send<R>(
    requests: &Mailbox<Request<R>>,
    permit: SemaphorePermit<'_>,
    request: Request<R>,
) -> bool {
    let is_sent = requests.send(request);
    if is_sent {
        permit.forget();
    }
    is_sent
}

impl<R> Deref for Link<R> {
    type Target = LinkState<R>;
    fn deref(&self) -> &LinkState<R> {
        &self.0
    }
}

impl<R> WeakLink<R> {
    pub(crate) fn upgrade(&self) -> Option<Link<R>> {
        self.0.upgrade().map(Link)
    }
}

impl<R> Clone for Link<R> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<R> fmt::Debug for Link<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.status.lock().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn distinguishes_requests_that_were_not_sent() {
        let (requests, request_permits) =
            (Mailbox::<Request<()>>::new(&Arc::default(), None), Semaphore::new(1));
        let read = |answer| Request::Read(ReadKind::Confirmed, answer);
        let now = Instant::now();
        let ask =
            async || answer_of(submit(&requests, &request_permits, read, now).await?, now).await;
        assert_eq!(ask().await.err(), Some(NoAnswer::TimedOut));
        assert_eq!(ask().await.err(), Some(NoAnswer::NotSent));
        assert_eq!(requests.close().len(), 1, "one was sent");
        request_permits.add_permits(1);
        assert_eq!(ask().await.err(), Some(NoAnswer::Stopped));
        assert_eq!(request_permits.available_permits(), 1);
    }

    #[test]
    fn the_longest_call_timeout_does_not_overflow() {
        assert!(deadline(Duration::MAX) > Instant::now());
    }
}
