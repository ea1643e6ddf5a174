//! Helpers to restore one group from its backup, and to salvage one: log replay turns the files of
//! a single replica into a backup.
//!
//! The replay begins after the newest snapshot or checkpoint, and executes all durable entries,
//! even uncommitted ones. It ignores a log that contradicts the snapshot. The replica may still run
//! and compact its log meanwhile, and the caller must then repeat the replay.

use std::error::Error;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use kontiki_core::{
    Founding, GroupId, Index, LogPosition, LogReader, Membership, Saved, Snapshot, SnapshotSource,
    SnapshotStore, TermRuns,
};
use kontiki_driver::protocol::{Phase, Replica};
use kontiki_driver::{
    App, Applier, Batch, Runner, StateMachine, Task, TaskError, TaskOutput, preview,
};
use kontiki_platform::Platform;
use kontiki_storage::{Backup, BackupWriter, GroupReader, SnapshotFile};

use crate::saved::write_backup;
use crate::status::Status;

pub(in crate::host) type Failure = Box<dyn Error + Send + Sync>;

/// The outcome of a [`replay`].
pub(in crate::host) enum Replayed<A> {
    /// The last entry, and the encoded state after it.
    Complete(LogPosition, Box<dyn Read + Send>),
    /// The log was compacted during the replay. Another replay can continue with this state machine: a
    /// newer snapshot replaces all entries that it has applied.
    Compacted(Runner<A>),
}

/// Returns a checksum that distinguishes groups restored from different backups.
pub(in crate::host) fn checksum(file: &SnapshotFile) -> u32 {
    let LogPosition { term, index } = file.snapshot().last;
    file.check() ^ index.0 as u32 ^ (term.0 as u32).rotate_left(16)
}

pub(in crate::host) fn first_snapshot(
    group: GroupId,
    founding: &Founding,
    file: &SnapshotFile,
) -> Snapshot {
    let membership = Arc::new(founding.membership(group));
    Snapshot { last: file.snapshot().last, membership, membership_index: Index::ZERO }
}

/// Executes all of a replica's log.
pub(in crate::host) fn replay<A: App>(
    mut machine: Runner<A>,
    status: &Status,
    reader: GroupReader,
    snapshots: Arc<dyn SnapshotStore>,
) -> Result<Replayed<A>, Failure> {
    let file = snapshots.newest()?.map_or(LogPosition::ZERO, |it| it.snapshot().last);
    let Some((snapshot, last)) = span(machine.applied(), file, status, &reader)? else {
        return Ok(Replayed::Compacted(machine));
    };
    let (view, log) = (machine.view(), TermRuns::starting_after(last));
    preview(
        &mut machine,
        &reader,
        &Saved { snapshot, log, ..Saved::first_start(Membership::unknown()) },
    );
    let applier = Applier::new(machine, reader.clone(), snapshots);
    let perform = |task: Task<()>| {
        applier.perform(task).map_err(|(TaskError::Storage(it) | TaskError::Machine(it))| it)
    };
    perform(Task::Install(snapshot))?;
    let first = snapshot.index.next();
    perform(Task::Apply(Batch { first, last: last.index, entries: None, waiters: Vec::new() }))?;
    if view.look(Replica::applied) != last.index {
        return Ok(Replayed::Compacted(applier.into_machine()));
    }
    if view.look(Replica::phase) == Phase::New {
        return Err("the replica has no state".into());
    }
    let TaskOutput::Captured(captured) = perform(Task::Capture)? else {
        unreachable!("a capture returns the state");
    };
    Ok(Replayed::Complete(last, captured?.state))
}

/// Returns the entry after which a replay begins, and its last entry. `None` if the log was compacted
/// since `status`.
fn span(
    applied: Index,
    file: LogPosition,
    status: &Status,
    reader: &GroupReader,
) -> Result<Option<(LogPosition, LogPosition)>, Failure> {
    let position = |index| -> Result<Option<LogPosition>, Failure> {
        let mut entries = Vec::new();
        reader.read(index, index, 0, &mut entries)?;
        Ok(entries.first().map(|entry| entry.position()))
    };
    // A checkpoint of tables counts as a snapshot that is already installed.
    let snapshot = match applied {
        index if index <= file.index => Some(file),
        index if status.base < index && index <= status.durable => position(index)?,
        // The entry was compacted. A backup only needs a term that is not below the entry's term.
        index => Some(LogPosition { term: status.leadership.term, index }),
    };
    let Some(snapshot) = snapshot else { return Ok(None) };
    let mut continues = snapshot.index < status.durable;
    if continues && snapshot.index > status.base {
        // A snapshot that was received, but not installed, may contradict the log.
        let Some(logged) = position(snapshot.index)? else { return Ok(None) };
        continues = logged == snapshot;
    }
    let last = if continues { position(status.durable)? } else { Some(snapshot) };
    Ok(last.map(|last| (snapshot, last)))
}

pub(in crate::host) fn save(
    snapshot: &Snapshot,
    state: impl Read,
    path: PathBuf,
) -> Result<Backup, Failure> {
    let disk = Platform::current().log_options().disk;
    write_backup(state, BackupWriter::create_on(disk, &path, snapshot)?)
}
