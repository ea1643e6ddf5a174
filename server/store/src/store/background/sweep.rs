//! Deletes compacted versions from disk.
//!
//! A compaction at revision `c` takes effect when its log entry is applied: from then on, revisions
//! before `c` cannot be read. The sweep then deletes in bounded steps the versions that were
//! replaced or deleted up to `c`, and the deletions before `c`. Changes of exactly revision `c`
//! stay, because a watch may start there.
//!
//! The sweep uses the compacted revision of the mark on disk, not a later one. Otherwise, a crash
//! could restore a state that still needs the deleted versions. The progress of the sweep is part
//! of the mark.
//!
//! The sweep only writes deletions. Merges free the space, see `schedule.rs`.

use std::time::Duration;

use super::flush::remove;
use crate::proto::kontiki::SweepMark;
use crate::store::disk::table::ROW_BYTES;
use crate::store::disk::tables::Tables;
use crate::store::error::StoreError;
use crate::store::model::format::{Revision, index_row};
use crate::store::model::mark::LocalMark;
use crate::store::state::base::Base;

/// The maximum number of changes that one step examines.
pub(in crate::store) const STEP_CHANGES: usize = 64 * 1024;
/// The bytes that a step reads before it ends early for a flush. This is more than a flush writes, so
/// that the sweep keeps up.
const STEP_BYTES_MIN: u64 = 32 << 20;
/// Unless a flush is waiting, the sweep pauses after reading this many bytes. All members sweep at
/// the same time, so a sweep at full speed would delay every quorum.
const PAUSE_BYTES: u64 = 256 << 10;
const PAUSE: Duration = Duration::from_millis(1);

/// Returns true if there are compacted versions to delete.
pub(in crate::store) fn is_due(base: &Base) -> bool {
    base.mark.compacted > base.local.sweep.done
}

/// Does one step of the sweep, and returns the new view of the tables.
pub(in crate::store) fn step(
    base: &Base,
    changes_max: usize,
    is_flush_waiting: impl Fn() -> bool,
) -> Result<Base, StoreError> {
    let sweep = &base.local.sweep;
    let (done, target, from) = if sweep.target > sweep.done {
        (sweep.done, sweep.target, Revision { main: sweep.cursor_main, sub: sweep.cursor_sub })
    } else {
        (sweep.done, base.mark.compacted, Revision { main: sweep.done.max(0), sub: 0 })
    };
    let mut garbage = Garbage::default();
    let mut cursor = from;
    let mut is_done = true;
    let (mut read_bytes, mut pause_at) = (0, PAUSE_BYTES);
    for (seen, change) in base.changes(from).enumerate() {
        let change = change?;
        if change.at.main > target {
            break;
        }
        if seen == changes_max || (read_bytes >= STEP_BYTES_MIN && is_flush_waiting()) {
            (cursor, is_done) = (change.at, false);
            break;
        }
        read_bytes += change.kept_bytes();
        while read_bytes >= pause_at {
            pause_at += PAUSE_BYTES;
            if !is_flush_waiting() {
                std::thread::sleep(PAUSE);
            }
        }
        if change.keeps_previous(done) && !change.keeps_previous(target) {
            garbage.add(&change.key, change.previous, change.previous_bytes);
        }
        if change.put.is_none() && change.at.main < target {
            garbage.add(&change.key, change.at, change.kept_bytes());
        }
    }
    let sweep = match is_done {
        true => SweepMark { done: target, ..SweepMark::default() },
        false => SweepMark { done, target, cursor_main: cursor.main, cursor_sub: cursor.sub },
    };
    let kept_bytes = base.local.kept_bytes.saturating_sub(garbage.bytes);
    garbage.delete(&base.tables)?;
    base.tables.write_mark(&base.mark, &LocalMark { sweep, kept_bytes, ..base.local })?;
    Base::read(base.tables.clone())
}

/// Rows to delete.
#[derive(Default)]
struct Garbage {
    revisions: Vec<Revision>,
    index: Vec<Vec<u8>>,
    bytes: u64,
}

impl Garbage {
    fn add(&mut self, key: &[u8], at: Revision, bytes: u64) {
        self.revisions.push(at);
        self.index.push(index_row(key, at));
        self.bytes += bytes;
    }

    fn delete(mut self, tables: &Tables) -> Result<(), StoreError> {
        self.index.sort_unstable();
        self.revisions.sort_unstable();
        let index_bytes = self.index.iter().map(|row| row.len() as u64 + ROW_BYTES).sum();
        remove(&tables.index, self.index, index_bytes)?;
        remove(&tables.revisions, self.revisions.into_iter().map(Revision::row), self.bytes)
    }
}
