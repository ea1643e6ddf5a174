//! Opens a log: verifies it, repairs it if necessary, and prepares it for writing.
//!
//! Opening verifies the whole log before it changes anything. It then proceeds in this order:
//! 1. The last batch is rewritten unchanged. It may never have been synced, and after a failed sync
//!    the kernel may have dropped its dirty pages but still return their content.
//! 2. A torn tail is overwritten with zeros.
//! 3. Both are synced.
//! 4. The meta file records that the log is synced. Segments before the base and snapshots that no
//!    mark names are removed.
//!
//! If the log is damaged, a repair is planned, recorded in the meta file and executed (see
//! `repair.rs`). Afterwards everything is verified again.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{
    GroupId, HardState, Index, LogPosition, Membership, RepairTarget, Saved, TermRuns,
};

use crate::disk::{Access, Disk, DiskLock, read_full, write_full};
use crate::error::{DiskError, OpenError, SnapshotError, WalError};
use crate::map::Map;
use crate::meta::{Copies, FORMAT_RUNS, Meta, SyncMark};
use crate::options::{Identity, Options, Owner, StateKept};
use crate::preallocate::Preallocator;
use crate::preamble::FORMAT;
use crate::repair::{self, DamagedLog};
use crate::replay::{Failure, Replay, ReplayedSegment, Tail};
use crate::sector::SECTOR_BYTES;
use crate::segment::{NEXT_NAME, Segment, number_in};
use crate::shared::{GroupFiles, remove_leftovers};
use crate::single::SingleLog;
use crate::snapshots::Snapshots;
use crate::state::State;
use crate::store::Store;
use crate::wal::{Format, Wal};

const LOCK_NAME: &str = "LOCK";
/// The I/O size for verifying, rewriting and zeroing segments.
pub(crate) const CHUNK_BYTES: u64 = 256 << 10;

/// The content of a log when it was opened: everything in [`Saved`] except the applied index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The identity of the log.
    pub identity: Identity,
    /// The initial members of the cluster; empty on a node that joined later.
    pub founders: Membership,
    /// The newest hard state.
    pub hard_state: HardState,
    /// The range of the log and the term of each entry.
    pub log: TermRuns,
    /// The membership at the snapshot, or the initial one, followed by each membership in the log.
    pub memberships: Vec<(Index, Arc<Membership>)>,
    /// The last entry of the newest marked snapshot, or zero if there is none.
    pub snapshot: LogPosition,
    /// The end of the log before it was damaged, until the log reaches it again.
    pub repair_target: Option<RepairTarget>,
    /// A description of each repair, for operators.
    pub repairs: Vec<String>,
}

impl Recovered {
    pub(crate) fn of(wal: &Wal, repairs: Vec<String>) -> Self {
        let State { log, hard_state, snapshot, memberships, .. } = wal.root_state();
        Self {
            identity: wal.store.meta.identity,
            founders: (*wal.store.meta.founders).clone(),
            hard_state,
            log,
            memberships,
            snapshot,
            repair_target: wal.store.meta.repair_target,
            repairs,
        }
    }

    /// Returns the state to restore a Raft core from. `applied` is the last index that the state
    /// machine has applied.
    pub fn into_saved(self, applied: Index) -> Saved {
        let Self { hard_state, log, memberships, snapshot, repair_target, .. } = self;
        Saved { hard_state, log, memberships, snapshot, applied, repair_target }
    }
}

/// The parts of a [`Store`] that opening and creating a log produce.
pub(crate) struct StoreParts {
    pub(crate) preallocator: Preallocator,
    pub(crate) meta: Meta,
    pub(crate) segment: Arc<Segment>,
    pub(crate) end: u64,
    pub(crate) lock: Box<dyn DiskLock>,
}

impl StoreParts {
    pub(crate) fn store(self, dir: &Path, options: &Options) -> Store {
        let Self { preallocator, meta, segment, end, lock } = self;
        let disk = &options.disk;
        let mut store = Store {
            preallocator,
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            segment_bytes: options.segment_bytes,
            next_bytes: options.segment_bytes,
            snapshots: Snapshots::new(Arc::clone(disk), dir, meta.first_cluster_id),
            files: GroupFiles::new(Arc::clone(disk), dir, meta.first_identity()),
            meta,
            segment,
            end,
            meter: Arc::default(),
            _lock: lock,
        };
        store.preallocate_next(store.segment.bytes(), store.segment_bytes);
        store
    }
}

