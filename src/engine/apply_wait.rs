//! Measures how long committed entries wait for the state machine. Sessions size their windows by that time.

use std::collections::VecDeque;
use std::time::Duration;

use kontiki_core::{Index, Instant};
use kontiki_driver::sessions::queue::ApplyTimes;

/// The most commits that are timed apart. Further entries count as committed with the last of them.
const COMMITS_MAX: usize = 256;
/// The weight of a batch beside the next one. Single times vary, because several batches may end in one turn.
const DECAY: f64 = 0.875;

#[derive(Default)]
pub(super) struct ApplyWait {
    /// The commit index and the time of each commit whose entries are not all applied.
    commits: VecDeque<(Index, Instant)>,
    /// The time of the last batch with one entry, or of a quicker one since.
    shortest_batch: Duration,
    /// The time of recent batches, and their number of entries. Each batch counts less than the next one.
    seconds: f64,
    entries: f64,
}

impl ApplyWait {
    pub(super) fn on_turn(&mut self, now: Instant, committed: Index, applied: Index) {
        while self.commits.pop_front_if(|(last, _)| *last <= applied).is_some() {}
        let is_full = self.commits.len() == COMMITS_MAX;
        match self.commits.back_mut() {
            Some((last, _)) if is_full || *last == committed => *last = committed,
            _ if committed > applied => self.commits.push_back((committed, now)),
            _ => {}
        }
    }

    /// Notes that the entries after `before` and up to `last` have taken this time to apply.
    pub(super) fn on_applied(
        &mut self,
        now: Instant,
        before: Index,
        last: Index,
        time: Duration,
    ) -> ApplyTimes {
        if last == before.next() || time < self.shortest_batch {
            self.shortest_batch = time;
        }
        self.seconds = DECAY * self.seconds + time.as_secs_f64();
        self.entries = DECAY * self.entries + (last.0 - before.0) as f64;
        // An entry waits for its own batch, and for the one that is running.
        ApplyTimes { wait: self.after(before, now), floor: 2 * self.shortest_batch }
    }

    /// Returns an estimate of the time in which so many entries are applied.
    pub(super) fn time_for(&self, entries: u64) -> Duration {
        Duration::from_secs_f64(entries as f64 * self.seconds / self.entries.max(1.0))
    }

    /// Returns the time since the commit of the first entry after `applied`.
    pub(super) fn after(&self, applied: Index, now: Instant) -> Duration {
        let first = self.commits.iter().find(|(last, _)| *last > applied);
        first.map_or(Duration::ZERO, |(_, committed_at)| now.since(*committed_at))
    }
}
