//! The storage thread. All writes that arrive during one sync are made durable by the next.

use std::cell::RefCell;
use std::sync::mpsc;
use std::thread;

use kontiki_core::{GroupWrite, Knowledge, LogStore, Write};

use crate::clock::{Clock, Hold};
use crate::engine::completion::{Completion, Completions};

/// The way to the log.
pub(crate) enum Writes {
    Queue(mpsc::Sender<(Job, Hold)>, Clock),
    /// A [quick](LogStore::is_quick) log needs no thread.
    Inline(Box<dyn Fn(Job) + Send>),
}

/// Makes the writes of the root and of the other groups durable with one sync.
pub(crate) type Persist<S> =
    fn(&mut S, &[Write], &[GroupWrite]) -> Result<(), <S as LogStore>::Error>;

pub(crate) enum Job {
    Write(Vec<Write>),
    /// Stores the knowledge after all earlier writes.
    Remember(Knowledge),
    /// Calls the function once these writes are durable, unless later ones are by then.
    #[cfg_attr(not(all(feature = "wal", feature = "grpc")), allow(dead_code))]
    Groups(Vec<GroupWrite>, Box<dyn FnOnce() + Send>),
}

/// A log, which is closed when it is dropped.
struct Writer<S: LogStore, A> {
    /// `None` after the first error.
    store: Option<S>,
    persist: Persist<S>,
    root: Completions<A>,
}

impl Writes {
    pub(crate) fn send(&self, job: Job) {
        match self {
            // Ignore the error: the storage thread has reported why it ended.
            Self::Queue(queue, clock) => drop(queue.send((job, clock.hold()))),
            Self::Inline(perform) => perform(job),
        }
    }
}

/// Starts the thread, if the log needs one. It ends when the queue is dropped, or at the first error.
pub(crate) fn start<S: LogStore, A: Send + 'static>(
    store: S,
    persist: Persist<S>,
    root: Completions<A>,
    clock: Clock,
) -> std::io::Result<(Writes, Option<thread::JoinHandle<()>>)> {
    let is_quick = store.is_quick();
    let mut writer = Writer { store: Some(store), persist, root };
    if is_quick {
        let writer = RefCell::new(writer);
        return Ok((Writes::Inline(Box::new(move |job| writer.borrow_mut().perform([job]))), None));
    }
    let (sender, receiver) = mpsc::channel();
    let thread = thread::Builder::new().name("kontiki-log".into()).spawn(move || {
        let mut holds = Vec::new();
        while writer.store.is_some()
            && let Ok(first) = receiver.recv()
        {
            writer.perform([first].into_iter().chain(receiver.try_iter()).map(|(job, hold)| {
                holds.push(hold);
                job
            }));
            holds.clear();
        }
    })?;
    Ok((Writes::Queue(sender, clock), Some(thread)))
}

impl<S: LogStore, A> Writer<S, A> {
    /// Makes the jobs durable with one sync, and reports the result.
    fn perform(&mut self, jobs: impl IntoIterator<Item = Job>) {
        // Taken, so that a log that fails or panics is not closed as if it were intact.
        let Some(mut store) = self.store.take() else { return };
        let (mut writes, mut groups, mut knowledge, mut tell_groups) = (vec![], vec![], None, None);
        for job in jobs {
            match job {
                Job::Write(more) if writes.is_empty() => writes = more,
                Job::Write(more) => writes.extend(more),
                Job::Remember(newest) => knowledge = Some(newest),
                Job::Groups(more, tell) => {
                    groups.extend(more);
                    tell_groups = Some(tell);
                }
            }
        }
        let is_empty = writes.is_empty() && groups.is_empty();
        let persisted =
            if is_empty { Ok(()) } else { (self.persist)(&mut store, &writes, &groups) };
        let remember = |()| knowledge.map_or(Ok(()), |it| store.remember(&it));
        if let Err(error) = persisted.and_then(remember) {
            self.root.send(Completion::StorageFailed(error.to_string()));
            return;
        }
        self.store = Some(store);
        if let Some(newest) = writes.last() {
            self.root.send(Completion::Persisted(newest.ticket));
        }
        tell_groups.into_iter().for_each(|tell| tell());
    }
}

impl<S: LogStore, A> Drop for Writer<S, A> {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.store.take().map(S::close) {
            tracing::error!(%error, "the log was not closed cleanly");
        }
    }
}
