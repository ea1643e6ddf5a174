//! Gathers the commands of all callers of a session into batches.
//!
//! ```text
//!   execute ──▶ the open batch ──┬─▶ its own task: one deadline, one range of numbers,
//!   a piece of a list or stream ─┘   one request and one attempt at a time
//!                                    └─▶ the ends of all its commands ──▶ each caller reads its own
//! ```
//! A command pays only for a copy of its bytes, and for the wake-up of its caller. [`Batching`] decides
//! when the open batch leaves. A batch is given up when all of its callers have stopped waiting, so
//! each batch in memory has a caller. No batch waits for a caller to be polled.

use std::convert::Infallible;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::protocol::FormatNumber;
use kontiki_driver::sessions::client::{Call, Client, Commands, Sequence};
use tokio::sync::{Notify, SetOnce, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout, timeout_at};

use super::attempts::{Attempts, End, response_of};
use super::chain::{self, Place};
use super::failure::Unanswered;
use super::route::Route;
use super::spans::{Caller, Spans};
use crate::engine::batching::{Batching, ENOUGH_BYTES, Size, WAIT_MAX};
use crate::error::{ExecuteError, NotExecuted};
use crate::sync::lock;

/// The most time that a call loses to the deadline of its batch.
const DEADLINE_SPREAD_MAX: Duration = Duration::from_millis(10);
/// The time after its deadline in which a batch tells its callers on other runtimes how it has ended.
const REPORT_MAX: Duration = Duration::from_millis(50);

/// The calls of one session.
pub(crate) struct Batches {
    attempts: Attempts,
    gathering: Mutex<Gathering>,
    /// Wakes the task that waits for the open batch to be due.
    released: Notify,
}

/// The place of some commands in a batch.
pub(crate) struct Ticket {
    ends: Arc<Ends>,
    first: usize,
}

/// Invariant: an open batch has a watcher.
struct Gathering {
    /// Boxed, because most sessions of a host are idle.
    open: Option<Box<Batch>>,
    batching: Batching,
    watcher: Watcher,
    /// The size of the last batch, within a limit. The next is probably as large.
    expected_bytes: usize,
}

/// Closes when the last ticket of a batch is dropped.
type Gone = oneshot::Receiver<Infallible>;

/// The state of the task that closes the open batch when it is due.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Watcher {
    Absent,
    Awake,
    Asleep,
}

/// The reason why the open batch is not due.
enum Wait {
    OtherTasks,
    Release { time_left: Duration },
}

struct Batch {
    commands: Commands,
    spans: Spans,
    format: FormatNumber,
    /// Set for a piece of a list or a stream, which was not gathered.
    place: Option<Place>,
    /// The earliest deadline of its calls.
    deadline: Instant,
    /// The end of the time in which it may wait for other commands.
    due_at: kontiki_core::Instant,
    ends: Arc<Ends>,
    gone: Gone,
}

struct Ends {
    all: SetOnce<Vec<End>>,
    /// The deadline of the batch's first call.
    deadline: Instant,
    /// The runtime of the batch's task.
    runtime: tokio::runtime::Id,
    _wanted: oneshot::Sender<Infallible>,
}

/// A batch that has left. Its callers get their ends when it is dropped, also with its runtime.
struct Departure {
    batches: Arc<Batches>,
    callers: Weak<Ends>,
    is_gathered: bool,
    len: usize,
    /// The ends, or the failure of all commands if the task is dropped now.
    ends: Result<Vec<End>, Unanswered>,
}

/// The duty to close the open batch. If it is dropped with its runtime, that batch ends.
struct Watch(Option<Arc<Batches>>);

/// Returns the size of the commands of one caller.
#[inline]
fn call_size(commands: &Commands) -> Size {
    Size { callers: 1, requests: commands.len(), bytes: commands.size_bytes() }
}

impl Batches {
    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub(crate) fn route(&self) -> &dyn Route {
        &*self.attempts.route
    }

    pub(crate) const ENOUGH_BYTES: usize = ENOUGH_BYTES;

    pub(crate) fn new(route: Arc<dyn Route>, batching: Batching) -> Arc<Self> {
        let gathering =
            Gathering { open: None, batching, watcher: Watcher::Absent, expected_bytes: 0 };
        let gathering = Mutex::new(gathering);
        Arc::new(Self { attempts: Attempts::new(route), gathering, released: Notify::new() })
    }

    /// Returns whether these commands are a batch by themselves.
    #[inline]
    pub(crate) fn is_enough(commands: &Commands) -> bool {
        call_size(commands).is_enough()
    }

