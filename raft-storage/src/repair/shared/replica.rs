//! Protocol-aware recovery for one replica of a shared log that has lost entries or its snapshot.
//!
//! The state of every replica is known, with its newest vote and the end of its log. The replica
//! keeps its vote and its entries before the first lost one, and the former end becomes its repair
//! target. Until its log reaches that target again, the replica does not campaign, and votes only
//! for candidates whose log reaches it. The module comment of [`crate::repair`] explains why that
//! is safe. Lost entries that the snapshot includes are only compacted.
//!
//! A replica whose snapshot is unusable continues from a newer valid snapshot, or else with an
//! empty log.

use std::sync::Arc;

use kontiki_core::{
    HardState, Index, LogPosition, Membership, RepairTarget, ReplicaId, SnapshotMark,
    SnapshotSource, TermRuns,
};

use crate::disk::DiskError;
use crate::error::{SnapshotError, WalError};
use crate::files::store::Store;
use crate::format::state::{LogChange, State};
use crate::logs::shared::slot::Replica;
use crate::logs::shared::writer::SharedLog;
use crate::snapshots::groups::SnapshotDirs;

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
                self.state.apply_new(&LogChange::Truncate(at(&self.state.log, index.prev())));
                break;
            }
            self.state.log.compact(at(&self.state.log, index));
        }
        self.record_former_end(last);
    }

    /// Continues without the marked snapshot: from a newer one, or with an empty log and the
    /// `first` membership.
    fn lose_snapshot(&mut self, newer: Option<&dyn SnapshotSource>, first: Membership) {
        let State { log, hard_state, .. } = &self.state;
        let last = log.last();
        match newer.map(|source| source.snapshot().clone()) {
            Some(snapshot) => {
                let is_in_log = log.term_at(snapshot.last.index) == Some(snapshot.last.term);
                let base = if is_in_log { log.base() } else { snapshot.last };
                self.state.apply_new(&LogChange::Mark(SnapshotMark { snapshot, base }));
            }
            None => {
                self.state = State { hard_state: *hard_state, ..State::initial(Arc::new(first)) }
            }
        }
        self.record_former_end(last);
    }

    /// Records that the log has reached `last` before.
    fn record_former_end(&mut self, last: LogPosition) {
        let HardState { commit, .. } = &mut self.state.hard_state;
        *commit = self.state.log.last_index().min(*commit);
        self.merge_repair_target(Some(RepairTarget { last }));
    }

    /// Continues without the marked snapshot, which is unusable. `founders` are those of the root.
    pub(super) fn replace_snapshot(
        &mut self,
        id: ReplicaId,
        dirs: &SnapshotDirs,
        founders: &Membership,
    ) -> Result<(), DiskError> {
        let snapshots = dirs.of(id);
        snapshots.quarantine_unusable()?;
        let newer = snapshots.newest_from(self.state.snapshot)?;
        if newer.is_some() {
            dirs.create(id)?;
        }
        let first = self.founding.as_ref().map(|founding| founding.first_membership(id));
        let newer = newer.as_ref().map(|source| source as &dyn SnapshotSource);
        self.lose_snapshot(newer, first.unwrap_or_else(|| founders.clone()));
        Ok(())
    }
}

impl SharedLog {
    /// Verifies the marked snapshot of a replica other than the root. Returns the state with which the
    /// replica continues if the snapshot is unusable. The caller writes that state.
    pub(crate) fn without_unusable_snapshot(
        &mut self,
        store: &Store,
        id: ReplicaId,
    ) -> Result<Option<Replica>, WalError> {
        let Some(mut replica) = self.catalog.replica(id.group).filter(|it| {
            it.member == id.member
                && it.founding.is_some()
                && it.state.snapshot != LogPosition::ZERO
        }) else {
            return Ok(None);
        };
        let snapshots = self.files.snapshot_dirs().of(id);
        match snapshots.verify(replica.state.snapshot) {
            Ok(()) => return Ok(None),
            Err(SnapshotError::Damaged(_)) => snapshots.set_aside(replica.state.snapshot)?,
            Err(SnapshotError::Missing { .. } | SnapshotError::Foreign { .. }) => {}
            Err(other) => return Err(other.into()),
        }
        tracing::warn!(group = id.group.0, "the snapshot of a group is damaged or missing");
        let former = replica.state.clone();
        replica.replace_snapshot(id, self.files.snapshot_dirs(), &store.meta.founders)?;
        self.keep_former_log(store, id, former)?;
        Ok(Some(replica))
    }
}
