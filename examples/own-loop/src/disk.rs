//! Writes and reads the log, on other threads than the loop's.

use std::sync::mpsc::{self, Sender};

use kontiki_core::{Event, Index, LogReader, LogStore, NodeId, Write};
use kontiki_storage::{Wal, WalError, WalReader};

use crate::Result;
use crate::node::{Results, spawn};

/// Starts the thread that owns the log, and returns its queue. Waiting writes share one sync.
pub fn start(mut wal: Wal, results: &Results) -> Sender<Write> {
    let (sender, writes) = mpsc::channel::<Write>();
    spawn(results, move |results| {
        for first in &writes {
            let batch: Vec<Write> = [first].into_iter().chain(writes.try_iter()).collect();
            wal.persist(&batch)?;
            results.send(Ok(Event::Persisted(batch[batch.len() - 1].ticket)))?;
        }
        Ok(())
    });
    sender
}

/// Reads entries for a peer.
pub fn load(
    log: &WalReader,
    peer: NodeId,
    first: Index,
    last: Index,
    bytes_max: usize,
) -> Result<Event> {
    let mut entries = Vec::new();
    match log.read(first, last, bytes_max, &mut entries) {
        // The log may have been truncated meanwhile. The core expects a reply in any case.
        Ok(()) | Err(WalError::Absent { .. }) => {
            Ok(Event::Loaded { peer, entries: entries.into() })
        }
        Err(error) => Err(error.into()),
    }
}
