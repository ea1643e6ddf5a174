//! Crash recovery of a single log (the log of one group): verifies it, repairs it if necessary, and
//! prepares it for writing.
//!
//! Opening verifies the whole log before it changes anything. It then proceeds in this order:
//! 1. The last batch is rewritten, a torn tail is zeroed, and both are synced (see `tail.rs`).
//! 2. The meta file records that the log is synced. Fully compacted segments, and snapshots that
//!    the log does not name, are removed.
//!
//! If the log is damaged, a repair is planned, recorded in the meta file and executed (see
//! `single/repair.rs`). Afterwards everything is verified again. If damage remains, the disk is
//! unreliable, and opening fails.

pub(crate) mod former;
mod log_end;
pub(crate) mod repair;
pub(crate) mod replay;

use std::path::Path;
use std::sync::Arc;

use kontiki_core::{GroupId, ReplicaId};

use crate::disk::{Access, DiskError, DiskLock, list_dir, remove_file, sync_dir};
use crate::error::OpenError;
use crate::files::meta::{Meta, SyncMark};
use crate::files::outage::OutageAwareDisk;
use crate::files::preallocate::Preallocator;
use crate::files::segment::{NEXT_NAME, number_in};
use crate::files::store::Store;
use crate::format::state::State;
use crate::logs::shared::convert::remove_leftovers;
use crate::logs::single::SingleLog;
use crate::logs::single::map::Map;
use crate::options::{Options, StateKept};
use crate::repair::tail::{ReplayedSegment, Tail, make_tail_durable};
use crate::repair::undo::{FormerEntries, FormerLog, UndoFile};
use crate::repair::{Opened, snapshot_damage};
use crate::snapshots::Snapshots;
use repair::DamagedLog;
use replay::{Failure, Replay};

/// Opens a locked directory with a single log. `repairs` describes the faults of the meta files, and
/// gets a description of each repair.
pub(crate) fn open(
    disk: &OutageAwareDisk,
    dir: &Path,
    options: &Options,
    mut meta: Meta,
    lock: Box<dyn DiskLock>,
    repairs: &mut Vec<String>,
) -> Result<Opened<SingleLog>, OpenError> {
    let stale = !repairs.is_empty();
    let mut is_planned = false;
    let (found, state, map) = loop {
        repair::execute(&mut meta, dir, options)?;
        let damaged = match verify(&meta, dir, options)? {
            Ok(verified) => break verified,
            Err(damaged) => damaged,
        };
        // If the log is still damaged after a repair, the disk is unreliable.
        if is_planned {
            return Err(OpenError::Corrupt(damaged.damage));
        }
        is_planned = true;
        let former = FormerLog {
            replica: ReplicaId { group: GroupId::ROOT, member: meta.identity.node_id },
            needs_snapshot: damaged.is_log_intact,
            content: FormerEntries::Single(meta.generation),
        };
        repairs.extend(repair::plan(&mut meta, *damaged, dir, options)?);
        let needs_snapshot = former.needs_snapshot;
        if former.may_be_transient(disk) {
            UndoFile::write(disk, dir, meta.identity.incarnation, 0, &[former])?;
        }
        meta.generation += 1;
        meta.write(disk, dir)?;
        if needs_snapshot {
            Snapshots::new(Arc::clone(&options.disk), dir, meta.first_cluster_id)
                .quarantine_unusable()?;
        }
    };
    let Verified { found, tail, names } = found;
    let last = found.last().expect("replay fails for a log without segments");
    repairs.extend(make_tail_durable(last, &tail)?);
    if stale {
        // The newest copy may never have been synced, and the others may still need the segments
        // that are removed next.
        meta.generation += 1;
        meta.write(disk, dir)?;
    }
    remove_unused(&meta, dir, options, &names)?;

    let (segment, end) = (Arc::clone(&last.segment), last.end);
    let preallocator = Preallocator::new(dir, options)?;
    let mut store = Store::new(dir, options, lock, preallocator, meta, segment, end);
    let mut log = SingleLog::new(state, map);
    log.finish_opening(&mut store)?;
    let snapshots = Snapshots::new(Arc::clone(&options.disk), dir, store.meta.first_cluster_id);
    if store.meta.repair_target.is_some() {
        snapshots.quarantine_after(log.state.snapshot)?;
    } else {
        UndoFile::list(disk, dir)?.iter().try_for_each(|file| remove_file(disk, &file.path))?;
    }
    snapshots.keep_only(log.state.snapshot, log.state.log.base().index)?;
    Ok(Opened { log, store, segments: found.len() })
}

