//! Drives the [`Queue`] of a session, whose module comment explains the way of a call.
//!
//! Callers submit commands and take outcomes under one lock. One task polls the queue and proposes its
//! attempts, so no command waits for a caller to be polled. That task runs only while the queue has work,
//! because a host has thousands of sessions.

use std::future::poll_fn;
use std::mem;
use std::ops::ControlFlow::{Break, Continue};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kontiki_driver::protocol::FormatNumber;
use kontiki_driver::sessions::Outcome;
use kontiki_driver::sessions::client::queue::{
    Attempt, CallerId, CommandResult, Effects, NextPoll, Queue, Submission,
};
use kontiki_driver::sessions::client::{Call, Commands, Sequence};
use kontiki_driver::sessions::linger::Linger;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::failure::Unanswered;
use super::route::{Proposal, Replies, Route};
use super::spans::{Spans, Traced};
use crate::engine::link::deadline;
use crate::error::{ExecuteError, NotExecuted};
use crate::sync::lock;

/// The time after a deadline in which the task tells callers on other runtimes their outcomes.
const REPORT_MAX: Duration = Duration::from_millis(50);

/// The sending side of one session. Dropping it closes the session.
pub(crate) struct Sender {
    pub(crate) route: Arc<dyn Route>,
    /// The start of the queue's time.
    epoch: Instant,
    state: Mutex<State>,
    needs_poll: Notify,
}

struct State {
    queue: Queue<Unanswered>,
    spans: Spans,
    has_task: bool,
    /// True if the task will poll the queue without another notification.
    is_poll_due: bool,
}

/// A caller's claim to its outcomes. Dropping it cancels the commands that still wait.
pub(crate) struct Ticket<'a> {
    sender: &'a Arc<Sender>,
    /// `None` while the queue does not know the caller.
    id: Option<CallerId>,
}

/// A call with one command. It takes the lock twice: to submit the command, and to take its outcome.
pub(crate) struct Execution<'a> {
    ticket: Ticket<'a>,
    unsent: Option<Submission>,
    timer: Option<Pin<Box<Sleep>>>,
}

/// The task of a sender. If its runtime drops it, the commands fail, so that callers elsewhere do not hang.
struct Task {
    sender: Arc<Sender>,
    has_finished: bool,
}

impl Sender {
    pub(crate) fn new(route: Arc<dyn Route>, linger: Linger) -> Arc<Self> {
        let queue = Queue::new(linger, route.call_timeout());
        let state = State { queue, spans: Spans::default(), has_task: false, is_poll_due: false };
        Arc::new(Self {
            route,
            epoch: Instant::now(),
            state: Mutex::new(state),
            needs_poll: Notify::new(),
        })
    }

    /// Returns the future that executes one command, and gives its encoded response.
    #[inline]
    pub(crate) fn execute(
        self: &Arc<Self>,
        command: Commands,
        format: FormatNumber,
        deadline: Instant,
    ) -> Execution<'_> {
        Execution {
            ticket: Ticket { sender: self, id: None },
            unsent: Some(self.submission(command, format, deadline)),
            timer: self.timer(deadline),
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
        self.execute(commands, FormatNumber::ONE, deadline).await
    }

