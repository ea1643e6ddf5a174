//! Counts requests by their duration, finely enough for percentiles of a single second.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The number of buckets between a duration and its double. Neighbours differ by 19 %.
const PER_DOUBLING: f64 = 4.0;

/// The requests since the last [`take`](Self::take).
pub(crate) struct Latencies([AtomicU32; Latencies::BUCKETS]);

impl Latencies {
    /// The number of buckets. The first begins at 1 µs, and the last has everything above 56 s.
    pub(crate) const BUCKETS: usize = 104;

    pub(super) fn new() -> Self {
        Self([const { AtomicU32::new(0) }; Self::BUCKETS])
    }

    pub(super) fn observe(&self, duration: Duration) {
        // A negative number, from less than 1 µs, becomes zero.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturates")]
        let bucket = ((duration.as_secs_f64() * 1e6).log2() * PER_DOUBLING) as usize;
        self.0[bucket.min(Self::BUCKETS - 1)].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of requests in each bucket, and resets them. Members send these to each
    /// other, so the bounds of the buckets must not change.
    pub(crate) fn take(&self) -> Vec<u32> {
        self.0.iter().map(|count| count.swap(0, Ordering::Relaxed)).collect()
    }

    /// Returns the milliseconds within which `share` of the requests of all `counts` ended, or
    /// `None` without requests.
    pub(crate) fn percentile_ms(counts: &[&[u32]], share: f64) -> Option<f64> {
        let sum = |at| counts.iter().filter_map(|it| it.get(at)).copied().map(f64::from).sum();
        let sums: [f64; Self::BUCKETS] = std::array::from_fn(sum);
        let mut left = share * sums.iter().sum::<f64>();
        for (at, count) in (0_u32..).zip(sums) {
            if count > 0.0 && left <= count {
                return Some(((f64::from(at) + left / count) / PER_DOUBLING).exp2() / 1e3);
            }
            left -= count;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_cover_the_requests_of_all_members() {
        let latencies = Latencies::new();
        let counts = |count, duration| {
            (0..count).for_each(|_| latencies.observe(duration));
            latencies.take()
        };
        let fast = counts(97, Duration::from_millis(2));
        let slow = counts(3, Duration::from_millis(300));
        for (share, expected) in [(0.5, 2.0), (0.99, 300.0)] {
            let found = Latencies::percentile_ms(&[&fast, &slow], share).expect("requests");
            assert!((0.84..1.19).contains(&(found / expected)), "{share}: {found}");
        }
        assert_eq!(Latencies::percentile_ms(&[&latencies.take()], 0.5), None);
        assert_eq!(counts(1, Duration::ZERO).first(), Some(&1));
        assert_eq!(counts(1, Duration::MAX).last(), Some(&1));
    }
}
