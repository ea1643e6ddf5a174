//! The queries of one replica that wait for a thread.
//!
//! Waking a thread takes far longer than a usual query. So a thread that has run one query also runs those that wait.
//! Each waiting query still asks for a thread of its own, so a long query holds up no other.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use kontiki_driver::threshold::Threshold;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most queries that run on one replica at once, so that other groups find threads too.
const RUNNING_MAX: Threshold = Threshold { usual: 8, shrunk: 1 };
/// The time after which a thread begins no further query, for the same reason.
const TURN_TIME: Duration = Duration::from_millis(1);

/// Runs a query, and reports its result. It breaks if the state cannot be read at present.
type Job = Box<dyn FnOnce() -> ControlFlow<()> + Send>;

pub(in crate::app) struct QueryQueue {
    /// A permit for each further thread.
    slots: Arc<Semaphore>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    jobs: BTreeMap<u64, Job>,
    last_number: u64,
}

/// The place of a job in the queue. Dropping it cancels the job, unless that has begun.
pub(super) struct Queued<'a> {
    queue: &'a QueryQueue,
    number: u64,
}

impl QueryQueue {
    pub(in crate::app) fn new() -> Self {
        Self { slots: Arc::new(Semaphore::new(RUNNING_MAX.get())), waiting: Mutex::default() }
    }

    pub(super) fn push(&self, job: Job) -> Queued<'_> {
        let mut waiting = self.waiting.lock();
        waiting.last_number += 1;
        let number = waiting.last_number;
        waiting.jobs.insert(number, job);
        Queued { queue: self, number }
    }

    /// Waits until a further thread may run queries.
    pub(super) async fn slot(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.slots).acquire_owned().await.expect("it is never closed")
    }

    /// Runs a job on the calling thread, and then the waiting ones in their order.
    pub(super) fn run(&self, first: Job, now: impl Fn() -> Duration) {
        let end = now() + TURN_TIME;
        let mut job = first;
        while job().is_continue() && now() < end {
            let Some((_, next)) = self.waiting.lock().jobs.pop_first() else { return };
            job = next;
        }
    }
}

impl Queued<'_> {
    /// Takes the job back, unless a thread has begun it.
    pub(super) fn take(&self) -> Option<Job> {
        self.queue.waiting.lock().jobs.remove(&self.number)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        drop(self.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues five jobs, cancels the second, and lets a thread run the third. Returns the jobs that have run.
    fn run(job_time: Duration, breaking: u32) -> Vec<u32> {
        let queue = QueryQueue::new();
        let done = Arc::new(Mutex::new(Vec::new()));
        let push = |number| {
            let done = Arc::clone(&done);
            queue.push(Box::new(move || {
                done.lock().push(number);
                if number == breaking { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            }))
        };
        let [first, cancelled, own, _fourth, _fifth] = [1, 2, 3, 4, 5].map(push);
        drop(cancelled);
        queue.run(own.take().expect("it waits"), || job_time * done.lock().len() as u32);
        let done = done.lock().clone();
        assert_eq!(first.take().is_some(), !done.contains(&1));
        done
    }

    #[test]
    fn a_thread_runs_the_waiting_queries_until_its_turn_ends_or_the_state_is_busy() {
        assert_eq!(run(Duration::ZERO, 0), [3, 1, 4, 5]);
        assert_eq!(run(TURN_TIME / 2, 0), [3, 1]);
        assert_eq!(run(TURN_TIME, 0), [3]);
        assert_eq!(run(Duration::ZERO, 4), [3, 1, 4]);
    }
}
