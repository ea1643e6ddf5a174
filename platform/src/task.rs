//! Spawns tasks and blocking jobs that inherit a platform: on tokio directly, or under the control
//! of a simulated process.

use std::future::poll_fn;
use std::ops::{ControlFlow, Deref, DerefMut};
use std::sync::Arc;
use std::task::Poll;
use std::{io, thread};

use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until};

use crate::{Boxed, Platform, Preemption, Simulated, Work};

impl Platform {
    /// Spawns a task on this platform, like [`tokio::spawn`].
    pub fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.spawn_task(Box::pin(future))
    }

    /// Takes the future in a box, so that tokio's code is compiled once for each type of result.
    fn spawn_task<T: Send + 'static>(&self, future: Boxed<'static, T>) -> JoinHandle<T> {
        let Some(process) = &self.0 else { return tokio::spawn(future) };
        let task = tokio::spawn(run_in(Arc::clone(process), future));
        process.on_spawned(task.abort_handle());
        task
    }

    /// Runs a job that may block, like [`tokio::task::spawn_blocking`]. The job must not wait for a
    /// task or another job, because a simulation has only one thread.
    pub fn spawn_blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let job: Box<dyn FnOnce() -> T + Send> = Box::new(job);
        self.spawn_job(job)
    }

    /// Takes the job in a box, so that tokio's code is compiled once for each type of result.
    fn spawn_job<T: Send + 'static>(&self, job: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
        let Some(process) = self.0.clone() else { return tokio::task::spawn_blocking(job) };
        self.spawn(async move { simulate_job(&*process, Work::Background, job).await })
    }

    /// Passes on a result from inside a job that goes on. A simulation first lets the work so far take its time.
    #[inline]
    pub fn report(&self, report: impl FnOnce() + Send + 'static) {
        let Some(end) = self.simulated().and_then(Simulated::busy_until) else { return report() };
        self.spawn(async move {
            sleep_until(end).await;
            report();
        });
    }

    /// Lets a simulation pause the calling task. On the real machine, it returns at once.
    #[inline]
    pub async fn allow_preemption(&self) {
        if let Some(process) = self.simulated() {
            preempt(process, Preemption::InTurn).await;
        }
    }
}

/// Spawns a task on the current platform.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    Platform::current().spawn(future)
}

/// Runs a future in a task of its own, which ends when the result is dropped. Its panic is passed on.
pub async fn in_task<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    match JoinSet::from_iter([future]).join_next().await {
        Some(Ok(output)) => output,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        _ => std::future::pending().await, // The runtime or the process is ending.
    }
}

/// Runs a job that may block on the current platform.
pub fn spawn_blocking<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    Platform::current().spawn_blocking(job)
}

/// Runs a job that may block, by calling `step` until it breaks. A simulation can run other work between
/// two steps, as other threads do on the real machine.
pub fn spawn_steps(mut step: impl FnMut() -> ControlFlow<()> + Send + 'static) -> JoinHandle<()> {
    let Some(process) = Platform::current().0 else {
        return spawn_blocking(move || while step().is_continue() {});
    };
    spawn(async move {
        process.work(Work::Background).await;
        while step().is_continue() {
            if let Some(pause) = process.preemption(Preemption::InJob) {
                wait_while_busy(&*process).await;
                sleep(pause).await;
            }
        }
        wait_while_busy(&*process).await;
    })
}

/// Starts a real thread on any platform, for an encoder or a decoder at one end of a pipe. The job
/// must share nothing but that pipe, and the other end must block. The thread's timing then cannot
/// affect a simulation.
///
/// # Errors
/// The operating system cannot create a thread.
pub fn spawn_pipe_thread<T: Send + 'static>(
    name: &str,
    job: impl FnOnce() -> T + Send + 'static,
) -> io::Result<thread::JoinHandle<T>> {
    thread::Builder::new().name(name.into()).spawn(job)
}

/// A [`tokio::task::JoinSet`] that spawns on the current platform.
#[derive(Debug)]
pub struct JoinSet<T>(tokio::task::JoinSet<T>);

impl<T: Send + 'static> JoinSet<T> {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self(tokio::task::JoinSet::new())
    }

    /// Spawns a task, which ends when the set is dropped.
    pub fn spawn(&mut self, future: impl Future<Output = T> + Send + 'static) {
        let future: Boxed<'static, T> = Box::pin(future);
        let Some(process) = Platform::current().0 else { return drop(self.0.spawn(future)) };
        process.on_spawned(self.0.spawn(run_in(Arc::clone(&process), future)));
    }
}

impl<T: Send + 'static> Default for JoinSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Send + 'static, F: Future<Output = T> + Send + 'static> FromIterator<F> for JoinSet<T> {
    fn from_iter<I: IntoIterator<Item = F>>(futures: I) -> Self {
        let mut set = Self::new();
        futures.into_iter().for_each(|future| set.spawn(future));
        set
    }
}

impl<T> Deref for JoinSet<T> {
    type Target = tokio::task::JoinSet<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for JoinSet<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Runs a job as if on a thread of a simulated process, and waits for the time that it takes.
pub(crate) async fn simulate_job<T>(
    process: &dyn Simulated,
    kind: Work,
    job: impl FnOnce() -> T,
) -> T {
    process.work(kind).await;
    preempt(process, Preemption::AroundJob).await;
    let output = job();
    wait_while_busy(process).await;
    preempt(process, Preemption::AroundJob).await;
    output
}

async fn preempt(process: &dyn Simulated, point: Preemption) {
    if let Some(pause) = process.preemption(point) {
        sleep(pause).await;
    }
}

async fn wait_while_busy(process: &dyn Simulated) {
    if let Some(end) = process.take_busy_until() {
        sleep_until(end).await;
    }
}

/// Runs a future as a task of a simulated process.
fn run_in<T: Send + 'static>(
    process: Arc<dyn Simulated>,
    mut future: Boxed<'static, T>,
) -> Boxed<'static, T> {
    let platform = Platform::of(Arc::clone(&process));
    Box::pin(async move {
        let mut output = None;
        loop {
            let running = poll_fn(|context| {
                let polled = process.poll_task(context, &mut |context| {
                    let polled = platform.enter(|| future.as_mut().poll(context));
                    polled.map(|result| output = Some(result))
                });
                match process.take_busy_until() {
                    None => polled.map(|()| None),
                    busy_until => Poll::Ready(busy_until),
                }
            });
            if let Some(end) = running.await {
                sleep_until(end).await;
            }
            if let Some(output) = output {
                return output;
            }
        }
    })
}
