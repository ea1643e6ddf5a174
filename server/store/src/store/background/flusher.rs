//! The background thread of the store, which flushes changes and sweeps compacted versions.
//!
//! No other thread writes rows to the tables. If the thread fails, it stores the error for all
//! callers and exits.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kontiki::Index;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use super::flush::flush;
use super::meter::StoreMeter;
use super::summary::{Published, Summary, Writing};
use super::sweep;
use crate::store::disk::directory::Directory;
use crate::store::error::StoreError;
use crate::store::model::auth::Auth;
use crate::store::state::State;
use crate::store::state::base::Base;

/// Interval at which a waiter checks whether the store has failed. A failure is recorded without
/// locks, so it cannot wake the waiter.
const FAILURE_POLL: Duration = Duration::from_millis(50);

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
pub(in crate::store) struct Shared {
    state: RwLock<State>,
    published: Published,
    control: Mutex<Control>,
    changed: Condvar,
    pub progress: watch::Sender<Progress>,
    /// The newest revision that readers can see.
    pub newest: watch::Sender<i64>,
    /// The users and roles. Updated before readers can see the state to which they belong.
    pub auth: watch::Sender<Arc<Auth>>,
    pub meter: StoreMeter,
    pub directory: Arc<Directory>,
}

#[derive(Default)]
struct Control {
    is_flush_requested: bool,
    /// Flush until this entry is durable. This may take several flushes.
    flush_up_to: Index,
    is_view_requested: bool,
    is_stopping: bool,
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
        let directory = Arc::clone(&state.base.tables.directory);
        let published = Published::of(&state);
        let state = RwLock::new(state);
        Self { state, published, control, changed, progress, newest, auth, meter, directory }
    }

    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        // A panic during a request leaves it half applied. Do not let readers see that state.
        self.state.read().expect("no request panicked")
    }

    /// Locks the state, unless that would block.
    pub fn try_read(&self) -> Option<RwLockReadGuard<'_, State>> {
        self.state.try_read().ok()
    }

    /// Returns the figures of the state, without waiting for its lock.
    pub fn summary(&self) -> MutexGuard<'_, Summary> {
        self.published.lock()
    }

    /// Locks the state for a request. Fails if the store failed, because an entry may be half applied.
    pub fn checked(&self) -> Result<RwLockReadGuard<'_, State>, StoreError> {
        let state = self.read();
        self.check().map(|()| state)
    }

    pub fn write(&self) -> Writing<'_> {
        let state = self.state.write().expect("no request panicked");
        Writing { state, published: &self.published }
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
            state.advance(new);
            state.publish();
            let progress = Progress::from(&*state.base);
            self.progress.send_if_modified(|old| std::mem::replace(old, progress) != progress);
        }
        sweep::is_due(&state.base)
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

    /// Flushes everything applied so far, and returns when it is durable.
    pub fn flush(&self) -> Result<(), StoreError> {
        let applied = self.read().mark.applied;
        self.request_flush_up_to(applied);
        self.wait_until(|state| state.base.mark.applied >= applied)
    }

    /// Requests a newer view of the tables without waiting for it.
    pub fn request_view(&self) {
        self.control().is_view_requested = true;
        self.changed.notify_all();
    }

    /// Replaces the view of the tables by a newer one.
    pub fn renew_base(&self) -> Result<(), StoreError> {
        let began = Instant::now();
        self.request_view();
        self.wait_until(|state| state.base.taken_at >= began)
    }

    /// Blocks until `ready` returns true. The condition is checked after each step of the flusher.
    pub fn wait_until(&self, ready: impl Fn(&State) -> bool) -> Result<(), StoreError> {
        let mut control = self.control();
        loop {
            self.check()?;
            // Lock order: the flusher never holds the state lock while it locks `control`.
            if ready(&self.read()) {
                return Ok(());
            }
            if control.is_stopping {
                return Err(StoreError::Closed);
            }
            self.changed.wait_for(&mut control, FAILURE_POLL);
        }
    }

    /// Returns the error if the store failed.
    pub fn check(&self) -> Result<(), StoreError> {
        self.directory.check()
    }

    fn control(&self) -> MutexGuard<'_, Control> {
        self.control.lock()
    }

    /// Blocks until there is a task. Flushes and sweeps take turns, so that neither starves.
    fn next_task(&self, last: Task, flush_at: Instant, sweep_is_due: bool) -> Task {
        let durable = self.read().base.mark.applied;
        let mut control = self.control();
        loop {
            let left = flush_at.saturating_duration_since(Instant::now());
            if control.is_stopping {
                return Task::Stop;
            } else if sweep_is_due && last == Task::Flush {
                return Task::Sweep;
            } else if control.is_flush_waiting(durable) || left.is_zero() {
                control.is_flush_requested = false;
                return Task::Flush;
            } else if sweep_is_due {
                return Task::Sweep;
            } else if std::mem::take(&mut control.is_view_requested) {
                return Task::View;
            }
            self.changed.wait_for(&mut control, left);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    Flush,
    Sweep,
    /// Takes a newer view of the tables, as the other tasks also do.
    View,
    Stop,
}

/// The running flusher thread. Dropping it stops the thread without a final flush.
pub(in crate::store) struct Flusher {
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
            // The thread reports its errors to the directory.
            let _ = thread.join();
        }
    }
}

fn run(shared: &Shared, interval: Duration) {
    let mut flush_at = Instant::now() + interval;
    let mut sweep_is_due = sweep::is_due(&shared.read().base);
    let mut task = Task::View;
    loop {
        task = shared.next_task(task, flush_at, sweep_is_due);
        match task {
            Task::Flush => flush_at = Instant::now() + interval,
            Task::Sweep | Task::View => {}
            Task::Stop => return,
        }
        let done = catch_unwind(AssertUnwindSafe(|| run_task(shared, task, flush_at)));
        match done.unwrap_or_else(|_| Err(StoreError::panicked("a flush"))) {
            Ok(is_due) => sweep_is_due = is_due,
            Err(StoreError::Closed) => return,
            Err(error) => return shared.directory.fail(&error),
        }
        let tables = shared.read().base.tables.clone();
        tables.release_views();
        // Taking the lock ensures that a waiter either sees the new state or is already waiting.
        drop(shared.control());
        shared.changed.notify_all();
    }
}

/// Does a task. Returns true if there is more to sweep.
fn run_task(shared: &Shared, task: Task, flush_at: Instant) -> Result<bool, StoreError> {
    let (frozen, base) = {
        let mut state = shared.write();
        // After a failure, the state may contain half of an entry.
        shared.check()?;
        if task == Task::Flush && state.frozen.is_none() && state.mark != state.base.mark {
            state.freeze();
        }
        (state.frozen.clone(), Arc::clone(&state.base))
    };
    let new = match (task, &frozen) {
        (Task::Flush, Some(frozen)) => {
            base.tables.wait_for_merges()?;
            let _timed = shared.meter.commits.start_timer();
            flush(&base, frozen)?
        }
        (Task::Sweep, _) if sweep::is_due(&base) => {
            base.tables.wait_for_merges()?;
            sweep::step(&base, sweep::STEP_CHANGES, || {
                let control = shared.control();
                let is_requested = control.is_flush_waiting(base.mark.applied);
                is_requested || control.is_stopping || flush_at <= Instant::now()
            })?
        }
        _ => return Ok(shared.advance(&base, base.renewed())),
    };
    new.tables.seal();
    Ok(shared.advance(&base, new))
}
