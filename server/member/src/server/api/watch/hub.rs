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
//! A step runs on a blocking thread if it has many events, matches or watches, or if it checks
//! permissions again. It then holds the registry for long, so tasks never block on that lock.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, MutexGuard, Notify, OwnedMutexGuard, watch};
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
/// The number of matches of events with watches up to which a task dispatches them.
const QUICK_MATCHES_MAX: usize = 4096;
/// The number of watches of a stream up to which a task visits all of them.
pub(super) const QUICK_WATCHES_MAX: usize = 256;

/// Dispatches events to watches; see the [module documentation](self).
pub(crate) struct Hub {
    reader: StoreReader,
    registry: Arc<Mutex<Registry>>,
    /// The numbers that were last reported.
    counts: watch::Sender<WatchCounts>,
    /// Notified when the first watch is created.
    first_watch: Notify,
    /// Notified when history can be sent to an unsynced watch.
    history_needed: Notify,
    stopping: watch::Sender<bool>,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HubProgress {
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
        let mut registry = Registry::new();
        registry.enforce(&reader.auth(), reader.revision());
        Arc::new(Self {
            reader,
            registry: Arc::new(Mutex::new(registry)),
            counts: watch::Sender::default(),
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
            outcome = self.run_permission_checks() => outcome,
        };
        if let Err(failure) = outcome {
            tracing::error!(%failure, "cannot read the store, closing all watches");
            self.end();
        }
    }

    /// Ends all current and future streams, so that their clients reconnect to other members.
    pub fn end(self: &Arc<Self>) {
        self.stopping.send_replace(true);
        self.soon(|locked| locked.registry.end(&stopped()));
    }

    /// Returns the numbers of streams and watches, or the previous ones during a long step.
    pub fn counts(&self) -> WatchCounts {
        if let Ok(registry) = self.registry.try_lock() {
            self.counts.send_replace(registry.counts());
        }
        *self.counts.borrow()
    }

    /// Returns a channel that becomes true when [`end`](Self::end) is called.
    pub fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// Waits for the registry.
    pub(super) async fn lock(&self) -> Locked<'_> {
        Locked { hub: self, registry: Arc::clone(&self.registry).lock_owned().await }
    }

