//! The tokio engine: a task that collects requests, messages and completions, passes them to the
//! driver, and distributes the resulting work.

mod complete;
mod dispatch;
mod reports;

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{AdminRequest, Envelope, Index, Instant, LogReader, RoleKind, SnapshotStore};
use kontiki_driver::{Answer, Applier, Driver, Input, ReadKind, RequestResult, StateMachine, Work};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time;

use crate::apply::Tasks;
use crate::callers::Caller;
use crate::clock::Clock;
use crate::completion::{Completion, Reports};
use crate::error::StopReason;
use crate::link::Request;
use crate::metrics::CommitTimer;
use crate::persist::Writes;
use crate::runtime::Inbox;
use crate::snapshot_builder::SnapshotBuilder;
use crate::status::{Leadership, Members, Status};
use crate::transfers::Transfers;
use crate::transport::{Notice, Peers};

/// The maximum number of items that are taken from each channel in one turn.
const DRAIN_MAX: usize = 1024;
/// The delay of a timer that is accepted to avoid resetting it.
const TIMER_SLACK: Duration = Duration::from_micros(50);
/// The maximum size of the commands in one proposal.
const PROPOSAL_BYTES_MAX: usize = 256 << 10;

pub(crate) type CallerOf<S> = Caller<<S as StateMachine>::Response>;
pub(crate) type AnswerOf<S> = Answer<CallerOf<S>, S>;

pub(crate) struct Engine<S: StateMachine, L, T> {
    pub(crate) driver: Driver<CallerOf<S>>,
    pub(crate) work: Work<CallerOf<S>>,
    pub(crate) clock: Clock,
    /// The time that a stopping node has to transfer its leadership and complete open requests.
    pub(crate) shutdown_grace: Duration,
    /// The time that a failed node has to send its last messages.
    pub(crate) send_grace: Duration,
    /// The time that a peer has to answer a report.
    pub(crate) report_timeout: Duration,
    pub(crate) requested: mpsc::Receiver<Request<S::Response>>,
    /// Closes when the last handle is dropped.
    pub(crate) handles: oneshot::Receiver<Infallible>,
    pub(crate) inbox: Inbox,
    pub(crate) completions: mpsc::UnboundedReceiver<Completion<AnswerOf<S>>>,
    pub(crate) reports: Reports<AnswerOf<S>>,
    pub(crate) transport: Arc<T>,
    pub(crate) reader: L,
    pub(crate) writes: Writes,
    pub(crate) applier: Arc<Applier<S, L>>,
    pub(crate) tasks: Tasks<CallerOf<S>>,
    /// The number of tasks in the queue of the apply thread.
    pub(crate) queued: usize,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    pub(crate) transfers: Transfers,
    pub(crate) builder: SnapshotBuilder,
    /// Set while the node is shutting down.
    pub(crate) shutting_down: Option<ShuttingDown>,
    pub(crate) views: Views,
    pub(crate) commits: CommitTimer,
}

/// A shutdown in progress.
pub(crate) struct ShuttingDown {
    reason: StopReason,
    /// The time at which the node stops at the latest.
    until: Instant,
}

/// The state that handles can read.
pub(crate) struct Views {
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<Members>,
    pub(crate) applied: watch::Sender<Index>,
    pub(crate) status: Arc<Mutex<Status>>,
}

/// The items of one turn.
struct Drained<R, A> {
    control: Vec<Vec<Envelope>>,
    bulk: Vec<Vec<Envelope>>,
    notices: Vec<Notice>,
    completions: Vec<Completion<A>>,
    requests: Vec<Request<R>>,
}

impl<R, A> Default for Drained<R, A> {
    fn default() -> Self {
        Self {
            control: Vec::new(),
            bulk: Vec::new(),
            notices: Vec::new(),
            completions: Vec::new(),
            requests: Vec::new(),
        }
    }
}

impl<S: StateMachine, L: LogReader, T: Peers> Engine<S, L, T> {
    pub(crate) async fn run(mut self, threads: [JoinHandle<()>; 2]) -> StopReason {
        let mut drained = Drained::default();
        let timer = time::sleep(Duration::ZERO);
        tokio::pin!(timer);
        let reason = loop {
            self.wait(&mut drained, timer.as_mut()).await;
            if let Some(reason) = self.turn(&mut drained) {
                break reason;
            }
        };
        self.requested.close();
        while let Ok(request) = self.requested.try_recv() {
            self.reject(request, RequestResult::Stopped);
        }
        self.driver.write_commit(self.now(), &mut self.work);
        self.driver.stop(&mut self.work);
        self.work.tasks.clear(); // The entries are in the log, and are applied after a restart.
        self.dispatch();
        if matches!(reason, StopReason::Storage(_) | StopReason::StateMachine(_)) {
            // The leader has asked another node to take over. Leave time to send the message.
            time::sleep(self.send_grace).await;
        }
        let Self { writes, tasks, builder, .. } = self;
        drop((writes, tasks));
        let joined = tokio::task::spawn_blocking(|| {
            drop(builder);
            // The threads complete their queues. Panics were reported before.
            threads.map(JoinHandle::join)
        });
        drop(joined.await);
        reason
    }

