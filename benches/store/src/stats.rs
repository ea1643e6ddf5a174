//! Counters and latencies.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use hdrhistogram::Histogram;

use super::wire::{Answer, CallError, Rpc};

/// Upper limit of the histogram. Slower responses count as this slow.
const LATENCY_US_MAX: u64 = 120_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;

/// The statistics of one connection, shared by its clients.
pub(super) struct Stats(Mutex<Counts>);

/// The latency of responses, and the number of failures.
#[derive(Clone)]
pub(super) struct Counts {
    /// The latency of successful responses, in microseconds.
    pub(super) latency_us: Histogram<u64>,
    /// Reads of keys that did not exist.
    pub(super) misses: u64,
    /// For each gRPC code, the number of failures and the first message.
    pub(super) errors: BTreeMap<String, (u64, String)>,
}

impl Counts {
    pub(super) fn new() -> Self {
        let latency_us = Histogram::new_with_bounds(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS)
            .expect("the constants are valid bounds");
        Self { latency_us, misses: 0, errors: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.latency_us.add(&other.latency_us).expect("all have the same bounds");
        self.misses += other.misses;
        for (name, (count, first)) in &other.errors {
            self.errors.entry(name.clone()).or_insert_with(|| (0, first.clone())).0 += count;
        }
    }

    /// Records the latency of a successful response.
    pub(super) fn took(&mut self, took: Duration) {
        self.latency_us.saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the number of failed requests.
    pub(super) fn error_count(&self) -> u64 {
        self.errors.values().map(|(count, _)| count).sum()
    }

    /// Returns a quantile of the latency.
    pub(super) fn latency_ms(&self, quantile: f64) -> f64 {
        self.latency_us.value_at_quantile(quantile) as f64 / 1000.0
    }
}

impl Stats {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Counts::new()))
    }

    pub(super) fn record(&self, rpc: Rpc, took: Duration, answer: &Result<Answer, CallError>) {
        let mut counts = self.lock();
        match answer {
            Ok(answer) => {
                counts.took(took);
                counts.misses += u64::from(rpc == Rpc::Range && !answer.has_keys);
            }
            Err(error) => {
                let first = || (0, error.to_string());
                counts.errors.entry(error.name()).or_insert_with(first).0 += 1;
            }
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Counts> {
        // Every statement leaves the counters consistent, so a panic of another thread is harmless.
        self.0.lock()
    }
}
