//! Admission control for the snapshot transfers of a host: two permits for sending, and two for
//! receiving.
//!
//! No peer can keep the others from both permits, so a slow host delays only its own snapshots. A
//! transfer that finds no permit waits without a timeout: a long queue delays every group and fails
//! none.
//!
//! Senders serve their peers in round-robin order. A receiver makes space for an offer by ending
//! stalled transfers, one of the same group from no later term, or the less active one of another
//! host that has both permits. Otherwise it is busy, and the sender repeats the offer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kontiki_core::{GroupId, Instant, NodeId, SnapshotOffer, Term};

use crate::transfer::STALL_TIMEOUT;

/// The maximum number of transfers of a host, in each direction.
const TRANSFERS_MAX: usize = 2;
/// The pause before an offer to a busy host is repeated.
pub const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// The permits for sending. Each other host gets one at a time, and the hosts take turns.
#[derive(Debug)]
#[doc(alias("throttle", "semaphore"))]
pub struct Sending<T> {
    /// The hosts that have a permit.
    permitted: BTreeSet<NodeId>,
    /// The hosts that wait for one, in order.
    turns: VecDeque<NodeId>,
    /// The waiting transfers of each host in `permitted` or `turns`.
    waiting: BTreeMap<NodeId, VecDeque<T>>,
}

impl<T> Default for Sending<T> {
    fn default() -> Self {
        Self { permitted: BTreeSet::new(), turns: VecDeque::new(), waiting: BTreeMap::new() }
    }
}

impl<T> Sending<T> {
    /// Queues a transfer to a host.
    pub fn request(&mut self, host: NodeId, transfer: T) {
        if !self.waiting.contains_key(&host) {
            self.turns.push_back(host);
        }
        self.waiting.entry(host).or_default().push_back(transfer);
    }

    /// Returns a transfer that may begin. It has a permit until its host is
    /// [released](Self::release).
    pub fn grant(&mut self) -> Option<(NodeId, T)> {
        let host = self.turns.pop_front_if(|_| self.permitted.len() < TRANSFERS_MAX)?;
        self.permitted.insert(host);
        Some((host, self.waiting.get_mut(&host)?.pop_front()?))
    }

    /// Frees the permit of a host.
    pub fn release(&mut self, host: NodeId) {
        assert!(self.permitted.remove(&host), "a permit is released once");
        if self.waiting[&host].is_empty() {
            self.waiting.remove(&host);
        } else {
            self.turns.push_back(host);
        }
    }
}

/// The permits for receiving.
///
/// A host may use both while no other host asks for one. A sender does not report a cancellation, so
/// its next transfer would otherwise wait until the previous one has stalled.
#[derive(Debug)]
#[doc(alias = "admission control")]
pub struct Receiving<T>(Vec<Permit<T>>);

#[derive(Debug)]
struct Permit<T> {
    group: GroupId,
    host: NodeId,
    term: Term,
    transfer: u64,
    active_at: Instant,
    value: T,
}

impl<T> Default for Receiving<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Receiving<T> {
    /// Takes a permit for an offer, or returns `None` if the host is busy.
    ///
    /// Returns the transfers that end for it: stalled ones, one of the same group from no later
    /// term, or else the less active one of a host that has both permits. If that is the offering
    /// host, it has cancelled a transfer, because no host sends three at once.
    pub fn admit(
        &mut self,
        now: Instant,
        group: GroupId,
        offer: &SnapshotOffer,
        value: T,
    ) -> Option<Vec<T>> {
        let SnapshotOffer { from, term, transfer, .. } = *offer;
        let host = from.host();
        let is_preempted = |it: &Permit<T>| {
            (it.group == group && it.term <= term) || now.since(it.active_at) >= STALL_TIMEOUT
        };
        if self.0.iter().any(|it| it.group == group && !is_preempted(it)) {
            return None;
        }
        let mut ended: Vec<_> = self.0.extract_if(.., |it| is_preempted(it)).collect();
        if self.0.len() == TRANSFERS_MAX {
            let holder = self.0[0].host;
            if self.0.iter().any(|it| it.host != holder) {
                return None;
            }
            self.0.sort_by_key(|it| it.active_at);
            ended.push(self.0.remove(0));
        }
        self.0.push(Permit { group, host, term, transfer, active_at: now, value });
        Some(ended.into_iter().map(|it| it.value).collect())
    }

