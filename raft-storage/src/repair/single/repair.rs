//! Protocol-aware recovery for a single log that is damaged or whose snapshot is damaged.
//!
//! The node keeps its term and vote, and drops the entries that it cannot trust. The former end of
//! the log becomes its *repair target*: until the log reaches it again, the node does not campaign,
//! and votes only for candidates whose log reaches it. The module comment of [`crate::repair`]
//! explains why that is safe. A *snapshot mark* is the record that names the current snapshot.
//!
//! The log is truncated if its intact part continues from a usable snapshot, or never needed one.
//! Otherwise it restarts. If the newest vote is unknown, there is no repair, and opening fails.
//!
//! ```text
//!   plan      Write the repair target and the repair to the meta file.
//!   execute   Truncate: quarantine the later segments and the contents of the damaged one;
//!                       overwrite everything after the intact batches with zeros.
//!             Restart:  quarantine all segments; create a new one that starts after the
//!                       snapshot, or empty.
//!   complete  Write the term, the vote and the snapshot mark to the log, and remove the repair
//!             from the meta file. A restart does this within `execute`.
//! ```
//!
//! Every step is idempotent, so an interrupted repair is simply executed again.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kontiki_core::{
    Entries, HardState, Index, LogPosition, RepairTarget, SnapshotMark, SnapshotSource, TermRuns,
    Ticket, Write,
};

use crate::disk::{
    Access, Disk, DiskError, is_unreadable, list_dir, read_full, read_stored, remove_file,
    sync_dir, write_full,
};
use crate::error::{Damage, OpenError, WalError};
use crate::files::meta::{Meta, Repair, RepairKind, SyncMark};
use crate::files::preallocate::Preallocator;
use crate::files::segment::{Header, chunks, header_bytes, number_in, publish};
use crate::files::store::Store;
use crate::format::sector::{SECTOR_BYTES, is_zero};
use crate::format::state::{LogChange, State};
use crate::logs::single::SingleLog;
use crate::options::{OnDamage, Options};
use crate::repair::single::log_end::{self, LogEnd};
use crate::repair::tail::ReplayedSegment;
use crate::snapshots::{SnapshotFile, Snapshots};

/// The name of an incomplete copy of a damaged segment.
pub(crate) const COPY_NAME: &str = "damaged.tmp";

/// A damaged log, as far as it is readable.
#[derive(Debug)]
pub(crate) struct DamagedLog {
    pub(crate) damage: Damage,
    /// Set if the log itself is intact, and only its snapshot is damaged.
    pub(crate) is_log_intact: bool,
    /// The state of the log before the damage.
    pub(crate) state: State,
    /// The first available entry. It may be later than `state` says: the mark that compacted the
    /// earlier entries may be in the damaged part.
    pub(crate) first: Index,
    pub(crate) found: Vec<ReplayedSegment>,
    pub(crate) names: Vec<String>,
}

