//! Lets the revisions of a restored or recovered cluster continue above those of all its predecessors.
//!
//! A backup has no record of its earlier restores, and the members are restored at different moments. So
//! a restore only leaves a note in the data directory. Before the cluster serves, its first member raises
//! the revision to the *clock*, a number that grows with the time, through the log.
//!
//! Invariant: revisions then stay below the clock, because on average a store writes less often than the clock
//! ticks. A later restore of any backup therefore continues above them.
//!
//! | revision of the backup | clock |
//! |---|---|
//! | below 10^14 | 50,000 ticks per second since 2025, which is trusted until 2082 |
//! | higher | microseconds since 1970, which release 0.1.4 has used for all backups |

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::proto::kontiki::SkipRevisions;
use crate::store::RevisionBump;

pub(super) const FILE: &str = "restored.json";
/// The lowest revision that clients in Lua misprint, because they keep 14 digits.
pub const LONG_REVISION: i64 = 100_000_000_000_000;
/// August 2025. Only a clock can have made a revision this high.
pub(super) const CLOCK_MIN: i64 = 1_000_000_000_000;
/// Leaves a tenth of the short revisions for writes.
const CLOCK_MAX: i64 = LONG_REVISION / 10 * 9;
/// The beginning of 2025.
const EPOCH_US: i64 = 1_735_689_600_000_000;
const TICK_US: i64 = 20;
/// The shortest skip. Leases that expire before it take fewer revisions and entries.
const SKIP_MIN: i64 = 100_000;

/// The next step of a restored cluster.
#[derive(Debug, PartialEq)]
pub enum Resumption {
    Serve,
    /// The clock allows the shortest skip within two seconds.
    Wait,
    SkipToClock(SkipRevisions),
    /// The revision is ahead of the clock.
    SkipWithoutClock(SkipRevisions),
    /// The time of day cannot be right, so any skip could repeat revisions.
    WrongClock,
}

/// The note of a restore.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Continuation {
    /// The revision in the restored directory.
    pub(super) revision: i64,
    pub(super) compacts: bool,
}

impl Continuation {
    /// Returns the note for a cluster that has lost the writes after `revision`.
    pub(crate) fn after_loss(revision: i64) -> Self {
        Self { revision, compacts: true }
    }

    /// Returns the revisions that a restore itself skips. It must not take them ahead of the clock.
    pub(super) fn first_bump(revision: i64) -> u64 {
        if revision < CLOCK_MIN { RevisionBump::default().by } else { 0 }
    }

    /// Writes the note. The caller syncs the directory.
    pub(super) fn write(self, dir: &Path) -> io::Result<()> {
        let mut file = File::create(dir.join(FILE))?;
        file.write_all(&serde_json::to_vec(&self)?)?;
        file.sync_all()
    }

    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        let named = |error| io::Error::other(format!("cannot read {FILE}: {error}"));
        match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).map_err(named),
        }
    }

    /// Returns the step that is due at this revision and this time since 1970.
    pub(crate) fn step(self, revision: i64, now: Duration) -> Resumption {
        let below = self.revision.saturating_add(SKIP_MIN);
        if revision >= below {
            return Resumption::Serve;
        }
        let skip = |to| SkipRevisions { below, to, compacts: self.compacts };
        let without_clock = self.revision.saturating_add_unsigned(RevisionBump::default().by);
        match self.clock(now) {
            None => Resumption::WrongClock,
            Some(clock) if clock < self.revision => {
                Resumption::SkipWithoutClock(skip(without_clock))
            }
            Some(clock) if clock < below => Resumption::Wait,
            Some(clock) => Resumption::SkipToClock(skip(clock)),
        }
    }

    /// Returns the clock, if it is plausible.
    fn clock(self, now: Duration) -> Option<i64> {
        let now_us = i64::try_from(now.as_micros()).ok()?;
        let ticks = (now_us - EPOCH_US) / TICK_US;
        let clock = if self.revision < LONG_REVISION { ticks } else { now_us };
        (CLOCK_MIN..CLOCK_MAX).contains(&ticks).then_some(clock)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn year(year: u64) -> Duration {
        Duration::from_secs((year - 1970) * 31_557_600)
    }

    fn restore(backup: i64, now: Duration) -> Resumption {
        let revision = backup.saturating_add_unsigned(Continuation::first_bump(backup));
        let note = Continuation { revision, compacts: true };
        let step = note.step(revision + 5, now);
        if let Resumption::SkipToClock(skip) | Resumption::SkipWithoutClock(skip) = &step {
            assert_eq!(note.step(skip.to, now), Resumption::Serve, "a later member skips nothing");
        }
        step
    }

    fn clock(backup: i64, now: Duration) -> i64 {
        let Resumption::SkipToClock(skip) = restore(backup, now) else {
            panic!("{backup} at {now:?}")
        };
        skip.to
    }

    #[test]
    fn all_backups_continue_at_one_short_clock_for_decades() {
        let mut last = 7;
        for now in (2026..=2081).map(year) {
            let next = clock(last, now);
            assert!((last + 1..LONG_REVISION).contains(&next));
            assert_eq!(clock(7, now), next);
            assert_eq!(restore(next + 9, now + Duration::from_secs(1)), Resumption::Wait);
            assert_eq!(clock(next + 9, now + Duration::from_secs(3)), next + 150_000);
            last = next;
        }
    }

    #[test]
    fn long_revisions_continue_at_the_time_in_microseconds() {
        let [before, now] = [2027, 2028].map(|number| year(number).as_micros() as i64);
        assert_eq!(clock(before, year(2028)), now);
    }

    #[test]
    fn a_revision_that_is_ahead_of_the_clock_gets_a_fixed_skip() {
        let later = clock(7, year(2030));
        let step = restore(later, year(2029));
        assert!(
            matches!(step, Resumption::SkipWithoutClock(skip) if skip.to == later + 1_000_000_000)
        );
    }

    #[test]
    fn a_time_that_cannot_be_right_stops_only_a_cluster_that_has_not_served() {
        for now in [year(1970), year(2099), Duration::MAX] {
            assert_eq!(restore(7, now), Resumption::WrongClock);
            assert_eq!(
                Continuation::after_loss(7).step(clock(7, year(2030)), now),
                Resumption::Serve
            );
        }
    }
}
