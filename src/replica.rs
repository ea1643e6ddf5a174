//! A replica: one member of one group, with its driver, its state machine and its callers.
//!
//! The [engine](crate::engine) gives it a turn in three steps, and takes its writes and messages:
//! [`take_mail`](Replica::take_mail), [`perform_tasks`](Replica::perform_tasks) and
//! [`dispatch`](Replica::dispatch).

mod complete;
mod dispatch;
mod snapshots;
mod start;
mod tasks;

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use kontiki_core::{AdminRequest, Index, Instant, LogReader, Refusal, RoleKind, SnapshotStore};
use kontiki_driver::{Answer, Driver, Input, ReadKind, RequestResult, StateMachine, Work};
use tokio::sync::{oneshot, watch};

use crate::callers::Caller;
use crate::completion::{Completion, Completions};
use crate::error::StopReason;
use crate::link::Request;
use crate::mailbox::{Mailbox, lock};
use crate::metrics::CommitTimer;
use crate::runtime::Config;
use crate::status::{Leadership, Members, Status};
use crate::transfers::Transfers;
use crate::transport::Peers;
pub(crate) use start::{Facilities, Seed};
use tasks::Worker;

/// The maximum size of the commands in one proposal.
const PROPOSAL_BYTES_MAX: usize = 256 << 10;

pub(crate) type CallerOf<S> = Caller<<S as StateMachine>::Response>;
pub(crate) type AnswerOf<S> = Answer<CallerOf<S>, S>;

pub(crate) struct Replica<S: StateMachine, L, T> {
    pub(crate) driver: Driver<CallerOf<S>>,
    pub(crate) work: Work<CallerOf<S>>,
    pub(crate) facilities: Arc<Facilities>,
    pub(crate) transport: Arc<T>,
    /// False while too many entries of its host wait for the disk.
    pub(crate) has_room: bool,
    requests: Arc<Mailbox<Request<S::Response>>>,
    reader: L,
    worker: Arc<Worker<S, L>>,
    jobs_ended: Option<oneshot::Receiver<Infallible>>,
    /// The number of tasks in the pool.
    queued: usize,
    snapshots: Arc<dyn SnapshotStore>,
    transfers: Transfers,
    shutting_down: Option<ShuttingDown>,
    views: Views,
    commits: CommitTimer,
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
    status: Arc<Mutex<Status>>,
}

impl<S: StateMachine, L: LogReader, T: Peers> Replica<S, L, T> {
    pub(crate) fn config(&self) -> &Config {
        &self.facilities.config
    }

    pub(crate) fn now(&self) -> Instant {
        self.facilities.clock.now()
    }

    pub(crate) fn completions(&self) -> &Completions<AnswerOf<S>> {
        &self.worker.completions
    }

