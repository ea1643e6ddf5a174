//! Durable timers: commands that the group executes at a later time of its replicated clock. The
//! timers are a priority queue within the app's state, so they survive restarts and leader changes.
//!
//! Each command is executed once, and never early. The earliest time goes first, and equal times
//! keep the order in which they were scheduled. A timer is late while the group has no leader.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Commands that the group executes at a later [time](crate::sessions::Context::time), each once,
/// whichever node leads then. Keep this in the state, and return it from
/// [`App::timers`](crate::App::timers).
///
/// Commands are executed in the order of their times, and never early. They are late while the
/// group has no leader. Their responses are dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias("scheduler", "delayed command", "TTL"))]
pub struct Timers<C> {
    /// The number of timers that were ever scheduled.
    scheduled: u64,
    /// The commands by millisecond and number. No inner map is empty.
    due: BTreeMap<u64, BTreeMap<u64, C>>,
    #[serde(skip, default = "Access::new")]
    access: Access<C>,
}

pub(crate) const IDLE_TIMERS: &str = "the state has Timers that App::timers does not return, so they \
                                      never fire; keep one Timers, and return it from that method";

/// Returns whether serde has met [`Timers`], from the names of a struct and of the type around it.
#[inline]
pub(crate) fn is_timers(name: &str, type_name: &str) -> bool {
    name == "Timers" && type_name.contains(concat!(module_path!(), "::Timers<"))
}

/// The id of a scheduled command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TimerId {
    at_ms: u64,
    number: u64,
}

impl<C> Timers<C> {
    /// Schedules a command for the replicated time `at`, such as `context.time + timeout`.
    pub fn schedule(&mut self, at: Duration, command: C) -> TimerId {
        let at_ms = u64::try_from(at.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.scheduled += 1;
        self.due.entry(at_ms).or_default().insert(self.scheduled, command);
        TimerId { at_ms, number: self.scheduled }
    }

    /// Cancels a timer, and returns its command. Returns `None` if it was executed or cancelled.
    pub fn cancel(&mut self, timer: TimerId) -> Option<C> {
        let commands = self.due.get_mut(&timer.at_ms)?;
        let command = commands.remove(&timer.number);
        if commands.is_empty() {
            self.due.remove(&timer.at_ms);
        }
        command
    }

    /// Removes and returns the first command that is due at `now`. The engine calls this; in a test
    /// of `apply`, call it yourself.
    pub fn pop_due(&mut self, now: Duration) -> Option<C> {
        let first = self.ids().next().filter(|it| u128::from(it.at_ms) <= now.as_millis())?;
        self.cancel(first)
    }

    /// Returns whether no command is scheduled.
    pub fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    pub(crate) fn for_replica(&mut self) -> &mut dyn DueTimers<C> {
        (self.access.0)(self)
    }

    fn ids(&self) -> impl Iterator<Item = TimerId> {
        self.due.iter().flat_map(|(&at_ms, commands)| {
            commands.keys().map(move |&number| TimerId { at_ms, number })
        })
    }
}

impl<C> Default for Timers<C> {
    fn default() -> Self {
        Self { scheduled: 0, due: BTreeMap::new(), access: Access::new() }
    }
}

/// The methods of [`Timers`] that a replica calls. Times are in milliseconds.
pub(crate) trait DueTimers<C> {
    fn first(&self) -> Option<&C>;

    fn first_ms(&self) -> Option<u64>;

    /// Implements [`AnyApp::update_next_timers`](crate::protocol::AnyApp::update_next_timers).
    fn update_next(&self, now_ms: u64, count_max: usize, times_ms: &mut Vec<u64>) -> bool;

    fn pop_due(&mut self, now: Duration) -> Option<C>;
}

impl<C> DueTimers<C> for Timers<C> {
    fn first(&self) -> Option<&C> {
        self.due.values().flat_map(BTreeMap::values).next()
    }

    fn first_ms(&self) -> Option<u64> {
        self.due.keys().next().copied()
    }

    fn update_next(&self, now_ms: u64, count_max: usize, times_ms: &mut Vec<u64>) -> bool {
        let until_ms = self.first_ms().unwrap_or(0).max(now_ms);
        let next =
            || self.ids().map(|id| id.at_ms).take_while(|at_ms| *at_ms <= until_ms).take(count_max);
        let has_changed = next().ne(times_ms.iter().copied());
        if has_changed {
            *times_ms = next().collect();
        }
        has_changed
    }

    fn pop_due(&mut self, now: Duration) -> Option<C> {
        Self::pop_due(self, now)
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