    /// Records the progress of a transfer. Returns `None` if it has no permit.
    pub fn on_chunk(&mut self, now: Instant, host: NodeId, transfer: u64) -> Option<&T> {
        let permit = self.0.iter_mut().find(|it| it.host == host && it.transfer == transfer)?;
        permit.active_at = now;
        Some(&permit.value)
    }

    /// Frees the permit of a transfer, if it has one.
    pub fn release(&mut self, host: NodeId, transfer: u64) {
        self.0.retain(|it| it.host != host || it.transfer != transfer);
    }
}

#[cfg(test)]
mod tests {
    use kontiki_core::{Index, LogPosition, Snapshot};

    use super::*;

    fn host(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    /// Offers a transfer that has the number of its group.
    fn offer(
        places: &mut Receiving<u64>,
        now: Instant,
        from: u64,
        group: u64,
        term: u64,
    ) -> Option<Vec<u64>> {
        let snapshot = Snapshot {
            last: LogPosition::ZERO,
            membership: Default::default(),
            membership_index: Index::ZERO,
        };
        let offer = SnapshotOffer {
            from: host(from),
            term: Term(term),
            transfer: group,
            snapshot,
            len_bytes: 1,
            check: 0,
        };
        places.admit(now, GroupId(group), &offer, group)
    }

    #[test]
    fn a_slow_receiver_leaves_a_place_at_which_the_others_take_turns() {
        let mut places = Sending::default();
        for transfer in [10, 11, 20, 21, 30] {
            places.request(host(transfer / 10), transfer);
        }
        assert_eq!(places.grant(), Some((host(1), 10)));
        for transfer in [20, 30, 21] {
            assert_eq!(places.grant(), Some((host(transfer / 10), transfer)));
            assert_eq!(places.grant(), None);
            places.release(host(transfer / 10));
        }
        assert_eq!(places.grant(), None);
        places.release(host(1));
        assert_eq!(places.grant(), Some((host(1), 11)));
    }

    #[test]
    fn a_slow_sender_yields_its_second_place() {
        let places = &mut Receiving::default();
        assert_eq!(offer(places, at(0), 1, 10, 1), Some(vec![]));
        assert_eq!(offer(places, at(0), 1, 11, 1), Some(vec![]));
        assert_eq!(places.on_chunk(at(1), host(1), 10), Some(&10));
        assert_eq!(offer(places, at(1), 2, 20, 1), Some(vec![11]));
        assert_eq!(places.on_chunk(at(1), host(1), 11), None);
        assert_eq!(offer(places, at(1), 1, 11, 1), None);
        assert_eq!(offer(places, at(1), 3, 30, 1), None);
        places.release(host(2), 20);
        assert_eq!(offer(places, at(1), 3, 30, 1), Some(vec![]));
    }

    #[test]
    fn two_cancelled_transfers_do_not_hold_up_the_next_one_of_their_sender() {
        let places = &mut Receiving::default();
        assert_eq!(offer(places, at(0), 1, 10, 1), Some(vec![]));
        assert_eq!(offer(places, at(1), 1, 11, 1), Some(vec![]));
        assert_eq!(offer(places, at(2), 1, 12, 1), Some(vec![10]));
    }

    #[test]
    fn stalled_and_superseded_transfers_give_way() {
        let places = &mut Receiving::default();
        assert_eq!(offer(places, at(0), 1, 7, 2), Some(vec![]));
        assert_eq!(offer(places, at(0), 2, 7, 1), None);
        assert_eq!(offer(places, at(0), 2, 7, 3), Some(vec![7]));
        assert_eq!(offer(places, at(10), 3, 8, 1), Some(vec![7]));
    }
}
