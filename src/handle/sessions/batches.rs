//! Gathers the commands of all callers of a session into batches.
//!
//! ```text
//!   execute ───────┐                     ┌─ its own task: one deadline, one range of numbers,
//!   execute_many ──┼─▶ the open batch ──▶│  one request and one attempt at a time
//!   a `Remote` ────┘                     └─▶ the ends of all its commands ──▶ each caller reads its own
//! ```
//! A command pays only for a copy of its bytes, and for the wake-up of its caller. [`Batching`] decides
//! when the open batch leaves. A batch is given up when all of its callers have stopped waiting, so
//! each batch in memory has a caller.

use std::convert::Infallible;
use std::mem;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::sessions::RESPONSES_MAX;
use kontiki_driver::sessions::client::{Call, Client, Commands, NoAnswer};
use tokio::sync::{Notify, SetOnce, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use super::attempts::{Attempts, End, response_of};
use super::route::Route;
use crate::engine::batching::{Batching, ENOUGH_BYTES, Size, WAIT_MAX};
use crate::error::ExecuteError;
use crate::sync::lock;

/// The longest wait for callers that were answered and have not run yet, because the runtime is busy. It
/// is also the most time that a call loses to the deadline of its batch.
const RETURN_MAX: Duration = Duration::from_millis(10);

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
    positions: Range<usize>,
}

/// Invariant: an open batch has a watcher.
struct Gathering {
    open: Option<Batch>,
    batching: Batching,
    watcher: Watcher,
    /// The size of the last batch, within a limit. The next is probably as large.
    expected_bytes: usize,
    /// Closes when the callers of the batch that has ended last have all run. They may have called again.
    returning: Option<Gone>,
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
    Answered(Gone),
    OtherTasks,
    Release { time_left: Duration },
}

struct Batch {
    commands: Commands,
    /// The earliest deadline of its calls.
    deadline: Instant,
    /// The end of the time in which it may wait for other commands.
    due_at: kontiki_core::Instant,
    ends: Arc<Ends>,
    gone: Gone,
}

struct Ends {
    all: SetOnce<Vec<End>>,
    _wanted: oneshot::Sender<Infallible>,
}

/// A batch that has left. Its callers get their ends when it is dropped, also with its runtime.
struct Departure {
    batches: Arc<Batches>,
    callers: Weak<Ends>,
    gone: Option<Gone>,
    len: usize,
    /// The ends, or the failure of all commands if the task is dropped now.
    ends: Result<Vec<End>, NoAnswer>,
}

/// The duty to close the open batch. If it is dropped with its runtime, that batch ends.
struct Watch(Option<Arc<Batches>>);

/// Returns the size of the commands of one caller.
#[inline]
pub(super) fn call_size(commands: &Commands) -> Size {
    Size { callers: 1, requests: commands.len(), bytes: commands.size_bytes() }
}

impl Batches {
    pub(crate) fn new(route: Arc<dyn Route>, batching: Batching) -> Arc<Self> {
        let gathering = Gathering {
            open: None,
            batching,
            watcher: Watcher::Absent,
            expected_bytes: 0,
            returning: None,
        };
        let gathering = Mutex::new(gathering);
        Arc::new(Self { attempts: Attempts::new(route), gathering, released: Notify::new() })
    }