impl Wal {
    /// Opens the log of `owner` and verifies every byte of it. The recovered state is durable.
    ///
    /// A damaged log is repaired if its last term and vote are known. The damaged part is renamed
    /// to `*.damaged`, and the log continues from the intact part. [`Recovered::repair_target`]
    /// states how far the log reached. It is kept until the log reaches that entry again. A damaged
    /// or missing snapshot counts as damage of the log that starts after it.
    ///
    /// In a log [with groups](Self::has_groups), only the groups that have lost entries or their
    /// snapshot are repaired; see [`saved_groups`](Self::saved_groups).
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        dir: &Path,
        owner: Owner,
        options: &Options,
    ) -> Result<(Self, Recovered), OpenError> {
        Self::open_for(dir, owner, options, |_| true)
    }

    /// Works like [`open`](Self::open), but [`Options::state_kept`] applies only to the `chosen` groups of
    /// a host. The others need no snapshot.
    #[doc(hidden)]
    pub fn open_for(
        dir: &Path,
        owner: Owner,
        options: &Options,
        chosen: fn(GroupId) -> bool,
    ) -> Result<(Self, Recovered), OpenError> {
        Self::open_checked(dir, options, chosen, |found| match found.owner() {
            found if found == owner => Ok(()),
            found => Err(OpenError::WrongOwner { dir: dir.to_owned(), found, expected: owner }),
        })
    }

    /// Opens the log if `check` accepts its identity.
    pub(crate) fn open_checked(
        dir: &Path,
        options: &Options,
        chosen: fn(GroupId) -> bool,
        check: impl FnOnce(Identity) -> Result<(), OpenError>,
    ) -> Result<(Self, Recovered), OpenError> {
        options.validate()?;
        let disk = &*options.disk;
        if !Self::exists(dir, options)? {
            return Err(OpenError::Absent { dir: dir.to_owned() });
        }
        let lock = lock(disk, dir)?.ok_or_else(|| OpenError::Locked { dir: dir.to_owned() })?;
        let copies = Copies::read(disk, dir)?;
        let mut meta = newest_meta(&copies, dir)?.clone();
        check(meta.identity)?;

        let mut repairs = copies.faults();
        if meta.has_groups() {
            return Self::open_shared(dir, options, chosen, meta, lock, repairs);
        }
        let stale = !repairs.is_empty();
        let mut is_planned = false;
        let (found, state, map) = loop {
            if meta.repair.is_some() {
                repair::execute(&mut meta, dir, options)?;
            }
            let damaged = match verify(&meta, dir, options)? {
                Ok(verified) => break verified,
                Err(damaged) => damaged,
            };
            // If the log is still damaged after a repair, the disk is unreliable.
            if is_planned {
                return Err(OpenError::Corrupt(damaged.damage));
            }
            is_planned = true;
            repairs.extend(repair::plan(&mut meta, *damaged, dir, options)?);
            meta.generation += 1;
            meta.write(disk, dir)?;
        };
        let Sound { found, tail, names } = found;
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
        let preallocator = preallocator(dir, options)?;
        let mut store = StoreParts { preallocator, meta, segment, end, lock }.store(dir, options);
        let mut log = SingleLog::new(state, map);
        log.finish_opening(&mut store)?;
        store.snapshots.keep_only(log.state.snapshot)?;
        let wal = Self::new(store, Format::Single(Box::new(log)));
        let recovered = wal.report_opened(repairs, found.len());
        Ok((wal, recovered))
    }

    /// Logs and returns the content of a log that was just opened.
    pub(crate) fn report_opened(&self, repairs: Vec<String>, segments: usize) -> Recovered {
        let dir = self.dir();
        for repair in &repairs {
            tracing::warn!(dir = %dir.display(), repair, "repaired the log");
        }
        let recovered = Recovered::of(self, repairs);
        tracing::info!(
            dir = %dir.display(),
            identity = %recovered.identity,
            last = ?recovered.log.last(),
            snapshot = ?recovered.snapshot,
            hard_state = ?recovered.hard_state,
            repair_target = ?recovered.repair_target,
            segments,
            "opened the log"
        );
        recovered
    }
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
struct Sound {
    found: Vec<ReplayedSegment>,
    tail: Tail,
    names: Vec<String>,
}

/// Replays the whole log and verifies that its snapshot exists. Does not verify the snapshot's
/// blocks.
#[expect(clippy::type_complexity, reason = "the inner error is repairable")]
fn verify(
    meta: &Meta,
    dir: &Path,
    options: &Options,
) -> Result<Result<(Sound, State, Map), Box<DamagedLog>>, OpenError> {
    let disk = &*options.disk;
    let names = disk.list(dir).map_err(|error| DiskError::new("list", dir, 0, error))?;
    let mut replay = Replay::new(disk, dir, meta, Access::ReadWrite);
    let run = replay.run(&names);
    let Replay { state, map, found, .. } = replay;
    let first = map.range().0;
    let damaged = match run {
        Ok(tail) => {
            let snapshots = Snapshots::new(Arc::clone(&options.disk), dir, meta.first_cluster_id);
            // A pending repair has already chosen the snapshot to continue from.
            let snapshot_damage = match (&meta.repair, options.state_kept) {
                (Some(_), _) | (None, StateKept::Elsewhere) => None,
                (None, StateKept::InSnapshot) => repair::snapshot_damage(&snapshots, &state)?,
            };
            match snapshot_damage {
                None => return Ok(Ok((Sound { found, tail, names }, state, map))),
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

impl From<Failure> for OpenError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Corrupt(damage) => Self::Corrupt(damage),
            Failure::Newer { file, found } => Self::NewerFormat { file, found, known: FORMAT },
            Failure::Disk(error) => Self::Disk(error),
        }
    }
}

impl From<SnapshotError> for OpenError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Disk(error) => Self::Disk(error),
            other => Self::Snapshot(other),
        }
    }
}