    #[cfg(test)]
    pub(super) fn blocking_lock(&self) -> Locked<'_> {
        Locked { hub: self, registry: Arc::clone(&self.registry).blocking_lock_owned() }
    }

    pub(super) fn close(self: &Arc<Self>, stream: StreamSlot) {
        self.soon(move |locked| locked.visit_watches(stream, Registry::close));
    }

    pub(super) fn on_room(self: &Arc<Self>, stream: StreamSlot) {
        self.soon(move |mut locked| {
            locked.registry.on_room(stream);
            locked.hub.history_needed.notify_one();
        });
    }

    /// Changes the registry now if it is free, and in a task otherwise.
    fn soon(self: &Arc<Self>, change: impl FnOnce(Locked<'_>) + Send + 'static) {
        if let Ok(registry) = Arc::clone(&self.registry).try_lock_owned() {
            change(Locked { hub: self, registry });
        } else if let Ok(runtime) = Handle::try_current() {
            let hub = Arc::clone(self);
            runtime.spawn(async move { change(hub.lock().await) });
        }
    }

    async fn run_dispatch(self: Arc<Self>) -> Result<(), Failure> {
        let mut newest = self.reader.newest();
        loop {
            newest.borrow_and_update();
            match self.step(Self::dispatch_new).await? {
                HubProgress::Done => tokio::task::yield_now().await,
                HubProgress::Idle | HubProgress::MustBlock => {
                    let has_watches = !self.registry.lock().await.is_empty();
                    if !has_watches {
                        self.first_watch.notified().await;
                    } else if newest.changed().await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }

    async fn run_catch_up(self: Arc<Self>) -> Result<(), Failure> {
        loop {
            match self.step(Self::read_history).await? {
                HubProgress::Done => tokio::task::yield_now().await,
                HubProgress::Idle | HubProgress::MustBlock => self.history_needed.notified().await,
            }
        }
    }

    /// Ends watches when users or roles change, also without new events.
    async fn run_permission_checks(self: &Arc<Self>) -> Result<(), Failure> {
        let mut changes = self.reader.auth_changes();
        while changes.changed().await.is_ok() {
            self.step(Self::check_permissions).await?;
        }
        Ok(())
    }

    /// Runs a step on this task, or on a blocking thread if necessary.
    async fn step(
        self: &Arc<Self>,
        step: fn(&Self, RunOn) -> Result<HubProgress, Failure>,
    ) -> Result<HubProgress, Failure> {
        match step(self, RunOn::Task)? {
            HubProgress::MustBlock => {
                let hub = Arc::clone(self);
                let done = tokio::task::spawn_blocking(move || step(&hub, RunOn::Thread)).await;
                // Ignore the error: the runtime is shutting down.
                done.unwrap_or(Ok(HubProgress::Idle))
            }
            step => Ok(step),
        }
    }

    /// Dispatches new events to the synced watches.
    pub(super) fn dispatch_new(&self, on: RunOn) -> Result<HubProgress, Failure> {
        let Some(next) = self.registry(on).map(|it| it.next()) else {
            return Ok(HubProgress::MustBlock);
        };
        let Some(from) = next.filter(|from| *from <= self.reader.revision()) else {
            return Ok(HubProgress::Idle);
        };
        let events = match on {
            RunOn::Task => {
                self.reader.try_glance().map_or(Ok(None), |it| it.events(from, HISTORY_LIMITS))
            }
            RunOn::Thread => self.reader.events(from, HISTORY_LIMITS).map(Some),
        };
        let Events { events, until } = match events {
            Ok(Some(events)) => events,
            Ok(None) => return Ok(HubProgress::MustBlock),
            Err(Failure::Refused(KvError::Compacted)) if on == RunOn::Task => {
                return Ok(HubProgress::MustBlock);
            }
            Err(Failure::Refused(KvError::Compacted)) => {
                // A restored snapshot has skipped these events. Watches either catch up from the
                // remaining history or are canceled.
                self.registry.blocking_lock().skip_to(self.reader.revision());
                self.history_needed.notify_one();
                return Ok(HubProgress::Done);
            }
            Err(failure) => return Err(failure),
        };
        let mut changes: Vec<Change> = events.into_iter().map(Change::new).collect();
        let wanted: Vec<&mut Change> = {
            let Some(registry) = self.registry(on) else { return Ok(HubProgress::MustBlock) };
            if on == RunOn::Task && !registry.matches_at_most(&changes, QUICK_MATCHES_MAX) {
                return Ok(HubProgress::MustBlock);
            }
            let unread = changes.iter_mut().filter(|change| change.is_previous_unread());
            unread.filter(|change| registry.wants_previous(change)).collect()
        };
        if !wanted.is_empty() && on == RunOn::Task {
            return Ok(HubProgress::MustBlock);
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
        let Some(mut registry) = self.permitted(on) else { return Ok(HubProgress::MustBlock) };
        registry.dispatch(&changes, until);
        if registry.needs_history() {
            self.history_needed.notify_one();
        }
        Ok(HubProgress::Done)
    }

    /// Reads a part of the history for unsynced watches.
    pub(super) fn read_history(&self, on: RunOn) -> Result<HubProgress, Failure> {
        let next = self.registry(on).map(|mut registry| registry.next_history_read());
        let Some(next) = next else { return Ok(HubProgress::MustBlock) };
        let Some(from) = next else { return Ok(HubProgress::Idle) };
        if on == RunOn::Task {
            return Ok(HubProgress::MustBlock);
        }
        let Events { events, until } = match self.reader.events(from, HISTORY_LIMITS) {
            Ok(events) => events,
            Err(Failure::Refused(KvError::Compacted)) => {
                self.registry.blocking_lock().cancel_compacted(self.reader.compacted());
                return Ok(HubProgress::Done);
            }
            Err(failure) => return Err(failure),
        };
        let changes: Vec<_> = events.into_iter().map(Change::new).map(Arc::new).collect();
        let revision = self.reader.revision();
        let part = HistoryPart { from, until, changes: &changes, revision };
        let Some(mut registry) = self.permitted(on) else { return Ok(HubProgress::MustBlock) };
        registry.deliver(&part);
        Ok(HubProgress::Done)
    }

    /// Ends the watches that are no longer permitted.
    pub(super) fn check_permissions(&self, on: RunOn) -> Result<HubProgress, Failure> {
        Ok(self.permitted(on).map_or(HubProgress::MustBlock, |_| HubProgress::Idle))
    }

    /// Returns the registry without the watches that are no longer permitted, or `None` if a task
    /// would have to wait or to check them.
    fn permitted(&self, on: RunOn) -> Option<MutexGuard<'_, Registry>> {
        let mut registry = self.registry(on)?;
        let auth = self.reader.auth();
        if on == RunOn::Task && !registry.complies_with(&auth) {
            return None;
        }
        registry.enforce(&auth, self.reader.revision());
        Some(registry)
    }

    /// Locks the registry for a step. Returns `None` if a task would have to wait.
    fn registry(&self, on: RunOn) -> Option<MutexGuard<'_, Registry>> {
        match on {
            RunOn::Task => self.registry.try_lock().ok(),
            RunOn::Thread => Some(self.registry.blocking_lock()),
        }
    }
}

/// The hub with its registry locked, for a request of a stream.
pub(super) struct Locked<'a> {
    hub: &'a Hub,
    registry: OwnedMutexGuard<Registry>,
}

impl Locked<'_> {
    pub fn open(mut self, queue: Arc<Queue>) -> StreamSlot {
        self.registry.open(queue)
    }

    /// Adds a watch to a stream. Returns the status that the response contains.
    pub fn create(self, stream: StreamSlot, create: Create) -> Status {
        let Self { hub, mut registry } = self;
        let is_first = registry.is_empty();
        // Read the revision under the lock, so that no later event is dispatched before the watch
        // exists.
        let revision = hub.reader.revision();
        if let Err(error) = registry.admit(stream, &create, &hub.reader.auth(), revision) {
            return error.into();
        }
        let created = registry.create(stream, create, revision);
        if registry.needs_history() {
            hub.history_needed.notify_one();
        }
        if is_first {
            hub.first_watch.notify_one();
        }
        created
    }

    /// Responds to a request for a watch with invalid credentials.
    pub fn refuse(self, stream: StreamSlot, error: AuthError) {
        self.registry.refuse(stream, error, self.hub.reader.revision());
    }

    pub fn cancel(mut self, stream: StreamSlot, watch_id: i64) {
        self.registry.cancel(stream, watch_id, self.hub.reader.revision());
    }

    pub fn request_progress(mut self, stream: StreamSlot) {
        self.registry.request_progress(stream, self.hub.reader.revision());
    }

    pub fn notify_idle(self, stream: StreamSlot) {
        self.visit_watches(stream, Registry::notify_idle);
    }

    /// Runs `visit` now, or on a blocking thread if the stream has many watches. That thread takes
    /// over the lock, so later requests see the result.
    fn visit_watches(self, stream: StreamSlot, visit: fn(&mut Registry, StreamSlot)) {
        let mut registry = self.registry;
        if registry.watch_count(stream) > QUICK_WATCHES_MAX
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn_blocking(move || visit(&mut registry, stream));
        } else {
            visit(&mut registry, stream);
        }
    }
}
