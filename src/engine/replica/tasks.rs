//! The apply loop: runs the tasks of a state machine (apply, capture, install) in order. A quick
//! task runs on the engine's thread if no earlier task is still in the thread pool. Other tasks run
//! on that pool.
//!
//! The groups of a host share a pool with several threads, so each has only one task there at a
//! time, and installs a snapshot on a separate thread. After a task has failed, the pool runs no
//! further task of that replica.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kontiki_core::Instant;
use kontiki_driver::sessions::stopwatch::{self, Laps};
use kontiki_driver::{Applier, Captured, Task, TaskError, TaskOutput, TaskResult};
use tokio::sync::oneshot;

use super::{AnswerOf, Replica};
use crate::engine::callers::Caller;
use crate::engine::completion::{Completion, Completions};
use crate::engine::erased::{AnyMachine, AnyReader};
use crate::error::StopReason;

/// The part of a replica that its jobs on other threads share.
pub(super) struct Worker<R> {
    pub(super) applier: Applier<AnyMachine<R>, AnyReader>,
    pub(super) completions: Completions<AnswerOf<R>>,
    pub(super) work_clock: fn() -> Duration,
    pub(super) has_failed: AtomicBool,
    pub(super) is_stopping: AtomicBool,
    /// Closes when the last job has ended, and the state machine is dropped.
    pub(super) _alive: oneshot::Sender<Infallible>,
}

impl<R: Send + 'static> Worker<R> {
    pub(super) fn is_given_up(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub(super) fn capture(&self) -> Result<Captured, String> {
        match self.applier.perform(Task::<()>::Capture) {
            Ok(TaskOutput::Captured(captured)) => captured,
            Ok(_) => unreachable!("a capture returns the state"),
            Err(TaskError::Storage(reason) | TaskError::Machine(reason)) => Err(reason),
        }
    }

    /// Performs a task. Returns the function that reports its result.
    fn perform(self: Arc<Self>, task: Task<Caller>) -> impl FnOnce() + Send {
        let mut done = None;
        if !self.has_failed.load(Ordering::Relaxed) && !self.is_given_up() {
            let (result, _) = done.insert(self.perform_timed(task));
            self.has_failed.store(result.is_err(), Ordering::Relaxed);
        }
        move || {
            if let Some((result, laps)) = done {
                self.completions.send(Completion::Task(result, Some(laps)));
            }
        }
    }

    /// Times a task. It times each entry only if a caller of this replica is charged for one.
    fn perform_timed(&self, task: Task<Caller>) -> (TaskResult<Caller, AnyMachine<R>>, Laps) {
        let clock = self.work_clock;
        if matches!(&task, Task::Apply(batch) if !batch.waiters.is_empty()) {
            return stopwatch::measure(clock, || self.applier.perform(task));
        }
        let began = clock();
        let (result, laps) = stopwatch::measure(|| Duration::ZERO, || self.applier.perform(task));
        (result, Laps { total: clock().saturating_sub(began), ..laps })
    }
}

impl<R: Send + 'static> Replica<R> {
    /// Performs or hands over the tasks, in order. Returns the reason if the replica must stop.
    pub(crate) fn perform_tasks(&mut self, now: Instant) -> Option<StopReason> {
        while !self.work.tasks.is_empty() {
            let mut tasks = VecDeque::from(std::mem::take(&mut self.work.tasks));
            while let Some(task) = tasks.pop_front_if(|_| self.queued < self.facilities.queued_max)
            {
                if self.queued == 0 {
                    self.busy_since = self.now();
                }
                let applier = &self.worker.applier;
                if self.queued > 0 || !applier.is_quick(&task) {
                    self.hand_over(task);
                    continue;
                }
                let done = self.facilities.slow_tasks.watch(|| applier.perform(task));
                if let Some(reason) = self.complete(now, Completion::Task(done, None)) {
                    return Some(reason);
                }
            }
            if !tasks.is_empty() {
                self.work.tasks.splice(..0, tasks);
                break;
            }
        }
        None
    }

    fn hand_over(&mut self, task: Task<Caller>) {
        self.queued += 1;
        // Restoring a large state takes minutes, for which other groups cannot spare a thread.
        let is_long = matches!(task, Task::Install(_)) && self.facilities.queued_max == 1;
        let worker = Arc::clone(&self.worker);
        if is_long {
            return self.facilities.blocking.spawn(move || worker.perform(task)());
        }
        let span = tracing::Span::current(); // Names the group.
        self.facilities.pool.run_and_report(move || span.in_scope(|| worker.perform(task)));
    }
}