impl From<WalError> for OpenError {
    fn from(error: WalError) -> Self {
        match error {
            WalError::Disk(error) => Self::Disk(error),
            WalError::Corrupt(damage) => Self::Corrupt(damage),
            WalError::Snapshot(error) => error.into(),
            WalError::Absent { .. } => unreachable!("opening does not read entries by index"),
        }
    }
}

/// Returns the newest valid copy of the meta file.
pub(crate) fn newest_meta<'a>(copies: &'a Copies, dir: &Path) -> Result<&'a Meta, OpenError> {
    if let Some((file, found)) = copies.newer(dir) {
        return Err(OpenError::NewerFormat { file, found, known: FORMAT_RUNS });
    }
    copies.newest().ok_or_else(|| OpenError::IdentityLost {
        dir: dir.to_owned(),
        reason: copies.faults().join(", "),
    })
}

pub(crate) fn lock(disk: &dyn Disk, dir: &Path) -> Result<Option<Box<dyn DiskLock>>, DiskError> {
    let path = dir.join(LOCK_NAME);
    disk.lock(&path).map_err(|error| DiskError::new("lock", path, 0, error))
}

pub(crate) fn preallocator(dir: &Path, options: &Options) -> Result<Preallocator, DiskError> {
    Preallocator::new(Arc::clone(&options.disk), dir, options.preparation)
        .map_err(|error| DiskError::new("start a thread for", dir, 0, error))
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
        remove(&*options.disk, dir.join(name))?;
    }
    remove_leftovers(&*options.disk, dir, names)?;
    options.disk.sync_dir(dir).map_err(|error| DiskError::new("sync", dir, 0, error))
}

pub(crate) fn remove(disk: &dyn Disk, path: PathBuf) -> Result<(), DiskError> {
    disk.remove(&path).map_err(|error| DiskError::new("remove", path, 0, error))
}

/// Performs the first three steps of the module comment. Returns a description of a torn tail.
pub(crate) fn make_tail_durable(
    last: &ReplayedSegment,
    tail: &Tail,
) -> Result<Option<String>, DiskError> {
    rewrite_last_batch(last)?;
    let repair = zero_torn_tail(last, tail)?;
    last.segment.file.sync_data().map_err(|error| last.segment.error("sync", 0, error))?;
    Ok(repair)
}

/// Rewrites the last batch unchanged; the module comment explains why.
fn rewrite_last_batch(last: &ReplayedSegment) -> Result<(), DiskError> {
    let segment = &*last.segment;
    let mut chunk = Vec::new();
    for (offset, length) in chunks(last.last_batch, last.end) {
        chunk.resize(length, 0);
        let read = read_full(&*segment.file, &mut chunk, offset)
            .map_err(|error| segment.error("read", offset, error))?;
        write_full(&*segment.file, &chunk[..read], offset)
            .map_err(|error| segment.error("write", offset, error))?;
    }
    Ok(())
}

/// Overwrites a torn tail with zeros. Returns a description of the repair.
fn zero_torn_tail(last: &ReplayedSegment, tail: &Tail) -> Result<Option<String>, DiskError> {
    let Tail::Torn { first_sector, end_sector } = *tail else { return Ok(None) };
    let segment = &*last.segment;
    for (offset, length) in chunks(first_sector, end_sector) {
        write_full(&*segment.file, &vec![0; length], offset)
            .map_err(|error| segment.error("zero", offset, error))?;
    }
    let offset = first_sector * SECTOR_BYTES as u64;
    Ok(Some(format!(
        "{}: removed a torn, never acknowledged batch at byte {offset}",
        segment.path.display()
    )))
}

/// Splits a range of sectors into chunks, each given as byte offset and length. Two chunks never share a
/// page, because only a write of the whole page replaces a bad sector.
pub(crate) fn chunks(first_sector: u64, end_sector: u64) -> impl Iterator<Item = (u64, usize)> {
    let (start, end) = (first_sector * SECTOR_BYTES as u64, end_sector * SECTOR_BYTES as u64);
    let end_of = move |offset: u64| (offset + 1).next_multiple_of(CHUNK_BYTES).min(end);
    let starts = std::iter::successors(Some(start), move |offset| Some(end_of(*offset)));
    let starts = starts.take_while(move |offset| *offset < end);
    starts.map(move |offset| (offset, (end_of(offset) - offset) as usize))
}
