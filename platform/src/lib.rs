//! The runtime abstraction for deterministic simulation: the interface between Kontiki and the
//! machine that runs it. Programs do not use this crate directly.
//!
//! The engine and the transport get tasks, threads, randomness, the time of day, the disk and
//! sockets from a [`Platform`]. Their timers come from tokio. The default platform is the real
//! machine. The test kit provides a [`Simulated`] platform, on which the same seed gives the same run.
//!
//! Like a tokio runtime, a platform is *current* for the code that runs on it, and spawned tasks
//! inherit it. A value that is shared between tasks stores the platform on which it was created,
//! because its callers may run on another platform.
#![doc(hidden)]

#[cfg(feature = "disk")]
#[cfg_attr(windows, path = "abort_windows.rs")]
mod abort;
mod pool;
mod simulated;
mod task;
mod watchdog;

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(feature = "disk")]
pub use abort::AbortWatch;
pub use pool::{Pool, Threads};
pub use simulated::{Boxed, Listener, Preemption, Simulated, Socket, Work};
pub use task::{JoinSet, in_task, spawn, spawn_blocking, spawn_pipe_thread, spawn_steps};
pub use watchdog::Watchdog;

thread_local! {
    static CURRENT: RefCell<Platform> = const { RefCell::new(Platform(None)) };
}

/// A real or a simulated machine. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub struct Platform(Option<Arc<dyn Simulated>>);

impl Platform {
    /// Returns the platform of a simulated process.
    pub fn of(process: Arc<dyn Simulated>) -> Self {
        Self(Some(process))
    }

    /// Returns the platform of the running code.
    pub fn current() -> Self {
        CURRENT.with_borrow(Self::clone)
    }

    /// Returns the simulated process, or `None` on the real machine.
    pub fn simulated(&self) -> Option<&dyn Simulated> {
        self.0.as_deref()
    }

    /// Calls a function with this platform as the current one.
    pub fn enter<T>(&self, call: impl FnOnce() -> T) -> T {
        struct Outer(Platform);

        impl Drop for Outer {
            fn drop(&mut self) {
                CURRENT.set(std::mem::take(&mut self.0));
            }
        }

        let _outer = Outer(CURRENT.replace(self.clone()));
        call()
    }

    /// Awaits a future with this platform as the current one.
    pub async fn scope<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| self.enter(|| future.as_mut().poll(context))).await
    }

    /// Returns a random number. On the real machine, it cannot be predicted.
    pub fn random(&self) -> u64 {
        self.simulated().map_or_else(rand::random, Simulated::random)
    }

    /// Returns the time since 1970.
    pub fn unix_time(&self) -> Duration {
        match self.simulated() {
            Some(process) => process.unix_time(),
            None => {
                let real = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                // A test may have paused tokio's time, and the time of day then passes with that.
                let virtual_now = tokio::time::Instant::now().into_std();
                let real_now = std::time::Instant::now();
                (real + virtual_now.saturating_duration_since(real_now))
                    .saturating_sub(real_now.saturating_duration_since(virtual_now))
            }
        }
    }

    /// Returns the number of threads that can run at the same time.
    pub fn cores(&self) -> usize {
        match self.simulated() {
            Some(_) => 1,
            None => std::thread::available_parallelism().map_or(1, usize::from),
        }
    }

    /// Returns the default settings of a log, which contain the disk.
    #[cfg(feature = "disk")]
    pub fn log_options(&self) -> kontiki_storage::Options {
        self.simulated().map_or_else(Default::default, Simulated::log_options)
    }
}

/// Returns a random number of the current platform.
pub fn random() -> u64 {
    Platform::current().random()
}

/// Returns whether tokio's time is paused, which only a test can do.
pub fn is_time_paused() -> bool {
    // Paused time stands still while the standard clock ticks.
    let before = tokio::time::Instant::now();
    let real = std::time::Instant::now();
    while real.elapsed().is_zero() {}
    tokio::time::Instant::now() == before
}
