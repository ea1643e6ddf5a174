//! Drives the [`Queue`] of a session, whose module comment explains the way of a call.
//!
//! Callers submit commands under a lock. One task polls the queue, proposes its attempts and hands out the
//! outcomes, so no command waits for a caller to be polled. That task runs only while the queue has work,
//! because a host has thousands of sessions.

mod ticket;

use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kontiki_driver::sessions::linger::Linger;
use kontiki_driver::sessions::queue::{
    self, Attempt, CommandResult, Commands, Effects, Frames, NextPoll, Progress, Proposal, Queue,
    RETRY_AFTER, Submission,
};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_platform::Platform;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime;
use tokio::sync::{Notify, oneshot};
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::spans::Traced;
use super::{Replies, Route, Unanswered};
use crate::engine::link::deadline;
use crate::error::ExecuteError;
use ticket::Beginning;
pub(crate) use ticket::Ticket;

/// The time after a deadline in which the task tells callers on other runtimes their outcomes.
const REPORT_MAX: Duration = Duration::from_millis(50);

/// The sending side of one session. Dropping it closes the session.
pub(crate) struct Sender {
    pub(crate) route: Arc<dyn Route>,
    pub(crate) home: Home,
    /// The start of the queue's time.
    epoch: Instant,
    state: Mutex<State>,
    needs_poll: Notify,
}

/// The runtime and the call timeout of a node, or of the connections of a caller.
#[derive(Clone)]
pub(crate) struct Home {
    pub(crate) runtime: runtime::Handle,
    pub(crate) platform: Platform,
    pub(crate) call_timeout: Duration,
}

struct State {
    queue: Queue<Unanswered, Caller>,
    /// The reason for which the task polls the queue next. `Never` while there is no task.
    next_poll: NextPoll,
}

struct Caller {
    reply: Reply,
    traced: Option<Box<Traced>>,
}

enum Reply {
    One(oneshot::Sender<CommandResult<Unanswered>>),
    /// The first commands of a list.
    Beginning(Box<Beginning>),
    /// A sequence takes its outcomes from the queue.
    Polled,
}

/// Tells the queue that the caller of a single call has given up, unless it is forgotten.
struct Leaving<'a> {
    sender: &'a Sender,
    deadline: Instant,
}

/// The task of a sender. If its runtime drops it, the commands fail, so that callers elsewhere do not hang.
struct Task {
    sender: Arc<Sender>,
    has_finished: bool,
}

impl Home {
    /// Returns when a call that begins now ends at the latest.
    pub(crate) fn deadline(&self) -> Instant {
        deadline(self.call_timeout)
    }

    /// Runs a task on this runtime, on whichever one the caller is.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _runtime = self.runtime.enter();
        self.platform.spawn(task);
    }

    /// Waits for an outcome, unless it is overdue. The task keeps the deadlines, unless its runtime is
    /// blocked. So only a caller elsewhere needs a timer.
    async fn in_time<T>(&self, outcome: impl Future<Output = T>, deadline: Instant) -> Option<T> {
        if runtime::Handle::try_current().is_ok_and(|own| own.id() != self.runtime.id()) {
            return Box::pin(timeout_at(deadline + REPORT_MAX, outcome)).await.ok();
        }
        Some(outcome.await)
    }
}

impl queue::Caller for Caller {
    type Failure = Unanswered;

    fn has_left(&self) -> bool {
        match &self.reply {
            Reply::One(reply) => reply.is_closed(),
            Reply::Beginning(list) => list.reply.is_closed(),
            Reply::Polled => false,
        }
    }

    #[inline]
    fn open(&self) -> usize {
        if let Reply::Beginning(list) = &self.reply { list.open } else { 1 }
    }

    fn collect(&mut self, outcome: CommandResult<Unanswered>) {
        if let Reply::Beginning(list) = &mut self.reply {
            list.open -= 1;
            list.begun.outcomes.push(outcome);
        }
    }

    fn take_back(&mut self, rest: Commands) {
        if let Reply::Beginning(list) = &mut self.reply {
            list.open -= rest.len();
            list.begun.rest = rest;
        }
    }
}

