//! Reads the backup of one group, and writes one from the log of a replica.

use std::error::Error;
use std::io::{self, BufReader, Read};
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

use crate::status::Status;

const CHUNK_BYTES: usize = 256 << 10;
const CHANGED: &str = "its log has changed during the call, which can be repeated";

pub(in crate::host) type Failure = Box<dyn Error + Send + Sync>;

/// Returns a reader of the state in a backup.
pub(in crate::host) fn state_of(file: &Arc<SnapshotFile>) -> impl Read + Send + Sync + use<> {
    BufReader::with_capacity(CHUNK_BYTES, StateReader { file: Arc::clone(file), offset: 0 })
}

struct StateReader {
    file: Arc<SnapshotFile>,
    offset: u64,
}

impl Read for StateReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(self.offset, into).map_err(io::Error::other)?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// Returns the number that tells the groups of different backups apart.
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

/// Executes all of a replica's log. Returns its last entry, and the encoded state after it.
pub(in crate::host) fn replay<A: App>(
    mut machine: Runner<A>,
    status: &Status,
    reader: GroupReader,
    snapshots: Arc<dyn SnapshotStore>,
) -> Result<(LogPosition, Box<dyn Read + Send>), Failure> {
    let position = |index| -> Result<LogPosition, Failure> {
        let mut entries = Vec::new();
        reader.read(index, index, 0, &mut entries)?;
        Ok(entries.first().ok_or(CHANGED)?.position())
    };
    let file = snapshots.newest()?.map_or(LogPosition::ZERO, |it| it.snapshot().last);
    // Saved tables serve like a snapshot that is installed already.
    let snapshot = match machine.applied() {
        index if index <= file.index => file,
        index if status.base < index && index <= status.durable => position(index)?,
        // The entry is gone. A backup needs only a term that is not below its term.
        index => LogPosition { term: status.leadership.term, index },
    };
    // A snapshot that was received, but not installed, may contradict the log.
    let continues = snapshot.index < status.durable
        && (snapshot.index <= status.base || position(snapshot.index)? == snapshot);
    let last = if continues { position(status.durable)? } else { snapshot };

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
    if view.look(Replica::phase) == Phase::New {
        return Err("the replica has no state".into());
    }
    let TaskOutput::Captured(captured) = perform(Task::Capture)? else {
        unreachable!("a capture returns the state");
    };
    match captured? {
        captured if captured.index == last.index => Ok((last, captured.state)),
        _ => Err(CHANGED.into()),
    }
}

pub(in crate::host) fn save(
    snapshot: &Snapshot,
    state: impl Read,
    path: PathBuf,
) -> Result<Backup, Failure> {
    let disk = Platform::current().log_options().disk;
    write_backup(state, BackupWriter::create_on(disk, &path, snapshot)?)
}

pub(crate) fn write_backup(
    mut state: impl Read,
    mut writer: BackupWriter,
) -> Result<Backup, Failure> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match state.read(&mut chunk)? {
            0 => return Ok(writer.finish()?),
            count => writer.write(&chunk[..count])?,
        }
    }
}
