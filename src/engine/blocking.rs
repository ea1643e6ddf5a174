//! A semaphore in front of tokio's blocking threads: limits the concurrent jobs that read files or
//! call the application. Without it, tokio would start a thread for each group of a host.
//!
//! Further jobs wait for a permit. A job keeps its permit until it ends, even if its future is
//! dropped, so cancellation cannot exceed the limit. The tasks of state machines have their own
//! pool.

use std::sync::Arc;

use kontiki_platform::Platform;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinHandle};

/// Runs at most a fixed number of jobs at once on tokio's blocking threads. Tokio alone would start
/// a thread for each group.
#[derive(Clone)]
pub(crate) struct Blocking {
    platform: Platform,
    permits: Arc<Semaphore>,
}

/// The permit to run one job.
pub(crate) struct Reservation {
    platform: Platform,
    permit: OwnedSemaphorePermit,
}

impl Blocking {
    pub(crate) fn new(jobs_max: usize) -> Self {
        Self { platform: Platform::current(), permits: Arc::new(Semaphore::new(jobs_max)) }
    }

    /// Waits until a further job may run.
    pub(crate) async fn reserve(&self) -> Reservation {
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("it is never closed");
        Reservation { platform: self.platform.clone(), permit }
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        self.reserve().await.spawn(job).await
    }

    /// Runs a job that reports its own result.
    pub(crate) fn spawn(&self, job: impl FnOnce() + Send + 'static) {
        let this = self.clone();
        let span = tracing::Span::current(); // Names the group.
        self.platform.spawn(async move { this.run(move || span.in_scope(job)).await });
    }
}

impl Reservation {
    /// Starts the job. It keeps its permit until its end, even if the handle is dropped.
    pub(crate) fn spawn<T: Send + 'static>(
        self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let Self { platform, permit } = self;
        platform.spawn_blocking(move || {
            let _permit = permit;
            job()
        })
    }
}
