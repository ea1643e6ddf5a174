//! The background thread of the store, which flushes changes and sweeps compacted versions.
//!
//! No other thread writes the tables. If the thread fails, it stores the error for all callers and
//! exits.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock};
use std::sync::{RwLockReadGuard, RwLockWriteGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kontiki::Index;
use tokio::sync::watch;

use super::auth::Auth;
use super::base::Base;
use super::error::StoreError;
use super::flush::flush;
use super::meter::StoreMeter;
use super::state::State;
use super::sweep;
use super::tables::Tables;

/// Interval for checking whether the merges are done.
const MERGE_POLL: Duration = Duration::from_millis(5);

/// The progress of the store's background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The last entry whose effects are durable. The log is needed only after this entry.
    pub durable_applied: Index,
    /// Versions compacted up to this revision are deleted from disk.
    pub swept: i64,
}

impl From<&Base> for Progress {
    fn from(base: &Base) -> Self {
        Self { durable_applied: base.mark.applied, swept: base.local.sweep.done }
    }
}

/// State shared by the flusher thread, the writer and the readers.
pub(super) struct Shared {
    state: RwLock<State>,
    control: Mutex<Control>,
    changed: Condvar,
    pub progress: watch::Sender<Progress>,
    /// The newest revision that readers can see.
    pub newest: watch::Sender<i64>,
    /// The users and roles. Updated before readers can see the state to which they belong.
    pub auth: watch::Sender<Arc<Auth>>,
    pub meter: StoreMeter,
}

#[derive(Default)]
struct Control {
    is_flush_requested: bool,
    /// Flush until this entry is durable. This may take several flushes.
    flush_up_to: Index,
    is_stopping: bool,
    failed: Option<StoreError>,
}

impl Control {
    fn is_flush_waiting(&self, durable: Index) -> bool {
        self.is_flush_requested || self.flush_up_to > durable
    }
}

