//! The schedule that bounds the age of the log, so that deleted data leaves the disk also when a node
//! writes too little to reach any threshold.
//!
//! Two steps alternate: all replicas with entries compact their logs, and then the log
//! [purges](kontiki_core::LogStore::erase_dead_entries) its files. A file that one purge ends can be removed after
//! the next compaction beyond the retention, so no entry outlasts the retention by more than two rounds.
//!
//! The steps follow the time of day, so a restart does not postpone them. A wrong clock only shifts
//! them, because the retention protects recent entries. Each node has a phase of its own, so that the
//! members take their snapshots at different times.

use std::time::Duration;

use kontiki_core::{Instant, NodeId};

/// The time after a start in which no step is taken. The entries from before the start count as
/// new, so an early compaction would keep them.
const GRACE_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cleanup {
    Compact,
    Purge,
}

#[derive(Debug)]
pub(crate) struct Expiry {
    /// The time between two steps, and the phase of this node, in seconds.
    interval: u64,
    phase: u64,
    /// The number of the last step, counted from 1970.
    taken: u64,
    not_before: Instant,
}

impl Expiry {
    pub(crate) fn new(age_max: Duration, id: NodeId, now: Instant, unix_time: Duration) -> Self {
        // A step may be late by its grace, which is at most a quarter of an interval.
        let interval = (age_max.as_secs() / 5).max(1);
        let phase = (id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % (2 * interval);
        let not_before = now + GRACE_MAX.min(Duration::from_secs(interval) / 4);
        Self { interval, phase, taken: (unix_time.as_secs() + phase) / interval, not_before }
    }

    /// Returns the step that is due, once.
    pub(crate) fn due(&mut self, now: Instant, unix_time: Duration) -> Option<Cleanup> {
        let number = (unix_time.as_secs() + self.phase) / self.interval;
        if number == self.taken || now < self.not_before {
            return None;
        }
        // After a jump of the clock, neither kind of step is left out.
        let is_skipping = number % 2 == self.taken % 2;
        self.taken = if is_skipping { number.saturating_sub(1) } else { number };
        Some(if self.taken.is_multiple_of(2) { Cleanup::Compact } else { Cleanup::Purge })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn expiry(unix_time: Duration) -> Expiry {
        Expiry::new(50 * HOUR, NodeId::new(1).expect("not zero"), Instant(0), unix_time)
    }

    #[test]
    fn hourly_restarts_postpone_no_step() {
        let due = |hour| expiry(hour * HOUR).due(Instant(0) + HOUR, (hour + 1) * HOUR);
        let steps: Vec<_> = (0..100).filter_map(due).collect();
        assert_eq!(steps.len(), 10);
        assert!(steps.windows(2).all(|pair| pair[0] != pair[1]));
    }

    #[test]
    fn a_jump_of_the_clock_causes_one_round_and_a_start_none() {
        for unix_time in [500 * HOUR, 1500 * HOUR] {
            let mut expiry = expiry(1000 * HOUR);
            assert_eq!(expiry.due(Instant(0), unix_time), None);
            let steps = [(); 3].map(|()| expiry.due(Instant(0) + HOUR, unix_time));
            assert!(matches!(steps, [Some(one), Some(other), None] if one != other), "{steps:?}");
        }
    }
}