    /// Moves one command to the open batch.
    pub(crate) fn submit(
        self: &Arc<Self>,
        commands: &mut Commands,
        format: FormatNumber,
        deadline: Instant,
    ) -> Ticket {
        let caller = Caller::queued(commands.len());
        let mut gathering = lock(&self.gathering);
        let is_displaced =
            gathering.open.as_ref().is_some_and(|open| !open.takes(commands, format, deadline));
        let displaced = if is_displaced { gathering.close() } else { None };
        let Gathering { open, batching, expected_bytes, .. } = &mut *gathering;
        let open = open.get_or_insert_with(|| Box::new(self.new_batch(format, deadline)));
        batching.on_arrived(open.due_at, call_size(commands));
        let ticket = open.ticket();
        open.spans.add(caller, ticket.first);
        open.add(commands, deadline, *expected_bytes);
        let full = if batching.is_full() { gathering.close() } else { None };
        let needs_watcher = gathering.open.is_some() && gathering.watcher == Watcher::Absent;
        if needs_watcher {
            gathering.watcher = Watcher::Awake;
        }
        self.wake_if_released(gathering);

        for batch in [displaced, full].into_iter().flatten() {
            self.attempts.route.spawn(Box::pin(Arc::clone(self).depart(batch)));
        }
        if needs_watcher {
            self.attempts.route.spawn(Box::pin(Watch(Some(Arc::clone(self))).run()));
        }
        ticket
    }

    /// Sends the next piece of a list or a stream as a batch of its own.
    pub(crate) fn submit_piece(
        self: &Arc<Self>,
        commands: Commands,
        chain: &mut chain::Sender,
        format: FormatNumber,
        deadline: Instant,
    ) -> Ticket {
        let mut batch = self.new_batch(format, deadline);
        let ticket = batch.ticket();
        batch.spans.add(Caller::queued(commands.len()), 0);
        batch.commands = commands;
        batch.place = Some(chain.next_place());
        self.attempts.route.spawn(Box::pin(Arc::clone(self).depart(batch)));
        ticket
    }

    /// Returns the reason why earlier commands have not ended.
    pub(crate) fn obstacle(&self) -> NotExecuted {
        self.attempts.route.explain(self.attempts.route.obstacle())
    }

    /// Executes the command of a state machine with sessions, and returns its response.
    pub(crate) async fn execute(
        self: &Arc<Self>,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ExecuteError> {
        let ticket = self.submit(&mut Commands::one(&[], &command), FormatNumber::ONE, deadline);
        drop(command); // Do not keep both while the call waits.
        ticket.wait().await;
        response_of(ticket.end(0)).cloned()
    }

    /// Proposes an entry until there is an answer. The state machine must tolerate duplicates. The
    /// entry needs no number, so it does not wait behind commands.
    pub(crate) async fn propose(&self, entry: Bytes, deadline: Instant) -> End {
        let due_at = self.attempts.route.now() + WAIT_MAX;
        // Boxed, because every replica keeps a task that has many of these calls.
        let mut ends = Box::pin(self.attempts.run(
            Call::of_entry(entry),
            Spans::default(),
            None,
            due_at,
            deadline,
        ))
        .await;
        ends.pop().expect("the entry has an end")
    }

    /// Returns the client that keeps the time.
    pub(super) fn client(&self) -> MutexGuard<'_, Client> {
        self.attempts.client()
    }

    fn new_batch(&self, format: FormatNumber, deadline: Instant) -> Batch {
        let (_wanted, gone) = oneshot::channel();
        let runtime = self.attempts.route.runtime().id();
        let ends = Arc::new(Ends { all: SetOnce::new(), deadline, runtime, _wanted });
        let due_at = self.attempts.route.now() + WAIT_MAX;
        Batch {
            commands: Commands::default(),
            spans: Spans::default(),
            format,
            place: None,
            deadline,
            due_at,
            ends,
            gone,
        }
    }

    #[inline]
    fn wake_if_released(&self, mut gathering: MutexGuard<'_, Gathering>) {
        if gathering.watcher == Watcher::Asleep && gathering.batching.is_released() {
            gathering.watcher = Watcher::Awake;
            drop(gathering);
            self.released.notify_one();
        }
    }

    /// Waits until the open batch is due, and closes it. `None` if a caller has closed it.
    async fn close_when_due(&self) -> Option<Batch> {
        loop {
            let now = self.attempts.route.now();
            let wait = {
                let mut gathering = lock(&self.gathering);
                let Some(wait) = gathering.next_wait(now) else {
                    gathering.watcher = Watcher::Absent;
                    return gathering.close();
                };
                wait
            };
            match wait {
                Wait::OtherTasks => yield_now().await,
                // Ignore the error: the batch is then due.
                Wait::Release { time_left } => {
                    _ = timeout(time_left, self.released.notified()).await
                }
            }
        }
    }

