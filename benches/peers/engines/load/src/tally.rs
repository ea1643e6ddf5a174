//! The counts and the times of calls.

use std::sync::Once;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use crate::Error;

/// The number of histograms. Threads that shared one would take its cache lines from each other at each call.
const HISTOGRAMS: usize = 64;
const BUCKETS: usize = 4096;

static THREADS: AtomicUsize = AtomicUsize::new(0);
thread_local! {
    static OWN_HISTOGRAM: usize = THREADS.fetch_add(1, Relaxed) % HISTOGRAMS;
}

/// The state that the callers share.
pub struct Tally {
    pub is_measuring: AtomicBool,
    pub is_over: AtomicBool,
    /// The failed calls of the measurement.
    pub failed: AtomicU64,
    /// All calls, measured or not.
    pub all_succeeded: AtomicU64,
    pub all_failed: AtomicU64,
    pub slowest_failure_nanos: AtomicU64,
    first_failure: Once,
    /// Calls by their nanoseconds, in 64 steps for each power of two.
    histograms: Vec<[AtomicU64; BUCKETS]>,
}

impl Tally {
    pub fn new() -> Self {
        Self {
            is_measuring: false.into(),
            is_over: false.into(),
            failed: 0.into(),
            all_succeeded: 0.into(),
            all_failed: 0.into(),
            slowest_failure_nanos: 0.into(),
            first_failure: Once::new(),
            histograms: (0..HISTOGRAMS).map(|_| [const { AtomicU64::new(0) }; BUCKETS]).collect(),
        }
    }

    pub fn record(&self, time: Duration, calls: u64) {
        let nanos = time.as_nanos() as u64;
        let shift = (u64::BITS - nanos.leading_zeros()).saturating_sub(7) as usize;
        let buckets = &self.histograms[OWN_HISTOGRAM.with(usize::clone)];
        buckets[shift * 64 + (nanos >> shift) as usize].fetch_add(calls, Relaxed);
    }

    pub fn record_failure(&self, error: &Error, calls: u64) {
        self.first_failure.call_once(|| eprintln!("the first failed call: {error}"));
        self.all_failed.fetch_add(calls, Relaxed);
        if self.is_measuring.load(Relaxed) {
            self.failed.fetch_add(calls, Relaxed);
        }
    }

    pub fn calls(&self) -> u64 {
        self.buckets().sum()
    }

    pub fn percentile_nanos(&self, percent: u64) -> u64 {
        let (rank, mut seen) = ((self.calls() * percent).div_ceil(100), 0);
        let index = self.buckets().position(|calls| {
            seen += calls;
            seen >= rank
        });
        let index = index.unwrap_or(0) as u64;
        let shift = (index / 64).saturating_sub(1);
        (index - shift * 64) << shift
    }

    /// Returns the calls of all threads in each bucket.
    fn buckets(&self) -> impl Iterator<Item = u64> {
        (0..BUCKETS).map(|at| self.histograms.iter().map(|buckets| buckets[at].load(Relaxed)).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_rounded_down_by_less_than_a_64th() {
        let tally = Tally::new();
        let record = |micros| tally.record(Duration::from_micros(micros), 1);
        (1..=400).for_each(record);
        std::thread::scope(|scope| _ = scope.spawn(|| (401..=1000).for_each(record)));
        assert_eq!(tally.calls(), 1000);
        assert_eq!([50, 99].map(|percent| tally.percentile_nanos(percent)), [499_712, 983_040]);
    }
}
