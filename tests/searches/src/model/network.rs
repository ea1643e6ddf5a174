//! The packets in the network. Packets are never lost or used up, unless the bounds say so: a
//! packet that never arrives equals a lost one, and a packet that arrives again equals a duplicate.

use kontiki_core::Message;

use super::action::Packet;
use super::intern::{Map, Pool, scramble};
use super::text::mix;

/// A sorted set of packets.
type Inbox = Box<[u32]>;

/// All packets and all distinct inboxes.
#[derive(Debug, Default)]
pub(super) struct Network {
    pub(super) packets: Pool<Packet>,
    pub(super) inboxes: Pool<Inbox>,
    unions: Map<(u32, u32), u32>,
    remainders: Map<(u32, u32), u32>,
    pruned: Map<(u32, u32), u32>,
}

/// The receiver of an inbox.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receiver {
    /// The durable term.
    pub(super) term: u64,
    /// A bit set of the nodes that have durably reached the last term.
    pub(super) settled: u32,
    /// The number of fingerprints per item.
    pub(super) names: usize,
}

impl Network {
    /// Returns the inbox with these packets.
    pub(super) fn inbox(&mut self, sorted: Vec<u32>, names: usize) -> u32 {
        let sum = |at: usize| {
            let prints = sorted.iter().map(|&packet| self.packets.prints(packet, names)[at]);
            prints.fold(1, |sum: u64, print| sum.wrapping_add(scramble(print)))
        };
        let prints: Vec<u64> = (0..names).map(sum).collect();
        let key = sorted.iter().fold(29, |key, &packet| mix(key, packet.into()));
        if let Some(known) = self.inboxes.known(key) {
            return known;
        }
        self.inboxes.add(key, sorted.into(), prints.into_iter())
    }

    /// Returns the inbox after `packet` was added to it.
    pub(super) fn with(&mut self, before: u32, packet: u32, receiver: Receiver) -> u32 {
        let Receiver { term, settled, names } = receiver;
        if is_dead(self.packets.get(packet), term, settled) {
            return before;
        }
        let key = (before, packet);
        if let Some(&known) = self.unions.get(&key) {
            return known;
        }
        let mut sorted = self.inboxes.get(before).to_vec();
        let inbox = match sorted.binary_search(&packet) {
            Ok(_) => before,
            Err(at) => {
                sorted.insert(at, packet);
                self.inbox(sorted, names)
            }
        };
        self.unions.insert(key, inbox);
        inbox
    }

    /// Returns the inbox without `packet`.
    pub(super) fn without(&mut self, before: u32, packet: u32, names: usize) -> u32 {
        let key = (before, packet);
        if let Some(&known) = self.remainders.get(&key) {
            return known;
        }
        let all = self.inboxes.get(before).iter().copied();
        let kept = all.filter(|&other| other != packet).collect();
        let inbox = self.inbox(kept, names);
        self.remainders.insert(key, inbox);
        inbox
    }

    /// Returns the inbox without dead packets.
    pub(super) fn prune(&mut self, before: u32, receiver: Receiver) -> u32 {
        let Receiver { term, settled, names } = receiver;
        let key = (before, (term as u32) << 8 | settled);
        if let Some(&known) = self.pruned.get(&key) {
            return known;
        }
        let all = self.inboxes.get(before).iter().copied();
        let is_alive = |packet: &u32| !is_dead(self.packets.get(*packet), term, settled);
        let kept = all.filter(is_alive).collect();
        let inbox = self.inbox(kept, names);
        self.pruned.insert(key, inbox);
        inbox
    }
}

/// Returns whether a packet can no longer have any effect. This holds for replies and for messages
/// to followers if the receiver has durably left their term. It also holds for vote requests of an
/// older term if their sender has reached the last term (`settled`), because a reply could only
/// tell it about a newer term.
fn is_dead(packet: &Packet, durable: u64, settled: u32) -> bool {
    let Packet::Message(envelope) = packet else { return false };
    let term = envelope.term.0;
    let is_settled = settled >> (envelope.from.get() - 1) & 1 == 1;
    match envelope.message {
        Message::PreVoteReply { asked, granted: true } | Message::PollReply { asked } => {
            asked.0 < durable
        }
        // Only the term of these replies matters.
        Message::PreVoteReply { granted: false, .. } | Message::VoteReply { granted: false } => {
            term <= durable
        }
        Message::VoteReply { granted: true }
        | Message::AppendReply(_)
        | Message::HeartbeatReply { .. }
        | Message::Commit { .. }
        | Message::TimeoutNow
        | Message::Poll(_)
        | Message::DeclineTransfer
        | Message::Read { .. }
        | Message::ReadReply { .. } => term < durable,
        Message::PreVote { .. } | Message::RollCall => is_settled,
        Message::Vote { .. } => term < durable && is_settled,
        Message::Append(_)
        | Message::Heartbeat { .. }
        | Message::Propose { .. }
        | Message::ProposeReply { .. }
        | Message::Admin { .. }
        | Message::AdminReply { .. } => false,
    }
}
