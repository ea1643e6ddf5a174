//! Double buffering of the state: a standby copy replays the commands with a lag, and pauses for
//! each snapshot or digest, so that the serving copy need not. Both copies are in this process. A
//! *capture* is a snapshot or a digest, and a *check* is a log entry at which every replica
//! computes a digest.
//!
//! ```text
//!   the copy that serves ──▶ batch │ digest │ batch │ snapshot │ batch ──▶ the standby
//!            ▲                                                                  │
//!            └──────────── after a capture, the two exchange their roles ───────┘
//! ```
//! The queue has no thread. The engine drains it in the background, and so does any thread that
//! needs a result earlier. The copies must not differ unnoticed:
//!
//! | compared | when |
//! |---|---|
//! | their responses | at each command |
//! | each copy in turn, with the other replicas | at each check |
//! | the copy that has served, with that digest | if no command has followed the check |
//! | the copy that has served, with a snapshot that was decoded and has caught up | before the snapshot is read |
//!
//! A snapshot that differs is not saved. The replica has diverged only if the two copies differ too.
//!
//! Locks are taken in this order: the turn, the replica, the copies, the queue.

mod copies;
mod queue;

use super::surveys::Surveyed;
use crate::app::supervisor::Inquiry;
use kontiki_values::codec::Reason;
use kontiki_values::survey::Findings;
use std::io::Read;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::steps::Steps;
use crate::app::any::{AnyApp, AppType};
use crate::app::contract::host::Host;
use crate::app::snapshot::{Capture, Parts, later};
use copies::Copies;
use kontiki_values::codec::CodecError;
use queue::Queue;

pub(crate) struct Standby {
    /// Held while a thread drains the queue, up to the end of the exchange.
    turn: Mutex<()>,
    copies: Mutex<Copies>,
    queue: Mutex<Queue>,
    has_progressed: Condvar,
}

/// The replica to which a standby belongs.
pub(crate) trait Owner {
    /// Returns the serving copy, unless another standby has replaced `standby`.
    fn state_beside(&mut self, standby: &Arc<Standby>) -> Option<&mut dyn AnyApp>;

    /// Handles the results of `standby`, unless another standby has replaced it.
    fn on_findings(&mut self, standby: &Arc<Standby>, findings: Vec<Finding>);
}

/// The lock around an [`Owner`].
pub(crate) trait OwnerLock: Send + 'static {
    type Owner: Owner + ?Sized;

    /// Returns the engine of the replica, if it has one.
    fn host(&self) -> Option<Arc<dyn Host>>;

    /// Calls `change` while the replica is locked for writing.
    fn with_owner<T>(&self, change: impl FnOnce(&mut Self::Owner) -> T) -> T;
}

/// Steps that the serving copy has executed.
pub(crate) struct Batch {
    pub(crate) steps: Steps,
    /// The time that they have taken.
    pub(crate) time: Duration,
}

enum Job {
    Follow(Batch),
    Digest(Index, Inquiry),
    Snapshot(Box<Capture>, Slot),
}

/// The bytes of a snapshot, once they may be saved.
type Slot = Arc<OnceLock<Result<Parts, CodecError>>>;

/// A result for the replica.
pub(crate) enum Finding {
    /// The digest at a check.
    Digest(Index, Option<Box<Surveyed>>),
    /// The copies differ in this way.
    Difference(String),
}

/// A guard for the thread that drains the queue. Commands stop waiting for that thread when it is
/// dropped.
struct Worker<'a>(&'a Standby);

impl Standby {
    /// Creates the standby of an encoded state. The first job decodes it.
    pub(crate) fn new(
        app: &'static AppType,
        state: Bytes,
        round_trips: &Arc<Findings>,
    ) -> Arc<Self> {
        Arc::new(Self {
            turn: Mutex::default(),
            copies: Mutex::new(Copies::new(app, state, Arc::clone(round_trips))),
            queue: Mutex::default(),
            has_progressed: Condvar::new(),
        })
    }

    pub(crate) fn follow_later(&self, batch: Batch) {
        self.queue().push(Job::Follow(batch));
    }

    /// Queues a digest after the last batch. Returns the check whose digest was dropped to keep the
    /// queue bounded, if any.
    pub(crate) fn digest_later(&self, check: Index, inquiry: Inquiry) -> Option<Index> {
        let mut queue = self.queue();
        let dropped = queue.drop_excess_digest();
        queue.push(Job::Digest(check, inquiry));
        dropped
    }

    /// Returns a snapshot of the state after the last batch.
    pub(crate) fn snapshot(
        self: &Arc<Self>,
        capture: Capture,
        view: impl OwnerLock,
    ) -> Box<dyn Read + Send> {
        let slot = Slot::default();
        self.queue().push(Job::Snapshot(Box::new(capture), Arc::clone(&slot)));
        let standby = Arc::clone(self);
        later(move || {
            if slot.get().is_none() {
                standby.work(&view);
            }
            let replaced =
                || Err(CodecError::new("the state was replaced during its capture".into()));
            slot.get().cloned().unwrap_or_else(replaced)
        })
    }

