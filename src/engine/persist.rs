//! Group commit on the storage thread: all writes that arrive during one sync are made durable by
//! the next sync.
//!
//! The groups of a host share that sync. A log that declares itself quick has no thread, and is
//! written in the event loop. After the first error, the log takes no further write.

use std::convert::Infallible;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use kontiki_core::{GroupWrite, Knowledge, LogStore, Write};
use kontiki_platform::{Pool, Threads, Work};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::engine::completion::{Completion, Completions};

/// The queue of jobs for the log.
pub(crate) struct Writes {
    log: Arc<dyn Log>,
    /// A [quick](LogStore::is_quick) log needs no thread.
    thread: Option<Pool>,
}

/// A log of any type, and the jobs that wait for it.
trait Log: Send + Sync {
    /// Adds a job. Returns true if no other one waits.
    fn push(&self, job: Job) -> bool;

    /// Makes all waiting jobs durable as one batch. Returns the function that reports the result, which
    /// a simulation calls after the time of the syncs.
    fn flush(&self) -> Box<dyn FnOnce() + Send>;

    fn close(&self);
}

/// Makes the writes of the root and of the other groups durable as one batch.
pub(crate) type Persist<S> =
    fn(&mut S, &[Write], &[GroupWrite]) -> Result<(), <S as LogStore>::Error>;

pub(crate) enum Job {
    Write(Vec<Write>),
    /// Stores the node's [`Knowledge`] after all earlier writes.
    Remember(Box<Knowledge>),
    /// Checks that the log has not been deleted or moved, and continues a purge.
    CheckPresence,
    /// Begins to erase the entries that the log no longer has.
    Purge,
    /// Calls the function once these writes are durable, unless later ones are by then.
    Groups(Vec<GroupWrite>, Box<dyn FnOnce() + Send>),
}

struct Writer<S: LogStore, A> {
    jobs: Mutex<Vec<Job>>,
    /// `None` after the first error.
    store: Mutex<Option<S>>,
    persist: Persist<S>,
    is_purging: AtomicBool,
    root: Completions<A>,
}

impl Writes {
    /// Starts the thread, if the log needs one. It ends when the result is dropped.
    pub(crate) fn start<S: LogStore, A: Send + 'static>(
        store: S,
        persist: Persist<S>,
        root: Completions<A>,
    ) -> std::io::Result<(Self, Threads)> {
        let started = (!store.is_quick()).then(|| Pool::start(Work::Log, 1));
        let (thread, threads) = started.transpose()?.unzip();
        let writer = Writer {
            jobs: Mutex::default(),
            store: Mutex::new(Some(store)),
            persist,
            is_purging: AtomicBool::new(false),
            root,
        };
        Ok((Self { log: Arc::new(writer), thread }, threads.unwrap_or_default()))
    }

    pub(crate) fn send(&self, job: Job) {
        if self.log.push(job) {
            let Some(thread) = &self.thread else { return self.log.flush()() };
            let log = Arc::clone(&self.log);
            thread.run_and_report(move || log.flush());
        }
    }

    /// Closes the log after the waiting jobs.
    pub(crate) async fn close(self) {
        let Some(thread) = &self.thread else { return };
        let log = Arc::clone(&self.log);
        let (closing, closed) = oneshot::channel::<Infallible>();
        thread.run(move || {
            log.close();
            drop(closing);
        });
        drop(closed.await);
    }
}

/// Closes the log on this thread if the engine is dropped with its runtime, so that the directory is
/// free at once. That waits for the writes that were handed over.
impl Drop for Writes {
    fn drop(&mut self) {
        self.log.close();
    }
}

impl<S: LogStore, A> Writer<S, A> {
    fn look_after(&self, store: &mut S) -> Result<(), S::Error> {
        store.check_presence()?;
        if self.is_purging.load(Relaxed) && store.erase_dead_entries()? {
            self.is_purging.store(false, Relaxed);
        }
        Ok(())
    }
}

impl<S: LogStore, A: Send + 'static> Log for Writer<S, A> {
    fn push(&self, job: Job) -> bool {
        let mut jobs = self.jobs.lock();
        jobs.push(job);
        jobs.len() == 1
    }

    fn flush(&self) -> Box<dyn FnOnce() + Send> {
        let jobs = mem::take(&mut *self.jobs.lock());
        // Taken, so that a log that fails or panics is not closed as if it were intact.
        let mut guard = self.store.lock();
        let Some(mut store) = guard.take() else { return Box::new(|| ()) };
        let (mut writes, mut groups, mut knowledge, mut tell_groups) = (vec![], vec![], None, None);
        let mut presence = Ok(());
        for job in jobs {
            match job {
                Job::Write(mut more) => {
                    // A user's log stores the knowledge only in `remember`.
                    for write in &mut more {
                        knowledge = write.knowledge.take().or(knowledge);
                    }
                    if writes.is_empty() { writes = more } else { writes.extend(more) }
                }
                Job::Remember(newest) => knowledge = Some(newest),
                Job::CheckPresence => {
                    presence = presence.and_then(|()| self.look_after(&mut store))
                }
                Job::Purge => self.is_purging.store(true, Relaxed),
                Job::Groups(more, tell) => {
                    groups.extend(more);
                    tell_groups = Some(tell);
                }
            }
        }
        let is_empty = writes.is_empty() && groups.is_empty();
        let persisted = if is_empty || presence.is_err() {
            presence
        } else {
            (self.persist)(&mut store, &writes, &groups)
        };
        let remember = |()| knowledge.map_or(Ok(()), |it| store.remember(&it));
        if let Err(error) = persisted.and_then(remember) {
            self.root.send(Completion::StorageFailed(error.to_string()));
            return Box::new(|| ());
        }
        *guard = Some(store);
        let root = Arc::clone(&self.root);
        Box::new(move || {
            if let Some(newest) = writes.last() {
                root.send(Completion::Persisted(newest.ticket));
            }
            tell_groups.into_iter().for_each(|tell| tell());
        })
    }

    fn close(&self) {
        if let Some(Err(error)) = self.store.lock().take().map(S::close) {
            tracing::error!(%error, "the log was not closed cleanly");
        }
    }
}