/// Plans the repair of a damaged log and returns a description of it. Changes only `meta`.
pub(crate) fn plan(
    meta: &mut Meta,
    damaged: DamagedLog,
    dir: &Path,
    options: &Options,
) -> Result<Vec<String>, OpenError> {
    let DamagedLog { damage, is_log_intact, state, first, found, names } = damaged;
    // Damage found during a repair cannot be repaired.
    if options.on_damage == OnDamage::Refuse || meta.repair.is_some() {
        return Err(OpenError::Corrupt(damage));
    }
    let ending = match is_log_intact {
        true => Some(LogEnd::of(&state)),
        false => log_end::find(&*options.disk, dir, meta, &names, &state, &found)?,
    };
    // Without an intact segment, `state` may come from the header of another log.
    let ending = ending.filter(|ending| found.is_empty() || ending.may_follow(&state));
    let Some(ending) = ending else { return Err(OpenError::VoteLost(damage)) };

    // The generation is unique for each repair.
    let number = meta.generation;
    let snapshots = Snapshots::new(Arc::clone(&options.disk), dir, meta.first_cluster_id);
    let snapshot = snapshots.newest_from(state.snapshot.max(ending.snapshot))?;
    let end = found.last().map(|found| (found.segment.number, found.end));
    let kind = match end {
        Some((segment, end)) if can_continue(&state, first, &ending, snapshot.as_ref()) => {
            meta.synced = SyncMark { batch: state.batch, segment };
            RepairKind::Truncate { segment, end, keep: ending.keep }
        }
        Some(_) | None => {
            let newest = names.iter().filter_map(|name| number_in(name)).max();
            RepairKind::Restart { segment: newest.unwrap_or(0).max(meta.synced.segment) + 1 }
        }
    };
    let snapshot = snapshot.map(|source| source.snapshot().clone());
    // An earlier repair target may be later than the end of this log.
    let repair_target =
        meta.repair_target.map_or(ending.last, |repair_target| repair_target.last.max(ending.last));
    let description = describe(&damage, kind, repair_target, snapshot.as_ref().map(|it| it.last));
    meta.repair_target = Some(RepairTarget { last: repair_target });
    meta.repair = Some(Repair { number, kind, term_and_vote: ending.term_and_vote, snapshot });
    Ok(vec![description])
}

/// Returns whether the log can continue from its intact part and the given snapshot.
fn can_continue(
    state: &State,
    first: Index,
    ending: &LogEnd,
    snapshot: Option<&SnapshotFile>,
) -> bool {
    match snapshot.map(|source| source.snapshot().last) {
        Some(last) => {
            (first.prev()..=ending.keep).contains(&last.index)
                && state.log.term_at(last.index) == Some(last.term)
        }
        // Without a usable snapshot, the log can continue only if it never needed one.
        None => {
            state.snapshot.max(ending.snapshot) == LogPosition::ZERO
                && first == state.log.base().index.next()
        }
    }
}

/// Describes a planned repair for operators.
fn describe(
    damage: &Damage,
    kind: RepairKind,
    repair_target: LogPosition,
    snapshot: Option<LogPosition>,
) -> String {
    let continuation = match (kind, snapshot) {
        (RepairKind::Truncate { keep, .. }, _) => format!("continues from index {keep}"),
        (RepairKind::Restart { .. }, Some(last)) => format!("continues from the snapshot {last:?}"),
        (RepairKind::Restart { .. }, None) => "restarts empty".to_owned(),
    };
    let Damage { file, offset, reason, .. } = damage;
    format!(
        "{} is damaged at byte {offset}: {reason}. The damaged part was renamed to *.damaged; the \
         log held entries up to {repair_target:?} and {continuation}; until it has all of them \
         again, this node does not campaign and votes only for candidates that have them",
        file.display()
    )
}

/// Executes the planned repair, if there is one, until the log is readable again.
pub(crate) fn execute(meta: &mut Meta, dir: &Path, options: &Options) -> Result<(), DiskError> {
    let Some(repair) = meta.repair.clone() else { return Ok(()) };
    let disk = &*options.disk;
    let listed = list_dir(disk, dir)?;
    let mut segments: Vec<(u64, String)> =
        listed.into_iter().filter_map(|name| Some((number_in(&name)?, name))).collect();
    segments.sort_unstable();
    segments.retain(|(number, _)| *number >= meta.first_segment);
    match repair.kind {
        RepairKind::Truncate { segment, end, .. } => {
            // An interrupted attempt may have created a later segment.
            meta.synced.segment = segment;
            for (_, name) in segments.iter().rev().filter(|(number, _)| *number > segment) {
                quarantine(disk, dir, name, repair.number)?;
            }
            sync_dir(disk, dir)?;
            if let Some((_, name)) = segments.iter().find(|(number, _)| *number == segment) {
                return truncate_segment(disk, dir, name, end, repair.number);
            }
            // An attempt was interrupted while the segment changed places with its copy.
            meta.repair =
                Some(Repair { kind: RepairKind::Restart { segment: segment + 1 }, ..repair });
            meta.generation += 1;
            meta.write(disk, dir)?;
            execute(meta, dir, options)
        }
        RepairKind::Restart { segment } => {
            for (number, name) in &segments {
                match *number < segment {
                    true => quarantine(disk, dir, name, repair.number)?,
                    // Created by an interrupted attempt of this repair.
                    false => remove_file(disk, &dir.join(name))?,
                }
            }
            sync_dir(disk, dir)?;
            restart(meta, &repair, segment, dir, options)
        }
    }
}

