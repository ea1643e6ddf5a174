//! The result of crash recovery, which a log returns when it is created or opened: its identity,
//! the hard state, the terms of its entries, its memberships, and the repairs that were made. The
//! entries themselves stay on disk.
//!
//! The log does not know the applied index. The caller adds that of its state machine, and gets the
//! `Saved` state from which a Raft core is restored.

use std::sync::Arc;

use kontiki_core::{
    HardState, Incarnation, Index, Knowledge, LogPosition, LogStore, Membership, RepairTarget,
    Saved, TermRuns,
};

use crate::format::state::State;
use crate::options::Identity;
use crate::wal::Wal;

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
    /// The knowledge that was last stored.
    pub knowledge: Knowledge,
    /// A description of each repair, for operators.
    pub repairs: Vec<String>,
}

impl Recovered {
    pub(super) fn of(wal: &Wal, repairs: Vec<String>) -> Self {
        let State { log, hard_state, snapshot, memberships, .. } = wal.root_state();
        Self {
            identity: wal.store.meta.identity,
            founders: (*wal.store.meta.founders).clone(),
            hard_state,
            log,
            memberships,
            snapshot,
            repair_target: wal.store.meta.repair_target,
            knowledge: wal.knowledge(),
            repairs,
        }
    }

    /// Returns the state to restore a Raft core from. `applied` is the last index that the state
    /// machine has applied.
    pub fn into_saved(self, applied: Index) -> Saved {
        Saved {
            incarnation: Incarnation::new(self.identity.incarnation),
            knowledge: self.knowledge,
            hard_state: self.hard_state,
            log: self.log,
            memberships: self.memberships,
            snapshot: self.snapshot,
            applied,
            repair_target: self.repair_target,
        }
    }
}
