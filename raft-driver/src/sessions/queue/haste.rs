//! Learns how long callers wait before they give up, so that an overloaded group does not work in vain.
//!
//! While callers give up, a call that is younger than theirs may be *hasty* too. Among such calls the newest goes
//! first, and its replica sheds it unless the backlog is short enough for its caller. An older call has shown
//! that its caller waits, so it goes before them. Hasty callers therefore delay others only by their own patience.

use std::time::Duration;

/// The calls that count as hasty for each caller that has given up. At most one in 17 is then executed in vain.
const CALLS_PER_LEAVER: usize = 16;
/// The lateness of a caller's timer. A call counts as patient only beyond it, and a further quarter.
const TIMER_SLACK: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Haste {
    /// The age at which a caller has given up last.
    patience: Duration,
    /// The number of further outcomes after which that is forgotten.
    calls: usize,
}

impl Haste {
    /// Notes that a caller has given up at this age, while the session has so many calls in flight.
    pub(super) fn on_left(&mut self, age: Duration, in_flight: usize) {
        // A far hastier caller must not make the others count as patient.
        if self.calls == 0 || age >= self.patience / 2 {
            self.patience = age;
            self.calls = (self.calls + CALLS_PER_LEAVER).min(calls_max(in_flight));
        }
    }

    #[inline]
    pub(super) fn on_ended(&mut self, in_flight: usize) {
        self.calls = self.calls.saturating_sub(1).min(calls_max(in_flight));
    }

    /// Returns whether the caller of a call of this age may soon give up.
    pub(super) fn is_hasty(&self, age: Duration) -> bool {
        self.calls > 0 && age <= self.patience * 5 / 4 + TIMER_SLACK
    }

    /// Returns the least pause before a retry, after a replica has shed a call. Many sessions would otherwise
    /// keep the replica busy with refusing them.
    pub(super) fn retry_pause(&self) -> Duration {
        if self.calls > 0 { self.patience / 3 } else { Duration::ZERO }
    }

    /// Returns the backlog behind which a hasty call is still answered. It also waits for the later commands
    /// that `apply` takes together with it.
    pub(super) fn backlog_max(&self, age: Duration) -> Option<Duration> {
        self.is_hasty(age).then(|| self.patience.saturating_sub(age) * 2 / 5)
    }
}

/// A burst of callers that give up is forgotten after some windows, however large it was.
fn calls_max(in_flight: usize) -> usize {
    CALLS_PER_LEAVER * (1 + in_flight)
}
