//! Actor-style mailboxes: the input queues of a replica. An empty one takes a few words, so a host
//! can have thousands.
//!
//! All mailboxes of an engine share one [`Wakeup`], which the first item in a mailbox triggers.

use std::mem;
use std::sync::Arc;

use kontiki_core::ReplicaId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Wakes the engine, and lists the replicas that have mail.
#[derive(Default)]
pub(crate) struct Wakeup {
    pub(crate) notify: Notify,
    replicas: Mutex<Vec<ReplicaId>>,
}

/// A queue that the engine empties in the next turn of its owner. Its senders must limit its length.
pub(crate) struct Mailbox<T> {
    /// `None` once it is closed.
    items: Mutex<Option<Vec<T>>>,
    wakeup: Arc<Wakeup>,
    /// `None` if the engine looks into this mailbox in every turn.
    owner: Option<ReplicaId>,
}

impl Wakeup {
    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub(crate) fn take_replicas(&self) -> Vec<ReplicaId> {
        mem::take(&mut self.replicas.lock())
    }
}

impl<T> Mailbox<T> {
    pub(crate) fn new(wakeup: &Arc<Wakeup>, owner: Option<ReplicaId>) -> Arc<Self> {
        Arc::new(Self { items: Mutex::new(Some(Vec::new())), wakeup: Arc::clone(wakeup), owner })
    }

    /// Adds an item. Returns false, and drops the item, if the mailbox is closed.
    pub(crate) fn send(&self, item: T) -> bool {
        let mut guard = self.items.lock();
        let Some(items) = &mut *guard else { return false };
        items.push(item);
        let is_first = items.len() == 1;
        drop(guard);
        if is_first {
            self.wake();
        }
        true
    }

    /// Requests a turn for the owner.
    pub(crate) fn wake(&self) {
        if let Some(owner) = self.owner {
            self.wakeup.replicas.lock().push(owner);
        }
        self.wakeup.notify.notify_one();
    }

    pub(crate) fn take(&self) -> Vec<T> {
        self.items.lock().as_mut().map(mem::take).unwrap_or_default()
    }

    /// Moves all items to the end of `taken`.
    pub(crate) fn take_into(&self, taken: &mut Vec<T>) {
        if taken.is_empty() {
            *taken = self.take();
        } else {
            taken.extend(self.take());
        }
    }

    /// Refuses further items, and returns those that are left.
    pub(crate) fn close(&self) -> Vec<T> {
        self.items.lock().take().unwrap_or_default()
    }
}