    pub(crate) fn status(&self) -> MutexGuard<'_, Status> {
        lock(&self.views.status)
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutting_down.is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let until = self.shutting_down.as_ref().map(|shutdown| shutdown.until);
        self.driver.deadline(self.now()).into_iter().chain(until).min()
    }

    /// Passes completions, requests and the timer to the driver. Returns the reason if the replica
    /// must stop.
    pub(crate) fn take_mail(&mut self, now: Instant) -> Option<StopReason> {
        let mut reason = None;
        for completion in self.worker.completions.take() {
            self.queued -= usize::from(matches!(completion, Completion::Task(Ok(_))));
            reason = self.complete(now, completion).or(reason);
        }
        let requests = self.requests.take();
        self.facilities.room.add_permits(requests.len());
        self.request(now, requests);
        if self.driver.deadline(now).is_some_and(|due| due <= now) {
            self.driver.handle(now, Input::Timer, &mut self.work);
        }
        self.time_commits(now);
        reason
    }

    /// Ends all requests. Take the last writes and messages afterwards, then call [`end`](Self::end).
    pub(crate) fn halt(&mut self) {
        let requests = self.requests.close();
        self.facilities.room.add_permits(requests.len());
        requests.into_iter().for_each(|request| self.reject(request, RequestResult::Stopped));
        self.driver.write_commit(self.now(), &mut self.work);
        self.driver.stop(&mut self.work);
        self.work.tasks.clear(); // The entries are in the log, and are applied after a restart.
    }

    /// Drops the replica. The future waits until its jobs have ended.
    pub(crate) fn end(mut self) -> impl Future<Output = ()> + Send + use<S, L, T> {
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
    }

    /// Passes the requests of callers to the driver. Consecutive proposals and reads are batched.
    fn request(&mut self, now: Instant, requests: Vec<Request<S::Response>>) {
        if !requests.is_empty() || self.driver.has_pending() {
            let is_reachable = self.is_leader_reachable();
            self.driver.set_leader_reachable(is_reachable);
        }
        if requests.is_empty() {
            return;
        }
        let (mut proposals, mut bytes) = (Vec::<(Bytes, CallerOf<S>)>::new(), 0);
        let (mut confirmed, mut leased) = (Vec::new(), Vec::new());
        let is_shutting_down = self.shutting_down.is_some();
        for request in requests {
            match request {
                Request::Shutdown => self.begin_shutdown(now, StopReason::Shutdown),
                request if is_shutting_down => self.reject(request, RequestResult::Stopped),
                Request::Propose(..) if !self.has_room => {
                    self.reject(request, RequestResult::Refused(Refusal::Overloaded));
                }
                Request::Propose(command, proposer) => {
                    if bytes + command.len() > PROPOSAL_BYTES_MAX {
                        self.driver.propose(now, &mut proposals, &mut self.work);
                        bytes = 0;
                    }
                    bytes += command.len();
                    proposals.push((command, Caller::Propose(proposer)));
                }
                Request::Read(ReadKind::Confirmed, it) => confirmed.push(Caller::Read(it)),
                Request::Read(ReadKind::Leased, it) => leased.push(Caller::Read(it)),
                Request::Change(set, it) => {
                    let (request, caller) =
                        (AdminRequest::Change(set), Caller::ChangeMembership(it));
                    self.driver.admin(now, request, caller, &mut self.work);
                }
                Request::Snapshot(it) => {
                    self.driver.take_snapshot(now, Caller::Snapshot(it), &mut self.work);
                }
                Request::SnapshotFile(it) => {
                    self.driver.take_snapshot_file(now, Caller::Snapshot(it), &mut self.work);
                }
                Request::ReleaseLog(index) => self.driver.release_log(index),
                Request::Transfer(to, it) => {
                    let (request, caller) =
                        (AdminRequest::Transfer(to), Caller::TransferLeadership(it));
                    self.driver.admin(now, request, caller, &mut self.work);
                }
            }
        }
        self.driver.propose(now, &mut proposals, &mut self.work);
        self.driver.read(now, ReadKind::Confirmed, &mut confirmed, &mut self.work);
        self.driver.read(now, ReadKind::Leased, &mut leased, &mut self.work);
    }

    fn reject(&mut self, request: Request<S::Response>, result: RequestResult) {
        let caller = match request {
            Request::Propose(_, it) => Caller::Propose(it),
            Request::Read(_, it) => Caller::Read(it),
            Request::Change(_, it) => Caller::ChangeMembership(it),
            Request::Transfer(_, it) => Caller::TransferLeadership(it),
            Request::Snapshot(it) | Request::SnapshotFile(it) => Caller::Snapshot(it),
            Request::ReleaseLog(_) | Request::Shutdown => Caller::Node,
        };
        caller.end(result, self.facilities.clock);
    }

    /// Returns whether the transport can reach the leader. True on the leader, and without one.
    fn is_leader_reachable(&self) -> bool {
        let raft = self.driver.raft();
        let other = raft.leader().filter(|leader| *leader != raft.id());
        other.is_none_or(|leader| self.transport.is_reachable(leader))
    }

    /// Begins to shut down: refuses new requests, transfers leadership, and lets open requests
    /// complete for a limited time.
    pub(crate) fn begin_shutdown(&mut self, now: Instant, reason: StopReason) {
        if self.shutting_down.is_some() {
            return;
        }
        let until = now + self.config().raft.election_timeout;
        self.shutting_down = Some(ShuttingDown { reason, until });
        if self.driver.raft().role() == RoleKind::Leader {
            // A single node is refused, and stops without a transfer.
            self.driver.resign(now, Caller::Node, &mut self.work);
        }
    }

    /// Returns the reason to stop once the shutdown is complete or has taken too long.
    pub(crate) fn has_finished(&mut self, now: Instant) -> Option<StopReason> {
        let raft = self.driver.raft();
        if let Some(contradiction) = raft.contradiction() {
            return Some(StopReason::WrongDisk(contradiction.to_string()));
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

/// A replica is also dropped with its runtime. Its callers and its snapshot must not outlive it.
impl<S: StateMachine, L, T> Drop for Replica<S, L, T> {
    fn drop(&mut self) {
        self.worker.is_stopping.store(true, Ordering::Relaxed);
        self.facilities.room.add_permits(self.requests.close().len());
        self.worker.completions.close();
    }
}
