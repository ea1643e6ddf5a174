//! Persists the node's *lease promise*, so that it holds across a restart. With that promise, a
//! node helps to elect no other leader for a stated time (thesis §6.4.1; see `lease.rs`).
//!
//! A node states a promise to its leader only once the write of its duration, in the node's
//! `Knowledge`, is durable.

use super::Node;
use crate::Ticket;

impl Node {
    /// Returns whether a leader may rely on this node, which must then help no other candidate.
    pub(crate) fn has_granted_lease(&self) -> bool {
        self.now.0 < self.lease_promises.until()
    }

    /// Returns the promise that this node may state now.
    pub(crate) fn lease_promise_ms(&self) -> u32 {
        self.lease_promises.stated_ms(self.durable_ticket)
    }

    /// Updates the promise in the knowledge, which this write is about to store.
    #[inline(always)]
    pub(super) fn update_stored_promise(&mut self, write: Ticket) {
        let stored_ms = &mut self.knowledge.lease_promise_ms;
        if let Some(promise_ms) = self.lease_promises.take_update(*stored_ms, write, self.now.0) {
            *stored_ms = promise_ms;
            self.is_knowledge_new = true;
        }
    }
}
