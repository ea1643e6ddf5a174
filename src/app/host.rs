//! An asynchronous read lock on a replica: tasks read the state without blocking their runtime.
//! [`TokioHost`] also gives the replica its threads and its clock.
//!
//! A task only *tries* the lock. If that fails, it registers and sleeps. The thread that releases
//! the lock wakes the registered tasks and waits up to 2 ms for them, so that a busy state machine
//! cannot starve them. (A tokio task does not wait, because the readers may need its thread.) That
//! is one *round*. No task holds anything while it sleeps, so a task that is not polled delays no
//! other.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kontiki_driver::View;
use kontiki_driver::protocol::{AnyApp, Host, Replica};
use kontiki_platform::{Platform, Pool, Threads, Work};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::clock::Clock;

/// The longest time that the next change waits for the woken readers.
const READERS_WAIT_MAX: Duration = Duration::from_millis(2);

/// The environment that the driver's [`Host`] trait asks for, on tokio. It is not a multi-Raft
/// host.
pub(super) struct TokioHost {
    /// Notified when the overview of the replica may have changed.
    pub(super) overview_changed: Notify,
    /// The size of the keys, which a call reads without waiting for `apply`.
    pub(super) key_bytes: AtomicU64,
    unlocked: Notify,
    readers: Mutex<Readers>,
    have_read: Condvar,
    clock: Clock,
}

#[derive(Default)]
struct Readers {
    /// The number of the current round.
    round: u64,
    /// The number of readers that wait for the next round.
    waiting: usize,
    /// The number of readers of the current round that have not read yet.
    woken: usize,
}

/// The registration of a reader, with the round in which it has registered. It reads in the next
/// one.
pub(super) struct WaitingReader<'a>(&'a TokioHost, u64);

impl TokioHost {
    pub(super) fn new() -> Self {
        Self {
            overview_changed: Notify::new(),
            key_bytes: AtomicU64::new(0),
            unlocked: Notify::new(),
            readers: Mutex::default(),
            have_read: Condvar::new(),
            clock: Clock::start(),
        }
    }

    /// Calls `look` with the replica as soon as it is not being changed.
    pub(super) async fn look<T>(
        &self,
        view: &View<dyn AnyApp>,
        look: impl FnOnce(&Replica<dyn AnyApp>) -> T,
    ) -> T {
        self.look_and_keep_priority(view, look).await.0
    }

    /// Works like [`look`](Self::look). If the call had to wait, it also returns its registration,
    /// which holds the next change back for a moment.
    pub(super) async fn look_and_keep_priority<T>(
        &self,
        view: &View<dyn AnyApp>,
        look: impl FnOnce(&Replica<dyn AnyApp>) -> T,
    ) -> (T, Option<WaitingReader<'_>>) {
        let mut look = match view.try_look(look) {
            Ok(seen) => return (seen, None),
            Err(look) => look,
        };
        let mut waiter = None;
        loop {
            let unlocked = self.unlocked.notified();
            // The registration for the current round is dropped only after the attempt.
            let current = waiter.replace(self.register());
            look = match view.try_look(look) {
                Ok(seen) => return (seen, current.or(waiter)),
                Err(look) => look,
            };
            drop(current);
            unlocked.await;
        }
    }

    /// Registers a reader. The next thread that releases the lock waits a moment, until the result
    /// is dropped.
    pub(super) fn register(&self) -> WaitingReader<'_> {
        let mut readers = self.readers();
        readers.waiting += 1;
        WaitingReader(self, readers.round)
    }

    /// Returns whether the replica may use the threads that the whole process shares.
    fn is_real(&self) -> bool {
        matches!(self.clock, Clock::Boot { .. }) && Platform::current().simulated().is_none()
    }

    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.lock()
    }
}

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        let mut readers = self.0.readers();
        match readers.round - self.1 {
            0 => readers.waiting -= 1,
            1 => readers.woken -= 1,
            _ => return,
        }
        if readers.woken == 0 {
            self.0.have_read.notify_all();
        }
    }
}

impl Host for TokioHost {
    fn on_unlock(&self, is_news: bool) {
        if is_news {
            self.overview_changed.notify_one();
        }
        let mut readers = self.readers();
        if readers.waiting == 0 {
            return;
        }
        *readers = Readers { round: readers.round + 1, waiting: 0, woken: readers.waiting };
        drop(readers);
        self.unlocked.notify_waiters();
        if tokio::task::try_id().is_some() {
            return; // The readers may need this thread, and the engine leaves them time anyway.
        }
        self.have_read.wait_while_for(&mut self.readers(), |it| it.woken > 0, READERS_WAIT_MAX);
    }

    fn note_key_bytes(&self, bytes: u64) {
        self.key_bytes.store(bytes, Relaxed);
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        kontiki_platform::spawn_pipe_thread("kontiki-encode", job).map(drop)
    }

    /// Allocators such as that of glibc keep a heap for each thread, and rarely give small blocks back. So
    /// the process has one thread for these jobs, or each heap would keep the memory of a state.
    fn decode(&self, job: Box<dyn FnOnce() + Send>) {
        static DECODER: LazyLock<io::Result<(Pool, Threads)>> =
            LazyLock::new(|| Pool::start(Work::Background, 1));
        match self.is_real().then(|| &*DECODER) {
            Some(Ok((decoder, _))) => decoder.run(job),
            Some(Err(_)) | None => job(),
        }
    }

    fn offer_reads(&self, job: Box<dyn FnOnce() + Send>) -> bool {
        if self.is_real() {
            return super::row_readers::offer(job);
        }
        job(); // A simulation has one thread.
        true
    }

    fn now(&self) -> Duration {
        self.clock.for_work()()
    }
}
