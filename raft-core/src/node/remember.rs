//! Passes the node's [`Knowledge`] to storage, as a part of the write that ends the event which has
//! changed it. If the event changes nothing else, the write has only the knowledge, and costs the log
//! no sync.

use alloc::boxed::Box;

use super::Node;
use crate::{Effect, Entries, Knowledge, Ticket, Write};

impl Node {
    /// Returns the knowledge if it has changed, so that the write with this ticket stores it.
    #[inline(always)]
    pub(super) fn take_new_knowledge(&mut self, write: Ticket) -> Option<Box<Knowledge>> {
        self.update_stored_promise(write);
        core::mem::take(&mut self.is_knowledge_new).then(|| self.current_knowledge())
    }

    #[cold]
    pub(super) fn write_new_knowledge(&mut self) {
        if let Some(knowledge) = self.take_new_knowledge(self.newest_ticket.next()) {
            self.write_knowledge(knowledge);
        }
    }

    #[cold]
    pub(crate) fn current_knowledge(&self) -> Box<Knowledge> {
        Box::new(Knowledge {
            is_restored: self.report_collector.is_some(),
            repair_target: self.repair_target,
            ..Knowledge::clone(&self.knowledge)
        })
    }

    /// Requests a write of nothing but the knowledge.
    pub(crate) fn write_knowledge(&mut self, knowledge: Box<Knowledge>) -> Ticket {
        self.newest_ticket = self.newest_ticket.next();
        self.log.on_write(self.newest_ticket, self.now.0);
        self.effects.push(Effect::Persist(Write {
            ticket: self.newest_ticket,
            truncate: None,
            entries: Entries::EMPTY,
            hard_state: None,
            snapshot: None,
            knowledge: Some(knowledge),
        }));
        self.newest_ticket
    }
}
