//! Measures how long committed entries wait for the state machine. Sessions size their windows by that time.

use std::collections::VecDeque;
use std::time::Duration;

use kontiki_core::{Index, Instant};

/// The most commits that are timed apart. Further entries count as committed with the last of them.
const COMMITS_MAX: usize = 256;

/// The commit index and the time of each commit whose entries are not all applied.
#[derive(Default)]
pub(super) struct ApplyWait(VecDeque<(Index, Instant)>);

impl ApplyWait {
    pub(super) fn on_turn(&mut self, now: Instant, committed: Index, applied: Index) {
        while self.0.pop_front_if(|(last, _)| *last <= applied).is_some() {}
        let is_full = self.0.len() == COMMITS_MAX;
        match self.0.back_mut() {
            Some((last, _)) if is_full || *last == committed => *last = committed,
            _ if committed > applied => self.0.push_back((committed, now)),
            _ => {}
        }
    }

    /// Returns the time since the commit of the first entry after `applied`.
    pub(super) fn after(&self, applied: Index, now: Instant) -> Duration {
        let first = self.0.iter().find(|(last, _)| *last > applied);
        first.map_or(Duration::ZERO, |(_, committed_at)| now.since(*committed_at))
    }
}
