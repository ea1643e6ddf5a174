//! The reasons for which a node stops for good, and what it remembers of each.
//!
//! **A restart must not undo a stop that protects the group.** So the node first stores what it has
//! learned, and returns [`Effect::Stop`] only once that write is durable.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;

use crate::node::Node;
use crate::{Contradiction, Effect, LogPosition, RepairTarget, Ticket};

/// The reason why a node stops for good. A text tells the operator what to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Stop {
    /// The group has removed this node.
    Removed(String),
    /// The group exists without this disk, so this node lacks the votes and entries of its member.
    WrongDisk(String),
    /// Another process runs on a copy of this disk, and was there first.
    RunsTwice(String),
    /// The group has lost entries that this node still has.
    Contradiction(Contradiction),
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed(text) | Self::WrongDisk(text) | Self::RunsTwice(text) => {
                f.write_str(text)
            }
            Self::Contradiction(contradiction) => contradiction.fmt(f),
        }
    }
}

impl core::error::Error for Stop {}

/// A stop that waits for its write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PendingStop {
    reason: Stop,
    write: Ticket,
}

impl Node {
    /// Takes no further part, and requests the last write.
    #[cold]
    pub(crate) fn begin_stop(&mut self, reason: Stop) {
        self.on_storage_failed();
        let mut knowledge = self.current_knowledge();
        match &reason {
            Stop::Contradiction(contradiction) => knowledge.contradiction = Some(*contradiction),
            // The other process goes on voting and acknowledging, so this copy becomes outdated.
            Stop::RunsTwice(_) => knowledge.is_restored = true,
            // The group has an entry that this log lacks. Otherwise each restart of the only founder
            // would be another chance to miss the call of its group, and to found a second one.
            Stop::WrongDisk(_) if self.would_found() => {
                let LogPosition { term, index } = self.log.last();
                let last = LogPosition { term: term.next(), index: index.next() };
                knowledge.repair_target.get_or_insert(RepairTarget { last });
            }
            Stop::WrongDisk(_) | Stop::Removed(_) => {}
        }
        let write = self.write_knowledge(knowledge);
        self.pending_stop = Some(Box::new(PendingStop { reason, write }));
    }

    /// Asks for the stop if `durable` covers the last write.
    pub(crate) fn end_stop(&mut self, durable: Ticket) {
        if let Some(stop) = self.pending_stop.take_if(|stop| stop.write <= durable) {
            self.effects.push(Effect::Stop(stop.reason));
        }
    }
}
