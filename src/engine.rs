//! The event loop: one task that drives all replicas of a node. A *turn* is one pass over the
//! waiting inputs of a replica.
//!
//! Each iteration waits for an input or a timer, passes the inputs to the Raft driver, and
//! distributes the resulting writes, messages and tasks. The loop never waits for a disk: other
//! threads do that, and report their [completions](completion). Only a log or a task of the state
//! machine that declares itself quick runs in the loop.
//!
//! A node is an engine with one replica, the *root*. A [host](crate::Host) has other groups besides
//! it. The root comes first in every turn, and has its own threads and budgets, so that the other
//! groups cannot starve it.

mod apply_wait;
pub(crate) mod blocking;
pub(crate) mod callers;
pub(crate) mod commits;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod erased;
mod expiry;
pub(crate) mod link;
pub(crate) mod mailbox;
#[cfg(feature = "wal")]
pub(crate) mod meters;
mod pacer;
pub(crate) mod persist;
pub(crate) mod proposing;
pub(crate) mod reads;
pub(crate) mod relays;
pub(crate) mod removal;
pub(crate) mod replica;
mod root;
pub(crate) mod slots;
mod slow_tasks;
mod sources;

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use kontiki_core::{Envelope, Instant, Knowledge, NodeId, Raft};
use kontiki_driver::threshold::Threshold;
use kontiki_platform::{Platform, Threads};
use tokio::sync::{mpsc, oneshot};
use tokio::{task, time};

use crate::engine::expiry::{Cleanup, Expiry};
use crate::engine::persist::{Job, Writes};
use crate::engine::replica::Replica;
use crate::error::StopReason;
use crate::peers::Inbox;
use crate::peers::Notice;

/// The maximum number of items that are taken from each channel in one turn.
const DRAIN_MAX: Threshold = Threshold { usual: 1024, shrunk: 2 };
/// The delay of a timer that is accepted to avoid resetting it.
const TIMER_SLACK: Duration = Duration::from_micros(50);
/// The time between two checks that an idle log has not been deleted or moved.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Engine<R> {
    pub(crate) root: Replica<R>,
    pub(crate) groups: Option<Box<dyn Groups>>,
    /// Closes when the last handle of the root is dropped.
    pub(crate) handles: oneshot::Receiver<Infallible>,
    pub(crate) inbox: Inbox,
    pub(crate) writes: Writes,
    /// The root's [`Knowledge`], which is not stored yet: for rollback protection, the disk stays
    /// marked as restored while other groups still need that mark.
    pub(crate) withheld: Option<Knowledge>,
}

/// The groups of a host besides its root.
pub(crate) trait Groups: Send {
    /// Polls the inputs that do not wake the engine by themselves.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()>;

    /// Returns when the next turn is due.
    fn deadline(&self) -> Instant;

    /// Returns whether a restart would still have to know that the disk was restored.
    fn is_restoring(&self) -> bool;

    /// Takes the inputs for the next turn. Read the clock for that turn afterwards.
    fn take_inputs(&mut self);

    /// Handles those inputs. `gone` lists the peers whose processes have ended. Returns whether a
    /// group has had a turn.
    fn turn(&mut self, now: Instant, root: &Raft, gone: &[NodeId], writes: &Writes) -> bool;

    /// Keeps the log within its limit. Returns whether the root must compact its entries.
    fn shed_log(&mut self, now: Instant) -> bool;

    /// Lets each group whose log has entries compact it, a few groups at a time.
    fn expire_logs(&mut self);