    /// Returns the future that runs a closed batch to its end.
    fn depart(self: Arc<Self>, batch: Batch) -> impl Future<Output = ()> + Send {
        let Batch { commands, spans, format, place, deadline, due_at, ends, gone } = batch;
        let mut departure = Departure {
            batches: self,
            callers: Arc::downgrade(&ends),
            is_gathered: place.is_none(),
            len: commands.len(),
            ends: Err(Unanswered::refused(NotExecuted::Stopped)),
        };
        let sequence = place.as_ref().map_or(Sequence::Independent, |place| place.sequence);
        async move {
            let departure = &mut departure;
            departure.ends = Err(Unanswered::Unknown);
            let attempts = &departure.batches.attempts;
            let call =
                Call::of_commands(commands).in_sequence(sequence, format.has_order_and_keys());
            departure.ends = tokio::select! {
                biased;
                _ = gone => return,
                ends = attempts.run(call, spans, place, due_at, deadline) => Ok(ends),
            };
        }
    }
}

impl Ticket {
    /// Waits until the batch has ended. Its task keeps the deadline, unless its runtime is blocked. So a
    /// caller on another runtime has a timer of its own.
    pub(crate) async fn wait(&self) {
        if tokio::runtime::Handle::try_current().is_ok_and(|own| own.id() != self.ends.runtime) {
            // Ignore the error: the ends are then unknown.
            _ = Box::pin(timeout_at(self.deadline() + REPORT_MAX, self.ends.all.wait())).await;
        } else {
            self.ends.all.wait().await;
        }
    }

    #[inline]
    pub(crate) fn deadline(&self) -> Instant {
        self.ends.deadline
    }

    /// Returns the end of one of the ticket's commands, after the [wait](Self::wait).
    #[inline]
    pub(crate) fn end(&self, offset: usize) -> &End {
        static UNKNOWN: End = Err(ExecuteError::Unknown);
        self.ends.all.get().map_or(&UNKNOWN, |ends| &ends[self.first + offset])
    }
}

impl Gathering {
    /// Returns the next wait of the watcher. `None` if the open batch is due, or if there is none.
    fn next_wait(&mut self, now: kontiki_core::Instant) -> Option<Wait> {
        self.watcher = Watcher::Awake;
        let due_at = self.batching.deadline()?;
        if self.batching.is_due(now) {
            return None;
        }
        self.batching.begin_turn();
        if self.batching.is_released() {
            return Some(Wait::OtherTasks);
        }
        self.watcher = Watcher::Asleep;
        Some(Wait::Release { time_left: due_at.since(now) })
    }

    fn close(&mut self) -> Option<Batch> {
        let mut batch = *self.open.take()?;
        self.expected_bytes = batch.commands.size_bytes().min(2 * ENOUGH_BYTES);
        if self.batching.is_full() {
            batch.due_at = kontiki_core::Instant(0);
        }
        self.batching.on_left();
        Some(batch)
    }
}

impl Batch {
    /// Returns the ticket for the commands that are added next.
    fn ticket(&self) -> Ticket {
        Ticket { ends: Arc::clone(&self.ends), first: self.commands.len() }
    }

    /// Returns whether a command may join. One that is a batch by itself is not copied.
    fn takes(&self, command: &Commands, format: FormatNumber, deadline: Instant) -> bool {
        let distance = deadline.max(self.deadline) - deadline.min(self.deadline);
        distance < DEADLINE_SPREAD_MAX && format == self.format && !Batches::is_enough(command)
    }

    fn add(&mut self, command: &mut Commands, deadline: Instant, expected_bytes: usize) {
        if !self.commands.is_empty() {
            // Growing step by step would copy the batch once more.
            self.commands.reserve(expected_bytes.saturating_sub(self.commands.size_bytes()));
        }
        self.commands.append(command);
        self.deadline = self.deadline.min(deadline);
    }
}

impl Watch {
    async fn run(mut self) {
        let Some(batches) = &self.0 else { return };
        let batch = batches.close_when_due().await;
        if let Some((batches, batch)) = self.0.take().zip(batch) {
            batches.depart(batch).await;
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let Some(batches) = self.0.take() else { return };
        let mut gathering = lock(&batches.gathering);
        gathering.watcher = Watcher::Absent;
        let Some(batch) = gathering.close() else { return };
        drop(gathering);
        drop(batches.depart(batch));
    }
}

impl Drop for Departure {
    fn drop(&mut self) {
        if let Some(callers) = self.callers.upgrade() {
            let ends = mem::replace(&mut self.ends, Ok(Vec::new())).unwrap_or_else(|failure| {
                vec![Err(self.batches.attempts.route.error_of(failure)); self.len]
            });
            drop(callers.all.set(ends)); // Nothing else sets it.
        }
        // Only now, or the next batch could leave without the callers that are not awake yet.
        if self.is_gathered {
            let mut gathering = lock(&self.batches.gathering);
            gathering.batching.on_answered(self.len);
            if gathering.watcher == Watcher::Absent {
                gathering.batching.begin_turn();
            }
            self.batches.wake_if_released(gathering);
        }
    }
}
