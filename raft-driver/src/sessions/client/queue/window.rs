//! The congestion window of a session: limits the commands that are admitted and have no outcome.
//!
//! Each reply says how long its commands have waited for `apply` after their commit. The window is sized so
//! that this wait is 50 ms plus a round trip, which includes the sync. So a slow disk or a long link gets a
//! large window, and a slow state machine a small one. The wait includes the commands of other sessions, so
//! all sessions of a group share that time.
//!
//! A new load may be slower than the last one. So the window begins small, and grows only while it is used,
//! as in TCP's slow start.

use std::time::Duration;

use kontiki_core::Instant;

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
/// The size of the commands at which no further batch is admitted. It fills 1 Gbit/s at a round trip of 130 ms.
const BYTES_MAX: Threshold = Threshold { usual: 16 << 20, shrunk: 64 << 10 };
/// The time without a use of the window after which the next load counts as new.
const RESTART_TIME: Duration = Duration::from_secs(2);
/// The margin in the time that a command needs, because `apply` varies.
const MARGIN: f64 = 1.25;

#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) commands: usize,
    pub(super) bytes: usize,
}

pub(super) struct Window {
    call_timeout: Duration,
    used: Size,
    /// The size to which the load has let the window grow, and the last time that it needed a quarter of that.
    grown: usize,
    needed_at: Instant,
    round_trip: Duration,
    /// The waits of recent batches, and the commands that were in flight with them. Each batch counts half as
    /// much as the next one.
    seconds: f64,
    commands: f64,
    /// The seconds for each command, by each of the last two batches.
    last_costs: [f64; 2],
}

impl Window {
    pub(super) fn new(call_timeout: Duration) -> Self {
        Self {
            call_timeout,
            used: Size::default(),
            grown: 0,
            needed_at: Instant(0),
            round_trip: Duration::ZERO,
            seconds: 0.0,
            commands: 0.0,
            last_costs: [0.0; 2],
        }
    }

    pub(super) fn commands(&self) -> usize {
        self.used.commands
    }

    pub(super) fn size(&self) -> usize {
        let wait = self.wait_max();
        let factor = wait.div_duration_f64(APPLY_WAIT).clamp(1.0, FIRST_FACTOR_MAX);
        let tried = self.grown.max((FIRST_COMMANDS.get() as f64 * factor) as usize);
        // Rounding up lets a session with a small window gain on the others.
        let in_time = (wait.as_secs_f64() * self.commands / self.seconds).ceil();
        let size = if self.seconds > 0.0 { tried.min(in_time as usize) } else { tried };
        size.clamp(1, COMMANDS_MAX.get())
    }

    /// Returns the number of commands that may be admitted.
    pub(super) fn room(&self) -> usize {
        if self.used.bytes >= BYTES_MAX.get() {
            return 0;
        }
        self.size().saturating_sub(self.used.commands)
    }

    /// Returns the time that a command needs if it fills the window. A new call always has more.
    pub(super) fn time_needed(&self) -> Duration {
        // One slow batch says nothing about the commands after it.
        let cost = self.last_costs[0].min(self.last_costs[1]);
        let applying = Duration::from_secs_f64(MARGIN * self.size() as f64 * cost);
        (applying + self.wait_max()).min(self.call_timeout / 4 * 3)
    }

    pub(super) fn on_admitted(&mut self, batch: Size) {
        self.used.commands += batch.commands;
        self.used.bytes += batch.bytes;
    }

    pub(super) fn on_ended(&mut self, batch: Size) {
        self.used.commands -= batch.commands;
        self.used.bytes -= batch.bytes;
    }

    pub(super) fn on_empty(&mut self, now: Instant) {
        if now.since(self.needed_at) > RESTART_TIME {
            self.grown = 0;
        }
    }

    pub(super) fn on_round_trip(&mut self, time: Duration) {
        self.round_trip = time;
    }

    /// Notes the times of a batch that was sent with so many commands in flight, including its own.
    pub(super) fn on_applied(
        &mut self,
        now: Instant,
        in_flight: usize,
        latency: Duration,
        apply_wait: Duration,
    ) {
        let apply_wait = apply_wait.min(latency);
        self.round_trip = latency - apply_wait;
        self.seconds = self.seconds / 2.0 + apply_wait.as_secs_f64();
        self.commands = self.commands / 2.0 + in_flight as f64;
        self.last_costs = [self.last_costs[1], apply_wait.as_secs_f64() / in_flight as f64];
        self.grown = self.grown.max(GROWTH * in_flight);
        if 4 * in_flight >= self.grown {
            self.needed_at = now;
        }
    }

    /// Returns the wait for `apply` that the window allows. An election makes one round trip very long.
    fn wait_max(&self) -> Duration {
        (APPLY_WAIT + self.round_trip).min(self.call_timeout / 8)
    }
}