impl Sender {
    pub(crate) fn new(route: Arc<dyn Route>, home: Home, linger: Linger) -> Arc<Self> {
        let queue = Queue::new(linger, home.call_timeout);
        let state = Mutex::new(State { queue, next_poll: NextPoll::Never });
        Arc::new(Self { route, home, epoch: Instant::now(), state, needs_poll: Notify::new() })
    }

    /// Submits one command at once. The future returns its encoded response, and dropping it cancels the call.
    #[inline]
    pub(crate) fn execute(
        self: &Arc<Self>,
        commands: Commands,
        frames: Frames,
        deadline: Instant,
    ) -> impl Future<Output = Result<Bytes, ExecuteError>> {
        let (reply, outcome) = oneshot::channel();
        self.submit(commands, frames, deadline, Reply::One(reply));
        async move {
            let leaving = Leaving { sender: self, deadline };
            // A task with many calls takes all outcomes of a batch, so that its next calls share a batch too.
            let outcome = self.home.in_time(unconstrained(outcome), deadline).await;
            mem::forget(leaving);
            let failure = match outcome {
                Some(Ok(Ok(response))) => return Ok(response),
                Some(Ok(Err(failure))) => failure,
                Some(Err(_)) | None => Unanswered::Unknown,
            };
            // The call may fail at once, and a loop of retries must let other tasks run.
            consume_budget().await;
            Err(failure.explain(&*self.route))
        }
    }

    #[inline]
    fn submit(
        self: &Arc<Self>,
        commands: Commands,
        frames: Frames,
        deadline: Instant,
        reply: Reply,
    ) {
        let caller = Caller { reply, traced: Traced::queued(commands.len()) };
        let submission = Submission { commands, frames, deadline: self.time_of(deadline) };
        let mut state = self.state.lock();
        if state.queue.submit(submission, caller) {
            self.request_poll(state);
        }
    }

