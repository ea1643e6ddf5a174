//! Decides when a batch leaves.
//!
//! A batch costs every node a sync or a message, however small it is. So while many callers are in
//! flight, the next batch forms from what arrives. The callers that were just answered may join it: its
//! owner yields to them until as many requests have arrived, or a turn brings none. It sleeps only for
//! callers [across a network](Callers::Remote), which no yield brings back.
//!
//! A session follows this rule for its commands, and a replica for its reads and for the proposals of
//! all sources. A batch takes the rest of its [`WAIT_MAX`] along, so it does not wait twice.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use kontiki_core::Instant;
use kontiki_driver::sessions::RESPONSES_MAX;

use crate::engine::config::Callers;

/// The longest wait of a request, so that batches overlap on a slow disk or a long link.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(2);
/// The number of callers, and the size of their requests, at which a batch leaves without waiting. The
/// callers of one batch then run while another one is on the disk.
const ENOUGH_CALLERS: usize = 512;
pub(crate) const ENOUGH_BYTES: usize = 512 << 10;
/// The number of requests in flight at which new ones begin to wait.
const CROWD: usize = 8;

/// The counts of the next batch, and of the earlier ones that have no answer yet.
pub(crate) struct Batching {
    waiting: Size,
    /// The number of unanswered requests in earlier batches.
    in_flight: usize,
    /// Counts them together with those of the other groups of a host.
    crowd: Option<Crowd>,
    /// The time at which the next batch leaves at the latest.
    due_at: Instant,
    turn: Turn,
    /// The number of answered requests whose callers may still call again.
    away: usize,
    callers: Callers,
    /// The size that the next batch should reach, because answered callers are on their way back.
    expected: usize,
}

/// The size of a batch, or of a part of one. A caller may have many requests.
#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    pub(crate) callers: usize,
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

/// The number of requests in flight in several groups. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Crowd(Arc<AtomicUsize>);

/// The events of the current turn.
#[derive(Default)]
struct Turn {
    follows_yield: bool,
    has_arrivals: bool,
    answered: usize,
}

impl Size {
    /// Returns the size of requests that each have a caller of their own.
    #[inline]
    pub(crate) fn of_callers(callers: usize, bytes: usize) -> Self {
        Self { callers, requests: callers, bytes }
    }

    /// Returns whether this is a whole batch. A replica of an earlier release takes no longer one.
    #[inline]
    pub(crate) fn is_enough(self) -> bool {
        self.callers >= ENOUGH_CALLERS
            || self.requests as u64 >= RESPONSES_MAX
            || self.bytes >= ENOUGH_BYTES
    }
}

impl Batching {
    pub(crate) fn new(callers: Callers) -> Self {
        Self {
            callers,
            expected: 0,
            waiting: Size::default(),
            in_flight: 0,
            crowd: None,
            due_at: Instant(0),
            turn: Turn::default(),
            away: 0,
        }
    }

    /// Lets a batch wait for an earlier one also if the callers of other groups make a crowd. On a
    /// busy host, each group then has few batches, however few its own callers are.
    pub(crate) fn within(self, crowd: Crowd) -> Self {
        Self { crowd: Some(crowd), ..self }
    }

    pub(crate) fn begin_turn(&mut self) {
        let follows_yield = self.awaits_callers();
        self.turn = Turn { follows_yield, ..Turn::default() };
        if !follows_yield {
            self.away = 0;
        }
    }

    /// Counts requests as part of the next batch. They must leave by `due_at`.
    #[inline]
    pub(crate) fn on_arrived(&mut self, due_at: Instant, size: Size) {
        self.due_at = self.deadline().map_or(due_at, |earlier| earlier.min(due_at));
        self.waiting.callers += size.callers;
        self.waiting.requests += size.requests;
        self.waiting.bytes += size.bytes;
        self.turn.has_arrivals = true;
        self.away = self.away.saturating_sub(size.requests);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.requests == 0
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting.is_enough()
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        let is_complete = self.is_released() && !self.awaits_callers();
        is_complete || self.is_full() || self.deadline().is_some_and(|at| at <= now)
    }

