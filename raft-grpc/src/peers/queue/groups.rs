//! Fair queuing for multi-Raft: the waiting messages between two hosts on one *lane* (the
//! connection for urgent messages, or the one for entries). *Notes*, the messages of the hosts
//! themselves, go first. The groups follow in round-robin order.
//!
//! **A new message is dropped unless it leaves as many bytes free as its group has queued
//! already.** One busy group thus fills only about half of the queue, and Raft tolerates the loss.
//! An empty queue accepts a message of any size. Notes have a separate queue under the same rule,
//! and an oversized note is always dropped.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use kontiki_core::{GroupId, HostMessage};
use tokio::time::Instant;

use super::limits::{Counts, Limits, Waiting};
use crate::protocol::hosts::{GROUP_BYTES, size_bytes};
use crate::protocol::split;

/// The number of groups for which an empty queue keeps memory.
const GROUPS_KEPT: usize = 256;

/// A bounded queue of the messages of a host. Allocates nothing before its first message.
#[derive(Debug, Default)]
pub(crate) struct HostQueue {
    /// Holds all notes under the id of the root group.
    notes: RoundRobin,
    groups: RoundRobin,
}

impl HostQueue {
    /// Queues `message`, or drops it. Returns whether it was queued.
    pub(crate) fn push(&mut self, message: HostMessage, now: Instant, limits: &Limits) -> bool {
        match &message {
            HostMessage::Raft { group, .. } => self.groups.push(*group, message, now, limits),
            HostMessage::Note { bytes, .. } if bytes.len() <= HostMessage::NOTE_BYTES_MAX => {
                self.notes.push(GroupId::ROOT, message, now, limits)
            }
            // The peer would close the stream, which the root group shares.
            _ => {
                self.notes.counts.dropped_messages += 1;
                false
            }
        }
    }

    /// Takes the messages for one batch. Returns none only if the queue is then empty.
    pub(crate) fn take(&mut self, limits: &Limits) -> Vec<HostMessage> {
        let notes = self.notes.take(limits);
        if notes.is_empty() { self.groups.take(limits) } else { notes }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.notes.turns.is_empty() && self.groups.turns.is_empty()
    }

    pub(crate) fn counts(&self) -> Counts {
        self.notes.counts + self.groups.counts
    }

    pub(crate) fn drop_if(&mut self, is_useless: impl Fn(&Waiting<HostMessage>) -> bool) {
        self.parts().for_each(|part| part.drop_if(&is_useless));
    }

    pub(crate) fn drop_all(&mut self) {
        self.parts().for_each(RoundRobin::drop_all);
    }

    fn parts(&mut self) -> impl Iterator<Item = &mut RoundRobin> {
        [&mut self.notes, &mut self.groups].into_iter()
    }
}

/// Invariants: `turns` lists each key of `by_group` once. No group is empty. `counts.queued_*`
/// describe all groups.
#[derive(Debug, Default)]
struct RoundRobin {
    by_group: HashMap<GroupId, Group>,
    turns: VecDeque<GroupId>,
    counts: Counts,
}

/// The waiting messages of one group, and their size.
#[derive(Debug)]
struct Group {
    messages: VecDeque<Waiting<HostMessage>>,
    bytes: usize,
}

impl RoundRobin {
    /// Queues `message` if its group leaves as much space free as it has taken before. An empty
    /// queue accepts any message, which could otherwise never be sent.
    fn push(&mut self, id: GroupId, message: HostMessage, now: Instant, limits: &Limits) -> bool {
        let size = size_bytes(&message);
        let entry = self.by_group.entry(id);
        let own = match &entry {
            Entry::Occupied(group) => group.get().bytes,
            Entry::Vacant(_) => 0,
        };
        let fits = self.counts.queued_bytes + size + own <= limits.groups_bytes_max;
        if !fits && !self.turns.is_empty() {
            self.counts.dropped_messages += 1;
            return false;
        }
        let group = entry.or_insert_with(|| {
            self.turns.push_back(id);
            // In a burst of many groups, most have a single message.
            Group { messages: VecDeque::with_capacity(1), bytes: 0 }
        });
        group.messages.push_back(Waiting { message, bytes: size, since: now });
        group.bytes += size;
        self.counts.queued_messages += 1;
        self.counts.queued_bytes += size;
        true
    }

    /// Takes the messages for one batch. A turn ends when the group is empty or the batch is full.
    fn take(&mut self, limits: &Limits) -> Vec<HostMessage> {
        let mut batch = Batch::default();
        while let Some(id) = self.turns.pop_front() {
            let Entry::Occupied(mut group) = self.by_group.entry(id) else {
                unreachable!("a group with a turn has messages");
            };
            let before = batch.messages.len();
            group.get_mut().fill(&mut batch, limits, &mut self.counts);
            if group.get().messages.is_empty() {
                group.remove();
                continue;
            }
            match batch.messages.len() == before {
                true => self.turns.push_front(id),
                false => self.turns.push_back(id),
            }
            return batch.messages;
        }
        self.by_group.shrink_to(GROUPS_KEPT);
        self.turns.shrink_to(GROUPS_KEPT);
        batch.messages
    }

    fn drop_if(&mut self, is_useless: &impl Fn(&Waiting<HostMessage>) -> bool) {
        self.by_group.retain(|_, group| {
            group.bytes -= self.counts.drop_if(&mut group.messages, is_useless);
            !group.messages.is_empty()
        });
        self.turns.retain(|id| self.by_group.contains_key(id));
    }

    fn drop_all(&mut self) {
        self.by_group = HashMap::new();
        self.turns = VecDeque::new();
        self.counts.drop_queued();
    }
}

#[derive(Default)]
struct Batch {
    messages: Vec<HostMessage>,
    bytes: usize,
}

impl Group {
    /// Moves messages to `batch` until it is full.
    fn fill(&mut self, batch: &mut Batch, limits: &Limits, counts: &mut Counts) {
        while let Some(front) = self.messages.front_mut() {
            let whole = front.bytes;
            if batch.bytes > 0 && batch.bytes + whole > limits.batch_bytes_max {
                return;
            }
            // A message larger than a batch is split. A single large entry is sent alone.
            let (message, rest) = match split_front(&mut front.message, limits.batch_bytes_max) {
                Some(part) => {
                    front.bytes = size_bytes(&front.message);
                    (part, front.bytes)
                }
                None => {
                    counts.queued_messages -= 1;
                    (self.messages.pop_front().expect("the front exists").message, 0)
                }
            };
            self.bytes -= whole - rest;
            counts.queued_bytes -= whole - rest;
            let size = size_bytes(&message);
            if counts.try_count_sent(size, limits) {
                batch.bytes += size;
                batch.messages.push(message);
            }
        }
    }
}

/// Splits off the first entries of a message that exceeds `bytes_max`; see [`split::front`].
fn split_front(message: &mut HostMessage, bytes_max: usize) -> Option<HostMessage> {
    if size_bytes(message) <= bytes_max {
        return None;
    }
    let HostMessage::Raft { group, fingerprint, envelope } = message else { return None };
    let envelope = split::front(envelope, bytes_max.saturating_sub(GROUP_BYTES))?;
    Some(HostMessage::Raft { group: *group, fingerprint: *fingerprint, envelope })
}
