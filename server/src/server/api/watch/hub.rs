//! Dispatches events from the store to all watches of a node. Each event is read only once. The hub
//! never blocks the store, and never waits for clients.
//!
//! ```text
//!   Store ── new revision ─▶ dispatch_new: recent events, from memory ──┐
//!                                                                       ▼
//!                                                                   Registry ─▶ queues
//!                                                                       ▲
//!   queues ── have room ───▶ read_history: on blocking threads ─────────┘
//! ```

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, watch};
use tonic::Status;

use super::previous;
use super::queue::{Change, Queue};
use super::registry::{Create, HistoryPart, Registry, StreamSlot, WatchCounts};
use crate::server::node::backend::stopped;
use crate::store::{AuthError, Events, Failure, HistoryLimits, KvError, StoreReader};

/// Limits for a single read of the history.
const HISTORY_LIMITS: HistoryLimits = HistoryLimits { events: 1000, bytes: 256 << 10 };
/// The size of new events with their previous values after which the hub reads no more of these.
const PREVIOUS_BYTES_MAX: usize = 1 << 20;

/// Dispatches events to watches; see the [module documentation](self).
pub(crate) struct Hub {
    reader: StoreReader,
    registry: Mutex<Registry>,
    /// Notified when the first watch is created.
    first_watch: Notify,
    /// Notified when history can be sent to an unsynced watch.
    history_needed: Notify,
    stopping: watch::Sender<bool>,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// There may be more work.
    Done,
    /// There is no work.
    Idle,
    /// The step must be repeated on a thread that may block.
    MustBlock,
}

/// The kind of thread that runs a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunOn {
    /// An async task, which must not block.
    Task,
    /// A blocking thread.
    Thread,
}

impl Hub {
    pub fn new(reader: StoreReader) -> Arc<Self> {
        Arc::new(Self {
            reader,
            registry: Mutex::new(Registry::new()),
            first_watch: Notify::new(),
            history_needed: Notify::new(),
            stopping: watch::Sender::new(false),
        })
    }

    /// Dispatches events until the store fails.
    pub async fn run(self: Arc<Self>) {
        let (live, past) = (Arc::clone(&self).run_dispatch(), Arc::clone(&self).run_catch_up());
        let outcome = tokio::select! {
            outcome = live => outcome,
            outcome = past => outcome,
            () = self.run_permission_checks() => Ok(()),
        };
        if let Err(failure) = outcome {
            tracing::error!(%failure, "cannot read the store, closing all watches");
            self.end();
        }
    }

    /// Ends all current and future streams, so that their clients reconnect to other members.
    pub fn end(&self) {
        self.stopping.send_replace(true);
        self.registry().end(&stopped());
    }

    /// Returns the numbers of streams and watches.
    pub fn counts(&self) -> WatchCounts {
        self.registry().counts()
    }

    /// Returns a channel that becomes true when [`end`](Self::end) is called.
    pub fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    pub(super) fn open(&self, queue: Arc<Queue>) -> StreamSlot {
        self.registry().open(queue)
    }

    pub(super) fn close(&self, stream: StreamSlot) {
        self.registry().close(stream);
    }

    /// Adds a watch to a stream. Returns the status that the response contains.
    pub(super) fn create(&self, stream: StreamSlot, create: Create) -> Status {
        let mut registry = self.registry();
        let is_first = registry.is_empty();
        // Read the revision under the lock, so that no later event is dispatched before the watch
        // exists.
        let revision = self.reader.revision();
        if let Err(error) = registry.admit(stream, &create, &self.reader.auth(), revision) {
            return error.into();
        }
        let created = registry.create(stream, create, revision);
        if registry.needs_history() {
            self.history_needed.notify_one();
        }
        if is_first {
            self.first_watch.notify_one();
        }
        created
    }

    /// Responds to a request for a watch with invalid credentials.
    pub(super) fn refuse(&self, stream: StreamSlot, error: AuthError) {
        self.registry().refuse(stream, error, self.reader.revision());
    }

    pub(super) fn cancel(&self, stream: StreamSlot, watch_id: i64) {
        let mut registry = self.registry();
        registry.cancel(stream, watch_id, self.reader.revision());
    }

    pub(super) fn request_progress(&self, stream: StreamSlot) {
        let mut registry = self.registry();
        registry.request_progress(stream, self.reader.revision());
    }

    pub(super) fn notify_idle(&self, stream: StreamSlot) {
        self.registry().notify_idle(stream);
    }

    pub(super) fn on_room(&self, stream: StreamSlot) {
        self.registry().on_room(stream);
        self.history_needed.notify_one();
    }

