//! A simulated network that loses, duplicates, delays and reorders messages on each link.
//!
//! A message stays in the network from the moment it is sent. Cut links drop their messages, held
//! links keep them until the link is repaired, and all others deliver after a random delay. A narrow
//! link drops the appends that carry commands, as a wrong MTU drops large packets. On a slow link,
//! the messages of the bulk lane wait behind earlier entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kontiki_core::{Append, Envelope, Instant, Lane, Message, NodeId, Payload};

/// The speed of a slow link, which is the lowest that needs no settings: 1 Mbit/s.
pub(super) const SLOW_BYTES_PER_SECOND: u64 = 125_000;

/// A direction between two nodes: the sender and the receiver.
pub type Link = (NodeId, NodeId);

/// The position of a message in the delivery order: its due time and a unique number.
pub type Slot = (Instant, u64);

/// Links between nodes, and the messages on them.
#[derive(Clone, Debug, Default)]
pub struct Network {
    waiting: BTreeMap<Slot, Envelope>,
    cut: BTreeSet<Link>,
    held: BTreeSet<Link>,
    narrow: BTreeSet<Link>,
    /// The slow links, each with the time at which its last bulk message arrives.
    slow: BTreeMap<Link, Instant>,
    last_number: u64,
    /// The newest messages, including lost ones, kept for duplicate delivery.
    archive: VecDeque<Envelope>,
}

impl Network {
    /// The number of messages in the archive.
    pub const ARCHIVE_MAX: usize = 300;

    /// Sends a message that arrives at `due`, unless its link is cut.
    pub fn send(&mut self, envelope: Envelope, mut due: Instant) {
        if self.archive.len() == Self::ARCHIVE_MAX {
            self.archive.pop_front();
        }
        self.archive.push_back(envelope.clone());
        self.last_number += 1;
        let link = (envelope.from, envelope.to);
        let is_too_large = self.narrow.contains(&link) && has_commands(&envelope.message);
        if let Some(last_due) = self.slow.get_mut(&link)
            && envelope.message.lane() == Lane::Bulk
        {
            due = due.max(*last_due) + time_on_slow_link(&envelope.message);
            *last_due = due;
        }
        if !self.is_cut(link) && !is_too_large {
            self.waiting.insert((due, self.last_number), envelope);
        }
    }

    /// Returns the number of messages that were sent, including lost ones.
    pub(super) fn sent(&self) -> u64 {
        self.last_number
    }

    /// Drops all current and future messages on the link.
    pub fn cut(&mut self, link: Link) {
        self.cut.insert(link);
        self.waiting.retain(|_, envelope| (envelope.from, envelope.to) != link);
    }

    /// Holds all current and future messages on the link.
    pub fn hold(&mut self, link: Link) {
        self.held.insert(link);
    }

    /// Cuts all held links, as a transport gives up a connection that stays silent.
    pub(super) fn cut_held(&mut self) {
        for link in std::mem::take(&mut self.held) {
            self.cut(link);
        }
    }

    /// Drops all future appends on the link that carry commands.
    pub fn narrow(&mut self, link: Link) {
        self.narrow.insert(link);
    }

    /// Limits the future entries on the link to [`SLOW_BYTES_PER_SECOND`].
    pub(super) fn slow_down(&mut self, link: Link) {
        self.slow.entry(link).or_default();
    }

    /// Repairs the link and releases held messages.
    pub fn heal(&mut self, link: Link) {
        self.cut.remove(&link);
        self.held.remove(&link);
        self.narrow.remove(&link);
        self.slow.remove(&link);
    }

    /// Returns the newest messages, including lost ones, oldest first.
    pub fn archive(&self) -> &VecDeque<Envelope> {
        &self.archive
    }

    /// Repairs all links.
    pub fn heal_all(&mut self) {
        self.cut.clear();
        self.held.clear();
        self.narrow.clear();
        self.slow.clear();
    }

    /// Returns whether the link is held.
    pub fn is_held(&self, link: Link) -> bool {
        self.held.contains(&link)
    }

    /// Returns whether the link is cut.
    pub fn is_cut(&self, link: Link) -> bool {
        self.cut.contains(&link)
    }

    /// Returns whether any link is cut.
    pub fn is_any_cut(&self) -> bool {
        !self.cut.is_empty()
    }

    /// Returns the slot of the next message that is not held.
    pub fn next(&self) -> Option<Slot> {
        let free = |envelope: &Envelope| !self.is_held((envelope.from, envelope.to));
        self.waiting.iter().find(|(_, envelope)| free(envelope)).map(|(&slot, _)| slot)
    }

    /// Returns all messages in flight, in the order of delivery.
    pub fn waiting(&self) -> impl Iterator<Item = (Slot, &Envelope)> {
        self.waiting.iter().map(|(&slot, envelope)| (slot, envelope))
    }

    /// Returns the slots of the messages that match `wanted`.
    pub fn slots(&self, wanted: impl Fn(&Envelope) -> bool) -> Vec<Slot> {
        let wanted = self.waiting.iter().filter(|(_, envelope)| wanted(envelope));
        wanted.map(|(&slot, _)| slot).collect()
    }

    /// Removes a message from the network, to deliver or drop it.
    pub fn take(&mut self, slot: Slot) -> Option<Envelope> {
        self.waiting.remove(&slot)
    }

    /// Returns a message without removing it.
    pub fn peek(&self, slot: Slot) -> Option<&Envelope> {
        self.waiting.get(&slot)
    }
}

fn time_on_slow_link(message: &Message) -> Duration {
    let (Message::Append(Append { entries, .. }) | Message::Propose { entries, .. }) = message
    else {
        return Duration::ZERO;
    };
    Duration::from_secs_f64(entries.size_bytes() as f64 / SLOW_BYTES_PER_SECOND as f64)
}

fn has_commands(message: &Message) -> bool {
    let Message::Append(append) = message else { return false };
    append.entries.iter().any(|entry| matches!(entry.payload, Payload::Command(_)))
}
