//! A leaky bucket that limits the bytes per second of all outgoing snapshots together.
//!
//! Each chunk reserves the next free interval, whose length is its size divided by the rate, and
//! waits for the start of that interval. Idle time earns no credit, so there are no bursts. A low
//! rate also shrinks the chunks, to about an eighth of a second each.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A rate limit shared by all transfers.
#[derive(Debug)]
pub(crate) struct RateLimit {
    bytes_per_second: Option<u64>,
    /// The time from which further bytes may be sent.
    next: Mutex<Option<Instant>>,
}

impl RateLimit {
    pub(crate) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, next: Mutex::default() }
    }

    /// Reduces the chunk size to about an eighth of a second's bytes, so that a low limit sends
    /// small chunks steadily instead of large ones rarely.
    pub(crate) fn chunk_bytes(&self, bytes_max: usize) -> usize {
        match self.bytes_per_second {
            Some(rate) => bytes_max.min(usize::try_from(rate / 8).unwrap_or(usize::MAX).max(1024)),
            None => bytes_max,
        }
    }

    /// Counts `bytes`. The future waits until they may be sent.
    pub(crate) fn acquire(&self, bytes: u64) -> impl Future<Output = ()> + use<> {
        let start = self.bytes_per_second.map(|rate| self.reserve(bytes, rate, Instant::now()));
        async move {
            if let Some(start) = start {
                sleep_until(start).await;
            }
        }
    }

    fn reserve(&self, bytes: u64, rate: u64, now: Instant) -> Instant {
        let mut next = self.next.lock();
        // Idle time does not allow a burst later.
        let start = next.map_or(now, |next| next.max(now));
        *next = Some(start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64));
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_the_rate_without_bursts_after_idle_time() {
        let (rate_limit, start) = (RateLimit::new(Some(1000)), Instant::now());
        let after = |milliseconds| start + Duration::from_millis(milliseconds);
        assert_eq!(rate_limit.reserve(500, 1000, start), start);
        assert_eq!(rate_limit.reserve(250, 1000, start), after(500));
        assert_eq!(rate_limit.reserve(100, 1000, after(600)), after(750));
        assert_eq!(rate_limit.reserve(100, 1000, after(9000)), after(9000));
        assert_eq!(rate_limit.reserve(100, 1000, after(9000)), after(9100));
        assert_eq!(RateLimit::new(Some(80_000)).chunk_bytes(1 << 20), 10_000);
        assert_eq!(RateLimit::new(None).chunk_bytes(1 << 20), 1 << 20);
    }
}
