//! Real time, which the kit uses only to find a service that reads it, and to limit the shrinking.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The time after which a clock in seconds has certainly advanced.
const TICK: Duration = Duration::from_millis(1020);
/// The largest distance from now at which a number is taken for a time, in seconds.
const NEAR_S: u128 = 24 * 3600;

#[derive(Clone, Copy)]
pub(super) struct Stopwatch(Instant);

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    pub(super) fn has_ticked(self) -> bool {
        self.elapsed() >= TICK
    }

    pub(super) fn wait_for_tick(self) {
        thread::sleep(TICK.saturating_sub(self.elapsed()));
    }
}

/// Returns whether a text shows the time of day, in any unit since 1970.
pub(super) fn shows_time(text: &str) -> bool {
    let now_s =
        u128::from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    let is_now = |number: u128| {
        [0, 3, 6, 9].iter().any(|digits| (number / 10u128.pow(*digits)).abs_diff(now_s) < NEAR_S)
    };
    let mut numbers = text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok());
    text.contains("_since_epoch") || numbers.any(is_now)
}