fn quarantine_name(name: &str, number: u64) -> String {
    format!("{name}.{number:x}.damaged")
}

/// Returns the name of a quarantined segment, and the number of its repair.
pub(crate) fn parse_quarantine_name(file: &str) -> Option<(&str, u64)> {
    let (name, number) = file.strip_suffix(".damaged")?.rsplit_once('.')?;
    Some((name, u64::from_str_radix(number, 16).ok()?))
}

/// Quarantines a segment: renames it so that it is no longer part of the log.
fn quarantine(disk: &dyn Disk, dir: &Path, name: &str, number: u64) -> Result<(), DiskError> {
    let (source, target) = (dir.join(name), dir.join(quarantine_name(name, number)));
    if exists(disk, &target)? {
        // An interrupted attempt has already quarantined the original. This file was created by the
        // repair.
        return remove_file(disk, &source);
    }
    disk.rename(&source, &target).map_err(|error| DiskError::new("rename", source, 0, error))
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, DiskError> {
    match disk.open(path, Access::Read) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(DiskError::new("open", path, 0, error)),
    }
}

/// Overwrites everything after the intact batches with zeros. First quarantines the contents of the segment.
fn truncate_segment(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    end: u64,
    number: u64,
) -> Result<(), DiskError> {
    let path = &dir.join(name);
    let target = dir.join(quarantine_name(name, number));
    // An existing file was made by an interrupted attempt and contains the original data.
    if !exists(disk, &target)? {
        duplicate(disk, dir, path, &target, end)?;
    }
    let error = |verb, offset| move |error| DiskError::new(verb, path, offset, error);
    let file = disk.open(path, Access::ReadWrite).map_err(error("open", 0))?;
    let sectors = file.len().map_err(error("read", 0))? / SECTOR_BYTES as u64;
    let mut chunk = Vec::new();
    for (offset, length) in chunks(end, sectors) {
        chunk.resize(length, 0);
        let read = read_stored(&*file, &mut chunk, offset).map_err(error("read", offset))?;
        if !chunk[..read].chunks(SECTOR_BYTES).all(is_zero) {
            chunk.fill(0);
            write_full(&*file, &chunk[..read], offset).map_err(error("zero", offset))?;
        }
    }
    file.sync_data().map_err(error("sync", 0))
}

/// Copies a segment, so that it exists at both `path` and `target`. Unreadable pages after the
/// sector `end` cannot be copied. If there are any, the original moves to `target`, and the copy
/// replaces it at `path`.
fn duplicate(
    disk: &dyn Disk,
    dir: &Path,
    path: &Path,
    target: &Path,
    end: u64,
) -> Result<(), DiskError> {
    let error = |verb, offset| move |error| DiskError::new(verb, path, offset, error);
    let rename = |from: &Path, to: &Path| {
        disk.rename(from, to).map_err(error("rename", 0))?;
        sync_dir(disk, dir)
    };
    let file = disk.open(path, Access::Read).map_err(error("open", 0))?;
    let sectors = file.len().map_err(error("read", 0))? / SECTOR_BYTES as u64;
    let end = end.min(sectors);
    let copy_path = &dir.join(COPY_NAME);
    let copy = disk.create(copy_path).map_err(error("copy", 0))?;
    let mut is_complete = true;
    for (offset, length) in chunks(0, end).chain(chunks(end, sectors)) {
        let mut chunk = vec![0; length];
        match read_full(&*file, &mut chunk, offset) {
            Ok(_) => {}
            Err(cause) if is_unreadable(&cause) && offset >= end * SECTOR_BYTES as u64 => {
                is_complete = false
            }
            Err(cause) => return Err(error("read", offset)(cause)),
        }
        write_full(&*copy, &chunk, offset).map_err(error("copy", offset))?;
    }
    copy.sync_data().map_err(error("copy", 0))?;
    if is_complete {
        return rename(copy_path, target);
    }
    rename(path, target)?;
    rename(copy_path, path)
}

