//! The storage thread. All writes that arrive during one sync are made durable by the next.

use std::sync::mpsc;
use std::thread;

use kontiki_core::{GroupWrite, Knowledge, LogStore, Write};

use crate::clock::{Clock, Hold};
use crate::completion::{Completion, Completions};

/// The queue of the storage thread.
pub(crate) struct Writes(mpsc::Sender<(Job, Hold)>, Clock);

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

impl Writes {
    pub(crate) fn send(&self, job: Job) {
        // Ignore the error: the storage thread has reported why it ended.
        let _ = self.0.send((job, self.1.hold()));
    }
}

/// Starts the thread. It ends when the queue is dropped, or at the first error.
pub(crate) fn start<S: LogStore, A: Send + 'static>(
    mut store: S,
    persist: Persist<S>,
    root: Completions<A>,
    clock: Clock,
) -> std::io::Result<(Writes, thread::JoinHandle<()>)> {
    let (sender, receiver) = mpsc::channel();
    let thread = thread::Builder::new().name("kontiki-log".into()).spawn(move || {
        let (mut writes, mut groups, mut holds) = (Vec::<Write>::new(), Vec::new(), Vec::new());
        while let Ok(first) = receiver.recv() {
            let (mut knowledge, mut tell_groups) = (None, None);
            for (job, hold) in [first].into_iter().chain(receiver.try_iter()) {
                holds.push(hold);
                match job {
                    Job::Write(more) => writes.extend(more),
                    Job::Remember(newest) => knowledge = Some(newest),
                    Job::Groups(more, tell) => {
                        groups.extend(more);
                        tell_groups = Some(tell);
                    }
                }
            }
            let is_empty = writes.is_empty() && groups.is_empty();
            let persisted = if is_empty { Ok(()) } else { persist(&mut store, &writes, &groups) };
            let remember = |()| knowledge.map_or(Ok(()), |it| store.remember(&it));
            if let Err(error) = persisted.and_then(remember) {
                root.send(Completion::StorageFailed(error.to_string()));
                return;
            }
            let newest = writes.last().map(|write| write.ticket);
            writes.clear();
            groups.clear();
            if let Some(ticket) = newest {
                root.send(Completion::Persisted(ticket));
            }
            tell_groups.into_iter().for_each(|tell| tell());
            holds.clear();
        }
        if let Err(error) = store.close() {
            tracing::error!(%error, "the log was not closed cleanly");
        }
    })?;
    Ok((Writes(sender, clock), thread))
}