impl Shared {
    pub fn new(state: State) -> Self {
        let progress = watch::Sender::new(Progress::from(&*state.base));
        let newest = watch::Sender::new(state.mark.revision);
        let auth = watch::Sender::new(Arc::clone(&state.mark.auth));
        let (control, changed) = (Mutex::default(), Condvar::new());
        let meter = StoreMeter::new();
        Self { state: RwLock::new(state), control, changed, progress, newest, auth, meter }
    }

    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        // A panic during a request leaves it half applied. Do not let readers see that state.
        self.state.read().expect("no request panicked")
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().expect("no request panicked")
    }

    /// Replaces the whole state. The flusher discards the result of a write in progress.
    pub fn replace(&self, state: State) {
        let mut current = self.write();
        self.progress.send_replace(Progress::from(&*state.base));
        let revision = state.mark.revision;
        self.publish_auth(&state);
        *current = state;
        drop(current);
        self.publish_revision(revision);
        self.control().flush_up_to = Index::ZERO;
        self.request_flush();
    }

    /// Notifies watchers of a new revision. The caller must not hold the state lock, so that
    /// watchers never delay writers.
    pub fn publish_revision(&self, revision: i64) {
        self.newest.send_if_modified(|newest| {
            let is_newer = *newest < revision;
            *newest = revision.max(*newest);
            is_newer
        });
    }

    /// Publishes the users and roles if they have changed. The caller must still hold the state lock.
    pub fn publish_auth(&self, state: &State) {
        self.auth.send_if_modified(|auth| {
            let is_new = !Arc::ptr_eq(auth, &state.mark.auth);
            if is_new {
                *auth = Arc::clone(&state.mark.auth);
            }
            is_new
        });
    }

    /// Replaces the view `old` of the tables with `new`, unless the whole state was replaced in the
    /// meantime. Returns true if there is more to sweep.
    pub fn advance(&self, old: &Arc<Base>, new: Base) -> bool {
        let mut state = self.write();
        if Arc::ptr_eq(&state.base, old) {
            self.progress.send_replace(Progress::from(&new));
            state.advance(new);
        }
        sweep::is_due(&state.base)
    }

    /// Returns true if writes based on `base` are obsolete: the store is closing, or its state was
    /// replaced.
    fn is_obsolete(&self, base: &Arc<Base>) -> bool {
        self.control().is_stopping || !Arc::ptr_eq(&self.read().base, base)
    }

    /// Returns true if the state is not locked and has less than `bytes_max` of unflushed changes.
    pub fn has_room(&self, bytes_max: usize) -> bool {
        self.state.try_write().is_ok_and(|state| state.active.bytes() < bytes_max)
    }

    /// Requests a flush without waiting for it.
    pub fn request_flush(&self) {
        self.control().is_flush_requested = true;
        self.changed.notify_all();
    }

    /// Requests flushes until the entry `applied` is durable. One flush may not be enough, because
    /// a flush in progress does not include the latest changes.
    pub fn request_flush_up_to(&self, applied: Index) {
        let mut control = self.control();
        control.flush_up_to = control.flush_up_to.max(applied);
        drop(control);
        self.changed.notify_all();
    }

    /// Replaces the view of the tables by a newer one, with a flush that may be empty.
    pub fn renew_base(&self) -> Result<(), StoreError> {
        let newest = self.read().base.tables.db.seqno();
        let is_renewed = |state: &State| state.base.snapshot.seqno() > newest;
        // A flush that is in progress may have taken its view already.
        while !is_renewed(&self.read()) {
            let mut state = self.write();
            if state.frozen.is_none() {
                state.freeze();
            }
            drop(state);
            self.request_flush();
            self.wait_until(|state| is_renewed(state) || state.frozen.is_none())?;
        }
        Ok(())
    }

    /// Blocks until `ready` returns true. The condition is checked after each step of the flusher.
    pub fn wait_until(&self, ready: impl Fn(&State) -> bool) -> Result<(), StoreError> {
        let mut control = self.control();
        loop {
            if let Some(error) = &control.failed {
                return Err(error.clone());
            }
            // Lock order: the flusher never holds the state lock while it locks `control`.
            if ready(&self.read()) {
                return Ok(());
            }
            if control.is_stopping {
                return Err(StoreError::Closed);
            }
            control = self.changed.wait(control).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Fails all further writes with this error.
    pub fn fail(&self, error: StoreError) {
        tracing::error!(%error, "key-value store failed");
        self.control().failed = Some(error);
        self.changed.notify_all();
    }

    /// Returns the error if the store failed.
    pub fn check(&self) -> Result<(), StoreError> {
        match &self.control().failed {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    fn control(&self) -> MutexGuard<'_, Control> {
        self.control.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks until there is a task.
    fn next_task(&self, flush_at: Instant, sweep_is_due: bool) -> Task {
        let durable = self.read().base.mark.applied;
        let mut control = self.control();
        loop {
            let left = flush_at.saturating_duration_since(Instant::now());
            if control.is_stopping {
                return Task::Stop;
            } else if control.is_flush_waiting(durable) || left.is_zero() {
                control.is_flush_requested = false;
                return Task::Flush;
            } else if sweep_is_due {
                return Task::Sweep;
            }
            let waited = self.changed.wait_timeout(control, left);
            control = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    Flush,
    Sweep,
    Stop,
}

/// The running flusher thread. Dropping it stops the thread without a final flush.
pub(super) struct Flusher {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Flusher {
    pub fn start(shared: &Arc<Shared>, interval: Duration) -> Result<Self, StoreError> {
        let thread_shared = Arc::clone(shared);
        let thread = std::thread::Builder::new()
            .name("kv-flusher".into())
            .spawn(move || run(&thread_shared, interval))
            .map_err(|error| StoreError::Thread(Arc::new(error)))?;
        Ok(Self { shared: Arc::clone(shared), thread: Some(thread) })
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.shared.control().is_stopping = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // The thread reports its errors in `failed`.
            let _ = thread.join();
        }
    }
}

fn run(shared: &Shared, interval: Duration) {
    let mut flush_at = Instant::now() + interval;
    let mut sweep_is_due = sweep::is_due(&shared.read().base);
    loop {
        let task = shared.next_task(flush_at, sweep_is_due);
        match task {
            Task::Flush => flush_at = Instant::now() + interval,
            Task::Sweep => {}
            Task::Stop => return,
        }
        match run_task(shared, task, flush_at) {
            Ok(is_due) => sweep_is_due = is_due,
            Err(error) => {
                shared.fail(error);
                return;
            }
        }
        // Taking the lock ensures that a waiter either sees the new state or is already waiting.
        drop(shared.control());
        shared.changed.notify_all();
    }
}

/// Flushes, or does one step of a sweep. Returns true if there is more to sweep.
fn run_task(shared: &Shared, task: Task, flush_at: Instant) -> Result<bool, StoreError> {
    let (frozen, base) = {
        let mut state = shared.write();
        if task == Task::Flush && state.frozen.is_none() && state.mark != state.base.mark {
            state.freeze();
        }
        (state.frozen.clone(), Arc::clone(&state.base))
    };
    let new = match &frozen {
        Some(frozen) => {
            wait_for_merges(&base.tables, || shared.is_obsolete(&base));
            let _timed = shared.meter.commits.start_timer();
            flush(&base, frozen)?
        }
        None if sweep::is_due(&base) => {
            wait_for_merges(&base.tables, || shared.is_obsolete(&base));
            sweep::step(&base, sweep::STEP_CHANGES, || {
                let control = shared.control();
                let is_requested = control.is_flush_waiting(base.mark.applied);
                is_requested || control.is_stopping || flush_at <= Instant::now()
            })?
        }
        None => return Ok(false),
    };
    Ok(shared.advance(&base, new))
}

/// Blocks until background merges leave room for another sorted run. Deleted tables are never
/// merged, so `is_obsolete` ends the wait.
pub(super) fn wait_for_merges(tables: &Tables, is_obsolete: impl Fn() -> bool) {
    while tables.needs_merges() && !is_obsolete() {
        std::thread::sleep(MERGE_POLL);
    }
}