    /// Stops all groups. The future waits for their jobs and threads.
    fn stop(
        self: Box<Self>,
        reason: &StopReason,
        writes: &Writes,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

/// The inputs of the root in one turn.
#[derive(Default)]
struct Drained {
    control: Vec<Vec<Envelope>>,
    bulk: Vec<Vec<Envelope>>,
    notices: Vec<Notice>,
    gone: Vec<NodeId>,
}

impl<R: Send + 'static> Engine<R> {
    /// Runs until the root stops, then waits for the threads.
    pub(crate) async fn run(mut self, threads: [Threads; 2]) -> StopReason {
        let platform = Platform::current();
        let mut drained = Drained::default();
        let mut timer = pin!(time::sleep(Duration::ZERO));
        let mut checked_at = self.root.now();
        let config = self.root.config();
        let mut expiry = config
            .log_age_max
            .map(|age_max| Expiry::new(age_max, config.raft.id, checked_at, platform.unix_time()));
        let reason = loop {
            self.wait(&mut drained, timer.as_mut()).await;
            let mut now = self.root.now();
            platform.allow_preemption().await;
            let reason = self.begin_root_turn(now, &mut drained);
            platform.allow_preemption().await;
            if let Some(reason) = self.finish_root_turn(now, reason) {
                break reason;
            }
            if now.since(checked_at) >= PRESENCE_INTERVAL {
                checked_at = now;
                if let Some(step) =
                    expiry.as_mut().and_then(|expiry| expiry.due(now, platform.unix_time()))
                {
                    self.expire(step);
                }
                self.writes.send(Job::CheckPresence);
            }
            if self.groups.as_mut().is_some_and(|groups| groups.shed_log(now)) {
                self.root.completions().send(completion::Completion::LogIsFull);
            }
            if let Some(groups) = &mut self.groups {
                groups.take_inputs();
                now = self.root.now();
            }
            platform.allow_preemption().await;
            let (root, gone) = (self.root.driver.raft(), &drained.gone);
            let groups = self.groups.as_mut();
            let has_worked = groups.is_some_and(|it| it.turn(now, root, gone, &self.writes));
            if has_worked || self.root.awaits_callers() {
                // Connections may wait after a long turn. And the callers that were answered should
                // all run now, so that their next requests form one batch.
                task::yield_now().await;
            } else {
                task::coop::consume_budget().await;
            }
        };
        self.root.halt(&reason);
        self.route();
        self.root.transport.on_stopping();
        let send_grace = self.root.config().raft.heartbeat_interval;
        let Self { root, groups, writes, inbox, .. } = self;
        let transport = std::sync::Arc::clone(&root.transport);
        let jobs_ended = root.end();
        if let Some(groups) = groups {
            groups.stop(&reason, &writes).await;
        }
        if matches!(reason, StopReason::Storage(_) | StopReason::StateMachine(_)) {
            // The leader has asked another node to take over. Leave time to send the message.
            time::sleep(send_grace).await;
        }
        writes.close().await;
        slow_tasks::wait_in_shutdown(jobs_ended).await;
        // The threads complete their queues. Panics were reported before.
        for threads in threads {
            threads.join().await;
        }
        drop((transport, inbox));
        reason
    }

    fn expire(&mut self, step: Cleanup) {
        match step {
            Cleanup::Compact => {
                self.root.completions().send(completion::Completion::LogIsOld);
                self.groups.iter_mut().for_each(|groups| groups.expire_logs());
            }
            Cleanup::Purge => self.writes.send(Job::Purge),
        }
    }

    /// Waits for the next input or timer, then takes what has arrived for the root.
    async fn wait(&mut self, drained: &mut Drained, mut timer: Pin<&mut time::Sleep>) {
        let groups = self.groups.as_ref().map(|groups| groups.deadline());
        let is_overdue = groups.is_some_and(|at| at <= self.root.now());
        let due = self.root.deadline().into_iter().chain(groups).min();
        let due = due.map(|at| self.root.facilities.clock.timer(at));
        if let Some(due) = due
            && (due + TIMER_SLACK < timer.deadline() || timer.is_elapsed())
        {
            timer.as_mut().reset(due);
        }
        let Drained { control, bulk, notices, .. } = drained;
        let Inbox { control: urgent, bulk: bulky, notices: told } = &mut self.inbox;
        let mut is_abandoned = false;
        tokio::select! {
            biased;
            _ = &mut self.handles, if !self.root.is_shutting_down() => is_abandoned = true,
            _ = urgent.recv_many(control, DRAIN_MAX.get()), if !urgent.is_closed() => {}
            () = self.root.facilities.wakeup.notify.notified() => {}
            _ = bulky.recv_many(bulk, DRAIN_MAX.get()), if !bulky.is_closed() => {}
            _ = told.recv_many(notices, DRAIN_MAX.get()), if !told.is_closed() => {}
            () = poll_fn(|context| self.groups.as_mut().map_or(Poll::Pending, |it| it.poll(context))) => {}
            () = ready(()), if is_overdue => {} // Tokio's timer would take a millisecond.
            () = timer.as_mut(), if due.is_some() => {}
        }
        if is_abandoned {
            self.root.begin_shutdown(self.root.now(), StopReason::Shutdown);
        }
        drain(urgent, control, DRAIN_MAX.get());
        drain(bulky, bulk, DRAIN_MAX.get());
        drain(told, notices, DRAIN_MAX.get());
        self.root.take_mail();
    }
}

/// Takes the available items, until `into` has `len_max`.
pub(crate) fn drain<M>(receiver: &mut mpsc::Receiver<M>, into: &mut Vec<M>, len_max: usize) {
    while into.len() < len_max
        && let Ok(more) = receiver.try_recv()
    {
        into.push(more);
    }
}
