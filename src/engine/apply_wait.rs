//! Measures how long committed entries wait for the state machine. Sessions size their windows by that time.

use std::collections::VecDeque;
use std::time::Duration;

use kontiki_core::{Index, Instant};
use kontiki_driver::sessions::queue::ApplyTimes;

/// The most commits that are timed apart. Further entries count as committed with the last of them.
const COMMITS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct ApplyWait {
    /// The commit index and the time of each commit whose entries are not all applied.
    commits: VecDeque<(Index, Instant)>,
    /// The time of the last batch with one entry, or of a quicker one since.
    shortest_batch: Duration,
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
        // An entry waits for its own batch, and for the one that is running.
        ApplyTimes { wait: self.after(before, now), floor: 2 * self.shortest_batch }
    }

    /// Returns the time since the commit of the first entry after `applied`.
    pub(super) fn after(&self, applied: Index, now: Instant) -> Duration {
        let first = self.commits.iter().find(|(last, _)| *last > applied);
        first.map_or(Duration::ZERO, |(_, committed_at)| now.since(*committed_at))
    }
}
