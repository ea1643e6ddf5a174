//! Lets the revisions of a restored cluster continue above those of all its predecessors.
//!
//! A backup has no record of its earlier restores, and the members are restored at different moments. So
//! a restore only leaves a note in the data directory. Before the cluster serves, its first member raises
//! the revision to the time in microseconds, through the log.
//!
//! Invariant: revisions then stay below the clock, because a store writes less than once per microsecond.
//! A later restore of any backup therefore continues above them.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::proto::kontiki::SkipRevisions;
use crate::store::RevisionBump;

pub(super) const FILE: &str = "restored.json";
/// The year 2001. Only the clock can have made a revision this high.
const CLOCK_MIN: i64 = 1_000_000_000_000_000;
/// The shortest skip. Leases that expire before it take fewer revisions.
const SKIP_MIN: i64 = 1_000_000;

/// The note of a restore.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Continuation {
    /// The revision in the restored directory.
    pub(super) revision: i64,
    pub(super) compacts: bool,
}

impl Continuation {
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

    pub(crate) fn read(dir: &Path) -> io::Result<Option<Self>> {
        let named = |error| io::Error::other(format!("cannot read {FILE}: {error}"));
        match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).map_err(named),
        }
    }

    /// Returns the command that is due at this revision and this time since 1970.
    pub(crate) fn command(self, revision: i64, now: Duration) -> Option<SkipRevisions> {
        let below = self.revision.saturating_add(SKIP_MIN);
        let clock = i64::try_from(now.as_micros()).ok();
        let is_plausible = |clock: &i64| (below.max(CLOCK_MIN)..i64::MAX / 2).contains(clock);
        let without_clock = self.revision.saturating_add_unsigned(RevisionBump::default().by);
        let to = clock.filter(is_plausible).unwrap_or(without_clock);
        (revision < below).then_some(SkipRevisions { below, to, compacts: self.compacts })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_continue_at_the_clock_unless_it_is_behind() {
        let next = |backup: i64, clock: i64| {
            let revision = backup.saturating_add_unsigned(Continuation::first_bump(backup));
            let note = Continuation { revision, compacts: true };
            let now = Duration::from_micros(clock.cast_unsigned());
            let to = note.command(revision + 5, now).expect("due").to;
            assert!(note.command(to, now).is_none(), "a later member skips nothing");
            to
        };
        let now = 2 * CLOCK_MIN;
        assert_eq!([next(7, now), next(now - 5_000_000, now)], [now, now]);
        assert_eq!([next(7, 0), next(now, now - 1)], [2_000_000_007, now + 1_000_000_000]);
    }
}
