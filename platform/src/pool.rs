//! A thread pool for blocking jobs that would delay the engine. In a simulation, each thread is a
//! task, and each job takes simulated time.
//!
//! A job may take long, or wait for a lock. If such jobs occupy all threads, a pool can start a
//! *spare* thread, so that queued jobs still start. A surplus thread exits when it finds another
//! one idle.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use tokio::sync::mpsc::{self as tasks, UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::task::simulate_job;
use crate::{Platform, Simulated, Work, is_time_paused};

/// A spare thread starts when jobs are queued and none has started for this long.
const STALL_TIMEOUT: Duration = Duration::from_millis(20);

type Job = Box<dyn FnOnce() -> Report + Send>;
type Report = Box<dyn FnOnce() + Send>;

/// The handle that queues jobs for a pool's threads. Jobs start in the order in which they were
/// added.
#[derive(Debug)]
pub struct Pool {
    queue: Queue,
    /// The number of jobs that were added. It may wrap around.
    added: Arc<AtomicUsize>,
    /// Weak, so that the queued jobs are dropped when the last thread exits.
    workers: Weak<Workers>,
    /// Wakes the task that starts spare threads.
    wake_spares: Option<tasks::Sender<()>>,
}

/// The sending end of the job queue.
#[derive(Debug)]
enum Queue {
    Threads(mpsc::Sender<Job>),
    /// Real threads under tokio's paused time, which must not advance during a job.
    PausedThreads(mpsc::Sender<Job>),
    Tasks(UnboundedSender<Job>),
}

/// The threads of a pool.
#[derive(Debug, Default)]
pub struct Threads(Arc<Mutex<Vec<Thread>>>);

#[derive(Debug)]
enum Thread {
    Real(thread::JoinHandle<()>),
    Simulated(tokio::task::JoinHandle<()>),
}

/// The state that the threads of a pool share.
#[derive(Debug)]
struct Workers {
    kind: Work,
    jobs: Jobs,
    threads: Arc<Mutex<Vec<Thread>>>,
    /// The numbers of spare threads, and of all threads that wait for a job.
    spare: AtomicUsize,
    idle: AtomicUsize,
    /// The number of jobs that have begun. It may wrap around.
    begun: AtomicUsize,
}

/// The receiving end of a [`Queue`].
#[derive(Clone, Debug)]
enum Jobs {
    Real(Arc<Mutex<mpsc::Receiver<Job>>>),
    Simulated(Arc<dyn Simulated>, Arc<tokio::sync::Mutex<UnboundedReceiver<Job>>>),
}

impl Pool {
    /// Starts threads on the current platform. They complete all jobs, and end after the pool is
    /// dropped.
    ///
    /// # Errors
    /// The operating system cannot create a thread.
    pub fn start(kind: Work, count: usize) -> io::Result<(Self, Threads)> {
        let (queue, jobs) = match Platform::current().0 {
            Some(process) => {
                let (sender, jobs) = unbounded_channel();
                (Queue::Tasks(sender), Jobs::Simulated(process, Arc::new(jobs.into())))
            }
            None => {
                let (sender, jobs) = mpsc::channel();
                let queue = if is_time_paused() { Queue::PausedThreads } else { Queue::Threads };
                (queue(sender), Jobs::Real(Arc::new(jobs.into())))
            }
        };
        let threads = Threads::default();
        let workers = Arc::new(Workers {
            kind,
            jobs,
            threads: Arc::clone(&threads.0),
            spare: 0.into(),
            idle: 0.into(),
            begun: 0.into(),
        });
        (0..count).try_for_each(|_| workers.start_thread())?;
        Ok((
            Self {
                queue,
                added: Arc::default(),
                workers: Arc::downgrade(&workers),
                wake_spares: None,
            },
            threads,
        ))
    }