    async fn run_dispatch(self: Arc<Self>) -> Result<(), Failure> {
        let mut newest = self.reader.newest();
        loop {
            newest.borrow_and_update();
            match self.step(Self::dispatch_new).await? {
                Step::Done => tokio::task::yield_now().await,
                Step::Idle | Step::MustBlock if self.registry().is_empty() => {
                    self.first_watch.notified().await;
                }
                Step::Idle | Step::MustBlock => {
                    if newest.changed().await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }

    async fn run_catch_up(self: Arc<Self>) -> Result<(), Failure> {
        loop {
            match self.step(Self::read_history).await? {
                Step::Done => tokio::task::yield_now().await,
                Step::Idle | Step::MustBlock => self.history_needed.notified().await,
            }
        }
    }

    /// Ends watches when users or roles change, also without new events.
    async fn run_permission_checks(&self) {
        let mut changes = self.reader.auth_changes();
        while changes.changed().await.is_ok() {
            drop(self.permitted());
        }
    }

    /// Runs a step on this task, or on a blocking thread if necessary.
    async fn step(
        self: &Arc<Self>,
        step: fn(&Self, RunOn) -> Result<Step, Failure>,
    ) -> Result<Step, Failure> {
        match step(self, RunOn::Task)? {
            Step::MustBlock => {
                let hub = Arc::clone(self);
                let done = tokio::task::spawn_blocking(move || step(&hub, RunOn::Thread)).await;
                // Ignore the error: the runtime is shutting down.
                done.unwrap_or(Ok(Step::Idle))
            }
            step => Ok(step),
        }
    }

    /// Dispatches new events to the synced watches.
    pub(super) fn dispatch_new(&self, on: RunOn) -> Result<Step, Failure> {
        let Some(from) = self.registry().next() else { return Ok(Step::Idle) };
        if self.reader.revision() < from {
            return Ok(Step::Idle);
        }
        let events = match on {
            RunOn::Task => self.reader.events_in_memory(from, HISTORY_LIMITS),
            RunOn::Thread => self.reader.events(from, HISTORY_LIMITS).map(Some),
        };
        let Events { events, until } = match events {
            Ok(Some(events)) => events,
            Ok(None) => return Ok(Step::MustBlock),
            Err(Failure::Refused(KvError::Compacted)) => {
                // A restored snapshot has skipped these events. Watches either catch up from the
                // remaining history or are canceled.
                self.registry().skip_to(self.reader.revision());
                self.history_needed.notify_one();
                return Ok(Step::Done);
            }
            Err(failure) => return Err(failure),
        };
        let mut changes: Vec<Change> = events.into_iter().map(Change::new).collect();
        let wanted: Vec<&mut Change> = {
            let registry = self.registry();
            let unread = changes.iter_mut().filter(|change| change.is_previous_unread());
            unread.filter(|change| registry.wants_previous(change)).collect()
        };
        if !wanted.is_empty() && on == RunOn::Task {
            return Ok(Step::MustBlock);
        }
        let mut bytes = 0;
        for change in wanted {
            change.previous = previous::read(&self.reader, change)?;
            bytes += change.bytes();
            if bytes >= PREVIOUS_BYTES_MAX {
                break;
            }
        }
        let changes: Vec<_> = changes.into_iter().map(Arc::new).collect();
        let mut registry = self.permitted();
        registry.dispatch(&changes, until);
        if registry.needs_history() {
            self.history_needed.notify_one();
        }
        Ok(Step::Done)
    }

    /// Reads a part of the history for unsynced watches.
    pub(super) fn read_history(&self, on: RunOn) -> Result<Step, Failure> {
        let Some(from) = self.registry().next_history_read() else { return Ok(Step::Idle) };
        if on == RunOn::Task {
            return Ok(Step::MustBlock);
        }
        let Events { events, until } = match self.reader.events(from, HISTORY_LIMITS) {
            Ok(events) => events,
            Err(Failure::Refused(KvError::Compacted)) => {
                self.registry().cancel_compacted(self.reader.compacted());
                return Ok(Step::Done);
            }
            Err(failure) => return Err(failure),
        };
        let changes: Vec<_> = events.into_iter().map(Change::new).map(Arc::new).collect();
        let revision = self.reader.revision();
        self.permitted().deliver(&HistoryPart { from, until, changes: &changes, revision });
        Ok(Step::Done)
    }

    /// Returns the registry without the watches that are no longer permitted.
    fn permitted(&self) -> MutexGuard<'_, Registry> {
        let mut registry = self.registry();
        registry.enforce(&self.reader.auth(), self.reader.revision());
        registry
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
