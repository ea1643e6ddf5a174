//! The histogram of commit latency: the time from appending entries on the leader to their commit.
//!
//! The entries of one *turn* (one pass of the event loop) count as one batch, and the times are
//! those of the turns. The measurement therefore reads no clock and has no cost per entry.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Index, Instant, Term};
use kontiki_driver::threshold::Threshold;
use parking_lot::Mutex;

/// The maximum number of batches that are timed at once. Further ones are not counted.
const BATCHES_MAX: Threshold = Threshold { usual: 1024, shrunk: 2 };
/// The upper bound of the first bucket. Each further bound is twice the previous one.
const FIRST_BOUND: Duration = Duration::from_micros(250);
const BOUNDS: usize = 16;

/// The histogram of the times. It has only numbers, because every replica of a host has one.
#[derive(Default)]
pub(crate) struct Commits(Mutex<Counts>);

#[derive(Clone, Copy, Default)]
struct Counts {
    /// The number of times up to each bound.
    within: [u64; BOUNDS],
    count: u64,
    total: Duration,
}

impl Commits {
    fn observe(&self, time: Duration) {
        let Counts { within, count, total } = &mut *self.0.lock();
        bounds().zip(within).for_each(|(bound, count)| *count += u64::from(time <= bound));
        *count += 1;
        *total += time;
    }

    /// Returns the number of times up to each bound, the number of all times, and their sum.
    pub(crate) fn read(&self) -> (Vec<(Duration, u64)>, u64, Duration) {
        let Counts { within, count, total } = *self.0.lock();
        (bounds().zip(within).collect(), count, total)
    }
}

fn bounds() -> impl Iterator<Item = Duration> {
    (0..BOUNDS).map(|at| FIRST_BOUND * (1 << at))
}

/// Times the uncommitted batches of one replica.
pub(crate) struct CommitTimer {
    histogram: Arc<Commits>,
    /// The term in which this node leads.
    leading: Option<Term>,
    /// The last index of the log in the previous turn.
    last: Index,
    /// The last index of each uncommitted batch, and the time at which it was appended.
    pending: VecDeque<(Index, Instant)>,
}

impl CommitTimer {
    pub(crate) fn new(last: Index) -> Self {
        Self { histogram: Arc::default(), leading: None, last, pending: VecDeque::new() }
    }

    pub(super) fn histogram(&self) -> Arc<Commits> {
        Arc::clone(&self.histogram)
    }

    /// Notes the state of the log after a turn. `leading` is the term, if this node leads.
    pub(crate) fn on_turn(
        &mut self,
        now: Instant,
        leading: Option<Term>,
        last: Index,
        committed: Index,
    ) {
        if leading != self.leading {
            // Another leader may replace the pending entries.
            self.pending.clear();
            self.leading = leading;
        }
        if leading.is_some() && last > self.last && self.pending.len() < BATCHES_MAX.get() {
            self.pending.push_back((last, now));
        }
        self.last = last;
        while let Some((_, appended)) = self.pending.pop_front_if(|(end, _)| *end <= committed) {
            self.histogram.observe(now.since(appended));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turn(timer: &mut CommitTimer, second: u64, term: Option<u64>, last: u64, committed: u64) {
        let now = Instant(second * 1_000_000_000);
        timer.on_turn(now, term.map(Term), Index(last), Index(committed));
    }

    fn count_and_sum(timer: &CommitTimer) -> (u64, f64) {
        let Counts { count, total, .. } = *timer.histogram.0.lock();
        (count, total.as_secs_f64())
    }

    #[test]
    fn times_each_batch_until_its_last_entry_is_committed() {
        let mut timer = CommitTimer::new(Index(0));
        turn(&mut timer, 1, Some(1), 3, 0);
        turn(&mut timer, 2, Some(1), 5, 2);
        assert_eq!(count_and_sum(&timer), (0, 0.0));
        turn(&mut timer, 4, Some(1), 5, 3);
        assert_eq!(count_and_sum(&timer), (1, 3.0));
        turn(&mut timer, 9, Some(1), 5, 5);
        assert_eq!(count_and_sum(&timer), (2, 10.0));
        assert_eq!(timer.histogram.0.lock().within[13..], [0, 1, 2], "up to 2, 4 and 8 s");
    }

    #[test]
    fn ignores_entries_that_another_leader_commits() {
        let mut timer = CommitTimer::new(Index(0));
        turn(&mut timer, 1, Some(1), 3, 0);
        turn(&mut timer, 2, None, 4, 0);
        turn(&mut timer, 3, None, 4, 4);
        assert_eq!(count_and_sum(&timer), (0, 0.0));
    }

    #[test]
    fn limits_the_pending_batches() {
        let mut timer = CommitTimer::new(Index(0));
        for last in 1..=2 * BATCHES_MAX.get() as u64 {
            turn(&mut timer, 1, Some(1), last, 0);
        }
        assert_eq!(timer.pending.len(), BATCHES_MAX.get());
    }
}
