//! Decides which entries a leader proposes besides commands, for the engine and the simulators.

use super::group::{Founding, Phase};
use super::replica::Overview;

/// The largest part of a first state in one entry, and the room that the entry needs besides it.
const PART_BYTES_MAX: usize = 1 << 20;
const PART_OVERHEAD_BYTES: usize = 48;

impl Founding {
    /// Returns the size of the parts of a first state, for a limit of the size of an entry.
    pub fn part_bytes(entry_bytes_max: usize) -> usize {
        entry_bytes_max.saturating_sub(PART_OVERHEAD_BYTES).clamp(1, PART_BYTES_MAX)
    }
}

impl Overview {
    /// Returns whether the leader must watch the clock for timers.
    pub fn has_timers(&self) -> bool {
        self.phase == Phase::Founded && !self.next_timers_ms.is_empty()
    }

    /// Returns the number of timers that the leader fires at this replicated time, one per entry.
    pub fn due_timers(&self, clock_ms: u64) -> usize {
        let due = self.next_timers_ms.iter().filter(|at_ms| **at_ms <= clock_ms);
        if self.has_timers() { due.count() } else { 0 }
    }
}
