//! Recovery from a lost snapshot or checkpoint: decides how a node starts whose log is compacted
//! beyond the index that its state machine has applied.
//!
//! The start first takes back quarantined tables and a discarded log, if they are intact after all.
//! The state is *lost* if no intact snapshot fills the gap then. An `App` with tables keeps its
//! log, and fetches the state from a peer. If only a snapshot is lost, the log is reset, and the
//! peers send the data again. But if a state machine stores its own state and no snapshot file
//! exists, the start fails unless the program asks for a repair, because the log may have entries
//! that no other member has.

use std::sync::Arc;

use kontiki_core::{GroupId, Index, ReplicaId};
use kontiki_driver::protocol::{AnyApp, Database, Replica, Use};
use kontiki_driver::{Runner, StateMachine};
use kontiki_storage::internal::{take_back_log, with_control_reads};
use kontiki_storage::{Identity, SnapshotError, StateKept, Wal};

use super::Opened;
use crate::aborts::Aborts;
use crate::database::{FILE_NAME, LogStart, Loss, OpenDatabase, SetAside};
use crate::error::{StartError, StartErrorKind as Kind};
use crate::saved::lacks_snapshot;
use crate::start::causes::{open_error, storage_error};
use crate::start::log::Log;

impl Opened {
    /// Returns true if a state machine that has applied this index cannot catch up from the files of
    /// this node: the log begins later, and no snapshot fills the gap. Changes nothing.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub fn is_state_lost(&self, applied: Index) -> Result<bool, StartError> {
        if self.recovered.log.base().index <= applied {
            return Ok(false);
        }
        match self.log.snapshots().verify(self.recovered.snapshot) {
            Err(SnapshotError::Disk(error)) => Err(storage_error(error)),
            verified => Ok(verified.is_err()),
        }
    }

    /// Lets the other members send the state again if it [is lost](Self::is_state_lost), instead of
    /// failing the start with [`StateLost`](Kind::StateLost). Does nothing otherwise.
    ///
    /// The log is renamed to `*.damaged` and starts again. Until it has reached its former end, also
    /// across restarts, the node does not campaign, and votes only for candidates whose log reaches
    /// that end. Do not call this on the only voter of a group: nobody could repair its log.
    ///
    /// The new log names only the founders of the group. If the node may restart before it is
    /// repaired, first save the addresses of the members, and pass them to
    /// [`Builder::join`](crate::Builder::join) in the next start.
    ///
    /// # Errors
    /// Fails if the log cannot be read or written, or the state is lost and the log is
    /// [your own](crate::Builder::log).
    pub fn repair_lost_state(self, applied: Index) -> Result<Self, StartError> {
        self.with_snapshot_for(applied, None)
    }

    /// Loads the checkpoint of an app's tables. If it is lost, the app fetches it from another
    /// member.
    pub(super) fn load(mut self, machine: &Runner<dyn AnyApp>) -> Result<Self, StartError> {
        let Identity { node_id, incarnation, .. } = self.recovered.identity;
        let disk = with_control_reads(Arc::clone(&self.options.disk), &self.dir);
        let path = self.dir.join(FILE_NAME);
        let open =
            OpenDatabase::open(Arc::clone(&disk), path, incarnation, self.table_cache_bytes)?;
        let root = ReplicaId { group: GroupId::ROOT, member: node_id };
        let resumed = open.database().resume(root, self.recovered.snapshot.index);
        resumed.map_err(storage_error)?;
        let found = SetAside::find(disk, &self.dir, incarnation);
        let found = found.map_err(|error| format!("cannot list {}: {error}", self.dir.display()));
        if let Some(files) = found.map_err(storage_error)? {
            self.take_back_tables(&files, open.database(), root)?;
        }
        let loaded = machine.view().load(open.database(), root, Use::Replica);
        loaded.map_err(|error| Kind::State.error(error))?;
        self.database = Some(open);
        self.aborts()?.watch(root, &machine.view());
        self.has_tables = machine.view().look(Replica::has_tables);

        if self.has_tables && self.is_state_lost(machine.applied())? {
            let members = self.recovered.memberships.last().map(|(_, it)| &**it);
            let index = self.recovered.snapshot.index;
            Loss { data_dir: &self.dir, member: node_id, members, index }
                .rebuild(&machine.view())?;
        }
        Ok(self)
    }

    pub(super) fn aborts(&self) -> Result<Aborts, StartError> {
        Aborts::find(Arc::clone(&self.options.disk), &self.dir)
            .map_err(|error| storage_error(format!("cannot list {}: {error}", self.dir.display())))
    }

    /// Searches the quarantined files for the states of all replicas that have no snapshot.
    fn take_back_tables(
        &self,
        files: &SetAside,
        database: &Database,
        root: ReplicaId,
    ) -> Result<(), StartError> {
        let mut logs = Vec::new();
        if self.is_state_lost(database.saved_index(root))? {
            let base = self.recovered.log.base().index;
            logs.push(LogStart { replica: root, base, snapshot: self.recovered.snapshot.index });
        }
        let Some(log) = self.log.built_in() else {
            return files.take_back(database, &logs).map_err(storage_error);
        };
        for replica in log.saved_groups().replicas {
            if lacks_snapshot(&log.groups(), &replica) {
                let base = replica.saved.log.base().index;
                logs.push(LogStart {
                    replica: replica.id,
                    base,
                    snapshot: replica.saved.snapshot.index,
                });
            }
        }
        files.take_back(database, &logs).map_err(storage_error)
    }

    /// Checks the snapshot if the state machine needs it.
    ///
    /// If the snapshot is lost, the log is reset, and the other members send the data again. A
    /// state machine that stores its own state is different: there the state was lost, not the log.
    /// The log may contain entries that no other member has, so it stays unchanged.
    pub(super) fn with_snapshot_for(
        mut self,
        applied: Index,
        kept: Option<Index>,
    ) -> Result<Self, StartError> {
        // The state may have reappeared since the log was discarded.
        if applied > self.recovered.log.last_index()
            && let Some(log) = self.log.built_in_mut()
            && let Some(recovered) = take_back_log(log, applied).map_err(open_error)?
        {
            tracing::warn!(repairs = ?recovered.repairs, "repaired the log");
            self.recovered = recovered;
        }
        let (base, last) = (self.recovered.log.base().index, self.recovered.snapshot);
        if base <= applied {
            return Ok(self);
        }
        let snapshots = self.log.snapshots();
        let Err(error) = snapshots.verify(last) else { return Ok(self) };
        if let SnapshotError::Disk(error) = error {
            return Err(storage_error(error));
        }
        if let (SnapshotError::Missing { .. }, Some(_)) = (&error, kept) {
            return Err(StartError::state_lost(applied, base));
        }
        #[cfg(feature = "grpc-plaintext")]
        self.grpc.seed_with_members(&self.recovered);
        let Self { dir, mut options, log, recovered, .. } = self;
        // Only the built-in log can discard its entries and keep its vote.
        let Log::BuiltIn(log) = log else {
            let reason = format!("that cannot be used ({error})");
            return Err(StartError::snapshot(applied, base, &reason));
        };
        tracing::error!(%error, %applied, %base, "cannot use the snapshot for the state machine");
        log.close().map_err(storage_error)?;
        options.state_kept = StateKept::InSnapshot;
        let opened =
            Wal::open_for(&dir, recovered.identity.owner(), &options, |it| it == GroupId::ROOT);
        let (log, recovered) = opened.map_err(open_error)?;
        let log = Log::BuiltIn(Box::new(log));
        Ok(Self { dir, options, log, recovered, ..self })
    }
}
