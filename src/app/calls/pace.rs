//! Chooses how many commands a stream has in flight.
//!
//! Each command has a call timeout, and one failure ends the stream. So a stream takes only as many commands
//! as end in a quarter of that time, at the rate that it has seen.

use std::time::Duration;

/// The factor by which the limit grows in one round trip, at most.
const GROWTH: usize = 8;

pub(super) struct Pace {
    call_timeout: Duration,
    limit: usize,
    /// The time that the last lone command has taken. Fewer commands would not be any faster.
    lone_time: Duration,
}

impl Pace {
    pub(super) fn new(call_timeout: Duration) -> Self {
        Self { call_timeout, limit: 1, lone_time: Duration::ZERO }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Notes the time that the last of so many commands in flight has taken.
    pub(super) fn on_ended(&mut self, in_flight: usize, time: Duration) {
        if in_flight == 1 {
            self.lone_time = time;
        }
        let quarter = self.call_timeout / 4;
        let target = (self.lone_time * 3 / 2).clamp(quarter, quarter * 3);
        let in_time = (in_flight as f64 * target.div_duration_f64(time)).ceil() as usize;
        self.limit = self.limit.max(GROWTH * in_flight).min(in_time).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limits of a stream whose commands take `each` after a round trip.
    fn limits(round_trip_ms: u64, each_ms: u64) -> [usize; 5] {
        let mut pace = Pace::new(Duration::from_secs(8));
        [(); 5].map(|()| {
            let in_flight = pace.limit();
            pace.on_ended(
                in_flight,
                Duration::from_millis(round_trip_ms + each_ms * in_flight as u64),
            );
            pace.limit()
        })
    }

    #[test]
    fn fills_a_long_pipe_and_spares_a_slow_state_machine() {
        assert_eq!(limits(0, 0), [8, 64, 512, 4096, 32_768]);
        assert_eq!(limits(20, 0), [8, 64, 512, 4096, 32_768]);
        assert_eq!(limits(3000, 0), [2, 3, 5, 8, 12]);
        assert_eq!(limits(0, 125), [8, 16, 16, 16, 16]);
        assert_eq!(limits(0, 7000), [1; 5]);
    }
}
