//! Decides when a host with a stuck log falls silent, so that its sleeping groups elect other leaders.
//!
//! Invariant: a host falls silent only while a majority of all hosts *works*. A host works while its pulses
//! arrive, unless it says with them that its own log is stalled. Without such a majority, as when shared storage
//! hangs, most groups have no better leader, and the present ones still serve reads.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Instant, NodeId};

use super::Host;

/// The number of election timeouts for which a pulse or a report of a stall counts.
const MEMORY_TIMEOUTS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Stalls {
    is_root_slow: bool,
    is_root_stuck: bool,
    /// The last pulse of each peer, and its last report of a stall. A silent host gets no echo, so these
    /// pulses need none.
    peers: BTreeMap<NodeId, (Instant, Option<Instant>)>,
}

impl Stalls {
    pub(super) fn on_pulse(&mut self, now: Instant, from: NodeId) {
        self.peers.entry(from).or_default().0 = now;
    }

    pub(super) fn on_stalled(&mut self, now: Instant, from: NodeId) {
        self.peers.entry(from).or_default().1 = Some(now);
    }

    pub(super) fn forget(&mut self, host: NodeId) {
        self.peers.remove(&host);
    }
}

impl Host {
    /// Sets whether a write of the root has stalled for so long that the disk is
    /// [stuck](kontiki_core::Raft::is_stuck).
    pub fn set_root_stalled(&mut self, is_stalled: bool) {
        self.stalls.is_root_stuck = is_stalled;
    }

    /// Sets whether a write of the root is [stalled](kontiki_core::Raft::is_stalled), which comes earlier.
    pub fn set_root_slow(&mut self, is_slow: bool) {
        self.stalls.is_root_slow = is_slow;
    }

    /// Returns whether this host must tell the others that its log is stalled.
    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        self.stalls.is_root_slow || self.has_write_of(self.config.disk_stall_timeout, now)
    }

    pub(super) fn must_be_silent(&self, now: Instant) -> bool {
        let is_stuck =
            self.stalls.is_root_stuck || self.has_write_of(self.config.disk_stuck_timeout(), now);
        is_stuck && self.does_majority_work(now)
    }

    fn does_majority_work(&self, now: Instant) -> bool {
        let memory = self.config.election_timeout * MEMORY_TIMEOUTS;
        let is_recent = |at: Instant| now.since(at) <= memory;
        let working = self.stalls.peers.values().filter(|(pulsed_at, stalled_at)| {
            is_recent(*pulsed_at) && !stalled_at.is_some_and(is_recent)
        });
        2 * working.count() > self.pulses.host_count()
    }

    /// Returns whether a write of a group has been pending for this long.
    fn has_write_of(&self, age: Duration, now: Instant) -> bool {
        self.unsynced.front().is_some_and(|oldest| now.since(oldest.since) >= age)
    }
}
