//! Helpers for stored replicas that both a start and a multi-Raft host need: one streams a state
//! into a backup, one detects a missing snapshot file, and one tells whether the host was admitted
//! before.
//!
//! A host is *admitted* once the root (the group of all hosts) has committed the identity of its
//! disk, and only then runs other groups. A replica proves an earlier admission, unless it has only
//! what the restore of a backup writes.

use std::error::Error;
use std::io::Read;

use kontiki_core::{Saved, SavedReplica};
use kontiki_storage::{Backup, BackupWriter, GroupFiles};

const CHUNK_BYTES: usize = 256 << 10;

/// Writes a whole state into a backup, and finishes the file.
pub(crate) fn write_backup(
    mut state: impl Read,
    mut writer: BackupWriter,
) -> Result<Backup, Box<dyn Error + Send + Sync>> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match state.read(&mut chunk)? {
            0 => return Ok(writer.finish()?),
            count => writer.write(&chunk[..count])?,
        }
    }
}

/// Returns whether the snapshot that a replica's log names has no file, and no later one has.
pub(crate) fn lacks_snapshot(files: &GroupFiles, replica: &SavedReplica) -> bool {
    let newest = files.snapshots(replica.id).newest();
    newest
        .is_ok_and(|it| it.is_none_or(|it| it.snapshot().last.index < replica.saved.snapshot.index))
}

/// Returns whether these replicas prove that their host was admitted in an earlier run. Its groups then
/// do not wait for the root, whose commit index need not be durable.
pub(crate) fn was_admitted(replicas: &[SavedReplica]) -> bool {
    replicas
        .iter()
        .any(|SavedReplica { founding, saved, .. }| founding.backup().is_none() || has_run(saved))
}

/// Returns whether a replica has more than a restore writes: a snapshot, and a later term without a vote.
fn has_run(saved: &Saved) -> bool {
    let last = saved.log.last();
    last != saved.log.base()
        || last.term == saved.hard_state.term
        || saved.hard_state.vote.is_some()
}
