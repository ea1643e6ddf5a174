//! A replica: one member of one Raft group, with its driver, its state machine and its pending
//! callers.
//!
//! The [engine](crate::engine) gives it a *turn*, one pass over its waiting inputs (its *mail*), in
//! three steps, and takes its writes and messages: [`handle_mail`](Replica::handle_mail),
//! [`perform_tasks`](Replica::perform_tasks) and [`dispatch`](Replica::dispatch).
//!
//! Invariant: no input is newer than the time of its turn. So the engine [takes the mail](Replica::take_mail)
//! before it reads the clock. Otherwise a pause of its thread would backdate commands, and shorten their leases.

mod complete;
mod dispatch;
mod forwarded;
mod requests;
mod snapshots;
mod space;
mod start;
mod streams;
mod tasks;

use std::convert::Infallible;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kontiki_core::{Index, Instant, NodeId, RoleKind, SnapshotStore, Stop};
use kontiki_driver::{Applied, Driver, Input, RequestResult, Work};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::engine::apply_wait::ApplyWait;
use crate::engine::callers::Caller;
use crate::engine::commits::CommitTimer;
use crate::engine::completion::{Completion, Completions};
use crate::engine::config::Config;
use crate::engine::erased::AnyReader;
use crate::engine::link::{Request, WeakLink};
use crate::engine::mailbox::Mailbox;
use crate::engine::proposing::OpenRuns;
use crate::error::StopReason;
use crate::peers::Peers;
use crate::status::transfers::Transfers;
use crate::status::{Leadership, Members, Status};
use crate::sync::watch;
use forwarded::Forwarded;
use kontiki_driver::sessions::linger::Linger;
pub(crate) use start::{Facilities, ReplicaParts};
use tasks::Worker;

pub(crate) type AnswerOf<R> = (Caller, Option<Applied<R>>);

pub(crate) struct Replica<R> {
    pub(crate) driver: Driver<Caller>,
    /// The outputs of the driver in this turn, like `Ready` in etcd.
    pub(crate) work: Work<Caller>,
    pub(crate) facilities: Arc<Facilities>,
    pub(crate) transport: Arc<dyn Peers>,
    /// Backpressure: false while too many entries of its host wait for the disk.
    pub(crate) has_room: bool,
    link: WeakLink<R>,
    requests: Arc<Mailbox<Request<R>>>,
    /// The mail for the next turn.
    taken_requests: Vec<Request<R>>,
    taken_completions: Vec<Completion<AnswerOf<R>>>,
    reader: AnyReader,
    worker: Arc<Worker<R>>,
    jobs_ended: Option<oneshot::Receiver<Infallible>>,
    /// The number of tasks in the pool.
    queued: usize,
    /// The time at which the first of them has begun.
    busy_since: Instant,
    apply_wait: ApplyWait,
    /// The proposed runs of commands that wait for their results.
    runs: OpenRuns<R>,
    /// Group commit: decides when `proposed` and `forwarded` go to the driver.
    proposals: Linger,
    proposed: Vec<(Bytes, Caller)>,
    forwarded: Forwarded,
    /// Decides when `readers` go to the driver, to share one ReadIndex round.
    reads: Linger,
    readers: Vec<Caller>,
    snapshots: Arc<dyn SnapshotStore>,
    transfers: Transfers,
    space_watch: Option<kontiki_platform::JoinSet<()>>,
    /// The last change of the `App`, as of the newest request for an extra snapshot.
    changed_at: Index,
    shutting_down: Option<ShuttingDown>,
    views: Views,
    commits: CommitTimer,
    /// True for every replica of a host except the root.
    is_hosted: bool,
    /// The number of times that this leader has stepped down and logged a warning about it.
    resignations: u32,
}

/// A shutdown in progress.
struct ShuttingDown {
    reason: StopReason,
    /// The time at which the node stops at the latest.
    until: Instant,
}

/// The state that handles can read.
struct Views {
    leadership: watch::Sender<Leadership>,
    members: watch::Sender<Members>,
    applied: watch::Sender<Index>,
    is_removed: watch::Sender<bool>,
    status: Arc<Mutex<Status>>,
}

