//! The storage thread. All writes that arrive during one sync are made durable by the next.

use std::sync::mpsc;
use std::thread;

use kontiki_core::{Knowledge, LogStore, Ticket, Write};

use crate::clock::Hold;
use crate::completion::{Completion, Reports};

/// The queue of the storage thread.
pub(crate) type Writes = mpsc::Sender<(Job, Hold)>;

pub(crate) enum Job {
    Write(Vec<Write>),
    /// Stores the knowledge after all earlier writes.
    Remember(Knowledge),
}

/// Starts the thread. It ends when the sender is dropped, or at the first error.
pub(crate) fn start<S: LogStore, A: Send + 'static>(
    mut store: S,
    reports: Reports<A>,
) -> std::io::Result<(Writes, thread::JoinHandle<()>)> {
    let (sender, receiver) = mpsc::channel();
    let thread = thread::Builder::new().name("kontiki-log".into()).spawn(move || {
        let mut writes: Vec<Write> = Vec::new();
        let mut holds = Vec::new();
        while let Ok(first) = receiver.recv() {
            let mut knowledge = None;
            for (job, hold) in [first].into_iter().chain(receiver.try_iter()) {
                holds.push(hold);
                match job {
                    Job::Write(more) => writes.extend(more),
                    Job::Remember(newest) => knowledge = Some(newest),
                }
            }
            let newest: Option<Ticket> = writes.last().map(|write| write.ticket);
            let persisted = newest.map_or(Ok(()), |_| store.persist(&writes));
            let remember = |()| knowledge.map_or(Ok(()), |it| store.remember(&it));
            if let Err(error) = persisted.and_then(remember) {
                let _ = reports.send(Completion::StorageFailed(error.to_string()));
                return;
            }
            writes.clear();
            if let Some(ticket) = newest {
                // Ignore the error: the driver has stopped.
                let _ = reports.send(Completion::Persisted(ticket));
            }
            holds.clear();
        }
        if let Err(error) = store.close() {
            tracing::error!(%error, "the log was not closed cleanly");
        }
    })?;
    Ok((sender, thread))
}
