//! The congestion window of a session: limits the commands that are admitted and have no outcome.
//!
//! Each reply says how long its commands have waited for `apply` after their commit. The window is sized so
//! that this wait is 50 ms plus the times that a smaller window would not shorten: a round trip with its sync,
//! and a batch with one command. So a slow disk or a long link gets a large window, and a slow state machine
//! a small one. The wait includes the commands of other sessions, so all sessions of a group share that time.
//!
//! A new load may be slower than the last one. So the window begins small, and grows only while it is used,
//! as in TCP's slow start.

use std::time::Duration;

use kontiki_core::Instant;
use serde::{Deserialize, Serialize};

use crate::threshold::Threshold;

/// The wait for `apply` that the window aims at. It keeps `apply` busy while a thread is descheduled, and is
/// well below the timeouts of request handlers.
const APPLY_WAIT: Duration = Duration::from_millis(50);
/// The size for a new load. Commands of 50 ms each then still end within the default call timeout.
const FIRST_COMMANDS: Threshold = Threshold { usual: 128, shrunk: 16 };
/// The factor by which a long round trip raises that size, at most. Slow start would take too long there.
const FIRST_FACTOR_MAX: f64 = 8.0;
/// The factor by which the window may exceed the commands that were in flight. It limits the backlog when
/// slow commands follow quick ones.
const GROWTH: usize = 3;
/// The largest size. The session table keeps no more responses.
const COMMANDS_MAX: Threshold = Threshold { usual: 16_384, shrunk: 256 };
/// The size of the commands at which no further batch is admitted. It fills 1 Gbit/s at a round trip of 0.5 s.
const BYTES_MAX: Threshold = Threshold { usual: 64 << 20, shrunk: 64 << 10 };
/// The time without a use of the window after which the next load counts as new.
const RESTART_TIME: Duration = Duration::from_secs(2);
/// The number of such waits that fit into a call timeout, at least. A retry after an election needs the rest.
const WAITS_PER_TIMEOUT: u32 = 8;
/// The margin in the time that a command needs, because `apply` varies.
const MARGIN: f64 = 1.25;

/// The times that a replica reports with its results. Both are zero if they are unknown.
// Hosts exchange it in bincode, so never change it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ApplyTimes {
    /// The time from the commit of the entries to their results.
    pub wait: Duration,
    /// The part of such a wait that fewer commands would not shorten.
    pub floor: Duration,
}

#[derive(Default)]
pub(super) struct Window {
    pub(super) call_timeout: Duration,
    /// The number of admitted commands without an outcome, and their size.
    pub(super) used: usize,
    pub(super) used_bytes: usize,
    /// The size to which the load has let the window grow, and the last time that it needed a quarter of that.
    grown: usize,
    needed_at: Instant,
    /// The last two round trips. One may have spanned an election.
    round_trips: [Option<Duration>; 2],
    apply_floor: Duration,
    /// True from an attempt that has timed out until the next answer.
    has_timed_out: bool,
    /// The waits of recent batches, and the commands that were in flight with them. Each batch counts half as
    /// much as the next one.
    seconds: f64,
    commands: f64,
    /// The seconds for each command, by each of the last two batches.
    last_costs: [f64; 2],
}

impl Window {
    pub(super) fn new(call_timeout: Duration) -> Self {
        Self { call_timeout, ..Self::default() }
    }

    pub(super) fn size(&self) -> usize {
        if self.has_timed_out {
            return 1;
        }
        let factor = 1.0 + self.round_trip().div_duration_f64(APPLY_WAIT);
        let factor = factor.min(FIRST_FACTOR_MAX);
        let tried = self.grown.max((FIRST_COMMANDS.get() as f64 * factor) as usize);
        // Rounding up lets a session with a small window gain on the others.
        let in_time = (self.wait_max().as_secs_f64() * self.commands / self.seconds).ceil();
        let size = if self.seconds > 0.0 { tried.min(in_time as usize) } else { tried };
        size.clamp(1, COMMANDS_MAX.get())
    }

    /// Returns the number of commands that may be admitted.
    pub(super) fn room(&self) -> usize {
        if self.used_bytes >= BYTES_MAX.get() {
            return 0;
        }
        self.size().saturating_sub(self.used)
    }

    /// Returns the time that a command needs if it fills the window. A new call always has a third more.
    pub(super) fn time_needed(&self) -> Duration {
        // One slow batch or round trip says nothing about the commands after it.
        let cost = self.last_costs[0].min(self.last_costs[1]);
        let applying = Duration::from_secs_f64(MARGIN * self.size() as f64 * cost);
        let round_trip = self.round_trips[0].map_or(Duration::ZERO, |_| self.round_trip());
        let margin = (APPLY_WAIT + self.apply_floor).min(self.call_timeout / WAITS_PER_TIMEOUT);
        (applying + round_trip.mul_f64(MARGIN) + margin).min(self.call_timeout / 4 * 3)
    }

    pub(super) fn on_empty(&mut self, now: Instant) {
        if now.since(self.needed_at) > RESTART_TIME {
            self.grown = 0;
        }
    }

    pub(super) fn on_round_trip(&mut self, time: Duration) {
        self.round_trips = [self.round_trips[1], Some(time)];
        self.has_timed_out = false;
    }

    /// The log may still hold the commands of the attempt, so they must not make room for as many others.
    pub(super) fn on_timeout(&mut self) {
        self.has_timed_out = true;
    }

    /// Notes the times of a batch that was sent with so many commands in flight, including its own.
    pub(super) fn on_applied(
        &mut self,
        now: Instant,
        in_flight: usize,
        latency: Duration,
        times: ApplyTimes,
    ) {
        let apply_wait = times.wait.min(latency);
        self.on_round_trip(latency - apply_wait);
        self.apply_floor = times.floor.min(self.call_timeout);
        self.seconds = self.seconds / 2.0 + apply_wait.as_secs_f64();
        self.commands = self.commands / 2.0 + in_flight as f64;
        self.last_costs = [self.last_costs[1], apply_wait.as_secs_f64() / in_flight as f64];
        self.grown = self.grown.max(GROWTH * in_flight);
        if 4 * in_flight >= self.grown {
            self.needed_at = now;
        }
    }

    /// Returns the backlog behind which an attempt is still useful: twice the wait that the window allows. A
    /// retry, with so much time left, accepts less at first, so that the fresh calls of other sessions go first.
    pub(super) fn backlog_max(&self, retry: Option<Duration>) -> Duration {
        let age = retry.map(|time_left| self.call_timeout.saturating_sub(time_left));
        age.map_or(2 * self.wait_max(), |age| age / WAITS_PER_TIMEOUT)
    }

    fn wait_max(&self) -> Duration {
        let wait = APPLY_WAIT + self.round_trip() + self.apply_floor;
        wait.min(self.call_timeout / WAITS_PER_TIMEOUT)
    }

    fn round_trip(&self) -> Duration {
        self.round_trips.into_iter().flatten().min().unwrap_or_default()
    }
}
