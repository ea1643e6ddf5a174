//! The background thread that merges the sorted runs of the tables.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::JoinHandle;

use super::directory::Directory;
use super::error::StoreError;
use super::table::Table;

/// The tables that may need a merge. Each is listed at most once.
#[derive(Default)]
pub(super) struct Queue {
    pending: Mutex<Pending>,
    changed: Condvar,
}

#[derive(Default)]
struct Pending {
    tables: VecDeque<Weak<Table>>,
    is_closed: bool,
}

impl Queue {
    pub fn push(&self, table: &Arc<Table>) {
        let (table, mut pending) = (Arc::downgrade(table), self.pending());
        if !pending.tables.iter().any(|listed| listed.ptr_eq(&table)) {
            pending.tables.push_back(table);
            self.changed.notify_one();
        }
    }

    /// Returns true if the merger has stopped, or is about to.
    pub fn is_closed(&self) -> bool {
        self.pending().is_closed
    }

    /// Waits for the next table. Returns `None` if the queue is closed.
    fn pop(&self) -> Option<Weak<Table>> {
        let is_idle = |pending: &mut Pending| pending.tables.is_empty() && !pending.is_closed;
        let pending = self.changed.wait_while(self.pending(), is_idle);
        let mut pending = pending.unwrap_or_else(PoisonError::into_inner);
        if pending.is_closed { None } else { pending.tables.pop_front() }
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The running merger thread. Dropping it cancels the merge in progress.
pub(super) struct Merger {
    directory: Arc<Directory>,
    thread: Option<JoinHandle<()>>,
}

impl Merger {
    /// Starts the thread. It calls `on_merged` when a view would keep old files on disk.
    pub fn start(
        directory: &Arc<Directory>,
        on_merged: impl Fn() + Send + 'static,
    ) -> Result<Self, StoreError> {
        let shared = Arc::clone(directory);
        let run = move || {
            while let Some(table) = shared.merges.pop() {
                if table.upgrade().is_some_and(|table| table.merge()) {
                    on_merged();
                }
            }
        };
        let thread = std::thread::Builder::new().name("kv-merger".into()).spawn(run);
        let thread = thread.map_err(|error| StoreError::Thread(Arc::new(error)))?;
        Ok(Self { directory: Arc::clone(directory), thread: Some(thread) })
    }
}

impl Drop for Merger {
    fn drop(&mut self) {
        let queue = &self.directory.merges;
        queue.pending().is_closed = true;
        queue.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            // The thread reports its errors to the directory.
            let _ = thread.join();
        }
    }
}
