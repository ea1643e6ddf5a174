//! Dependency injection for a replica: the clock, the threads and the change notifications that its
//! engine provides. The driver has no threads and no clock of its own, so the same replica runs
//! under tokio and in a simulation.
//!
//! `spawn` must run its job on another thread. The other jobs need none: by default a decoding runs
//! on the caller's thread, and a read-ahead is declined. This `Host` is unrelated to a multi-Raft
//! host.

use std::io;
use std::time::Duration;

/// The threads and the clock of an engine. This is unrelated to the [host](crate::host) of many
/// groups.
pub trait Host: Send + Sync {
    /// Called after the replica was unlocked or saved. `is_news` is set if its overview may have changed.
    fn on_unlock(&self, is_news: bool);

    /// Called with the size of the keys before the replica is unlocked.
    fn note_key_bytes(&self, _: u64) {}

    /// Runs a job on a thread of its own.
    ///
    /// # Errors
    /// The thread cannot be created.
    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()>;

    /// Runs a job that decodes a large state as a check, now or on another thread. The job does not panic.
    fn decode(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }

    /// Runs a job that reads rows on another thread, if one is free. Returns whether the job was taken.
    fn offer_reads(&self, _: Box<dyn FnOnce() + Send>) -> bool {
        false
    }

    /// Returns the time on a monotonic clock.
    fn now(&self) -> Duration;
}
