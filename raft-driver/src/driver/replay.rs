//! Adaptive batch sizes for log replay, so that each batch takes a fraction of a second. A node
//! shows progress and stops only between two batches, and the cost of a command is unknown.
//!
//! The size begins at 16 entries. It doubles after a batch that took less than 250 ms, up to 1,024.
//! It halves after a batch that took more than a second, down to 16.

use std::time::Duration;

use kontiki_core::Instant;

const ENTRIES_MIN: u64 = 16;
const ENTRIES_MAX: u64 = 1024;
/// Batches double if they take less than the first time, and halve if they take more than the second.
const QUICK: Duration = Duration::from_millis(250);
const SLOW: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ReplayPace {
    pub(super) entries: u64,
    /// The time at which the state machine began its present batch.
    since: Instant,
}

impl ReplayPace {
    pub(super) fn new() -> Self {
        Self { entries: ENTRIES_MIN, since: Instant(0) }
    }

    pub(super) fn on_begun(&mut self, now: Instant) {
        self.since = now;
    }

    pub(super) fn on_applied(&mut self, now: Instant) {
        let took = now.since(self.since);
        if took < QUICK {
            self.entries = (self.entries * 2).min(ENTRIES_MAX);
        } else if took > SLOW {
            self.entries = (self.entries / 2).max(ENTRIES_MIN);
        }
        self.on_begun(now);
    }
}
