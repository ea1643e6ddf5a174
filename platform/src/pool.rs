//! A fixed number of threads for jobs that would delay the engine. In a simulation, each thread is a
//! task, and each job takes simulated time.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::{io, thread};

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::task::simulate_job;
use crate::{Platform, Simulated, Work, is_time_paused};

type Job = Box<dyn FnOnce() -> Report + Send>;
type Report = Box<dyn FnOnce() + Send>;

/// The queue of some threads. Jobs begin in the order in which they were added.
#[derive(Debug)]
pub struct Pool(Queue);

#[derive(Debug)]
enum Queue {
    Threads(mpsc::Sender<Job>),
    /// Real threads under tokio's paused time, which must not advance during a job.
    PausedThreads(mpsc::Sender<Job>),
    Tasks(UnboundedSender<Job>),
}

/// The threads of a pool.
#[derive(Debug, Default)]
pub struct Threads {
    real: Vec<thread::JoinHandle<()>>,
    simulated: Vec<tokio::task::JoinHandle<()>>,
}

impl Pool {
    /// Starts threads on the current platform. They complete all jobs, and end after the pool is
    /// dropped.
    ///
    /// # Errors
    /// The operating system cannot create a thread.
    pub fn start(kind: Work, count: usize) -> io::Result<(Self, Threads)> {
        match Platform::current().0 {
            Some(process) => Ok(Self::start_tasks(&process, kind, count)),
            None => Self::start_threads(kind, count),
        }
    }

    /// Adds a job. A job that panics ends its thread.
    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        self.run_and_report(|| {
            job();
            || ()
        });
    }

    /// Adds a job that returns the function which reports its result. A simulation calls that function
    /// after the time that the job has taken.
    pub fn run_and_report<R: FnOnce() + Send + 'static>(
        &self,
        job: impl FnOnce() -> R + Send + 'static,
    ) {
        let job: Job = Box::new(|| Box::new(job()));
        // Ignore the errors: the threads end before the pool only with a panic or their process.
        match &self.0 {
            Queue::Threads(queue) => drop(queue.send(job)),
            Queue::PausedThreads(queue) => drop(queue.send(holding_time(job))),
            Queue::Tasks(queue) => drop(queue.send(job)),
        }
    }

    fn start_threads(kind: Work, count: usize) -> io::Result<(Self, Threads)> {
        let name = format!("kontiki-{kind:?}").to_lowercase();
        let (sender, jobs) = mpsc::channel::<Job>();
        let jobs = Arc::new(Mutex::new(jobs));
        let start = |_| {
            let jobs = Arc::clone(&jobs);
            let next = move || jobs.lock().unwrap_or_else(PoisonError::into_inner).recv();
            thread::Builder::new().name(name.clone()).spawn(move || {
                while let Ok(job) = next() {
                    job()();
                }
            })
        };
        let real = (0..count).map(start).collect::<io::Result<_>>()?;
        let queue = if is_time_paused() { Queue::PausedThreads } else { Queue::Threads };
        Ok((Self(queue(sender)), Threads { real, simulated: Vec::new() }))
    }

    fn start_tasks(process: &Arc<dyn Simulated>, kind: Work, count: usize) -> (Self, Threads) {
        let (sender, jobs) = unbounded_channel::<Job>();
        let jobs = Arc::new(tokio::sync::Mutex::new(jobs));
        let start = |_| {
            let jobs = Arc::clone(&jobs);
            let process = Arc::clone(process);
            crate::spawn(async move {
                loop {
                    let Some(job) = jobs.lock().await.recv().await else { return };
                    let report = simulate_job(&*process, kind, job).await;
                    report();
                }
            })
        };
        let simulated = (0..count).map(start).collect();
        (Self(Queue::Tasks(sender)), Threads { real: Vec::new(), simulated })
    }
}

impl Threads {
    /// Waits until the threads have ended. Their panics are ignored.
    pub async fn join(self) {
        for thread in self.real {
            drop(tokio::task::spawn_blocking(|| thread.join()).await);
        }
        for task in self.simulated {
            drop(task.await);
        }
    }
}

/// Keeps tokio's paused time from advancing until the job has ended.
fn holding_time(job: Job) -> Job {
    // A pool may get its last job after its runtime has ended.
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return job };
    let (release, released) = mpsc::channel::<Infallible>();
    // Tokio does not advance the time while a blocking task runs.
    runtime.spawn_blocking(move || released.recv());
    Box::new(move || {
        job()();
        Box::new(move || drop(release))
    })
}
