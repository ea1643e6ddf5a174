//! Durable timers: commands that the group executes at a later time of its replicated clock, or at a time of
//! day. The timers are priority queues within the app's state, so they survive restarts and leader changes.
//!
//! Each command is executed once, and never early. The earliest time goes first, and equal times
//! keep the order in which they were scheduled. A timer is late while the group has no leader.

mod stored;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize, Serializer};

use crate::sessions::Clocks;

/// The bit in the number of a timer that waits for a time of day.
const OF_DAY: u64 = 1 << 63;

/// Commands that the group executes later, each once, whichever node leads then. Keep this in the state, and
/// return it from [`App::timers`](crate::App::timers).
///
/// Commands are executed in the order of their times, and never early. They are late while the
/// group has no leader. Their responses are dropped. A timer whose command panics is kept as
/// [failed](Self::failed).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias("scheduler", "delayed command", "TTL", "cron"))]
pub struct Timers<C> {
    /// The number of timers that were ever scheduled.
    #[serde(serialize_with = "serialize_counted")]
    scheduled: u64,
    #[serde(rename = "due")]
    queues: Queues<C>,
    #[serde(skip, default = "Access::new")]
    access: Access<C>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Queues<C> {
    /// The timers of the replicated clock, and those of the time of day.
    waiting: [BTreeMap<TimerId, C>; 2],
    failed: BTreeMap<TimerId, C>,
}

pub(crate) const IDLE_TIMERS: &str = "the state has Timers that App::timers does not return, so they \
                                      never fire; keep one Timers, and return it from that method";

thread_local! {
    /// The number of [`Timers`] that serde has met on this thread.
    static SERIALIZED: Cell<u8> = const { Cell::new(0) };
}

/// Returns the result of a pass over a state, and the number of [`Timers`] in that state.
pub(crate) fn count_in<T>(pass: impl FnOnce() -> T) -> (T, u8) {
    SERIALIZED.set(0);
    (pass(), SERIALIZED.get())
}

fn serialize_counted<S: Serializer>(scheduled: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    SERIALIZED.set(SERIALIZED.get().saturating_add(1));
    scheduled.serialize(serializer)
}

/// The id of a scheduled command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TimerId {
    at_ms: u64,
    number: u64,
}

/// The time for which a timer was scheduled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// A time of the [replicated clock](crate::sessions::Context::time).
    Time(Duration),
    /// A [time of day](crate::sessions::Context::time_of_day).
    TimeOfDay(SystemTime),
}

/// The timers of a replica, without their commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerSummary {
    /// The first timer of each clock.
    first: [Option<TimerId>; 2],
    /// The number of failed timers.
    pub failed: u64,
}

impl TimerId {
    /// Returns the time for which the timer was scheduled, rounded up to a millisecond.
    pub fn deadline(self) -> Deadline {
        let at = Duration::from_millis(self.at_ms);
        if self.is_of_day() { Deadline::TimeOfDay(UNIX_EPOCH + at) } else { Deadline::Time(at) }
    }

    fn is_of_day(self) -> bool {
        self.number & OF_DAY != 0
    }

    /// Returns the time until the deadline, which is negative afterwards, and the order of scheduling.
    fn rank(self, now: Clocks) -> (i128, u64) {
        let now_ms = if self.is_of_day() { now.unix_ms().into() } else { i128::from(now.time_ms) };
        (i128::from(self.at_ms) - now_ms, self.number & !OF_DAY)
    }
}

impl TimerSummary {
    /// Returns the time until the next timer is due, or `None` if none waits.
    pub fn time_left(&self, now: Clocks) -> Option<Duration> {
        let (left_ms, _) = self.first.iter().flatten().map(|timer| timer.rank(now)).min()?;
        Some(Duration::from_millis(left_ms.max(0) as u64))
    }

    /// Returns whether a timer waits.
    pub fn is_waiting(&self) -> bool {
        self.first.iter().any(Option::is_some)
    }
}

impl<C> Timers<C> {
    /// Schedules a command for the replicated time `at`, such as `context.time + timeout`.
    pub fn schedule(&mut self, at: Duration, command: C) -> TimerId {
        self.add(at, 0, command)
    }

    /// Schedules a command for a [time of day](crate::sessions::Context::time_of_day). If that time has passed, or
    /// passes while the group is down, the command is executed as soon as possible.
    pub fn schedule_at(&mut self, at: SystemTime, command: C) -> TimerId {
        self.add(at.duration_since(UNIX_EPOCH).unwrap_or_default(), OF_DAY, command)
    }

    /// Removes a waiting or a failed timer, and returns its command. Returns `None` if it was executed or cancelled.
    pub fn cancel(&mut self, timer: TimerId) -> Option<C> {
        self.queues.of(timer).remove(&timer).or_else(|| self.queues.failed.remove(&timer))
    }

    /// Removes and returns the first command that is due. The engine does this. In a test
    /// of `apply`, call it yourself, with a `&Context` or a replicated time.
    pub fn pop_due(&mut self, now: impl Into<Clocks>) -> Option<C> {
        let (first, _) = self.due(now.into()).next()?;
        self.cancel(first)
    }