    /// Waits for the next item or timer, then takes all available items up to the limit.
    async fn wait(
        &mut self,
        drained: &mut Drained<S::Response, AnswerOf<S>>,
        mut timer: std::pin::Pin<&mut time::Sleep>,
    ) {
        let due = self.deadline().map(|at| self.clock.timer(at));
        if let Some(due) = due
            && (due + TIMER_SLACK < timer.deadline() || timer.is_elapsed())
        {
            timer.as_mut().reset(due);
        }
        let Drained { control, bulk, notices, completions, requests } = drained;
        let Inbox { control: urgent, bulk: bulky, notices: told } = &mut self.inbox;
        tokio::select! {
            biased;
            _ = urgent.recv_many(control, DRAIN_MAX), if !urgent.is_closed() => {}
            _ = self.completions.recv_many(completions, DRAIN_MAX) => {}
            _ = bulky.recv_many(bulk, DRAIN_MAX), if !bulky.is_closed() => {}
            _ = told.recv_many(notices, DRAIN_MAX), if !told.is_closed() => {}
            _ = self.requested.recv_many(requests, DRAIN_MAX), if !self.requested.is_closed() => {}
            _ = &mut self.handles, if self.shutting_down.is_none() => {
                requests.push(Request::Shutdown);
            }
            () = timer.as_mut(), if due.is_some() => {}
        }
        drain(urgent, control);
        drain(bulky, bulk);
        drain(told, notices);
        drain(&mut self.requested, requests);
        while let Ok(more) = self.completions.try_recv() {
            completions.push(more);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let until = self.shutting_down.as_ref().map(|shutdown| shutdown.until);
        self.driver.deadline(self.now()).into_iter().chain(until).min()
    }

    /// Passes the items to the driver. Returns the reason if the node must stop.
    fn turn(&mut self, drained: &mut Drained<S::Response, AnswerOf<S>>) -> Option<StopReason> {
        let mut reason = None;
        let now = self.now();
        let envelopes = drained.control.drain(..).chain(drained.bulk.drain(..)).flatten();
        for envelope in envelopes {
            let (from, term) = (envelope.from, envelope.term);
            if !self.driver.raft().accepts_term(term) {
                tracing::error!(%from, %term, "ignored a message whose term is too far ahead");
            }
            self.driver.handle(now, Input::Receive(envelope), &mut self.work);
        }
        for notice in drained.notices.drain(..) {
            reason = self.on_notice(now, notice).or(reason);
        }
        for completion in drained.completions.drain(..) {
            self.queued -= usize::from(matches!(completion, Completion::Task(Ok(_))));
            reason = self.complete(now, completion).or(reason);
        }
        self.request(now, &mut drained.requests);
        if self.driver.deadline(now).is_some_and(|due| due <= now) {
            self.driver.handle(now, Input::Timer, &mut self.work);
        }
        self.time_commits(now);
        self.dispatch(); // Before entries are applied, because other nodes wait for the messages.
        reason = self.perform_tasks(now).or(reason);
        self.dispatch();
        reason.or_else(|| self.finished_shutdown(now))
    }

    fn time_commits(&mut self, now: Instant) {
        let raft = self.driver.raft();
        let leading = (raft.role() == RoleKind::Leader).then(|| raft.term());
        self.commits.on_turn(now, leading, raft.last().index, raft.commit_index());
    }

    /// Performs the tasks of the state machine in order: quick ones on this thread, others on the
    /// apply thread.
    fn perform_tasks(&mut self, now: Instant) -> Option<StopReason> {
        while !self.work.tasks.is_empty() {
            for task in std::mem::take(&mut self.work.tasks) {
                let is_free = self.queued == 0;
                let done = if is_free { self.applier.try_perform_inline(task) } else { Err(task) };
                match done {
                    Ok(done) => {
                        if let Some(reason) = self.complete(now, Completion::Task(done)) {
                            return Some(reason);
                        }
                    }
                    Err(task) => {
                        self.queued += 1;
                        // Ignore the error: the apply thread has reported why it ended.
                        let _ = self.tasks.send((task, self.clock.hold()));
                    }
                }
            }
        }
        None
    }

    /// Passes the requests of callers to the driver. Consecutive proposals and reads are batched.
    fn request(&mut self, now: Instant, requests: &mut Vec<Request<S::Response>>) {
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
        for request in requests.drain(..) {
            match request {
                Request::Shutdown => self.begin_shutdown(now, StopReason::Shutdown),
                request if is_shutting_down => self.reject(request, RequestResult::Stopped),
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
        caller.end(result, self.clock);
    }

    /// Returns whether the transport can reach the leader. True on the leader, and without one.
    fn is_leader_reachable(&self) -> bool {
        let raft = self.driver.raft();
        let other = raft.leader().filter(|leader| *leader != raft.id());
        other.is_none_or(|leader| self.transport.is_reachable(leader))
    }

    /// Begins to shut down: refuses new requests, transfers leadership, and lets open requests
    /// complete for a limited time.
    fn begin_shutdown(&mut self, now: Instant, reason: StopReason) {
        if self.shutting_down.is_some() {
            return;
        }
        self.shutting_down = Some(ShuttingDown { reason, until: now + self.shutdown_grace });
        if self.driver.raft().role() == RoleKind::Leader {
            // A single node is refused, and stops without a transfer.
            self.driver.resign(now, Caller::Node, &mut self.work);
        }
    }

    /// Returns the reason to stop once the shutdown is complete or has taken too long.
    fn finished_shutdown(&mut self, now: Instant) -> Option<StopReason> {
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

    fn now(&self) -> Instant {
        self.clock.now()
    }
}

/// Takes the available items up to the limit.
fn drain<M>(receiver: &mut mpsc::Receiver<M>, into: &mut Vec<M>) {
    while into.len() < DRAIN_MAX
        && let Ok(more) = receiver.try_recv()
    {
        into.push(more);
    }
}
