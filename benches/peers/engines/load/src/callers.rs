//! Callers in a closed loop, and the times of their calls.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Once};
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Runtime;

use crate::{Error, Member};

/// A caller pauses after a failed call, twice as long after each further one. Otherwise a library
/// that refuses calls under overload would lose its CPU time to their retries.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(640);

pub struct Load {
    /// The size of a command. With zero, the callers read.
    pub bytes: usize,
    pub callers: usize,
    pub warm: Duration,
    pub measure: Duration,
}

impl Load {
    /// Runs the callers, and prints the three answers to `load`.
    pub fn run(&self, runtime: &Runtime, members: &[impl Member]) -> Result<(), Error> {
        let tally = Arc::new(Tally::new());
        let spawn = |caller: usize| {
            let member = members[caller % members.len()].clone();
            runtime.spawn(call(member, noise(caller, self.bytes), Arc::clone(&tally)))
        };
        let tasks: Vec<_> = (0..self.callers).map(spawn).collect();
        sleep(self.warm);
        let start = Instant::now();
        tally.is_measuring.store(true, Relaxed);
        println!("0");
        sleep(self.measure);
        tally.is_measuring.store(false, Relaxed);
        let nanos = start.elapsed().as_nanos();
        println!("{} {} {nanos}", tally.calls(), tally.failed.load(Relaxed));
        tally.is_over.store(true, Relaxed);
        let mut all = Calls::default();
        for task in tasks {
            let calls = runtime.block_on(task)?;
            all.succeeded += calls.succeeded;
            all.failed += calls.failed;
        }
        let [p50, p99] = [50, 99].map(|percent| tally.percentile_nanos(percent));
        println!("{p50} {p99} {} {}", all.succeeded, all.failed);
        Ok(())
    }
}

/// The state that the callers share.
struct Tally {
    is_measuring: AtomicBool,
    is_over: AtomicBool,
    failed: AtomicU64,
    first_failure: Once,
    /// Calls by their nanoseconds, in 64 steps for each power of two.
    buckets: Vec<AtomicU64>,
}

impl Tally {
    fn new() -> Self {
        Self {
            is_measuring: false.into(),
            is_over: false.into(),
            failed: 0.into(),
            first_failure: Once::new(),
            buckets: (0..4096).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    fn record(&self, time: Duration) {
        let nanos = time.as_nanos() as u64;
        let shift = (u64::BITS - nanos.leading_zeros()).saturating_sub(7) as usize;
        self.buckets[shift * 64 + (nanos >> shift) as usize].fetch_add(1, Relaxed);
    }

    fn calls(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    fn percentile_nanos(&self, percent: u64) -> u64 {
        let (rank, mut seen) = ((self.calls() * percent).div_ceil(100), 0);
        let index = self.buckets.iter().position(|bucket| {
            seen += bucket.load(Relaxed);
            seen >= rank
        });
        let index = index.unwrap_or(0) as u64;
        let shift = (index / 64).saturating_sub(1);
        (index - shift * 64) << shift
    }
}

#[derive(Default)]
struct Calls {
    succeeded: u64,
    failed: u64,
}

/// Runs one caller. Returns all of its calls, measured or not.
async fn call(member: impl Member, command: Bytes, tally: Arc<Tally>) -> Calls {
    let mut calls = Calls::default();
    let mut pause = PAUSE_MIN;
    while !tally.is_over.load(Relaxed) {
        let start = Instant::now();
        let result = match command.is_empty() {
            true => member.read().await.map(drop),
            false => member.write(command.clone()).await,
        };
        let is_measured = tally.is_measuring.load(Relaxed);
        if let Err(error) = result {
            tally.first_failure.call_once(|| eprintln!("the first failed call: {error}"));
            tally.failed.fetch_add(is_measured.into(), Relaxed);
            calls.failed += 1;
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            continue;
        }
        calls.succeeded += 1;
        pause = PAUSE_MIN;
        if is_measured {
            tally.record(start.elapsed());
        }
    }
    calls
}

/// Returns bytes that cannot be compressed.
fn noise(seed: usize, len: usize) -> Bytes {
    let mut state = seed as u64;
    let next = |_| {
        state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (state >> 56) as u8
    };
    (0..len).map(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_rounded_down_by_less_than_a_64th() {
        let tally = Tally::new();
        (1..=1000).for_each(|micros| tally.record(Duration::from_micros(micros)));
        assert_eq!(tally.calls(), 1000);
        assert_eq!([50, 99].map(|percent| tally.percentile_nanos(percent)), [499_712, 983_040]);
    }
}