impl SingleLog {
    /// Completes a repair and updates the meta file.
    fn finish_opening(&mut self, store: &mut Store) -> Result<(), OpenError> {
        let mut stale = false;
        if let Some(repair) = store.meta.repair.clone() {
            self.persist_repair(store, &repair)?;
            store.meta.repair = None;
            stale = true;
        }
        if store
            .meta
            .repair_target
            .is_some_and(|repair_target| self.state.log.last() >= repair_target.last)
        {
            store.meta.repair_target = None;
            stale = true;
        }
        let synced = SyncMark { batch: self.state.batch, segment: store.segment.number };
        if store.meta.synced != synced || stale {
            store.mark_synced(self.state.batch)?;
        }
        Ok(self.remove_compacted_segments(store)?)
    }
}

/// The result of verifying an undamaged log.
struct Verified {
    found: Vec<ReplayedSegment>,
    tail: Tail,
    names: Vec<String>,
}

/// Replays the whole log and verifies its snapshot.
#[expect(clippy::type_complexity, reason = "the inner error is repairable")]
fn verify(
    meta: &Meta,
    dir: &Path,
    options: &Options,
) -> Result<Result<(Verified, State, Map), Box<DamagedLog>>, OpenError> {
    let disk = &*options.disk;
    let names = list_dir(disk, dir)?;
    let mut replay = Replay::new(disk, dir, meta, Access::ReadWrite);
    let replayed = replay.run(&names);
    let Replay { state, map, found, .. } = replay;
    let first = map.range().0;
    let damaged = match replayed {
        Ok(tail) => {
            let snapshots = Snapshots::new(Arc::clone(&options.disk), dir, meta.first_cluster_id);
            // A pending repair has already chosen the snapshot to continue from.
            let snapshot_damage = match (&meta.repair, options.state_kept) {
                (Some(_), _) | (None, StateKept::Elsewhere) => None,
                (None, StateKept::InSnapshot) => snapshot_damage(&snapshots, &state)?,
            };
            match snapshot_damage {
                None => return Ok(Ok((Verified { found, tail, names }, state, map))),
                Some(damage) => {
                    DamagedLog { damage, is_log_intact: true, state, first, found, names }
                }
            }
        }
        Err(Failure::Corrupt(damage)) => {
            DamagedLog { damage, is_log_intact: false, state, first, found, names }
        }
        Err(other) => return Err(other.into()),
    };
    Ok(Err(Box::new(damaged)))
}

/// Removes preallocated space, partial copies, and segments before the base, oldest first.
fn remove_unused(
    meta: &Meta,
    dir: &Path,
    options: &Options,
    names: &[String],
) -> Result<(), DiskError> {
    let is_old = |name: &&String| number_in(name).is_some_and(|it| it < meta.first_segment);
    let mut unused: Vec<&String> = names.iter().filter(is_old).collect();
    unused.sort_unstable();
    unused.extend(names.iter().filter(|name| *name == NEXT_NAME || *name == repair::COPY_NAME));
    for name in unused {
        remove_file(&*options.disk, &dir.join(name))?;
    }
    remove_leftovers(&*options.disk, dir, names)?;
    sync_dir(&*options.disk, dir)
}