    /// Returns a copy of the state after the last batch. The caller has locked the replica.
    pub(crate) fn copy(&self) -> Result<Box<dyn AnyApp>, CodecError> {
        while self.do_next_job(None) {}
        self.copies
            .lock()
            .duplicate()
            .map_err(|reason| CodecError::new(format!("{reason}; start without `App::STANDBY`")))
    }

    /// Returns whether a thread should [`work`](Self::work).
    pub(crate) fn has_work(&self) -> bool {
        self.queue().is_worth_work()
    }

    /// Returns whether steps of this size, on a state of that size, would not be [held back](Self::hold_back).
    pub(crate) fn has_room(&self, bytes: usize, state_bytes: u64) -> bool {
        let queue = self.queue();
        queue.has_room(bytes, state_bytes) && !queue.lags()
    }

    /// Applies backpressure: blocks the next commands as long as the lag requires. Returns whether
    /// it has blocked.
    pub(crate) fn hold_back(self: &Arc<Self>, view: &impl OwnerLock, state_bytes: u64) -> bool {
        let mut queue = self.queue();
        let time_max = queue.time_for_next_batch();
        let must_wait = |queue: &mut Queue| queue.holds_back(time_max, state_bytes);
        let has_waited = must_wait(&mut queue);
        self.has_progressed.wait_while(&mut queue, must_wait);
        let is_over_limit = !queue.has_room(0, state_bytes);
        drop(queue);
        if is_over_limit {
            self.work(view);
        }
        has_waited || is_over_limit
    }

    /// Runs the jobs that are queued now. If one was a capture, catches up, exchanges the copies,
    /// and compares them.
    pub(crate) fn work(self: &Arc<Self>, view: &impl OwnerLock) {
        let _turn = self.turn.lock();
        self.queue().has_worker = true;
        let _worker = Worker(self);
        let host = view.host();
        let mut count = self.queue().len();
        loop {
            self.do_next_job(host.as_deref());
            self.report(view);
            count = count.saturating_sub(1);
            let is_done = || !self.copies.lock().has_captured();
            if count == 0 && (is_done() || self.try_exchange(view)) {
                return self.report(view);
            }
        }
    }

    /// Runs the next job. Returns false if there is none.
    fn do_next_job(&self, host: Option<&dyn Host>) -> bool {
        let mut copies = self.copies.lock();
        let mut queue = self.queue();
        let Some(job) = queue.pop() else { return false };
        queue.is_paused |= copies.is_encoded();
        drop(queue);
        self.has_progressed.notify_all();
        let findings = copies.perform(job, host);
        self.queue().findings.extend(findings);
        true
    }

    /// Lets the standby serve, and compares the copy that has served. Returns false if it is too far behind.
    fn try_exchange(self: &Arc<Self>, view: &impl OwnerLock) -> bool {
        if !self.queue().is_close() {
            return false;
        }
        let exchange = |replica: &mut _| {
            let has_captures = self.queue().has_captures();
            (!has_captures).then(|| self.exchange(replica))
        };
        let Some(exchanged) = view.with_owner(exchange) else { return false };
        let are_equal = exchanged.is_none_or(|mut copies| {
            self.queue().is_paused = true;
            self.has_progressed.notify_all();
            copies.compare()
        });
        if !are_equal {
            view.with_owner(|replica| {
                // Callers have seen the first copy, so that is the one which `force_state` should keep.
                let copies = self.exchange(replica).zip(replica.state_beside(self));
                let difference =
                    copies.and_then(|(mut copies, serving)| copies.difference(serving));
                replica.on_findings(self, Vec::from_iter(difference.map(Finding::Difference)));
            });
        }
        true
    }

    /// Replays the last steps, and exchanges the copies. Returns `None` if the replica has another
    /// standby.
    fn exchange(
        self: &Arc<Self>,
        replica: &mut (impl Owner + ?Sized),
    ) -> Option<MutexGuard<'_, Copies>> {
        let serving = replica.state_beside(self)?;
        while self.do_next_job(None) {}
        let mut copies = self.copies.lock();
        copies.exchange(serving);
        Some(copies)
    }

    fn report(self: &Arc<Self>, view: &impl OwnerLock) {
        let findings = std::mem::take(&mut self.queue().findings);
        if !findings.is_empty() {
            view.with_owner(|replica| replica.on_findings(self, findings));
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

impl Drop for Worker<'_> {
    fn drop(&mut self) {
        self.0.queue().has_worker = false;
        self.0.has_progressed.notify_all();
    }
}
