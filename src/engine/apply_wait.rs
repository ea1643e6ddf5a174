//! Measures how long committed entries wait for the state machine, and which of them take its time. Sessions
//! size their windows by those times.

use std::collections::VecDeque;
use std::time::Duration;

use kontiki_core::{Index, Instant};
use kontiki_driver::sessions::queue::CommandTime;
use kontiki_driver::sessions::stopwatch::Laps;

/// The most commits that are timed apart. Further entries count as committed with the last of them.
const COMMITS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct ApplyWait {
    /// The commit index and the time of each commit whose entries are not all applied.
    commits: VecDeque<(Index, Instant)>,
    /// The time that a task takes whatever its size, as for the sync of a state on disk. It is that of the last
    /// task with one entry, or of a quicker one since, without their slow entries.
    fixed: Duration,
    entry_time: CommandTime,
}

/// The times of the entries in one task.
pub(super) struct Charges {
    /// The time since the commit of the first entry.
    pub(super) wait: Duration,
    /// The share of each entry in the time that no slow entry has taken.
    each: Duration,
    slow: Vec<(Index, Duration)>,
    skipped: Vec<Index>,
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

    /// Notes that a task has applied the entries after `before` and up to `last`.
    pub(super) fn on_applied(
        &mut self,
        now: Instant,
        before: Index,
        last: Index,
        Laps { total, slow, skipped }: Laps,
    ) -> Charges {
        let len = (last.0 - before.0).max(1) as usize;
        let pending = self.commits.back().map_or(0, |(last, _)| last.0.saturating_sub(before.0));
        if skipped.len() < len {
            self.entry_time.record(total, len - skipped.len(), pending as usize);
        }
        let rest = total.saturating_sub(slow.iter().map(|(_, time)| *time).sum());
        self.fixed = if len == 1 { rest } else { self.fixed.min(rest) };
        let each = if len == 1 { rest } else { (rest - self.fixed).div_f64(len as f64) };
        let first = self.commits.iter().find(|(last, _)| *last > before);
        let wait = first.map_or(Duration::ZERO, |(_, committed_at)| now.since(*committed_at));
        Charges { wait, each, slow, skipped }
    }

    /// Returns an estimate of the time in which so many entries are applied.
    pub(super) fn time_for(&self, entries: u64) -> Duration {
        self.entry_time.of(entries)
    }
}

impl Charges {
    /// Returns the time that the entry at this index has taken, if its command was executed.
    #[inline]
    pub(super) fn of(&self, index: Index) -> Option<Duration> {
        let found = self.slow.binary_search_by_key(&index, |(slow, _)| *slow);
        let time = found.map_or(self.each, |at| self.each + self.slow[at].1);
        self.skipped.binary_search(&index).is_err().then_some(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn an_entry_pays_neither_for_a_slow_neighbour_nor_for_the_fixed_time_of_a_task() {
        let mut waits = ApplyWait::default();
        let mut apply = |before, last, total, slow| {
            let laps = Laps { total, slow, skipped: Vec::new() };
            waits.on_applied(Instant(0), Index(before), Index(last), laps)
        };
        assert_eq!(apply(0, 1, 100 * MILLI, vec![]).of(Index(1)), Some(100 * MILLI));
        let charges = apply(1, 5, 608 * MILLI, vec![(Index(3), 500 * MILLI)]);
        let times = [2, 3].map(|index| charges.of(Index(index)));
        assert_eq!(times, [Some(2 * MILLI), Some(502 * MILLI)]);
    }

    #[test]
    fn repetitions_do_not_make_commands_look_quick() {
        let mut waits = ApplyWait::default();
        let mut apply = |before, last, total, skipped: &[u64]| {
            let skipped = skipped.iter().copied().map(Index).collect();
            let laps = Laps { total, slow: Vec::new(), skipped };
            waits.on_applied(Instant(0), Index(before), Index(last), laps)
        };
        assert_eq!(apply(0, 2, 500 * MILLI, &[2]).of(Index(2)), None);
        apply(2, 4, Duration::ZERO, &[3, 4]);
        assert_eq!(waits.time_for(2), 1000 * MILLI);
    }
}
