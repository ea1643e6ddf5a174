//! The warning that a task of a state machine holds the state for seconds.
//!
//! The engine reports a task in the pool while it runs, and every task when it has ended. A quick task blocks the
//! engine itself, perhaps for ever, so a [`Watchdog`] reports that one.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kontiki_core::Instant;
use kontiki_platform::Watchdog;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::{Dispatch, dispatcher};

use crate::clock::Clock;

/// The time from which a task is slow.
const SLOW: Duration = Duration::from_secs(3);
/// The least time between two warnings.
const PAUSE: Duration = Duration::from_secs(30);

/// Warns once for all replicas that share their threads.
pub(crate) struct SlowTasks {
    warning: Arc<Warning>,
    /// Starts with the first quick task, because most state machines have none.
    watchdog: OnceLock<Option<Watchdog>>,
}

struct Warning {
    clock: Clock,
    allowed_at: Mutex<Instant>,
}

impl SlowTasks {
    pub(crate) fn new(clock: Clock) -> Self {
        let warning = Arc::new(Warning { clock, allowed_at: Mutex::default() });
        Self { warning, watchdog: OnceLock::new() }
    }

    /// Notes the time that a task has taken so far.
    pub(crate) fn on_busy(&self, busy_for: Duration) {
        self.warning.on_busy(busy_for);
    }

    /// Runs a quick task on the thread of the engine.
    pub(crate) fn watch<T>(&self, task: impl FnOnce() -> T) -> T {
        match self.watchdog.get_or_init(|| self.start_watchdog()) {
            Some(watchdog) => watchdog.watch(task),
            None => task(),
        }
    }

    /// A missing thread costs only the warning, so it does not stop the node.
    fn start_watchdog(&self) -> Option<Watchdog> {
        let warning = Arc::clone(&self.warning);
        let log = dispatcher::get_default(Dispatch::clone);
        let report = move |busy_for| dispatcher::with_default(&log, || warning.on_busy(busy_for));
        Watchdog::start(report).ok()
    }
}

/// Waits for the last jobs of a replica. No thread can be interrupted, so this only says why a shutdown takes long.
pub(super) async fn wait_in_shutdown(jobs_ended: impl Future<Output = ()>) {
    let mut jobs_ended = pin!(jobs_ended);
    if timeout(SLOW, &mut jobs_ended).await.is_err() {
        tracing::warn!(
            "the shutdown waits for an apply, a read or a snapshot; if that never ends, kill the \
             process, which loses no acknowledged command"
        );
        jobs_ended.await;
    }
}

impl Warning {
    fn on_busy(&self, busy_for: Duration) {
        if busy_for < SLOW {
            return;
        }
        let now = self.clock.now();
        let mut allowed_at = self.allowed_at.lock();
        if *allowed_at <= now {
            *allowed_at = now + PAUSE;
            tracing::warn!(
                busy_for_ms = busy_for.as_millis() as u64,
                "the state is held for seconds, so calls wait; unless this node saves or loads a large \
                 state, look for an apply or a read that blocks, or that calls its own node"
            );
        }
    }
}
