//! The congestion window of a session: limits the commands that are admitted and have no outcome.
//!
//! The limit is a time. Each reply says how long `apply` has taken for its own commands, and the `budget` admits
//! 50 ms of such work, plus a round trip with its sync. Reads and the commands of other sessions are not charged,
//! because a smaller window would not shorten them. If calls wait all the same, the limit grows by an eighth of
//! their wait, but at most by the time that those others take. So a session gets a share beside long work, and
//! keeps the backlog short when it is alone.
//!
//! A new load may be slower than the last one. So the number of commands is limited too. It begins small, and
//! grows only while it is used, as in TCP's slow start.

use std::time::Duration;

use kontiki_core::Instant;
use serde::{Deserialize, Serialize};

use super::budget::Budget;
use crate::threshold::Threshold;

/// The work that a session may have in flight. It keeps `apply` busy while a thread is descheduled, and is
/// well below the timeouts of request handlers.
const WORK: Duration = Duration::from_millis(50);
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
/// Each part of the limit is at most the call timeout divided by this number. A retry needs the rest.
const TIMEOUT_DIVISOR: u32 = 8;
/// The margin in the time that a command needs, because `apply` varies.
const MARGIN: f64 = 1.25;

/// The times that a replica reports with its results. They are zero if they are unknown.
// Hosts exchange it in bincode, so never change it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ApplyTimes {
    /// The time from the commit of the entries to their results.
    wait: Duration,
    /// The part of that wait which the entries have not taken themselves.
    foreign: Duration,
    /// The time of the slowest entry. It is known only in the process of the replica.
    #[serde(skip)]
    slowest: Duration,
}

#[derive(Default)]
pub(super) struct Window {
    pub(super) call_timeout: Duration,
    /// The number of admitted commands without an outcome, and their size.
    pub(super) used: usize,
    pub(super) used_bytes: usize,
    pub(super) budget: Budget,
    /// The age of the oldest command that waits for its admission.
    pub(super) longest_wait: Duration,
    /// True from an attempt that has timed out until the next answer.
    pub(super) has_timed_out: bool,
    /// The size to which the load has let the window grow, and the last time that it needed a quarter of that.
    grown: usize,
    needed_at: Instant,
    /// Two recent attempts, of which the second began after the first had ended. So one stall or election
    /// spans only one of them, and the quicker one counts.
    samples: [Option<Sample>; 2],
}

/// The times of an answered attempt.
#[derive(Clone, Copy)]
struct Sample {
    ended_at: Instant,
    latency: Duration,
    /// The latency without the wait for `apply`.
    round_trip: Duration,
    /// The part of that wait which the work of this session does not explain.
    others: Duration,
}

impl ApplyTimes {
    /// Returns the times of entries that have waited so long after their commit, and have taken `work` of it.
    pub fn new(wait: Duration, work: Duration) -> Self {
        Self { wait: wait.max(work), foreign: wait.saturating_sub(work), slowest: Duration::ZERO }
    }

    /// Adds the time of the slowest entry.
    #[must_use]
    pub fn with_slowest(self, slowest: Duration) -> Self {
        Self { slowest, ..self }
    }
}

impl Window {
    pub(super) fn new(call_timeout: Duration) -> Self {
        Self { call_timeout, ..Self::default() }
    }

    /// Returns the most commands that all sources together may have.
    pub(super) fn size(&self) -> usize {
        if self.has_timed_out {
            return 1;
        }
        let factor = 1.0 + self.round_trip().div_duration_f64(WORK);
        let factor = factor.min(FIRST_FACTOR_MAX);
        let tried = self.grown.max((FIRST_COMMANDS.get() as f64 * factor) as usize);
        tried.min(COMMANDS_MAX.get())
    }

    /// Returns the number of commands that may be admitted, apart from their time.
    pub(super) fn room(&self) -> usize {
        if self.used_bytes >= BYTES_MAX.get() {
            return 0;
        }
        self.size().saturating_sub(self.used)
    }

    /// Returns the limit for the budget. `oldest` is the source of the oldest admitted command. That command
    /// is probably running, so it does not count, and the next one is ready when it ends.
    pub(super) fn work_max(&self, oldest: Option<u64>) -> Duration {
        let running = oldest.map_or(Duration::ZERO, |source| self.budget.each(source));
        let usual = WORK + self.round_trip() + running;
        let others = self.samples.iter().flatten().map(|sample| sample.others).max();
        let share = (self.longest_wait / TIMEOUT_DIVISOR).min(others.unwrap_or_default());
        usual.min(self.call_timeout / TIMEOUT_DIVISOR) + share
    }

    /// Returns the time that a command needs from its admission. A new call always has a third more.
    pub(super) fn time_needed(&self) -> Duration {
        let [earlier, later] = self.samples.map(|sample| Some(sample?.latency));
        let latency = earlier.min(later).unwrap_or_default();
        let margin = WORK.min(self.call_timeout / TIMEOUT_DIVISOR);
        (latency.mul_f64(MARGIN) + margin).min(self.call_timeout / 4 * 3)
    }

    /// Returns the age of a call with this deadline.
    pub(super) fn age(&self, now: Instant, deadline: Instant) -> Duration {
        self.call_timeout.saturating_sub(deadline.since(now))
    }

    pub(super) fn on_empty(&mut self, now: Instant) {
        if now.since(self.needed_at) > RESTART_TIME {
            self.grown = 0;
        }
    }

    /// Notes the answer to any attempt, after its commands were charged.
    pub(super) fn on_answered(&mut self, now: Instant, sent_at: Instant, times: ApplyTimes) {
        self.has_timed_out = false;
        if self.samples[1].is_none_or(|last| last.ended_at <= sent_at) {
            let latency = now.since(sent_at);
            let round_trip = latency.saturating_sub(times.wait);
            let others = times.wait.saturating_sub(self.budget.work());
            let sample = Sample { ended_at: now, latency, round_trip, others };
            self.samples = [self.samples[1], Some(sample)];
        }
    }

    /// Charges a source for so many commands.
    pub(super) fn charge(&mut self, source: u64, len: usize, times: ApplyTimes) {
        let work = times.wait.saturating_sub(times.foreign).min(self.call_timeout);
        let slowest = times.slowest.clamp(work / len as u32, work);
        self.budget.on_applied(source, len, work, slowest);
    }

    /// Notes the success of a batch that was sent with so many commands in flight, including its own.
    pub(super) fn grow(&mut self, now: Instant, in_flight: usize) {
        self.grown = self.grown.max(GROWTH * in_flight);
        if 4 * in_flight >= self.grown {
            self.needed_at = now;
        }
    }

    fn round_trip(&self) -> Duration {
        self.samples.iter().flatten().map(|sample| sample.round_trip).min().unwrap_or_default()
    }
}
