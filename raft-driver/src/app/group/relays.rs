//! Records which consumers of an outbox may have got a wrong event.
//!
//! A leader that has diverged delivers its events before the replicas are compared. Its repair does not reach the
//! consumer, because the right event has the same position.
//!
//! Invariant: **if a node turns out to be wrong, each consumer to which it has delivered since it was last known to be
//! right is in doubt, until a relay has rebuilt that consumer.** A relay names its node and its consumer in the log
//! before it delivers anything. A node is wrong if it is outvoted or repaired, or if the state of another is forced.
//!
//! The announcements also give the group an id that its consumers can store, because cluster ids need not differ.
//!
//! A replica that has installed a snapshot does not count the votes on an earlier check. So the doubts may differ
//! between replicas, and `apply` never sees them. Such a replica learns of the doubt from the repair.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::{Entry, Index, Term};
use serde::{Deserialize, Serialize};

use crate::app::entry::{Announcement, Roster};
use crate::app::supervisor::Tally;

/// The deliveries that no comparison has confirmed, and their consequences. A consumer is the hash of its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Relays {
    /// The origin of the group, which each restore changes, and the random id that it has got since then.
    id: Option<(u64, u64)>,
    /// All consumers that were ever announced.
    known: BTreeSet<u64>,
    by_node: BTreeMap<u64, Deliveries>,
    /// The consumers that must be rebuilt, from a state at this index or a later one.
    doubted: BTreeMap<u64, u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Deliveries {
    /// The last term in which the node has delivered to each consumer.
    terms: BTreeMap<u64, u64>,
    /// The index of its first announcement.
    since: u64,
    /// The first check after those terms.
    ended_at: Option<u64>,
}

impl Relays {
    /// Returns the number by which the record knows a consumer.
    pub fn consumer(name: &str) -> u64 {
        xxhash_rust::xxh3::xxh3_64(name.as_bytes())
    }

    /// Returns whether a node may deliver to a consumer in this term.
    pub fn has_announced(&self, node: u64, consumer: u64, term: Term) -> bool {
        self.by_node.get(&node).is_some_and(|node| node.terms.get(&consumer) >= Some(&term.0))
    }

    /// Returns the id of the group. It is current once a node has announced itself in its term.
    pub fn group(&self) -> u64 {
        self.id.map_or(0, |(_, id)| id)
    }

    /// Returns whether any node has delivered to a consumer.
    pub fn knows(&self, consumer: u64) -> bool {
        self.known.contains(&consumer)
    }

    /// Returns whether a consumer must be rebuilt.
    pub fn is_doubted(&self, consumer: u64) -> bool {
        self.doubted.contains_key(&consumer)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(in crate::app) fn on_relay(&mut self, entry: &Entry, announcement: Announcement) {
        let Announcement { node, consumer, rebuilt_at, origin, random } = announcement;
        self.id = self.id.filter(|(earlier, _)| *earlier == origin).or(Some((origin, random)));
        self.known.insert(consumer);
        let first = || Deliveries { since: entry.index.0, ..Deliveries::default() };
        let deliveries = self.by_node.entry(node).or_insert_with(first);
        deliveries.terms.insert(consumer, entry.term.0);
        deliveries.ended_at = None;
        self.doubted.retain(|doubted, at| *doubted != consumer || *at > rebuilt_at);
    }

    pub(in crate::app) fn on_check(&mut self, check: &Entry, roster: &Roster) {
        self.by_node.retain(|node, _| roster.members().any(|member| member == *node));
        for deliveries in self.by_node.values_mut() {
            if deliveries.terms.values().all(|term| *term < check.term.0) {
                deliveries.ended_at.get_or_insert(check.index.0);
            }
        }
    }

    pub(in crate::app) fn on_tally(&mut self, at: Index, check: Index, tally: &Tally) {
        self.doubt(at, |node, _| tally.outvoted.contains(&node));
        self.by_node.retain(|node, deliveries| {
            !tally.confirmed.contains(node) || deliveries.ended_at.is_none_or(|end| check.0 < end)
        });
    }

    /// Handles the index of the last repair in a report.
    pub(in crate::app) fn on_repaired(&mut self, at: Index, reporter: u64, repaired_at: Index) {
        self.doubt(at, |node, deliveries| node == reporter && deliveries.since <= repaired_at.0);
    }

    pub(in crate::app) fn on_force(&mut self, at: Index, forced: u64) {
        self.doubt(at, |node, _| node != forced);
    }

    fn doubt(&mut self, at: Index, is_wrong: impl Fn(u64, &Deliveries) -> bool) {
        let wrong = self.by_node.extract_if(.., |node, deliveries| is_wrong(*node, deliveries));
        let consumers = BTreeSet::from_iter(wrong.flat_map(|(_, node)| node.terms.into_keys()));
        self.doubted.extend(consumers.into_iter().map(|consumer| (consumer, at.0)));
    }
}
