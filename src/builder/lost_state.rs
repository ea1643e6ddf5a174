//! Decides how a node starts whose state machine is behind the start of its log.

use kontiki_core::Index;
use kontiki_storage::{SnapshotError, StateKept, Wal};

use super::Opened;
use super::open::storage_error;
use crate::error::StartError;

impl Opened {
    /// Checks the snapshot if the state machine needs it.
    ///
    /// If the snapshot is lost, the log starts again from nothing, and the other members send the
    /// data again. A state machine that stores its state itself is different: then that state was
    /// lost, not the log. The log may contain entries that no other member has, so it stays
    /// unchanged.
    pub(super) fn with_snapshot_for(
        self,
        applied: Index,
        kept: Option<Index>,
    ) -> Result<Self, StartError> {
        let (base, last) = (self.recovered.log.base().index, self.recovered.snapshot);
        if base <= applied {
            return Ok(self);
        }
        let snapshots = self.log.snapshots();
        let Err(error) = snapshots.verify(last) else { return Ok(self) };
        if let (SnapshotError::Missing { .. }, Some(_)) = (&error, kept) {
            return Err(StartError::StateLost { applied, base });
        }
        tracing::error!(%error, %applied, %base, "cannot use the snapshot for the state machine");
        if let SnapshotError::Damaged(_) = error {
            snapshots.set_aside(last).map_err(storage_error)?;
        }
        let Self { dir, mut options, log, recovered, .. } = self;
        log.close().map_err(storage_error)?;
        options.state_kept = StateKept::InSnapshot;
        let opened = Wal::open(&dir, recovered.identity.owner(), &options);
        let (log, recovered) = opened.map_err(storage_error)?;
        Ok(Self { dir, options, log, recovered, ..self })
    }
}
