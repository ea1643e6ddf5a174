//! Group commit, like Nagle's algorithm: decides when the next batch leaves.
//! Only Kontiki's own crates need it.
//!
//! A batch costs every node a sync or a message, however small it is. So it lingers while an earlier one is
//! unanswered and eight requests are in flight, in all groups of a host. It always leaves when it is full, or
//! after [`LINGER_MAX`].
//!
//! Callers that were just answered often call again. So the task that sends the batches yields until they
//! are back, or until a *turn*, one pass of its loop, brings no request. No yield brings back callers
//! [across a network](Callers::Remote), so the batch waits for three quarters of those.
//!
//! A session follows this rule for its commands, and a replica for its reads and for the proposals of
//! all sources. A batch takes the rest of its [`LINGER_MAX`] along, so it does not wait twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use kontiki_core::Instant;

/// The longest wait of a request, so that batches overlap on a slow disk or a long link.
pub const LINGER_MAX: Duration = Duration::from_millis(2);
/// The number of requests, and their size, at which a batch leaves without waiting. The callers of one batch
/// then run while another one is on the disk.
pub(super) const FULL_REQUESTS: usize = 512;
pub const FULL_BYTES: usize = 512 << 10;
/// The number of requests in flight at which new ones begin to wait.
const BUSY_REQUESTS: usize = 8;

/// The counts of the next batch, and of the earlier ones that have no answer yet.
#[derive(Default)]
pub struct Linger {
    /// The number of requests that linger, and their size.
    waiting: usize,
    waiting_bytes: usize,
    /// The number of unanswered requests in earlier batches.
    pub(super) in_flight: usize,
    /// Counts them together with those of the other groups of a host.
    host_load: Option<HostLoad>,
    /// The time at which the next batch leaves at the latest.
    due_at: Instant,
    turn: Turn,
    /// The number of answered requests whose callers may still call again.
    away: usize,
    callers: Callers,
    /// The size that the next batch should reach, because answered callers are on their way back.
    expected: usize,
}

/// The place of the callers whose requests form the batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Callers {
    #[default]
    Local,
    /// Clients across a network, each of which waits for its answer.
    Remote,
}

/// The number of requests in flight in several groups. Clones share it.
#[derive(Clone, Default)]
pub struct HostLoad(Arc<AtomicUsize>);

/// The events of the current turn.
#[derive(Default)]
struct Turn {
    follows_yield: bool,
    has_arrivals: bool,
    answered: usize,
}

impl Linger {
    pub fn new(callers: Callers) -> Self {
        Self { callers, ..Self::default() }
    }

    /// Lets a batch wait for an earlier one also if the callers of other groups are many. On a
    /// busy host, each group then has few batches, however few its own callers are.
    pub fn within(self, host_load: HostLoad) -> Self {
        Self { host_load: Some(host_load), ..self }
    }

    pub fn begin_turn(&mut self) {
        let follows_yield = self.awaits_callers();
        self.turn = Turn { follows_yield, ..Turn::default() };
        if !follows_yield {
            self.away = 0;
        }
    }

