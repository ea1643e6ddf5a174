//! Gathers the requests of many callers into few batches.
//!
//! A batch costs every node a sync or a message, however small it is. So while many callers wait for
//! their answers, new requests wait too, and leave together with the next requests of those callers,
//! or after [`WAIT_MAX`].

use std::mem;
use std::time::Duration;

use kontiki_core::Instant;

/// The number of unanswered callers at which new requests begin to wait.
const CROWD: usize = 8;
/// The size at which a batch leaves without waiting.
const ENOUGH: usize = 512;
/// The time after the last batch at which the next one leaves in any case.
const WAIT_MAX: Duration = Duration::from_millis(2);

/// The requests of one kind that the driver has not seen yet.
pub(super) struct Gathering<T> {
    requests: Vec<T>,
    /// The number of callers that were unanswered at the beginning of this turn, or came since.
    open: usize,
    /// The number of callers that were answered in this turn, and have not run yet.
    answered: usize,
    sent_at: Instant,
}

impl<T> Gathering<T> {
    pub(super) fn new() -> Self {
        Self { requests: Vec::new(), open: 0, answered: 0, sent_at: Instant(0) }
    }

    pub(super) fn begin_turn(&mut self) {
        self.open -= mem::take(&mut self.answered);
    }

    pub(super) fn push(&mut self, request: T) {
        self.requests.push(request);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        let is_enough = self.open < CROWD || self.requests.len() >= ENOUGH;
        self.deadline().is_some_and(|at| is_enough || at <= now)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.is_empty()).then(|| self.sent_at + WAIT_MAX)
    }

    /// Returns the next batch. Report the end of each request with [`on_answered`](Self::on_answered).
    pub(super) fn take(&mut self, now: Instant) -> Vec<T> {
        self.open += self.requests.len();
        self.sent_at = now;
        mem::take(&mut self.requests)
    }

    pub(super) fn on_answered(&mut self, callers: usize) {
        self.answered += callers;
    }

    /// Returns whether the callers that were answered in this turn should run before the next one.
    pub(super) fn awaits_callers(&self) -> bool {
        self.answered > 1
    }

    /// Returns whether the answers of this turn have ended the wait.
    pub(super) fn is_released(&self) -> bool {
        !self.is_empty() && self.open - self.answered < CROWD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(0);

    /// Returns a gathering with this many unanswered callers, and one more request.
    fn behind(callers: usize) -> Gathering<usize> {
        let mut gathering = Gathering::new();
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
    fn leaves_in_the_turn_after_the_answers() {
        let mut gathering = behind(CROWD);
        assert!(!gathering.is_released());
        gathering.on_answered(CROWD);
        assert!(gathering.is_released() && gathering.awaits_callers() && !gathering.is_due(START));
        gathering.begin_turn();
        assert!(gathering.is_due(START));
    }

    #[test]
    fn a_large_batch_does_not_wait() {
        let mut gathering = behind(CROWD);
        (1..ENOUGH).for_each(|caller| gathering.push(caller));
        assert!(gathering.is_due(START));
    }
}
