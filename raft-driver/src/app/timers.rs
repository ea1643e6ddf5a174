//! Commands that are scheduled for a replicated time.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Commands that the group executes at a later [time](crate::sessions::Context::time), each once,
/// whichever node leads then. Keep this in the state, and return it from
/// [`App::timers`](crate::App::timers).
///
/// Commands are executed in the order of their times, and never early. They are late while the
/// group has no leader. Their responses are dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timers<C> {
    /// The number of timers that were ever scheduled.
    scheduled: u64,
    /// The commands by millisecond and number. No inner map is empty.
    due: BTreeMap<u64, BTreeMap<u64, C>>,
}

/// The name of a scheduled command.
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

    /// Returns the times of the timers in ascending order, in milliseconds.
    pub(super) fn times_ms(&self) -> impl Iterator<Item = u64> {
        self.ids().map(|id| id.at_ms)
    }

    fn ids(&self) -> impl Iterator<Item = TimerId> {
        self.due.iter().flat_map(|(&at_ms, commands)| {
            commands.keys().map(move |&number| TimerId { at_ms, number })
        })
    }
}

impl<C> Default for Timers<C> {
    fn default() -> Self {
        Self { scheduled: 0, due: BTreeMap::new() }
    }
}