    /// Returns the number of waiting timers.
    pub fn len(&self) -> usize {
        self.queues.waiting.iter().map(BTreeMap::len).sum()
    }

    /// Returns whether no timer waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the waiting timers: those of the replicated clock, and then those of the time of day, each in the
    /// order of their [deadlines](TimerId::deadline).
    pub fn iter(&self) -> impl Iterator<Item = (TimerId, &C)> {
        self.queues.waiting.iter().flatten().map(|(timer, command)| (*timer, command))
    }

    /// Returns the deadline of the timer that is executed next. `now` is a `&Context`, or the clocks of a read.
    pub fn next_deadline(&self, now: impl Into<Clocks>) -> Option<Deadline> {
        self.in_order(now.into()).next().map(|(timer, _)| timer.deadline())
    }

    /// Returns the timers whose commands have panicked. They stay until a command [cancels](Self::cancel) them, or
    /// calls [`retry_failed`](Self::retry_failed).
    pub fn failed(&self) -> impl ExactSizeIterator<Item = (TimerId, &C)> {
        self.queues.failed.iter().map(|(timer, command)| (*timer, command))
    }

    /// Schedules all failed timers again, with their ids and their past deadlines. Returns their number.
    pub fn retry_failed(&mut self) -> usize {
        let count = self.queues.failed.len();
        while let Some((timer, command)) = self.queues.failed.pop_first() {
            self.queues.of(timer).insert(timer, command);
        }
        count
    }

    pub(crate) fn for_replica(&mut self) -> &mut dyn DueTimers<C> {
        (self.access.0)(self)
    }

    fn add(&mut self, at: Duration, clock_bit: u64, command: C) -> TimerId {
        let at_ms = u64::try_from(at.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.scheduled += 1;
        let timer = TimerId { at_ms, number: self.scheduled | clock_bit };
        self.queues.of(timer).insert(timer, command);
        timer
    }

    /// Merges the two queues.
    fn in_order(&self, now: Clocks) -> impl Iterator<Item = (TimerId, &C)> {
        let mut queues = self.queues.waiting.each_ref().map(|queue| queue.iter().peekable());
        std::iter::from_fn(move || {
            let firsts =
                queues.iter_mut().filter_map(|queue| Some((queue.peek()?.0.rank(now), queue)));
            let (_, queue) = firsts.min_by_key(|(rank, _)| *rank)?;
            queue.next().map(|(timer, command)| (*timer, command))
        })
    }

    fn due(&self, now: Clocks) -> impl Iterator<Item = (TimerId, &C)> {
        self.in_order(now).take_while(move |(timer, _)| timer.rank(now).0 <= 0)
    }
}

impl<C> Default for Timers<C> {
    fn default() -> Self {
        Self { scheduled: 0, queues: Queues::new(), access: Access::new() }
    }
}

impl<C> Queues<C> {
    fn new() -> Self {
        Self { waiting: [BTreeMap::new(), BTreeMap::new()], failed: BTreeMap::new() }
    }

    fn of(&mut self, timer: TimerId) -> &mut BTreeMap<TimerId, C> {
        &mut self.waiting[usize::from(timer.is_of_day())]
    }
}

/// The methods of [`Timers`] that a replica calls.
pub(crate) trait DueTimers<C> {
    fn summary(&self) -> TimerSummary;

    /// Returns the first timers that are due, in the order of their execution.
    fn first_due(&self, now: Clocks, count_max: usize) -> Vec<(TimerId, &C)>;

    fn pop_due(&mut self, now: Clocks) -> Option<C>;

    /// Keeps the first due timer as failed. Returns whether there is one.
    fn fail_due(&mut self, now: Clocks) -> bool;
}

impl<C> DueTimers<C> for Timers<C> {
    fn summary(&self) -> TimerSummary {
        let first = self.queues.waiting.each_ref().map(|queue| queue.keys().next().copied());
        TimerSummary { first, failed: self.queues.failed.len() as u64 }
    }

    fn first_due(&self, now: Clocks, count_max: usize) -> Vec<(TimerId, &C)> {
        self.due(now).take(count_max).collect()
    }

    fn pop_due(&mut self, now: Clocks) -> Option<C> {
        Self::pop_due(self, now)
    }

    fn fail_due(&mut self, now: Clocks) -> bool {
        let Some((timer, _)) = self.due(now).next() else { return false };
        let command = self.cancel(timer).expect("the timer waits");
        self.queues.failed.insert(timer, command);
        true
    }
}

/// The only way to reach [`DueTimers`]. It is a function pointer, so the code of the maps is
/// compiled only for an app that creates timers. That code would be a third of the code of any
/// other app.
struct Access<C>(for<'a> fn(&'a mut Timers<C>) -> &'a mut (dyn DueTimers<C> + 'a));

impl<C> Access<C> {
    fn new() -> Self {
        Self(|timers| timers)
    }
}

impl<C> Clone for Access<C> {
    fn clone(&self) -> Self {
        Self(self.0)
    }
}

impl<C> PartialEq for Access<C> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<C> Eq for Access<C> {}

impl<C> fmt::Debug for Access<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

#[cfg(test)]
mod tests;