    /// Executes the command of a state machine with sessions, and returns its response.
    pub(crate) async fn execute_bytes(
        self: &Arc<Self>,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ExecuteError> {
        let commands = Commands::one(&[], &command);
        drop(command); // Do not keep both while the call waits.
        self.execute(commands, Frames::OfMachine, deadline).await
    }

    /// Proposes an entry until there is an answer. The state machine must tolerate duplicates. The
    /// entry needs no number, so it does not wait behind commands.
    pub(crate) async fn propose(
        &self,
        entry: Bytes,
        deadline: Instant,
    ) -> Result<Outcome, ExecuteError> {
        let mut progress = Progress::Open;
        loop {
            match self.propose_once(vec![entry.clone()], deadline).await.remove(0) {
                Ok(answer) => return Ok(answer.outcome),
                Err(failure) => progress.on_failure(failure, deadline - Instant::now()),
            }
            if let Progress::Ended(Err(failure)) = progress {
                return Err(failure.explain(&*self.route));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Makes one attempt with entries that need no numbers, and returns a result for each.
    pub(crate) async fn propose_once(
        &self,
        entries: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<Answer, Unanswered>> {
        let results = self.route.propose(Proposal::of_entries(entries), deadline).await.results;
        if let Some(answer) = results.iter().flatten().next_back() {
            self.state.lock().queue.session.on_answer(self.now(), answer.clock_ms);
        }
        results
    }

    /// Returns whether the session should learn or advance the replicated clock.
    pub(super) fn is_tick_due(&self, is_leader: bool) -> bool {
        self.state.lock().queue.session.is_tick_due(self.now(), is_leader)
    }

    fn now(&self) -> kontiki_core::Instant {
        self.time_of(Instant::now())
    }

    #[inline]
    fn time_of(&self, at: Instant) -> kontiki_core::Instant {
        kontiki_core::Instant(0) + (at - self.epoch)
    }

    fn instant_of(&self, at: kontiki_core::Instant) -> Instant {
        self.epoch + Duration::from_nanos(at.0)
    }

    #[inline]
    fn request_poll(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let next_poll = mem::replace(&mut state.next_poll, NextPoll::AfterYield);
        drop(state);
        match next_poll {
            NextPoll::AfterYield => {}
            NextPoll::At(_) | NextPoll::AfterReply => self.needs_poll.notify_one(),
            NextPoll::Never => {
                self.home.spawn(Task { sender: Arc::clone(self), has_finished: false }.run())
            }
        }
    }

    /// Passes the replies to the queue, and polls it.
    fn poll_queue(
        &self,
        replies: &mut Vec<(u64, Replies)>,
        effects: &mut Effects<Unanswered, Caller>,
    ) -> NextPoll {
        let terms = self.route.terms();
        let now = self.now();
        let State { queue, next_poll } = &mut *self.state.lock();
        for (batch, replies) in replies.drain(..) {
            queue.visit_callers(batch, |caller, positions| {
                if let Some(traced) = &mut caller.traced {
                    traced.on_reply(&replies, positions);
                }
            });
            queue.on_reply(now, batch, replies.results, replies.times);
        }
        queue.session.set_terms(now, terms);
        *next_poll = queue.poll(now, effects);
        for Attempt { batch, .. } in &effects.attempts {
            queue.visit_callers(*batch, |caller, _| {
                if let Some(traced) = &mut caller.traced {
                    traced.on_attempt();
                }
            });
        }
        *next_poll
    }

    async fn propose_attempt(&self, attempt: Attempt) -> (u64, Replies) {
        (
            attempt.batch,
            self.route.propose(attempt.proposal, self.instant_of(attempt.deadline)).await,
        )
    }

    /// Closes the session with one attempt. If that fails, the session expires.
    fn close_session(&self, closing: Option<Bytes>) {
        let Some(closing) = closing else { return };
        let route = Arc::clone(&self.route);
        let deadline = self.home.deadline();
        let closing = Proposal::of_entries(vec![closing]);
        self.home.spawn(async move { drop(route.propose(closing, deadline).await) });
    }
}

impl Task {
    async fn run(mut self) {
        let sender = &*self.sender;
        let mut attempts = FuturesUnordered::new();
        let mut replies = Vec::new();
        let mut effects = Effects::default();
        while !self.has_finished {
            let next = sender.poll_queue(&mut replies, &mut effects);
            self.has_finished = next == NextPoll::Never;
            wake_callers(&mut effects);
            attempts.extend(effects.attempts.drain(..).map(|new| sender.propose_attempt(new)));
            sender.close_session(effects.closing.take());
            let pause = async {
                match next {
                    NextPoll::AfterYield => yield_now().await,
                    NextPoll::At(at) => sleep_until(sender.instant_of(at)).await,
                    NextPoll::AfterReply => std::future::pending().await,
                    NextPoll::Never => {}
                }
            };
            tokio::select! {
                biased;
                Some(reply) = attempts.next() => replies.push(reply),
                () = pause => {}
                () = sender.needs_poll.notified(), if next != NextPoll::AfterYield => {}
            }
            replies.extend(std::iter::from_fn(|| attempts.next().now_or_never()?));
        }
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        let Self { sender, deadline } = *self;
        sender.state.lock().queue.on_left(sender.now(), sender.time_of(deadline));
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if self.has_finished {
            return;
        }
        let mut effects = Effects::default();
        let mut state = self.sender.state.lock();
        state.queue.abort(&mut effects);
        state.next_poll = NextPoll::Never;
        drop(state);
        wake_callers(&mut effects);
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        // No task can be spawned while the thread ends.
        if !runtime::Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
            let mut session = mem::take(&mut self.state.lock().queue.session);
            session.set_terms(self.now(), self.route.terms());
            self.close_session(session.close());
        }
    }
}

fn wake_callers(effects: &mut Effects<Unanswered, Caller>) {
    effects.wakers.drain(..).for_each(Waker::wake);
    for (caller, outcome) in effects.outcomes.drain(..) {
        // Ignore the error: the caller has left.
        match caller.reply {
            Reply::One(reply) => _ = reply.send(outcome),
            Reply::Beginning(mut list) => {
                list.begun.outcomes.push(outcome);
                _ = list.reply.send(list.begun);
            }
            Reply::Polled => {}
        }
    }
}
