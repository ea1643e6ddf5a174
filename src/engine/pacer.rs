//! A leaky-bucket rate limiter against a thundering herd: spreads out an operation that the
//! replicas of a host perform independently, such as their digest checks.
//!
//! Each caller reserves a time, one `spacing` after the previous reservation, and idle time earns
//! no burst. No caller is refused, and none waits longer than `wait_max`: under overload, the
//! spacing is given up instead.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Assigns times that are at least `spacing` apart, unless that would exceed `wait_max`. Clones
/// share the times.
#[derive(Clone)]
pub(crate) struct Pacer(Arc<Schedule>);

struct Schedule {
    spacing: Duration,
    wait_max: Duration,
    next: Mutex<Instant>,
}

impl Pacer {
    pub(crate) fn new(spacing: Duration, wait_max: Duration) -> Self {
        Self(Arc::new(Schedule { spacing, wait_max, next: Mutex::new(Instant::now()) }))
    }

    /// Returns the time of one more operation.
    pub(crate) fn reserve(&self) -> Instant {
        let Schedule { spacing, wait_max, next } = &*self.0;
        let (now, mut next) = (Instant::now(), next.lock());
        let at = (*next).clamp(now, now + *wait_max);
        *next = at + *spacing;
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn spaces_operations_up_to_the_longest_wait() {
        let pacer = Pacer::new(Duration::from_millis(10), Duration::from_millis(25));
        let wait_ms = || (pacer.reserve() - Instant::now()).as_millis();
        assert_eq!([(); 5].map(|()| wait_ms()), [0, 10, 20, 25, 25]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!([(); 2].map(|()| wait_ms()), [0, 10], "an idle time earns no burst");
    }
}