    /// Moves the commands of one caller to the open batch. They are at most [`RESPONSES_MAX`].
    pub(crate) fn submit(self: &Arc<Self>, commands: &mut Commands, deadline: Instant) -> Ticket {
        let mut gathering = lock(&self.gathering);
        let is_displaced =
            gathering.open.as_ref().is_some_and(|open| !open.takes(commands, deadline));
        let displaced = if is_displaced { gathering.close() } else { None };
        let Gathering { open, batching, expected_bytes, .. } = &mut *gathering;
        let open = open.get_or_insert_with(|| Batch::new(self.attempts.route.now(), deadline));
        batching.on_arrived(open.due_at, call_size(commands));
        let ticket = open.add(commands, deadline, *expected_bytes);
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

    /// Executes the command of a state machine with sessions, and returns its response.
    pub(crate) async fn execute(
        self: &Arc<Self>,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ExecuteError> {
        let ticket = self.submit(&mut Commands::one(&[], &command), deadline);
        drop(command); // Do not keep both while the call waits.
        response_of(&ticket.ends().await[0]).cloned()
    }

    /// Proposes an entry until there is an answer. The state machine must tolerate duplicates. The
    /// entry needs no number, so it does not wait behind commands.
    pub(crate) async fn propose(&self, entry: Bytes, deadline: Instant) -> End {
        let due_at = self.attempts.route.now() + WAIT_MAX;
        // Boxed, because every replica keeps a task that has many of these calls.
        let mut ends = Box::pin(self.attempts.run(Call::of_entry(entry), due_at, deadline)).await;
        ends.pop().expect("the entry has an end")
    }

    /// Returns the client that keeps the time.
    pub(super) fn client(&self) -> MutexGuard<'_, Client> {
        self.attempts.client()
    }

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
            // Ignore the errors: the batch is then due.
            match wait {
                Wait::Answered(callers) => _ = timeout(RETURN_MAX, callers).await,
                Wait::OtherTasks => yield_now().await,
                Wait::Release { time_left } => {
                    _ = timeout(time_left, self.released.notified()).await
                }
            }
        }
    }

    /// Returns the future that runs a closed batch to its end.
    fn depart(self: Arc<Self>, batch: Batch) -> impl Future<Output = ()> + Send {
        let Batch { commands, deadline, due_at, ends, gone } = batch;
        let callers = Arc::downgrade(&ends);
        let len = commands.len();
        let mut departure = Departure {
            batches: self,
            callers,
            gone: Some(gone),
            len,
            ends: Err(NoAnswer::Stopped),
        };
        async move {
            let departure = &mut departure;
            departure.ends = Err(NoAnswer::Unknown);
            let attempts = &departure.batches.attempts;
            let gone = departure.gone.as_mut().expect("only the end takes it");
            departure.ends = tokio::select! {
                biased;
                _ = gone => return,
                ends = attempts.run(Call::of_commands(commands), due_at, deadline) => Ok(ends),
            };
        }
    }
}

impl Ticket {
    /// Waits until the batch has ended, and returns the ends of the ticket's commands.
    pub(crate) async fn ends(&self) -> &[End] {
        &self.ends.all.wait().await[self.positions.clone()]
    }
}

impl Gathering {
    /// Returns the next wait of the watcher. `None` if the open batch is due, or if there is none.
    fn next_wait(&mut self, now: kontiki_core::Instant) -> Option<Wait> {
        self.watcher = Watcher::Awake;
        let due_at = self.batching.deadline()?;
        if let Some(callers) = self.returning.take_if(|_| now < due_at) {
            return Some(Wait::Answered(callers));
        }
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
        let mut batch = self.open.take()?;
        self.expected_bytes = batch.commands.size_bytes().min(2 * ENOUGH_BYTES);
        if self.batching.is_full() {
            batch.due_at = kontiki_core::Instant(0);
        }
        self.batching.on_left();
        Some(batch)
    }
}

impl Batch {
    fn new(now: kontiki_core::Instant, deadline: Instant) -> Self {
        let (_wanted, gone) = oneshot::channel();
        let ends = Arc::new(Ends { all: SetOnce::new(), _wanted });
        Self { commands: Commands::default(), deadline, due_at: now + WAIT_MAX, ends, gone }
    }

    /// Returns whether commands may join. Those that are a batch by themselves are not copied.
    fn takes(&self, commands: &Commands, deadline: Instant) -> bool {
        let distance = deadline.max(self.deadline) - deadline.min(self.deadline);
        let len = (self.commands.len() + commands.len()) as u64;
        distance < RETURN_MAX && len <= RESPONSES_MAX && !call_size(commands).is_enough()
    }

    fn add(&mut self, commands: &mut Commands, deadline: Instant, expected_bytes: usize) -> Ticket {
        let first = self.commands.len();
        if first > 0 {
            // Growing step by step would copy the batch once more.
            self.commands.reserve(expected_bytes.saturating_sub(self.commands.size_bytes()));
        }
        self.commands.append(commands);
        self.deadline = self.deadline.min(deadline);
        Ticket { ends: Arc::clone(&self.ends), positions: first..self.commands.len() }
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
        let callers = self.callers.upgrade();
        let mut gathering = lock(&self.batches.gathering);
        gathering.batching.on_answered(self.len);
        gathering.returning = self.gone.take().filter(|_| callers.is_some());
        if gathering.watcher == Watcher::Absent {
            gathering.batching.begin_turn();
        }
        self.batches.wake_if_released(gathering);

        let Some(callers) = callers else { return };
        let ends = mem::replace(&mut self.ends, Ok(Vec::new())).unwrap_or_else(|failure| {
            vec![Err(self.batches.attempts.route.error_of(failure.into())); self.len]
        });
        drop(callers.all.set(ends)); // Nothing else sets it.
    }
}
