//! Scrubbing of the snapshots of a *shared log*, which holds all groups of a host: verifies the
//! checksums of each replica's newest snapshot, one block in each step.
//!
//! A snapshot that cannot be read marks its replica as damaged, and the round continues with the
//! next replica. A missing file is not damage, because a running replica may have removed it
//! meanwhile.

use std::collections::BTreeSet;

use kontiki_core::ReplicaId;

use crate::disk::DiskError;
use crate::error::SnapshotError;
use crate::logs::shared::files::GroupFiles;
use crate::snapshots::SnapshotFile;

/// The number of bytes that opening a snapshot counts as.
const OPEN_BYTES: u64 = 16 << 10;

/// One round through the snapshots.
#[derive(Debug)]
pub(super) struct SnapshotRound {
    files: GroupFiles,
    /// The replicas that remain. The last one is being verified.
    pending: Vec<ReplicaId>,
    /// Its snapshot, and the number of the next block.
    open: Option<(SnapshotFile, u64)>,
}

impl SnapshotRound {
    pub(super) fn new(files: &GroupFiles) -> Result<Self, DiskError> {
        let pending = if files.has_root() { files.snapshot_dirs().replicas()? } else { Vec::new() };
        Ok(Self { files: files.clone(), pending, open: None })
    }

    /// Reads one block into `chunk`, and adds its replica to `damaged` if the snapshot is unusable.
    /// Returns the number of bytes read, or `None` at the end of the round.
    pub(super) fn step(
        &mut self,
        chunk: &mut Vec<u8>,
        damaged: &mut BTreeSet<ReplicaId>,
    ) -> Option<u64> {
        let replica = *self.pending.last()?;
        let read = self.read(replica, chunk);
        if self.open.is_none() {
            self.pending.pop();
        }
        match &read {
            Ok(_) | Err(SnapshotError::Missing { .. }) => {}
            Err(error) => {
                tracing::warn!(group = replica.group.0, %error, "cannot read a snapshot");
                damaged.insert(replica);
            }
        }
        Some(read.unwrap_or(OPEN_BYTES))
    }

    fn read(&mut self, replica: ReplicaId, chunk: &mut Vec<u8>) -> Result<u64, SnapshotError> {
        match self.open.take() {
            None => {
                self.open =
                    self.files.snapshot_dirs().of(replica).newest_complete()?.map(|it| (it, 0));
                Ok(OPEN_BYTES)
            }
            Some((source, block)) if block < source.blocks() => {
                source.scrub_block(block, chunk)?;
                self.open = Some((source, block + 1));
                Ok(chunk.len() as u64)
            }
            Some(_) => Ok(0),
        }
    }
}
