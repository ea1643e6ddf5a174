//! Persist before send: holds messages back until the writes that they depend on are durable.
//!
//! **Votes, vote requests and append acknowledgements are promises.** The state behind them must
//! not be lost in a crash after they were sent (Raft, figure 2). They wait in the outbox until that
//! state is durable, and so does a candidate's vote for itself.
//!
//! **Appends are answered in their order.** A rejection waits behind earlier acknowledgements. The
//! leader ignores old rejections until its probe is accepted. If an older acknowledgement arrived among
//! them, it would end the probe, and the next old rejection would make the leader send everything again.

use super::Node;
use crate::event::emit;
use crate::{AppendReply, Effect, Envelope, Index, LogPosition, Message, NodeId, Term, Ticket};

/// A statement about this node's state that must survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Promise {
    /// This node is a candidate, and its log ends at `last`.
    VoteRequest { last: LogPosition, transfer: bool },
    /// This node votes for the receiver, which may be the node itself.
    Vote,
    /// This node's log matches the leader's up to `matched`.
    Accept { matched: Index },
    /// The logs differ at `previous`. This needs no write, and is queued only to keep the order of
    /// the replies.
    Reject { previous: Index, hint: LogPosition, repairing: bool },
}

/// A promise in the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Deferred {
    /// The write that must be durable first. [`Node::assign_write`] sets it.
    pub(super) needs: Ticket,
    to: NodeId,
    term: Term,
    promise: Promise,
}

impl Promise {
    #[inline(always)]
    fn message(self) -> Message {
        match self {
            Self::VoteRequest { last, transfer } => Message::Vote { last, transfer },
            Self::Vote => Message::VoteReply { granted: true },
            Self::Accept { matched } => Message::AppendReply(AppendReply::Accept { matched }),
            Self::Reject { previous, hint, repairing } => {
                Message::AppendReply(AppendReply::Reject { previous, hint, repairing })
            }
        }
    }
}

impl Node {
    /// Sends a message that does not depend on durable state. Drops it if its term is not durable
    /// yet.
    #[inline(always)]
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        let envelope = Envelope { from: self.id(), to, term: self.term, message };
        emit(&mut self.effects, Effect::Send(envelope));
        if self.term_ticket > self.durable_ticket {
            self.effects.pop(); // An early return would cost the copy that `emit` avoids.
        }
    }

    /// Sends a promise once all changes up to the end of the current event are durable.
    #[inline(always)]
    pub(crate) fn send_when_durable(&mut self, to: NodeId, promise: Promise) {
        const NEVER: Ticket = Ticket(u64::MAX);
        let deferred = Deferred { needs: NEVER, to, term: self.term, promise };
        self.outbox.push_back(deferred);
        self.deferred_in_event += 1;
    }

    /// Sends a reply that needs no write, after those that wait for one.
    pub(crate) fn send_in_order(&mut self, to: NodeId, reply: Promise) {
        if self.outbox.is_empty() {
            self.send(to, reply.message());
        } else {
            self.send_when_durable(to, reply);
        }
    }

    /// Makes the promises of the current event wait for the newest write.
    pub(super) fn assign_write(&mut self) {
        for at in self.outbox.len() - self.deferred_in_event..self.outbox.len() {
            self.outbox[at].needs = self.newest_ticket;
        }
        self.deferred_in_event = 0;
        if self.durable_ticket == self.newest_ticket {
            let own_vote = self.send_deferred(); // No write is in progress.
            assert!(!own_vote, "a candidate's own vote needs a write");
        }
    }

    /// Drops vote requests that were not sent yet, and the vote for this node. The requests
    /// describe a log that may be truncated before it becomes durable.
    pub(crate) fn drop_vote_requests(&mut self) {
        assert_eq!(self.deferred_in_event, 0, "a candidacy ends before the event defers anything");
        let id = self.id();
        self.outbox.retain(|it| it.to != id && !matches!(it.promise, Promise::VoteRequest { .. }));
    }

    /// Sends the promises whose writes are durable. Returns whether this candidate's vote for
    /// itself is among them.
    #[inline(always)]
    pub(super) fn send_deferred(&mut self) -> bool {
        let (from, durable) = (self.id(), self.durable_ticket);
        let mut own_vote = false;
        while let Some(deferred) = self.outbox.pop_front_if(|it| it.needs <= durable) {
            let Deferred { to, term, promise, .. } = deferred;
            if to == from {
                own_vote |= promise == Promise::Vote && term == self.term;
            } else {
                let message = promise.message();
                emit(&mut self.effects, Effect::Send(Envelope { from, to, term, message }));
            }
        }
        own_vote
    }
}