    #[inline]
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.is_empty()).then_some(self.due_at)
    }

    /// Begins the next batch. Report the end of each request with [`on_answered`](Self::on_answered).
    pub(crate) fn on_left(&mut self) {
        self.expected = 0;
        let Size { requests, .. } = mem::take(&mut self.waiting);
        self.in_flight += requests;
        if let Some(crowd) = &self.crowd {
            crowd.0.fetch_add(requests, Relaxed);
        }
    }

    pub(crate) fn on_answered(&mut self, requests: usize) {
        self.in_flight -= requests;
        if let Some(crowd) = &self.crowd {
            crowd.0.fetch_sub(requests, Relaxed);
        }
        self.turn.answered += requests;
        self.away += requests;
        if self.callers == Callers::Remote && requests >= CROWD {
            self.expected = (self.waiting.requests + requests) * 3 / 4;
        }
    }

    /// Returns whether callers should run before the next turn. A lone caller needs no batch.
    pub(crate) fn awaits_callers(&self) -> bool {
        let Turn { follows_yield, has_arrivals, answered } = self.turn;
        let has_company = answered > 0 && answered + self.waiting.requests > 1;
        self.away > 0 && (has_company || (follows_yield && has_arrivals))
    }

    /// Returns whether requests wait, but for no earlier batch. They need another turn at once.
    pub(crate) fn is_released(&self) -> bool {
        let all = self.crowd.as_ref().map_or(self.in_flight, |crowd| crowd.0.load(Relaxed));
        let is_behind_crowd = self.in_flight > 0 && all >= CROWD;
        !self.is_empty() && !is_behind_crowd && self.waiting.requests >= self.expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(0);

    fn arrive(batching: &mut Batching, callers: usize) {
        batching.on_arrived(START + WAIT_MAX, Size::of_callers(callers, 0));
    }

    /// Returns a batch with one request, behind this many callers in flight.
    fn behind(callers: usize) -> Batching {
        let mut batching = Batching::new(Callers::Local);
        arrive(&mut batching, callers);
        assert!(batching.is_due(START), "the first batch does not wait");
        batching.on_left();
        assert_eq!(batching.deadline(), None);
        arrive(&mut batching, 1);
        batching
    }

    #[test]
    fn waits_only_behind_a_crowd_and_for_a_limited_time() {
        assert!(behind(CROWD - 1).is_due(START));
        let mut batching = behind(CROWD);
        assert!(!batching.is_due(START + WAIT_MAX / 2));
        assert!(batching.is_due(START + WAIT_MAX));
        batching.on_arrived(START, Size::of_callers(1, 0));
        assert!(batching.is_due(START), "a request that has waited elsewhere does not wait again");
    }

    #[test]
    fn on_a_busy_host_a_group_waits_for_its_own_batch_only() {
        let crowd = Crowd::default();
        let [mut busy, mut quiet] =
            [(); 2].map(|()| Batching::new(Callers::Local).within(crowd.clone()));
        arrive(&mut busy, CROWD);
        busy.on_left();
        arrive(&mut quiet, 1);
        assert!(quiet.is_due(START));
        quiet.on_left();
        arrive(&mut quiet, 1);
        assert!(!quiet.is_due(START));
        busy.on_answered(CROWD);
        assert!(quiet.is_due(START));
    }

    #[test]
    fn leaves_in_the_first_turn_that_brings_no_caller() {
        for returning in 0..3 {
            let mut batching = behind(10 * CROWD);
            batching.on_answered(10 * CROWD);
            for _ in 0..returning {
                batching.begin_turn();
                arrive(&mut batching, 1);
            }
            assert!(batching.awaits_callers() && batching.is_released() && !batching.is_due(START));
            batching.begin_turn();
            assert!(batching.is_due(START));
            assert_eq!(batching.waiting.requests, 1 + returning);
        }
    }

    #[test]
    fn leaves_as_soon_as_all_answered_callers_are_back() {
        let mut batching = behind(CROWD);
        batching.on_answered(CROWD);
        batching.begin_turn();
        arrive(&mut batching, CROWD - 1);
        assert!(!batching.is_due(START));
        arrive(&mut batching, 1);
        assert!(batching.is_due(START));
    }

    #[test]
    fn a_large_batch_does_not_wait() {
        for (callers, requests, bytes, is_due) in [
            (511, 511, 0, true),
            (1, 1, ENOUGH_BYTES, true),
            (1, 1023, 0, true),
            (1, 1022, 0, false),
        ] {
            let mut batching = behind(CROWD);
            batching.on_arrived(START + WAIT_MAX, Size { callers, requests, bytes });
            assert_eq!(batching.is_due(START), is_due);
        }
    }

    #[test]
    fn a_batch_waits_for_most_of_a_crowd_only_if_that_is_remote() {
        for (callers, expected) in [(Callers::Local, 1), (Callers::Remote, 12)] {
            let mut batching = Batching::new(callers);
            arrive(&mut batching, 16);
            batching.on_left();
            batching.on_answered(16);
            let size = (1..).find(|_| {
                batching.begin_turn();
                batching.begin_turn();
                arrive(&mut batching, 1);
                batching.is_due(START)
            });
            assert_eq!(size, Some(expected));
        }
    }
}
