//! Adaptive timeouts: measures the write latency of a disk (its *pace*), so that the timeouts that
//! depend on the disk grow with it.
//!
//! The usual latency is the shorter of the last two measurements, so that a single stall lengthens
//! no timeout, and at most ten election timeouts. A step of a leadership transfer or a membership
//! change may take six such writes, and at least an election timeout.

use core::time::Duration;

use crate::{Config, Index, Instant};

/// The highest write latency to which timeouts adapt, in election timeouts.
const USUAL_TIMEOUTS_MAX: u32 = 10;
/// The number of writes in a row that a transfer or a step of a membership change may need.
const WRITES_PER_STEP: u32 = 6;

/// The speed of the slowest link that needs no settings: 1 Mbit/s.
const SLOW_BYTES_PER_SECOND: u64 = 125_000;

/// The factor on the time of a message for the groups of a host, which share their links.
pub(crate) const SHARED_LINK_FACTOR: u32 = 16;

/// Returns the time that these bytes take on the slowest supported link.
pub(crate) fn exactly_on_slow_link(bytes: u64) -> Duration {
    Duration::from_nanos(bytes.saturating_mul(1_000_000_000 / SLOW_BYTES_PER_SECOND))
}

/// Returns the whole seconds that these bytes take on the slowest supported link.
pub(crate) fn on_slow_link(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 / SLOW_BYTES_PER_SECOND)
}

/// Returns the timeout of one step of a leadership transfer or a membership change, on disks whose
/// write latency is `usual`.
pub(crate) fn step_timeout(usual: Duration, config: &Config) -> Duration {
    config.election_timeout.max(usual * WRITES_PER_STEP)
}

/// Returns the time after which a write is overdue, on a disk whose write latency is `usual`. On a
/// fast disk it is no longer than the stall timeout, at which a leader may begin to poll.
pub(crate) fn write_timeout(usual: Duration, config: &Config) -> Duration {
    config.election_timeout.min(config.disk_stall_timeout).max(usual * WRITES_PER_STEP)
}

/// The durations of the last two writes.
#[derive(Clone, Copy, Debug, Default)]
struct Times {
    before: Option<Duration>,
    last: Option<Duration>,
    ended: Instant,
}

impl Times {
    fn record(&mut self, began: Instant, now: Instant) {
        *self = Self { before: self.last, last: Some(now.since(began)), ended: now };
    }

    /// Returns the typical latency: the shorter of the two, so that a single stall lengthens no
    /// timeout.
    fn usual(&self, config: &Config) -> Duration {
        let shorter = self.before.into_iter().chain(self.last).min().unwrap_or_default();
        shorter.min(config.election_timeout * USUAL_TIMEOUTS_MAX)
    }
}

/// The latency of this node's last writes, without the time that they queued behind earlier writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnPace {
    times: Times,
}

impl OwnPace {
    pub(crate) fn on_durable(&mut self, requested: Instant, now: Instant) {
        if requested < now && self.times.ended == now {
            return; // One sync has completed several writes.
        }
        self.times.record(requested.max(self.times.ended), now);
    }

    pub(crate) fn usual(&self, config: &Config) -> Duration {
        self.times.usual(config)
    }
}

/// The latency from an append to its acknowledgement by a peer, or by a quorum. One append is timed
/// at a time.
///
/// An append that only repeats entries is not timed, because the acknowledgement may be that of an
/// earlier copy. A slow disk would then seem to be fast.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerPace {
    times: Times,
    timed: Option<(Index, Instant)>,
    /// The highest index that was sent since the last loss.
    highest_sent: Index,
}

impl PeerPace {
    pub(crate) fn on_sent(&mut self, last: Index, now: Instant) {
        if last > self.highest_sent {
            self.highest_sent = last;
            self.timed.get_or_insert((last, now));
        }
    }

    /// Stops timing an append that may be lost, because its time would say nothing about the disk.
    pub(crate) fn on_lost(&mut self) {
        self.timed = None;
        self.highest_sent = Index::ZERO;
    }

    /// Handles the first heartbeat reply since `before`. Discards the measurement if the peer was
    /// unreachable for an election timeout, because it has missed the append.
    pub(crate) fn on_heard(&mut self, before: Instant, now: Instant, config: &Config) {
        let was_missed = |(_, sent)| now.since(before.max(sent)) >= config.election_timeout;
        if self.timed.is_some_and(was_missed) {
            self.on_lost();
        }
    }

    pub(crate) fn on_accept(&mut self, matched: Index, now: Instant) {
        if let Some((_, sent)) = self.timed.take_if(|(last, _)| *last <= matched) {
            self.times.record(sent, now);
        }
    }

    /// Returns the typical latency. A single measurement may be a stall, so it counts for at most
    /// an election timeout.
    pub(crate) fn usual(&self, config: &Config) -> Duration {
        self.times.usual(config).min(self.times.before.unwrap_or(config.election_timeout))
    }

    /// Returns the time of the last append, or of the one in flight if that is longer already.
    pub(crate) fn latest(&self, now: Instant) -> Duration {
        self.timed.map(|(_, sent)| now.since(sent)).max(self.times.last).unwrap_or_default()
    }

    /// Returns the time since the last measurement.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.since(self.times.ended)
    }
}