impl<R: Send + 'static> Replica<R> {
    pub(crate) fn config(&self) -> &Config {
        &self.facilities.config
    }

    pub(crate) fn now(&self) -> Instant {
        self.facilities.clock.now()
    }

    pub(crate) fn completions(&self) -> &Completions<AnswerOf<R>> {
        &self.worker.completions
    }

    pub(crate) fn status(&self) -> MutexGuard<'_, Status> {
        self.views.status.lock()
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutting_down.is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let until = self.shutting_down.as_ref().map(|shutdown| shutdown.until);
        [self.driver.deadline(self.now()), self.batching_until(), until].into_iter().flatten().min()
    }

    /// Returns when the requests that linger for a batch need a turn.
    pub(crate) fn batching_until(&self) -> Option<Instant> {
        self.proposals.deadline().into_iter().chain(self.reads.deadline()).min()
    }

    /// Returns whether callers were answered that should run before the next turn.
    pub(crate) fn awaits_callers(&self) -> bool {
        self.proposals.awaits_callers() || self.reads.awaits_callers()
    }

    /// Takes the completions and requests for the next turn. Read the clock for that turn afterwards.
    pub(crate) fn take_mail(&mut self) {
        self.worker.completions.take_into(&mut self.taken_completions);
        self.requests.take_into(&mut self.taken_requests);
    }

    /// Passes completions, requests and the timer to the driver. Returns the reason if the replica
    /// must stop.
    pub(crate) fn handle_mail(&mut self, now: Instant) -> Option<StopReason> {
        self.proposals.begin_turn();
        self.reads.begin_turn();
        let mut reason = None;
        for completion in mem::take(&mut self.taken_completions) {
            self.queued -= usize::from(matches!(completion, Completion::Task(Ok(_), _)));
            reason = self.complete(now, completion).or(reason);
        }
        if self.queued > 0 {
            self.facilities.slow_tasks.on_busy(now.since(self.busy_since));
        }
        self.count_committed();
        let requests = mem::take(&mut self.taken_requests);
        self.facilities.request_permits.add_permits(requests.len());
        self.request(now, requests);
        if self.driver.deadline(now).is_some_and(|due| due <= now) {
            self.driver.handle(now, Input::Timer, &mut self.work);
        }
        self.time_commits(now);
        reason
    }

    /// Ends all requests. Take the last writes and messages afterwards, then call [`end`](Self::end).
    pub(crate) fn halt(&mut self, reason: &StopReason) {
        self.refresh_views();
        self.views.is_removed.send_replace(*reason == StopReason::Removed);
        let mut requests = mem::take(&mut self.taken_requests);
        requests.extend(self.requests.close());
        self.facilities.request_permits.add_permits(requests.len());
        requests.into_iter().for_each(|request| self.reject(request, RequestResult::Stopped));
        let now = self.now();
        self.proposals.on_left();
        self.reads.on_left();
        let proposers = self.proposed.drain(..).map(|(_, caller)| caller);
        let gathered = proposers.chain(self.readers.drain(..));
        self.work.ended.extend(gathered.map(|caller| (caller, RequestResult::Stopped)));
        self.driver.write_commit(now, &mut self.work);
        self.driver.stop(&mut self.work);
        self.work.tasks.clear(); // The entries are in the log, and are applied after a restart.
    }

    /// Drops the replica. The future waits until its jobs have ended.
    pub(crate) fn end(mut self) -> impl Future<Output = ()> + Send + use<R> {
        self.dispatch();
        let jobs_ended = self.jobs_ended.take();
        async {
            if let Some(ended) = jobs_ended {
                drop(ended.await);
            }
        }
    }

    fn time_commits(&mut self, now: Instant) {
        let raft = self.driver.raft();
        let leading = (raft.role() == RoleKind::Leader).then(|| raft.term());
        self.commits.on_turn(now, leading, raft.last().index, raft.commit_index());
        self.apply_wait.on_turn(now, raft.commit_index(), raft.applied_index());
    }

    /// Begins to shut down: refuses new requests, transfers leadership, and lets open requests
    /// complete for a limited time.
    pub(crate) fn begin_shutdown(&mut self, now: Instant, reason: StopReason) {
        if self.shutting_down.is_some() {
            return;
        }
        self.propose_batch(now);
        self.read_batch(now);
        let until = now + self.config().raft.election_timeout;
        self.shutting_down = Some(ShuttingDown { reason, until });
        if self.driver.raft().role() == RoleKind::Leader {
            // A single node is refused, and stops without a transfer.
            self.driver.resign(now, Caller::Node, &mut self.work);
        }
    }

    /// Returns the function from a member to the id by which an operator knows its process.
    fn process_of(&self) -> fn(NodeId) -> NodeId {
        if self.is_hosted { NodeId::host } else { |member| member }
    }

    /// Returns the reason to stop once the shutdown is complete or has taken too long.
    pub(crate) fn has_finished(&mut self, now: Instant) -> Option<StopReason> {
        let raft = self.driver.raft();
        if let Some(Stop::Contradiction(mut contradiction)) = self.work.stop {
            contradiction.leader = self.process_of()(contradiction.leader);
            return Some(StopReason::WrongDisk(contradiction.to_string()));
        }
        // A hosted replica is down instead, and keeps answering its peers.
        if !self.is_hosted && raft.has_restored_majority() {
            return Some(StopReason::MajorityRestored);
        }
        if raft.is_removed() && raft.role() != RoleKind::Leader {
            return Some(StopReason::Removed);
        }
        let driver = &self.driver;
        let left =
            self.shutting_down.take_if(|shutdown| shutdown.until <= now || driver.is_idle())?;
        Some(left.reason)
    }
}

/// A replica is also dropped with its runtime. Its callers, its snapshot and its leadership must not
/// outlive it.
impl<R> Drop for Replica<R> {
    fn drop(&mut self) {
        self.worker.is_stopping.store(true, Ordering::Relaxed);
        self.facilities
            .request_permits
            .add_permits(self.taken_requests.len() + self.requests.close().len());
        self.worker.completions.close();
        let mut status = self.views.status.lock();
        status.leadership =
            Leadership { role: RoleKind::Follower, leader: None, ..status.leadership };
        // Waiters learn of the end instead, when the channel closes.
        self.views.leadership.send_if_modified(|leadership| {
            *leadership = status.leadership;
            false
        });
    }
}
