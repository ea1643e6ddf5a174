//! Measures the time from appending entries on the leader to their commit.
//!
//! The entries of one turn of the engine count as one batch, and the times are those of the turns.
//! The measurement therefore reads no clock and has no cost per entry.

use std::collections::VecDeque;

use kontiki_core::{Index, Instant, Term};
use prometheus::{Histogram, HistogramOpts};

/// The maximum number of batches that are timed at once. Further ones are not counted.
const BATCHES_MAX: usize = 1024;
/// The upper bound of the first bucket, in seconds. Each further bound is twice the previous one.
const FIRST_BOUND: f64 = 0.000_25;
const BOUNDS: u32 = 16;

pub(crate) struct CommitTimer {
    histogram: Histogram,
    /// The term in which this node leads.
    leading: Option<Term>,
    /// The last index of the log in the previous turn.
    last: Index,
    /// The last index of each uncommitted batch, and the time at which it was appended.
    pending: VecDeque<(Index, Instant)>,
}

impl CommitTimer {
    pub(crate) fn new(last: Index) -> Self {
        let help = "The time from appending a batch of entries on the leader to its commit.";
        let bounds = (0..BOUNDS).map(|at| FIRST_BOUND * f64::from(1 << at)).collect();
        let options = HistogramOpts::new("kontiki_commit_duration_seconds", help).buckets(bounds);
        let histogram = Histogram::with_opts(options).expect("a valid name and ascending bounds");
        Self { histogram, leading: None, last, pending: VecDeque::new() }
    }

    pub(super) fn histogram(&self) -> Histogram {
        self.histogram.clone()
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
        if leading.is_some() && last > self.last && self.pending.len() < BATCHES_MAX {
            self.pending.push_back((last, now));
        }
        self.last = last;
        while let Some((_, appended)) = self.pending.pop_front_if(|(end, _)| *end <= committed) {
            self.histogram.observe(now.since(appended).as_secs_f64());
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
        (timer.histogram.get_sample_count(), timer.histogram.get_sample_sum())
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
        for last in 1..=2 * BATCHES_MAX as u64 {
            turn(&mut timer, 1, Some(1), last, 0);
        }
        assert_eq!(timer.pending.len(), BATCHES_MAX);
    }
}