    /// Counts requests as part of the next batch. They must leave by `due_at`.
    #[inline]
    pub fn on_arrived(&mut self, due_at: Instant, requests: usize, bytes: usize) {
        self.due_at = self.deadline().map_or(due_at, |earlier| earlier.min(due_at));
        self.waiting += requests;
        self.waiting_bytes += bytes;
        self.turn.has_arrivals = true;
        self.away = self.away.saturating_sub(requests);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    pub fn is_full(&self) -> bool {
        self.waiting >= FULL_REQUESTS || self.waiting_bytes >= FULL_BYTES
    }

    pub fn is_due(&self, now: Instant) -> bool {
        let is_complete = self.is_released() && !self.awaits_callers();
        is_complete || self.is_full() || self.deadline().is_some_and(|at| at <= now)
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        (!self.is_empty()).then_some(self.due_at)
    }

    /// Begins the next batch. Report the end of each request with [`on_answered`](Self::on_answered).
    pub fn on_left(&mut self) {
        self.on_sent(self.waiting);
        self.end();
    }

    /// Begins the next batch, although the requests of this one may not have left yet.
    pub(super) fn end(&mut self) {
        self.waiting = 0;
        self.waiting_bytes = 0;
        self.expected = 0;
    }

    pub(super) fn on_sent(&mut self, requests: usize) {
        self.in_flight += requests;
        if let Some(host_load) = &self.host_load {
            host_load.0.fetch_add(requests, Relaxed);
        }
    }

    pub fn on_answered(&mut self, requests: usize) {
        self.in_flight -= requests;
        if let Some(host_load) = &self.host_load {
            host_load.0.fetch_sub(requests, Relaxed);
        }
        self.turn.answered += requests;
        self.away += requests;
        if self.callers == Callers::Remote && requests >= BUSY_REQUESTS {
            self.expected = (self.waiting + requests) * 3 / 4;
        }
    }

    /// Returns whether callers should run before the next turn. A lone caller needs no batch.
    pub fn awaits_callers(&self) -> bool {
        let Turn { follows_yield, has_arrivals, answered } = self.turn;
        let has_others = answered > 0 && answered + self.waiting > 1;
        self.away > 0 && (has_others || (follows_yield && has_arrivals))
    }

    /// Returns whether requests wait, but for no earlier batch. They need another turn at once.
    pub fn is_released(&self) -> bool {
        let all =
            self.host_load.as_ref().map_or(self.in_flight, |host_load| host_load.0.load(Relaxed));
        let is_busy = self.in_flight > 0 && all >= BUSY_REQUESTS;
        !self.is_empty() && !is_busy && self.waiting >= self.expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(0);

    fn arrive(linger: &mut Linger, callers: usize) {
        linger.on_arrived(START + LINGER_MAX, callers, 0);
    }

    /// Returns a batch with one request, behind this many callers in flight.
    fn behind(callers: usize) -> Linger {
        let mut linger = Linger::new(Callers::Local);
        arrive(&mut linger, callers);
        assert!(linger.is_due(START), "the first batch does not wait");
        linger.on_left();
        assert_eq!(linger.deadline(), None);
        arrive(&mut linger, 1);
        linger
    }

    #[test]
    fn waits_only_behind_many_callers_and_for_a_limited_time() {
        assert!(behind(BUSY_REQUESTS - 1).is_due(START));
        let mut linger = behind(BUSY_REQUESTS);
        assert!(!linger.is_due(START + LINGER_MAX / 2));
        assert!(linger.is_due(START + LINGER_MAX));
        linger.on_arrived(START, 1, 0);
        assert!(linger.is_due(START), "a request that has waited elsewhere does not wait again");
    }

    #[test]
    fn on_a_busy_host_a_group_waits_for_its_own_batch_only() {
        let host_load = HostLoad::default();
        let [mut busy, mut quiet] =
            [(); 2].map(|()| Linger::new(Callers::Local).within(host_load.clone()));
        arrive(&mut busy, BUSY_REQUESTS);
        busy.on_left();
        arrive(&mut quiet, 1);
        assert!(quiet.is_due(START));
        quiet.on_left();
        arrive(&mut quiet, 1);
        assert!(!quiet.is_due(START));
        busy.on_answered(BUSY_REQUESTS);
        assert!(quiet.is_due(START));
    }

    #[test]
    fn leaves_in_the_first_turn_that_brings_no_caller() {
        for returning in 0..3 {
            let mut linger = behind(10 * BUSY_REQUESTS);
            linger.on_answered(10 * BUSY_REQUESTS);
            for _ in 0..returning {
                linger.begin_turn();
                arrive(&mut linger, 1);
            }
            assert!(linger.awaits_callers() && linger.is_released() && !linger.is_due(START));
            linger.begin_turn();
            assert!(linger.is_due(START));
            assert_eq!(linger.waiting, 1 + returning);
        }
    }

    #[test]
    fn leaves_as_soon_as_all_answered_callers_are_back() {
        let mut linger = behind(BUSY_REQUESTS);
        linger.on_answered(BUSY_REQUESTS);
        linger.begin_turn();
        arrive(&mut linger, BUSY_REQUESTS - 1);
        assert!(!linger.is_due(START));
        arrive(&mut linger, 1);
        assert!(linger.is_due(START));
    }

    #[test]
    fn a_large_batch_does_not_wait() {
        for (requests, bytes, is_due) in [(511, 0, true), (1, FULL_BYTES, true), (510, 0, false)] {
            let mut linger = behind(BUSY_REQUESTS);
            linger.on_arrived(START + LINGER_MAX, requests, bytes);
            assert_eq!(linger.is_due(START), is_due);
        }
    }

    #[test]
    fn a_batch_waits_for_most_callers_only_if_they_are_remote() {
        for (callers, expected) in [(Callers::Local, 1), (Callers::Remote, 12)] {
            let mut linger = Linger::new(callers);
            arrive(&mut linger, 16);
            linger.on_left();
            linger.on_answered(16);
            let size = (1..).find(|_| {
                linger.begin_turn();
                linger.begin_turn();
                arrive(&mut linger, 1);
                linger.is_due(START)
            });
            assert_eq!(size, Some(expected));
        }
    }
}