    /// Begins a list or a stream.
    pub(crate) fn open_sequence(self: &Arc<Self>, sequence: Sequence) -> Ticket<'_> {
        // Only an unknown outcome breaks a list. Its usual cause is the deadline, which all commands share.
        let interruption = match sequence {
            Sequence::Stream => Unanswered::refused(NotExecuted::Interrupted),
            _ => Unanswered::Waiting,
        };
        let id = lock(&self.state).queue.open_sequence(sequence, interruption);
        Ticket { sender: self, id: Some(id) }
    }

    /// Proposes an entry until there is an answer. The state machine must tolerate duplicates. The
    /// entry needs no number, so it does not wait behind commands.
    pub(crate) async fn propose(
        &self,
        entry: Bytes,
        deadline: Instant,
    ) -> Result<Outcome, ExecuteError> {
        let mut call = Call::of_entry(entry);
        loop {
            let replies = self.route.propose(Proposal::of_entries(call.entries(), deadline)).await;
            let time_left = deadline - Instant::now();
            let next = {
                let client = &mut lock(&self.state).queue.client;
                client.on_attempt(&mut call, self.now(), replies.results, time_left)
            };
            match next {
                Break(mut only) => return only.remove(0).map_err(|it| self.route.error_of(it)),
                Continue(pause) => sleep(pause).await,
            }
        }
    }

    /// Returns whether the session should learn or advance the replicated clock.
    pub(super) fn is_tick_due(&self, is_leader: bool) -> bool {
        lock(&self.state).queue.client.tick(self.now(), is_leader).is_some()
    }

    /// Returns the response in the outcome of a command.
    #[inline]
    pub(crate) fn response_in(
        &self,
        outcome: CommandResult<Unanswered>,
    ) -> Result<Bytes, ExecuteError> {
        match outcome {
            Ok(Outcome::Executed(response)) => Ok(response),
            Ok(_) => Err(ExecuteError::Unknown),
            Err(failure) => Err(self.route.error_of(failure)),
        }
    }

    /// The task keeps the deadlines, unless its runtime is blocked. So a caller elsewhere needs its own timer.
    #[inline]
    fn timer(&self, deadline: Instant) -> Option<Pin<Box<Sleep>>> {
        let own = tokio::runtime::Handle::try_current().ok()?.id();
        (own != self.route.runtime().id()).then(|| Box::pin(sleep_until(deadline + REPORT_MAX)))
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
    fn submission(&self, commands: Commands, format: FormatNumber, at: Instant) -> Submission {
        Submission { commands, format: format.0, deadline: self.time_of(at) }
    }

    #[inline]
    fn request_poll(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if mem::replace(&mut state.is_poll_due, true) {
            return;
        }
        let has_task = mem::replace(&mut state.has_task, true);
        drop(state);
        if has_task {
            self.needs_poll.notify_one();
        } else {
            self.route
                .spawn(Box::pin(Task { sender: Arc::clone(self), has_finished: false }.run()));
        }
    }

    /// Passes the replies to the queue, and polls it.
    fn poll_queue(&self, replies: &mut Vec<(u64, Replies)>, effects: &mut Effects) -> NextPoll {
        let root_clock_ms = self.route.root_clock_ms();
        let lifetime = self.route.session_lifetime();
        let can_close = self.route.can_close_sessions();
        let now = self.now();
        let State { queue, spans, has_task, is_poll_due } = &mut *lock(&self.state);
        for (batch, replies) in replies.drain(..) {
            spans.on_reply(queue, batch, &replies);
            queue.on_reply(now, batch, replies.results, replies.times);
        }
        queue.set_lifetime(lifetime, can_close);
        if let Some(clock_ms) = root_clock_ms {
            queue.client.on_clock(now, clock_ms);
        }
        let next = queue.poll(now, effects);
        effects.attempts.iter().for_each(|attempt| spans.on_attempt(queue, attempt.batch));
        *is_poll_due = next == NextPoll::AfterYield;
        *has_task = next != NextPoll::Never;
        next
    }

    async fn propose_attempt(&self, attempt: Attempt) -> (u64, Replies) {
        let Attempt { batch, entries, has_commands, linger, deadline } = attempt;
        let deadline = self.instant_of(deadline);
        let proposal = Proposal { entries, has_commands, is_relayed: false, linger, deadline };
        (batch, self.route.propose(proposal).await)
    }

    /// Closes the session with one attempt. If that fails, the session expires.
    fn close_session(&self, closing: Bytes) {
        let route = Arc::clone(&self.route);
        let proposal = Proposal::of_entries(vec![closing], deadline(route.call_timeout()));
        self.route.spawn(Box::pin(async move { drop(route.propose(proposal).await) }));
    }
}

