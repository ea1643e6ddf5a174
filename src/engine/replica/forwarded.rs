//! [Group commit](kontiki_driver::sessions::linger) across members: the leader batches the
//! proposals that followers forward together with its own.
//!
//! Otherwise the callers of each member would form batches of their own, and every member would sync
//! each of them. Raft allows any message to be delayed.

use std::collections::VecDeque;

use kontiki_core::{Envelope, Index, Instant, Message, RoleKind};
use kontiki_driver::Input;
use kontiki_driver::sessions::linger::LINGER_MAX;

use super::Replica;

/// The proposals of other members, until they are committed.
#[derive(Default)]
pub(super) struct Forwarded {
    /// The messages for the next batch, and the number of their callers.
    messages: Vec<Envelope>,
    callers: usize,
    /// The last index of each earlier batch, and the number of its callers on other members.
    uncommitted: VecDeque<(Index, usize)>,
}

impl<R: Send + 'static> Replica<R> {
    /// Passes a message to the driver, or keeps a proposal for the next batch.
    pub(crate) fn receive(&mut self, now: Instant, envelope: Envelope) {
        match &envelope.message {
            Message::Propose { entries, .. } if !self.is_shutting_down() => {
                let callers = entries.len().max(1);
                self.proposals.on_arrived(now + LINGER_MAX, callers, entries.size_bytes());
                self.forwarded.callers += callers;
                self.forwarded.messages.push(envelope);
                return self.propose_if_full(now);
            }
            // The core would take the earlier requests of this member for duplicates.
            Message::Admin { .. } => self.propose_batch(now),
            _ => {}
        }
        self.driver.handle(now, Input::Receive(envelope), &mut self.work);
    }

    /// Passes the batched messages to the driver.
    pub(super) fn propose_forwarded(&mut self, now: Instant) {
        for envelope in self.forwarded.messages.drain(..) {
            self.driver.handle(now, Input::Receive(envelope), &mut self.work);
        }
        let last = self.driver.raft().last().index;
        let callers = std::mem::take(&mut self.forwarded.callers);
        match self.forwarded.uncommitted.back_mut() {
            // Refused proposals must not make the list longer than the uncommitted log.
            Some((index, earlier)) if *index == last => *earlier += callers,
            _ if callers > 0 => self.forwarded.uncommitted.push_back((last, callers)),
            _ => {}
        }
    }

    /// Counts the callers of other members as answered once their entries are committed, or this
    /// node no longer leads.
    pub(super) fn count_committed(&mut self) {
        let raft = self.driver.raft();
        let has_ended = |(last, _): &mut (Index, usize)| {
            *last <= raft.commit_index() || raft.role() != RoleKind::Leader
        };
        while let Some((_, callers)) = self.forwarded.uncommitted.pop_front_if(has_ended) {
            self.proposals.on_answered(callers);
        }
    }
}
