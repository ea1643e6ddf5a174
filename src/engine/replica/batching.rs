//! Gathers the requests of many callers into few batches.
//!
//! A batch costs every node a sync or a message, however small it is. So while many callers are in
//! flight, the next batch forms from what arrives. The callers that were just answered may join it: the
//! engine yields to them until a turn brings no further request. It sleeps only for callers
//! [across a network](Callers::Remote), which no yield brings back.

use std::mem;
use std::time::Duration;

use kontiki_core::Instant;

use crate::engine::config::Callers;

/// The number of callers in flight at which new requests begin to wait.
const CROWD: usize = 8;
/// The size at which a batch leaves without waiting.
const ENOUGH: usize = 512;
/// The longest wait of a request, so that batches overlap on a slow disk or a long link.
const WAIT_MAX: Duration = Duration::from_millis(2);

/// The requests of one kind that the driver has not seen yet.
pub(super) struct Batching<T> {
    requests: Vec<T>,
    /// The number of callers in the next batch, with those of other members.
    waiting: usize,
    /// The number of unanswered callers in earlier batches.
    in_flight: usize,
    /// The time at which the first caller of the next batch came.
    first_at: Instant,
    turn: Turn,
    callers: Callers,
    /// The size that the next batch should reach, because answered callers are on their way back.
    expected: usize,
}

/// The events of the current turn.
#[derive(Default)]
struct Turn {
    follows_yield: bool,
    has_arrivals: bool,
    answered: usize,
}

impl<T> Batching<T> {
    pub(super) fn new(callers: Callers) -> Self {
        Self {
            callers,
            expected: 0,
            requests: Vec::new(),
            waiting: 0,
            in_flight: 0,
            first_at: Instant(0),
            turn: Turn::default(),
        }
    }

    pub(super) fn begin_turn(&mut self) {
        self.turn = Turn { follows_yield: self.awaits_callers(), ..Turn::default() };
    }

    pub(super) fn push(&mut self, now: Instant, request: T) {
        self.on_arrived(now, 1);
        self.turn.has_arrivals = true;
        self.requests.push(request);
    }

    /// Counts callers as part of the next batch.
    pub(super) fn on_arrived(&mut self, now: Instant, callers: usize) {
        if self.is_empty() {
            self.first_at = now;
        }
        self.waiting += callers;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        let is_complete = self.is_released() && !self.awaits_callers();
        is_complete || self.waiting >= ENOUGH || self.deadline().is_some_and(|at| at <= now)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.is_empty()).then(|| self.first_at + WAIT_MAX)
    }

    /// Returns the next batch. Report the end of each request with [`on_answered`](Self::on_answered).
    pub(super) fn take(&mut self) -> Vec<T> {
        self.expected = 0;
        self.in_flight += mem::take(&mut self.waiting);
        mem::take(&mut self.requests)
    }

    pub(super) fn on_answered(&mut self, callers: usize) {
        self.in_flight -= callers;
        self.turn.answered += callers;
        if self.callers == Callers::Remote && callers >= CROWD {
            self.expected = (self.waiting + callers) * 3 / 4;
        }
    }

    /// Returns whether callers should run before the next turn. A lone caller needs no batch.
    pub(super) fn awaits_callers(&self) -> bool {
        let Turn { follows_yield, has_arrivals, answered } = self.turn;
        (answered > 0 && answered + self.waiting > 1) || (follows_yield && has_arrivals)
    }

    /// Returns whether requests wait, but for no earlier batch. They need another turn at once.
    pub(super) fn is_released(&self) -> bool {
        !self.is_empty() && self.in_flight < CROWD && self.waiting >= self.expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(0);

    /// Returns a batch with one request, behind this many callers in flight.
    fn behind(callers: usize) -> Batching<usize> {
        let mut batching = Batching::new(Callers::Local);
        (0..callers).for_each(|caller| batching.push(START, caller));
        assert!(batching.is_due(START), "the first batch does not wait");
        batching.take();
        assert_eq!(batching.deadline(), None);
        batching.push(START, callers);
        batching
    }

    #[test]
    fn waits_only_behind_a_crowd_and_for_a_limited_time() {
        assert!(behind(CROWD - 1).is_due(START));
        let batching = behind(CROWD);
        assert!(!batching.is_due(START + WAIT_MAX / 2));
        assert!(batching.is_due(START + WAIT_MAX));
    }

    #[test]
    fn leaves_in_the_first_turn_that_brings_no_caller() {
        for returning in 0..3 {
            let mut batching = behind(10 * CROWD);
            batching.on_answered(10 * CROWD);
            for caller in 0..returning {
                batching.begin_turn();
                batching.push(START, caller);
            }
            assert!(batching.awaits_callers() && batching.is_released() && !batching.is_due(START));
            batching.begin_turn();
            assert!(batching.is_due(START));
            assert_eq!(batching.take().len(), 1 + returning);
        }
    }

    #[test]
    fn a_large_batch_does_not_wait() {
        let mut batching = behind(CROWD);
        (1..ENOUGH).for_each(|caller| batching.push(START, caller));
        assert!(batching.is_due(START));
    }

    #[test]
    fn a_batch_waits_for_most_of_a_crowd_only_if_that_is_remote() {
        for (callers, expected) in [(Callers::Local, 1), (Callers::Remote, 12)] {
            let mut batching = Batching::<()>::new(callers);
            batching.on_arrived(Instant(0), 16);
            batching.take();
            batching.on_answered(16);
            let size = (1..).find(|_| {
                batching.begin_turn();
                batching.on_arrived(Instant(0), 1);
                batching.is_due(Instant(0))
            });
            assert_eq!(size, Some(expected));
        }
    }
}
