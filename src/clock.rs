//! The node's clock. It is monotonic, and continues while the machine is suspended: a lease must
//! expire during that time, because the other voters keep running.
//!
//! A node that starts while tokio's time is paused, which only a test can do, follows that time
//! instead.

use std::time::Duration;

use kontiki_core::Instant;
use kontiki_platform::{Platform, Simulated};
use tokio::time;

/// Measures the time since the start of the node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    Boot { origin: Duration },
    Paused { origin: time::Instant, rate: f64 },
}

impl Clock {
    pub(crate) fn start() -> Self {
        if !kontiki_platform::is_time_paused() {
            return Self::Boot { origin: since_boot() };
        }
        let rate = Platform::current().simulated().map_or(1.0, Simulated::clock_rate);
        Self::Paused { origin: time::Instant::now(), rate }
    }

    pub(crate) fn now(&self) -> Instant {
        let elapsed = match self {
            Self::Boot { origin } => since_boot().saturating_sub(*origin),
            Self::Paused { origin, rate } => origin.elapsed().mul_f64(*rate),
        };
        Instant(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the clock for work that never waits. Paused time stands still during such work, so a simulation
    /// counts the time that the work declares.
    pub(crate) fn for_work(&self) -> fn() -> Duration {
        match self {
            Self::Boot { .. } => since_boot,
            Self::Paused { .. } => {
                || Platform::current().simulated().map_or(Duration::ZERO, Simulated::busy_time)
            }
        }
    }

    /// Returns the tokio time that corresponds to `at`. Tokio's clock stops while the machine is
    /// suspended.
    pub(crate) fn timer(&self, at: Instant) -> time::Instant {
        time::Instant::now() + at.since(self.now())
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn since_boot() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Falls back to the standard monotonic clock, which may stop while the machine is suspended. Do
/// not use lease reads on such a machine.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
#[allow(clippy::disallowed_methods, reason = "a simulation uses paused time")]
fn since_boot() -> Duration {
    static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    ORIGIN.get_or_init(std::time::Instant::now).elapsed()
}

/// Returns the time since 1970 from which the first term of a restored or recovered group is derived.
///
/// The term grows by one every 100 ms. The call pauses first, so that the term exceeds the first terms
/// of a group that was restored or recovered a moment ago.
#[cfg(feature = "wal")]
pub(crate) async fn time_for_term() -> Duration {
    time::sleep(Duration::from_millis(300)).await;
    Platform::current().unix_time()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn advances_and_converts_to_tokio_time() {
        let clock = Clock::start();
        assert!(matches!(clock, Clock::Boot { .. }), "a lease must expire during a suspension");
        let first = clock.now();
        assert!(first < Instant(1_000_000_000), "the clock starts at zero");
        std::thread::sleep(Duration::from_millis(5));
        let second = clock.now();
        assert!(second.since(first) >= Duration::from_millis(5));
        let due = clock.timer(second + Duration::from_secs(10));
        let away = due.saturating_duration_since(time::Instant::now());
        assert!(away > Duration::from_secs(9) && away <= Duration::from_secs(10), "{away:?}");
        assert!(clock.timer(first) <= time::Instant::now(), "a past time is due");
    }
}
