//! Lets code that does not wait take virtual time, during which its thread does nothing else.
//!
//! The code runs at once, and notes until when its thread is busy. Its job or task then pauses until
//! that time, before it reports its result.

use std::cell::Cell;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The number of worker threads of a runtime, unless the test sets another.
const WORKERS: usize = 2;

thread_local! {
    /// The slowdown of the process whose task runs. `None` between tasks.
    static SLOWDOWN: Cell<Option<u32>> = const { Cell::new(None) };
    static BUSY_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The sum of all times for which code has kept a thread busy.
    static BUSY_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Keeps the calling thread busy for this long, times the [slowdown](super::Machine::slow_down) of its
/// machine. Returns the time at which the work ends.
///
/// Call it from `apply`, a query or a read. It returns at once, but the result of its job or task is
/// delayed. Outside of the tasks and jobs of a world, it does nothing.
pub fn compute(time: Duration) -> Instant {
    block_for(time * SLOWDOWN.get().unwrap_or(0))
}

pub(super) fn block_for(time: Duration) -> Instant {
    let end = BUSY_UNTIL.get().unwrap_or_else(Instant::now) + time;
    block_until(end);
    end
}

/// Keeps the calling thread busy until `end`, like a lock that another thread holds; see [`compute`].
pub fn block_until(end: Instant) {
    if SLOWDOWN.get().is_some() && end > Instant::now() {
        let added = end - BUSY_UNTIL.get().unwrap_or_else(Instant::now);
        BUSY_TIME.set(BUSY_TIME.get().saturating_add(added));
        BUSY_UNTIL.set(BUSY_UNTIL.get().max(Some(end)));
    }
}

pub(super) fn busy_time() -> Duration {
    BUSY_TIME.get()
}

pub(super) fn busy_until() -> Option<Instant> {
    BUSY_UNTIL.get()
}

pub(super) fn take_busy_until() -> Option<Instant> {
    BUSY_UNTIL.take()
}

/// The worker threads of a process, on which its tasks run.
#[derive(Clone)]
pub(super) struct Workers(Arc<Mutex<State>>);

struct State {
    count: usize,
    busy: usize,
    slowdown: u32,
    /// The tasks that wait for a worker.
    waiting: Vec<Waker>,
}

impl Workers {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State { count: WORKERS, busy: 0, slowdown: 1, waiting: vec![] })))
    }

    pub(super) fn set_count(&self, count: usize) {
        self.0.lock().count = count;
    }

    pub(super) fn set_slowdown(&self, factor: u32) {
        self.0.lock().slowdown = factor;
    }

    /// Polls a task if a worker is free.
    pub(super) fn poll(
        &self,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        let mut state = self.0.lock();
        if state.busy >= state.count {
            state.waiting.push(context.waker().clone());
            return Poll::Pending;
        }
        SLOWDOWN.set(Some(state.slowdown));
        drop(state);
        let polled = poll(context);
        SLOWDOWN.set(None);
        // A job on another thread has taken its time by now.
        if let Some(end) = BUSY_UNTIL.get() {
            self.0.lock().busy += 1;
            tokio::spawn(self.clone().release_at(end));
        }
        polled
    }

    async fn release_at(self, end: Instant) {
        sleep_until(end).await;
        let mut state = self.0.lock();
        state.busy -= 1;
        mem::take(&mut state.waiting).into_iter().for_each(Waker::wake);
    }
}