impl Task {
    async fn run(mut self) {
        let sender = &*self.sender;
        let mut attempts = FuturesUnordered::new();
        let mut replies = Vec::new();
        let mut effects = Effects::default();
        loop {
            let next = sender.poll_queue(&mut replies, &mut effects);
            effects.wakers.drain(..).for_each(|waker| waker.wake());
            attempts.extend(effects.attempts.drain(..).map(|it| sender.propose_attempt(it)));
            if let Some(closing) = effects.closing.take() {
                sender.close_session(closing);
            }
            if next == NextPoll::Never {
                break;
            }
            let pause = async {
                match next {
                    NextPoll::AfterYield => yield_now().await,
                    NextPoll::At(at) => sleep_until(sender.instant_of(at)).await,
                    NextPoll::AfterReply | NextPoll::Never => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(reply) = attempts.next() => replies.push(reply),
                () = sender.needs_poll.notified() => {}
                () = pause => {}
            }
            while let Some(Some(reply)) = attempts.next().now_or_never() {
                replies.push(reply);
            }
        }
        drop(attempts);
        self.has_finished = true;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if self.has_finished {
            return;
        }
        let mut effects = Effects::default();
        let mut state = lock(&self.sender.state);
        state.queue.abort(&mut effects);
        state.has_task = false;
        state.is_poll_due = false;
        drop(state);
        effects.wakers.into_iter().for_each(|waker| waker.wake());
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        // No task can be spawned while the thread ends.
        let is_ending =
            tokio::runtime::Handle::try_current().is_err_and(|it| it.is_thread_local_destroyed());
        let closing = lock(&self.state).queue.close();
        if let Some(closing) = closing.filter(|_| !is_ending && self.route.can_close_sessions()) {
            self.close_session(closing);
        }
    }
}

impl Future for Execution<'_> {
    type Output = Result<Bytes, ExecuteError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { ticket, unsent, timer } = &mut *self;
        let sender = ticket.sender;
        let mut outcome = None;
        if let Some(submission) = unsent.take() {
            let traced = Traced::queued(1);
            let mut state = lock(&sender.state);
            let (id, needs_poll) = state.queue.submit(submission, context.waker());
            ticket.id = Some(id);
            state.spans.add(id, traced);
            if needs_poll {
                sender.request_poll(state);
            }
        } else if let Some(id) = ticket.id {
            let State { queue, spans, .. } = &mut *lock(&sender.state);
            if queue.poll_outcomes(id, context.waker(), |only| outcome = Some(only)).is_ready() {
                ticket.id = None;
                spans.remove(id);
            }
        }
        match (outcome, timer) {
            (Some(outcome), _) => Poll::Ready(sender.response_in(outcome)),
            (None, Some(timer)) => timer.poll_unpin(context).map(|()| Err(ExecuteError::Unknown)),
            (None, None) => Poll::Pending,
        }
    }
}

impl Ticket<'_> {
    /// Adds commands to the list or the stream.
    pub(crate) fn extend(&self, commands: Commands, format: FormatNumber, deadline: Instant) {
        let Some(id) = self.id else { return };
        let traced = Traced::queued(commands.len());
        let submission = self.sender.submission(commands, format, deadline);
        let mut state = lock(&self.sender.state);
        state.queue.extend(id, submission);
        state.spans.add(id, traced);
        self.sender.request_poll(state);
    }

    /// Returns the number of commands that a stream should have in the queue.
    pub(crate) fn share(&self) -> usize {
        self.id.map_or(0, |id| lock(&self.sender.state).queue.share(id))
    }

    /// Waits for further outcomes, and appends them. The oldest command without one has this deadline.
    /// Returns false if the outcomes are overdue; the caller then gets no further ones.
    pub(crate) async fn receive(
        &self,
        outcomes: &mut Vec<CommandResult<Unanswered>>,
        deadline: Instant,
    ) -> bool {
        let Some(id) = self.id else { return false };
        let mut timer = self.sender.timer(deadline);
        poll_fn(|context| {
            let take = |outcome| outcomes.push(outcome);
            if lock(&self.sender.state).queue.poll_outcomes(id, context.waker(), take).is_ready() {
                return Poll::Ready(true);
            }
            timer.as_mut().map_or(Poll::Pending, |timer| timer.poll_unpin(context)).map(|()| false)
        })
        .await
    }

    /// Cancels the commands that still wait.
    pub(crate) fn release(&mut self) {
        if let Some(id) = self.id.take() {
            let mut state = lock(&self.sender.state);
            state.queue.release(id);
            state.spans.remove(id);
        }
    }
}

impl Drop for Ticket<'_> {
    #[inline]
    fn drop(&mut self) {
        self.release();
    }
}
