//! Repairs the replicas of a shared log that have lost entries or their snapshot.
//!
//! The state of every replica is known, with its newest vote and the end of its log. The replica
//! keeps its vote and its entries before the first lost one, and the former end becomes its repair
//! target. The module comment of `../repair.rs` explains why that is safe. Lost entries that the
//! snapshot includes are only compacted.

use std::sync::Arc;

use kontiki_core::{
    HardState, Index, LogPosition, Membership, RepairTarget, ReplicaId, SavedReplica, SnapshotMark,
    SnapshotSource, TermRuns,
};

use super::files::GroupFiles;
use super::slot::Replica;
use crate::error::{DiskError, SnapshotError, WalError};
use crate::state::{State, Step};
use crate::wal::{Format, Wal};

impl Replica {
    /// Removes the `missing` entries, which ascend, and those that cannot stay without them.
    pub(super) fn lose_entries(&mut self, missing: impl Iterator<Item = Index>) {
        let last = self.state.log.last();
        let at = |log: &TermRuns, index| LogPosition {
            term: log.term_at(index).expect("the index is in the log"),
            index,
        };
        for index in missing {
            if index > self.state.snapshot.index {
                self.state.apply_new(&Step::Truncate(at(&self.state.log, index.prev())));
                break;
            }
            self.state.log.compact(at(&self.state.log, index));
        }
        self.fall_back_from(last);
    }

    /// Continues without the marked snapshot: from a newer one, or with an empty log and the
    /// `first` membership.
    pub(super) fn lose_snapshot(&mut self, newer: Option<&dyn SnapshotSource>, first: Membership) {
        let State { log, hard_state, .. } = &self.state;
        let last = log.last();
        match newer.map(|source| source.snapshot().clone()) {
            Some(snapshot) => {
                let is_in_log = log.term_at(snapshot.last.index) == Some(snapshot.last.term);
                let base = if is_in_log { log.base() } else { snapshot.last };
                self.state.apply_new(&Step::Mark(SnapshotMark { snapshot, base }));
            }
            None => {
                self.state = State { hard_state: *hard_state, ..State::initial(Arc::new(first)) }
            }
        }
        self.fall_back_from(last);
    }

    /// Records that the log has reached `last` before.
    fn fall_back_from(&mut self, last: LogPosition) {
        let HardState { commit, .. } = &mut self.state.hard_state;
        *commit = self.state.log.last_index().min(*commit);
        self.aim_at(Some(RepairTarget { last }));
    }

    /// Continues without the marked snapshot, which is unusable. `founders` are those of the root.
    pub(super) fn replace_snapshot(
        &mut self,
        id: ReplicaId,
        files: &GroupFiles,
        founders: &Membership,
    ) -> Result<(), DiskError> {
        let snapshots = files.snapshots_of(id);
        snapshots.set_unusable_aside()?;
        let newer = snapshots.newest_from(self.state.snapshot)?;
        if newer.is_some() {
            files.create_dir(id)?;
        }
        let first = self.founding.as_ref().map(|founding| founding.first_membership(id));
        let newer = newer.as_ref().map(|source| source as &dyn SnapshotSource);
        self.lose_snapshot(newer, first.unwrap_or_else(|| founders.clone()));
        Ok(())
    }
}

impl Wal {
    /// Verifies all data of the snapshot after which the log of a replica begins. Call it for a
    /// replica that is not running, if its state machine cannot load that snapshot.
    ///
    /// If the snapshot is damaged or missing, the replica continues from a newer one or with an
    /// empty log, and gets a repair target. Returns its new state, which is durable. Returns `None`
    /// and changes nothing if the snapshot is intact, or the replica has none or does not exist.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the snapshot has a newer format.
    pub fn repair_snapshot(&mut self, id: ReplicaId) -> Result<Option<SavedReplica>, WalError> {
        self.check_usable()?;
        let Self { format: Format::Shared(log), store, .. } = self else { return Ok(None) };
        let Some(mut replica) = log.catalog.replica(id.group).filter(|it| {
            it.member == id.member
                && it.founding.is_some()
                && it.state.snapshot != LogPosition::ZERO
        }) else {
            return Ok(None);
        };
        let snapshots = store.files.snapshots_of(id);
        match snapshots.verify(replica.state.snapshot) {
            Ok(()) => return Ok(None),
            Err(SnapshotError::Damaged(_)) => snapshots.set_aside(replica.state.snapshot)?,
            Err(SnapshotError::Missing { .. } | SnapshotError::Foreign { .. }) => {}
            Err(other) => return Err(other.into()),
        }
        tracing::warn!(group = id.group.0, "the snapshot of a group is damaged or missing");
        replica.replace_snapshot(id, &store.files, &store.meta.founders)?;
        log.update_replica(id.group, |old| old.clone_from(&replica));
        let written = log.write_draft(store).and_then(|()| log.collect(store));
        self.poison_on_error(written)?;
        Ok(replica.into_saved(id.group))
    }
}