/// Starts a new log after the snapshot, or an empty one. This completes the repair.
fn restart(
    meta: &mut Meta,
    repair: &Repair,
    number: u64,
    dir: &Path,
    options: &Options,
) -> Result<(), DiskError> {
    let mut before = State::initial(Arc::clone(&meta.founders));
    if let Some(snapshot) = &repair.snapshot {
        before.log = TermRuns::starting_after(snapshot.last);
        before.snapshot = snapshot.last;
        let members = (snapshot.membership_index, Arc::clone(&snapshot.membership));
        before.memberships = vec![members];
    }
    let commit = before.snapshot.index;
    before.hard_state =
        HardState { term: repair.term_and_vote.term, vote: repair.term_and_vote.vote, commit };
    let space =
        Preallocator::new(dir, options)?.take(header_bytes(&before), options.first_bytes())?;
    let header = Header { identity: meta.first_identity(), number, bytes: space.bytes, before };
    publish(&*options.disk, dir, space, &header)?;
    (meta.first_segment, meta.repair) = (number, None);
    meta.synced = SyncMark { batch: 0, segment: number };
    meta.generation += 1;
    meta.write(&*options.disk, dir)
}

impl SingleLog {
    /// Writes the newest term and vote and the snapshot mark to the log, unless the intact part
    /// already contains them.
    pub(crate) fn persist_repair(
        &mut self,
        store: &mut Store,
        repair: &Repair,
    ) -> Result<(), WalError> {
        let RepairKind::Truncate { keep, .. } = repair.kind else { return Ok(()) };
        let old = self.state.hard_state;
        // Keep the old commit index. A later one may refer to entries that this log does not have.
        let hard_state =
            HardState { term: repair.term_and_vote.term, vote: repair.term_and_vote.vote, ..old };
        // The first available entry may be later than the base in the log's state.
        let base = self.map.lock().range().0.prev();
        let base = self.state.log.term_at(base).map(|term| LogPosition { term, index: base });
        let base = base.unwrap_or(self.state.log.base());
        let is_new = |last| last != self.state.snapshot || base != self.state.log.base();
        let snapshot = repair.snapshot.clone().filter(|snapshot| is_new(snapshot.last));
        let mark = snapshot.map(|snapshot| SnapshotMark { snapshot, base });
        // The log may contain less than the plan assumed if its files were modified.
        if let Err(reason) = validate_repair(self.state.clone(), keep, hard_state, mark.as_ref()) {
            let (file, intact) = (store.segment.path.clone(), self.state.log.last());
            return Err(Damage { file, offset: 0, reason, intact }.into());
        }
        self.persist(
            store,
            &[Write {
                ticket: Ticket(0),
                truncate: Some(keep),
                entries: Entries::EMPTY,
                hard_state: (hard_state != old).then_some(hard_state),
                snapshot: mark.map(Box::new),
                knowledge: None,
            }],
        )
    }
}

/// Checks that the log can be truncated after `keep` and then accept the hard state and the mark.
fn validate_repair(
    mut state: State,
    keep: Index,
    hard_state: HardState,
    mark: Option<&SnapshotMark>,
) -> Result<(), String> {
    if keep < state.log.last_index() {
        let term = state.log.term_at(keep);
        let term = term.ok_or_else(|| format!("truncating after {keep}, which is compacted"))?;
        state.apply(&LogChange::Truncate(LogPosition { term, index: keep }))?;
    }
    state.apply(&LogChange::HardState(hard_state))?;
    mark.map_or(Ok(()), |mark| state.apply(&LogChange::Mark(mark.clone())))
}
