//! Gathers the requests of many callers into few batches.
//!
//! A batch costs every node a sync or a message, however small it is. So while many callers wait for
//! their answers, or have just got them, new requests wait too. They leave together with the next
//! requests of those callers, or after [`WAIT_MAX`].

use std::mem;
use std::time::Duration;

use kontiki_core::Instant;

/// The number of unanswered and returning callers at which new requests begin to wait.
const CROWD: usize = 8;
/// The size at which a batch leaves without waiting.
const ENOUGH: usize = 512;
/// The longest wait of a request.
const WAIT_MAX: Duration = Duration::from_millis(2);

/// The requests of one kind that the driver has not seen yet.
pub(super) struct Batching<T> {
    requests: Vec<T>,
    /// The number of callers in the next batch, with those of other members.
    waiting: usize,
    /// The number of callers that were unanswered at the beginning of this turn, or came since.
    open: usize,
    /// The number of callers that were answered in this turn, and have not run yet.
    answered: usize,
    /// The number of callers that were answered since the last batch, less those that came since.
    returning: usize,
    turn_at: Instant,
    /// The time of the last batch or answer.
    moved_at: Instant,
    /// The time at which the first caller of the next batch came.
    first_at: Instant,
}

impl<T> Batching<T> {
    pub(super) fn new() -> Self {
        Self {
            requests: Vec::new(),
            waiting: 0,
            open: 0,
            answered: 0,
            returning: 0,
            turn_at: Instant(0),
            moved_at: Instant(0),
            first_at: Instant(0),
        }
    }

    pub(super) fn begin_turn(&mut self, now: Instant) {
        self.open -= mem::take(&mut self.answered);
        self.turn_at = now;
    }

    pub(super) fn push(&mut self, request: T) {
        self.on_arrived(self.turn_at, 1);
        self.requests.push(request);
    }

    /// Counts callers as part of the next batch.
    pub(super) fn on_arrived(&mut self, now: Instant, callers: usize) {
        if self.is_empty() {
            self.first_at = now;
        }
        self.waiting += callers;
        self.returning = self.returning.saturating_sub(callers);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        let is_enough = self.open + self.returning < CROWD || self.waiting >= ENOUGH;
        self.deadline().is_some_and(|at| is_enough || at <= now)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        // Callers that have been absent for twice that time are not expected any more.
        (!self.is_empty()).then(|| self.first_at.min(self.moved_at + WAIT_MAX) + WAIT_MAX)
    }

    /// Returns the next batch. Report the end of each request with [`on_answered`](Self::on_answered).
    pub(super) fn take(&mut self, now: Instant) -> Vec<T> {
        self.open += mem::take(&mut self.waiting);
        self.returning = 0;
        self.moved_at = now;
        mem::take(&mut self.requests)
    }

    pub(super) fn on_answered(&mut self, callers: usize) {
        if callers > 0 {
            self.answered += callers;
            self.returning += callers;
            self.moved_at = self.turn_at;
        }
    }

    /// Returns whether the callers that were answered in this turn should run before the next one.
    pub(super) fn awaits_callers(&self) -> bool {
        self.answered > 1
    }

    /// Returns whether the answers of this turn have ended the wait.
    pub(super) fn is_released(&self) -> bool {
        !self.is_empty() && self.open - self.answered + self.returning < CROWD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(0);

    /// Returns a gathering with this many unanswered callers, and one more request.
    fn behind(callers: usize) -> Batching<usize> {
        let mut gathering = Batching::new();
        (0..callers).for_each(|caller| gathering.push(caller));
        assert!(gathering.is_due(START), "the first batch does not wait");
        gathering.take(START);
        assert_eq!(gathering.deadline(), None);
        gathering.push(callers);
        gathering
    }

    #[test]
    fn waits_only_behind_a_crowd_and_for_a_limited_time() {
        assert!(behind(CROWD - 1).is_due(START));
        let gathering = behind(CROWD);
        assert!(!gathering.is_due(START + WAIT_MAX / 2));
        assert_eq!(gathering.deadline(), Some(START + WAIT_MAX));
        assert!(gathering.is_due(START + WAIT_MAX));
    }

    #[test]
    fn leaves_when_the_answered_callers_have_returned() {
        let mut gathering = behind(CROWD + 1);
        gathering.on_answered(CROWD + 1);
        assert!(gathering.awaits_callers() && !gathering.is_released());
        gathering.begin_turn(START);
        gathering.push(0);
        assert!(!gathering.is_due(START));
        gathering.on_arrived(START, 1);
        assert!(gathering.is_due(START));
        assert_eq!(gathering.take(START), [CROWD + 1, 0]);
    }

    #[test]
    fn callers_that_do_not_return_delay_one_batch_and_only_soon_afterwards() {
        let answered_at = START + 10 * WAIT_MAX;
        for (pause, wait) in [(WAIT_MAX / 2, WAIT_MAX), (2 * WAIT_MAX, Duration::ZERO)] {
            let mut gathering = behind(2 * CROWD);
            gathering.take(START);
            gathering.begin_turn(answered_at);
            gathering.on_answered(2 * CROWD + 1);
            let now = answered_at + pause;
            gathering.begin_turn(now);
            gathering.push(0);
            assert_eq!(gathering.deadline(), Some(now + wait));
            assert_eq!(gathering.is_due(now), wait.is_zero());
            gathering.take(now);
            gathering.push(1);
            assert!(gathering.is_due(now));
        }
    }

    #[test]
    fn a_large_batch_does_not_wait() {
        let mut gathering = behind(CROWD);
        (1..ENOUGH).for_each(|caller| gathering.push(caller));
        assert!(gathering.is_due(START));
    }
}
