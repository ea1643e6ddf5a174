//! The thread that owns the log. It stores its jobs in order, and syncs waiting writes together.

use std::sync::mpsc::{self, Sender};

use kontiki_core::{Event, Knowledge, LogStore, SnapshotStore, Write};
use kontiki_storage::Wal;

use crate::Result;
use crate::node::{Inbox, Input, spawn};

/// Data that must become durable.
pub enum Job {
    Write(Write),
    Remember(Knowledge),
    /// Marks the log as an outdated copy, and stops the node with this message.
    StopAsCopy(String),
}

/// Starts the thread, and returns its queue.
pub fn start(mut wal: Wal, inbox: Inbox) -> Sender<Job> {
    let (sender, jobs) = mpsc::channel();
    spawn(inbox, move |inbox| {
        while let Ok(first) = jobs.recv() {
            let batch: Vec<Job> = [first].into_iter().chain(jobs.try_iter()).collect();
            let mut writes = Vec::new();
            for job in batch {
                match job {
                    Job::Write(write) => writes.push(write),
                    Job::Remember(knowledge) => {
                        persist(&mut wal, &std::mem::take(&mut writes), inbox)?;
                        wal.remember(&knowledge)?;
                    }
                    Job::StopAsCopy(message) => {
                        let mut knowledge = wal.knowledge();
                        knowledge.is_restored = true;
                        wal.remember(&knowledge)?;
                        return Err(message.into());
                    }
                }
            }
            persist(&mut wal, &writes, inbox)?;
        }
        Ok(())
    });
    sender
}

fn persist(wal: &mut Wal, writes: &[Write], inbox: &Inbox) -> Result {
    let Some(last) = writes.last() else { return Ok(()) };
    wal.persist(writes)?;
    inbox.send(Input::Core(Event::Persisted(last.ticket)))?;
    // A restart needs the older snapshot until the log's mark of the newer one is durable.
    if let Some(mark) = writes.iter().rev().find_map(|write| write.snapshot.as_ref()) {
        wal.snapshots().retain(mark.snapshot.last)?;
    }
    Ok(())
}
