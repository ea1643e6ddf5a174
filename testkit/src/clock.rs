//! A node's clock, which may be skewed and may run too fast or too slow.

use core::time::Duration;

use kontiki_core::Instant;

/// The time since 1970 at which each run begins: the start of 2030.
pub(crate) const BEGINNING: Duration = Duration::from_secs(1_893_456_000);
const MILLION: i128 = 1_000_000;

/// A clock with an offset and a rate error.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    /// The offset ahead of true time.
    pub(crate) skew: Duration,
    /// The rate error in parts per million. A negative value makes the clock slow.
    pub(crate) rate_ppm: i64,
}

impl Clock {
    /// Returns the local time at the true time `clock`.
    pub(crate) fn local(&self, clock: Instant) -> Instant {
        let nanos = i128::from(clock.0) * self.rate() / MILLION;
        Instant(nanos as u64) + self.skew
    }

    /// Returns the true time at which this clock reaches `local`.
    pub(crate) fn global(&self, local: Instant) -> Instant {
        let nanos = i128::from((local - self.skew).0) * MILLION;
        Instant(((nanos + self.rate() - 1) / self.rate()) as u64)
    }

    /// Returns the local time that passes in a million units of true time.
    fn rate(&self) -> i128 {
        MILLION + i128::from(self.rate_ppm)
    }
}
