//! A semaphore for the outgoing snapshots of a multi-Raft host: each transfer waits for a *slot*.
//!
//! The driver's [`Sending`] has the rules: two transfers at a time, at most one to each host, and
//! the hosts take turns. This file adds the waiting. Dropping a slot frees it for the next
//! transfer, and a waiter that has gone away is skipped.

use std::sync::Arc;

use kontiki_core::NodeId;
use kontiki_driver::host::transfers::Sending;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The slots of a host for sending snapshots. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Slots(Arc<Mutex<Sending<oneshot::Sender<Slot>>>>);

/// The slot of one transfer, which is freed when it is dropped.
pub(crate) struct Slot {
    /// `None` once the slot is freed.
    slots: Option<Slots>,
    host: NodeId,
}

impl Slots {
    /// Queues a transfer to a host.
    pub(crate) fn request(&self, host: NodeId) -> oneshot::Receiver<Slot> {
        let (waiter, slot) = oneshot::channel();
        self.0.lock().request(host, waiter);
        self.grant();
        slot
    }

    fn grant(&self) {
        loop {
            let Some((host, waiter)) = self.0.lock().grant() else { return };
            // Dropping the slot would recurse once for each waiter that is gone.
            if let Err(mut unused) = waiter.send(Slot { slots: Some(self.clone()), host }) {
                unused.free();
            }
        }
    }
}

impl Slot {
    fn free(&mut self) -> Option<Slots> {
        self.slots.take().inspect(|slots| slots.0.lock().release(self.host))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(slots) = self.free() {
            slots.grant();
        }
    }
}
