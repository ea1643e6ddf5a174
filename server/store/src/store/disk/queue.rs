//! The tables that wait for the merger.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// A table, as the merger sees it.
pub(in crate::store) trait Mergeable: Send + Sync {
    /// Does one merge. Returns true if a view would keep old files on disk.
    fn merge_once(self: Arc<Self>) -> bool;
}

/// The tables that may need a merge. Each is listed at most once.
#[derive(Default)]
pub(in crate::store) struct Queue {
    pending: Mutex<Pending>,
    changed: Condvar,
}

#[derive(Default)]
struct Pending {
    tables: VecDeque<Weak<dyn Mergeable>>,
    is_closed: bool,
}

impl Queue {
    pub fn push(&self, table: Weak<dyn Mergeable>) {
        let mut pending = self.pending();
        if !pending.tables.iter().any(|listed| listed.ptr_eq(&table)) {
            pending.tables.push_back(table);
            self.changed.notify_one();
        }
    }

    pub fn close(&self) {
        self.pending().is_closed = true;
        self.changed.notify_one();
    }

    /// Returns true if the merger has stopped, or is about to.
    pub fn is_closed(&self) -> bool {
        self.pending().is_closed
    }

    /// Waits for the next table. Returns `None` if the queue is closed.
    pub fn pop(&self) -> Option<Weak<dyn Mergeable>> {
        let is_idle = |pending: &mut Pending| pending.tables.is_empty() && !pending.is_closed;
        let mut pending = self.pending();
        self.changed.wait_while(&mut pending, is_idle);
        if pending.is_closed { None } else { pending.tables.pop_front() }
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock()
    }
}
