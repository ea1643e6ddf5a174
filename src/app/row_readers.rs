//! A pool of 16 threads that prefetches the rows of on-disk tables for all replicas of a process.
//! It starts with the first slow read.
//!
//! The pool has no queue: a job is declined if no thread is free, so no backlog grows behind a slow
//! disk. That is safe, because a prefetch only fills caches. A panic of a job is ignored.

use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::LazyLock;

use kontiki_platform::{Pool, Threads, Work};
use tokio::sync::Semaphore;

const THREADS: usize = 16;

/// Runs a job if a thread is free, so that no queue grows behind a slow disk. Returns false if none
/// is free.
pub(super) fn offer(job: Box<dyn FnOnce() + Send>) -> bool {
    static POOL: LazyLock<io::Result<(Pool, Threads)>> =
        LazyLock::new(|| Pool::start(Work::Background, THREADS));
    static FREE: Semaphore = Semaphore::const_new(THREADS);
    let (Ok((pool, _)), Ok(permit)) = (&*POOL, FREE.try_acquire()) else { return false };
    pool.run(move || {
        drop(panic::catch_unwind(AssertUnwindSafe(job))); // A panic would end the thread.
        drop(permit);
    });
    true
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};
    use std::thread;

    use super::*;

    #[test]
    fn all_threads_read_at_once_also_after_panics_and_no_job_waits() {
        for _ in 0..2 {
            let [running, released] = [(); 2].map(|()| Arc::new(Barrier::new(THREADS + 1)));
            let job = || {
                let barriers = [Arc::clone(&running), Arc::clone(&released)];
                Box::new(move || {
                    barriers.iter().for_each(|barrier| _ = barrier.wait());
                    panic::resume_unwind(Box::new("as requested"));
                })
            };
            for _ in 0..THREADS {
                // The jobs of the round before may still be ending.
                while !offer(job()) {
                    thread::yield_now();
                }
            }
            running.wait();
            assert!(!offer(Box::new(|| {})), "no thread is free");
            released.wait();
        }
    }
}
