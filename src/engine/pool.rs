//! The threads for work that would delay the engine.

use std::io;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};

use tokio::sync::Semaphore;
use tokio::task::JoinError;

use crate::clock::Hold;
use crate::sync::lock;

type Job = Box<dyn FnOnce() + Send>;

/// A fixed number of threads for state machines. Jobs begin in the order in which they were added.
#[derive(Clone)]
pub(crate) struct Pool(mpsc::Sender<(Job, Hold)>);

/// Runs at most a fixed number of jobs at once on tokio's blocking threads. Tokio alone would start
/// a thread for each group.
#[derive(Clone)]
pub(crate) struct Blocking(Arc<Semaphore>);

impl Pool {
    /// Starts the threads. They complete all jobs, and end when the last clone is dropped.
    pub(crate) fn start(threads: usize) -> io::Result<(Self, Vec<JoinHandle<()>>)> {
        let (sender, jobs) = mpsc::channel::<(Job, Hold)>();
        let jobs = Arc::new(Mutex::new(jobs));
        let start = |_| {
            let jobs = Arc::clone(&jobs);
            let next = move || lock(&jobs).recv();
            thread::Builder::new().name("kontiki-apply".into()).spawn(move || {
                while let Ok((job, _hold)) = next() {
                    job();
                }
            })
        };
        Ok((Self(sender), (0..threads).map(start).collect::<io::Result<_>>()?))
    }

    /// Adds a job, which must not panic.
    pub(crate) fn run(&self, hold: Hold, job: impl FnOnce() + Send + 'static) {
        let span = tracing::Span::current(); // Names the group.
        // Ignore the error: the threads outlive this sender.
        let _ = self.0.send((Box::new(move || span.in_scope(job)), hold));
    }
}

impl Blocking {
    pub(crate) fn new(jobs_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(jobs_max)))
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = Arc::clone(&self.0).acquire_owned().await;
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            job()
        })
        .await
    }

    /// Runs a job that reports its own result.
    pub(crate) fn spawn(&self, job: impl FnOnce() + Send + 'static) {
        let this = self.clone();
        tokio::spawn(async move { this.run(job).await });
    }
}