    /// Lets the pool start up to this many further threads while long jobs block its queue.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn allow_spares(&mut self, spares_max: usize) {
        let (wake_spares, woken) = tasks::channel(1);
        self.wake_spares = Some(wake_spares);
        crate::spawn(start_spares(
            self.workers.clone(),
            Arc::clone(&self.added),
            spares_max,
            woken,
        ));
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
        self.added.fetch_add(1, Relaxed);
        // Ignore the errors: the threads end before the pool only with a panic or their process.
        match &self.queue {
            Queue::Threads(queue) => drop(queue.send(job)),
            Queue::PausedThreads(queue) => drop(queue.send(with_time_held(job))),
            Queue::Tasks(queue) => drop(queue.send(job)),
        }
        if let Some(wake_spares) = &self.wake_spares {
            let _ = wake_spares.try_send(()); // Ignore the error: a wake-up is pending already.
        }
    }
}

impl Threads {
    /// Waits until the threads have ended. Their panics are ignored.
    pub async fn join(self) {
        loop {
            let Some(thread) = self.0.lock().pop() else { return };
            match thread {
                Thread::Real(thread) => drop(tokio::task::spawn_blocking(|| thread.join()).await),
                Thread::Simulated(task) => drop(task.await),
            }
        }
    }
}

impl Workers {
    fn start_thread(self: &Arc<Self>) -> io::Result<()> {
        let workers = Arc::clone(self);
        let thread = match self.jobs.clone() {
            Jobs::Real(jobs) => {
                let name = format!("kontiki-{:?}", self.kind).to_lowercase();
                Thread::Real(thread::Builder::new().name(name).spawn(move || workers.work(&jobs))?)
            }
            Jobs::Simulated(process, jobs) => Thread::Simulated(crate::spawn(async move {
                workers.simulate_work(&*process, &jobs).await;
            })),
        };
        let mut threads = self.threads.lock();
        threads.retain(|thread| match thread {
            Thread::Real(thread) => !thread.is_finished(),
            Thread::Simulated(task) => !task.is_finished(),
        });
        threads.push(thread);
        Ok(())
    }

    fn work(&self, jobs: &Mutex<mpsc::Receiver<Job>>) {
        loop {
            self.idle.fetch_add(1, Relaxed);
            let Ok(job) = jobs.lock().recv() else { return };
            self.on_begun();
            let report = job();
            report();
            if self.should_exit() {
                return;
            }
        }
    }

    async fn simulate_work(
        &self,
        process: &dyn Simulated,
        jobs: &tokio::sync::Mutex<UnboundedReceiver<Job>>,
    ) {
        loop {
            self.idle.fetch_add(1, Relaxed);
            let Some(job) = jobs.lock().await.recv().await else { return };
            self.on_begun();
            let report = simulate_job(process, self.kind, job).await;
            report();
            if self.should_exit() {
                return;
            }
        }
    }

    fn on_begun(&self) {
        self.idle.fetch_sub(1, Relaxed);
        self.begun.fetch_add(1, Relaxed);
    }

    /// Returns whether the calling thread must exit, because the pool has a spare thread and
    /// another thread is idle.
    fn should_exit(&self) -> bool {
        self.idle.load(Relaxed) > 0
            && self.spare.try_update(Relaxed, Relaxed, |spare| spare.checked_sub(1)).is_ok()
    }

    fn start_spare(self: &Arc<Self>, spares_max: usize) {
        let is_needed = self.idle.load(Relaxed) == 0 && self.spare.load(Relaxed) < spares_max;
        // If no thread can be created, the next stall of the queue retries.
        if is_needed && self.start_thread().is_ok() {
            self.spare.fetch_add(1, Relaxed);
        }
    }
}

/// Starts a spare thread whenever the queue stalls, until the pool is dropped.
async fn start_spares(
    workers: Weak<Workers>,
    added: Arc<AtomicUsize>,
    spares_max: usize,
    mut woken: tasks::Receiver<()>,
) -> Option<()> {
    loop {
        let begun = workers.upgrade()?.begun.load(Relaxed);
        let has_queue = added.load(Relaxed) != begun;
        // The pause also limits how often a busy pool wakes this task.
        tokio::time::sleep(STALL_TIMEOUT).await;
        if !has_queue {
            woken.recv().await?;
        } else if let Some(workers) =
            workers.upgrade().filter(|workers| workers.begun.load(Relaxed) == begun)
        {
            workers.start_spare(spares_max);
        }
    }
}

/// Keeps tokio's paused time from advancing until the job has ended.
fn with_time_held(job: Job) -> Job {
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
