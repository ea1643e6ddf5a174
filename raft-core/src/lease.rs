//! Leader leases for reads without a round trip (thesis §6.4.1). **A lease rests only on explicit
//! promises of a majority**, so it is safe whatever the settings and releases of the followers are.
//!
//! - A node with [`Config::lease`] promises to elect no other leader for its own election timeout, unless
//!   the leader itself asks for that. Each of its heartbeat replies states the duration.
//! - The leader counts each promise from the time at which it sent the heartbeat. Without a majority of
//!   promises, a read uses ReadIndex.
//! - A node stores the duration in its [`Knowledge`](crate::Knowledge) before it states it. After a
//!   restart, it keeps that promise once more, even if its settings have changed.
//!
//! The promise travels in the reply to a heartbeat.

use core::time::Duration;

use crate::{Config, Instant, Ticket};

/// Returns the time until which a leader may rely on a promise that began no earlier than `start`.
pub(crate) fn reliable_until(start: Instant, promise_ms: u32, config: &Config) -> Instant {
    let promise = millis(promise_ms).min(config.election_timeout);
    start + config.lease.map_or(Duration::ZERO, |lease| lease.length(promise))
}

/// The lease promise that this node states in its replies, and the end of those that it has made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeasePromises {
    /// The time until which a leader may rely on this node.
    until: Instant,
    started: Instant,
    /// The promise that the settings ask for.
    wanted_ms: u32,
    /// The part of `wanted_ms` that was already stored when this node started.
    stored_ms: u32,
    /// The write that stores the whole promise.
    proof: Option<Ticket>,
}

impl LeasePromises {
    /// Honours `stored_ms`, the longest promise that this node may have made before its restart.
    pub(crate) fn new(now: Instant, config: &Config, stored_ms: u32) -> Self {
        let wanted_ms = config.lease.map_or(0, |_| config.election_timeout.as_millis());
        let wanted_ms = u32::try_from(wanted_ms).unwrap_or(u32::MAX);
        let until = now + millis(stored_ms);
        let stored_ms = stored_ms.min(wanted_ms);
        let mut promises = Self { until, started: now, wanted_ms, stored_ms, proof: None };
        promises.renew(now, config); // This node may have answered a heartbeat just before it stopped.
        promises
    }

    pub(crate) fn until(&self) -> Instant {
        self.until
    }

    /// Begins a new promise, if leases are on.
    #[inline]
    pub(crate) fn renew(&mut self, now: Instant, config: &Config) {
        if config.lease.is_some() {
            self.extend(now + config.election_timeout);
        }
    }

    pub(crate) fn extend(&mut self, until: Instant) {
        self.until = self.until.max(until);
    }

    /// Returns the promise that this node may state, because it would keep it after a restart.
    pub(crate) fn stated_ms(&self, durable: Ticket) -> u32 {
        let is_stored = self.proof.is_some_and(|write| write <= durable);
        if is_stored { self.wanted_ms } else { self.stored_ms }
    }

    /// Returns the promise that must replace `stored_ms` in storage, with the write `next`. A shorter
    /// promise is stored only after those from before the restart have ended.
    #[inline(always)]
    pub(crate) fn take_update(
        &mut self,
        stored_ms: u32,
        next: Ticket,
        now: Instant,
    ) -> Option<u32> {
        if self.wanted_ms > stored_ms {
            self.proof = Some(next);
        } else if self.wanted_ms == stored_ms || now < self.started + millis(stored_ms) {
            return None;
        }
        Some(self.wanted_ms)
    }

    /// Returns whether the settings ask for a longer promise than this one.
    pub(crate) fn exceeds(&self, stored_ms: u32) -> bool {
        self.wanted_ms > stored_ms
    }
}

fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lease, NodeId};

    fn config(election_timeout_ms: u32) -> Config {
        Config {
            election_timeout: millis(election_timeout_ms),
            lease: Some(Lease { clock_error_ppm: 0, margin: Duration::ZERO }),
            ..Config::new(NodeId::new(1).expect("not zero"))
        }
    }

    fn at(ms: u32) -> Instant {
        Instant(0) + millis(ms)
    }

    #[test]
    fn a_longer_promise_is_stated_only_once_it_is_stored() {
        let mut promises = LeasePromises::new(at(0), &config(3000), 1000);
        assert_eq!(promises.stated_ms(Ticket(4)), 1000);
        assert_eq!(promises.take_update(1000, Ticket(5), at(0)), Some(3000));
        assert_eq!(promises.stated_ms(Ticket(4)), 1000);
        assert_eq!(promises.stated_ms(Ticket(5)), 3000);
        assert_eq!(promises.take_update(3000, Ticket(6), at(9000)), None);
    }

    #[test]
    fn a_shorter_promise_is_stored_only_after_the_longer_one_has_ended() {
        let mut promises = LeasePromises::new(at(50), &config(1000), 3000);
        promises.renew(at(100), &config(1000));
        assert_eq!(promises.until(), at(3050));
        assert_eq!(promises.stated_ms(Ticket::ZERO), 1000);
        assert_eq!(promises.take_update(3000, Ticket(1), at(3049)), None);
        assert_eq!(promises.take_update(3000, Ticket(1), at(3050)), Some(1000));
    }
}
