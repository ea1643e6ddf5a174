//! Persists the node's *lease promise*, so that it holds across a restart. With that promise, a
//! node helps to elect no other leader for a stated time (thesis §6.4.1; see `lease.rs`).
//!
//! A node states a promise to its leader only once the duration is durable. The duration is stored
//! in the node's `Knowledge`, which has no acknowledgement of its own. The completion of the next
//! log write proves that it is stored, so an idle node makes a write for that purpose.

use super::Node;

impl Node {
    /// Returns whether a leader may rely on this node, which must then help no other candidate.
    pub(crate) fn has_granted_lease(&self) -> bool {
        self.now.0 < self.lease_promises.until()
    }

    /// Returns the promise that this node may state now.
    pub(crate) fn lease_promise_ms(&self) -> u32 {
        self.lease_promises.stated_ms(self.durable_ticket)
    }

    /// Updates the promise in the knowledge, which is about to be taken for storage.
    pub(crate) fn update_stored_promise(&mut self) {
        let stored_ms = &mut self.knowledge.lease_promise_ms;
        let next = self.newest_ticket.next();
        if let Some(promise_ms) = self.lease_promises.take_update(*stored_ms, next, self.now.0) {
            *stored_ms = promise_ms;
            self.is_knowledge_new = true;
        }
    }

    /// Requests a write whose completion proves that the promise is stored. An idle group would
    /// otherwise make no write.
    pub(crate) fn confirm_stored_promise(&mut self) {
        if self.lease_promises.needs_write(self.newest_ticket) {
            self.write();
        }
    }
}
