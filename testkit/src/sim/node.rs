//! The parts of a node that outlive its process, and the opening of its log.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use kontiki_core::{Instant, LogStore as _, Membership, NodeId, ReplicaId};
use kontiki_driver::StateMachine;
use kontiki_storage::{
    Identity, OpenError, Options, Preparation, Recovered, SnapshotError, StateKept, Wal,
};

use super::checked::CheckedMachine;
use super::hosting::Counts;
use super::process::Process;
use super::rewind::DiskCopy;
use super::root::Rejection;
use super::state_disk::StateDisk;
use crate::clock::Clock;
use crate::disk::SimDisk;

/// The cluster ID of all nodes.
const CLUSTER_ID: u64 = 0x51;

/// A node, running or stopped.
pub(super) struct Node {
    pub(super) id: NodeId,
    /// The founding members, or an empty membership if the node joins later.
    pub(super) founders: Membership,
    pub(super) clock: Clock,
    segment_bytes: u64,
    pub(super) disk: SimDisk,
    pub(super) disk_state: DiskState,
    /// The disk was damaged or replaced, so the node may lose entries.
    pub(super) is_damaged: bool,
    /// The incarnation of the disk, known once the log exists.
    pub(super) incarnation: u64,
    /// The disk of the root's state machine, if that is durable.
    pub(super) state_disk: Option<StateDisk>,
    /// An old copy of both disks.
    pub(super) copy: Option<DiskCopy>,
    /// The number of times that the copy was put back.
    pub(super) restores: u64,
    /// The next start tells the node that it was restored.
    pub(super) is_restored: bool,
    /// The replicas whose tombstones are durable.
    pub(super) removed: BTreeSet<ReplicaId>,
    /// The reason why the group rejected the node. A rejected node never starts again.
    pub(super) rejected: Option<Rejection>,
    /// The number of starts.
    pub(super) run: u64,
    /// `None` also while the process works.
    pub(super) process: Option<Box<Process>>,
    /// The true time at which the timer is due.
    pub(super) due: Option<Instant>,
    pub(super) counts: Counts,
}

/// The condition of a disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    pub(super) stalled: bool,
    /// The additional time of each operation, in milliseconds.
    pub(super) slow_ms: u64,
}

/// The reason why a node or a replica does not start.
#[derive(Debug)]
pub(super) enum StartFailure {
    /// The disk fails or is full.
    Disk(String),
    /// The damage of the log may include a vote or an acknowledged entry.
    Damage(String),
    /// An entry or a snapshot cannot be read from the open log.
    Unreadable(String),
    /// The core refuses the saved state.
    Invalid(String),
    /// The state machine has failed.
    Machine(String),
}

impl Node {
    pub(super) fn new(id: NodeId, founders: Membership, clock: Clock, segment_bytes: u64) -> Self {
        Self {
            id,
            founders,
            clock,
            segment_bytes,
            disk: SimDisk::new(),
            disk_state: DiskState::default(),
            is_damaged: false,
            incarnation: 0,
            state_disk: None,
            copy: None,
            restores: 0,
            is_restored: false,
            removed: BTreeSet::new(),
            rejected: None,
            run: 0,
            process: None,
            due: None,
            counts: Counts::default(),
        }
    }

    /// Opens the log, or creates one with the incarnation `fresh`.
    pub(super) fn open(
        &mut self,
        fresh: u64,
        state_kept: StateKept,
    ) -> Result<(Wal, Recovered), StartFailure> {
        let mut options = Options::on(Arc::new(self.disk.clone()));
        options.segment_bytes = self.segment_bytes;
        options.preparation = Preparation::Inline;
        options.state_kept = state_kept;
        let identity = Identity { cluster_id: CLUSTER_ID, node_id: self.id, incarnation: fresh };
        let (mut wal, mut recovered) = if Wal::exists(&dir(), &options).map_err(disk_failed)? {
            Wal::open(&dir(), identity.owner(), &options).map_err(open_failure)?
        } else {
            Wal::create(&dir(), identity, &self.founders, &options).map_err(disk_failed)?
        };
        if self.is_restored {
            recovered.knowledge.is_restored = true;
            wal.remember(&recovered.knowledge).map_err(disk_failed)?;
            self.is_restored = false;
        }
        self.incarnation = recovered.identity.incarnation;
        Ok((wal, recovered))
    }
}

/// Returns whether the root's state machine needs a snapshot that is lost. This mirrors `Opened` in the crate `kontiki`.
pub(super) fn has_lost_snapshot(
    wal: &Wal,
    recovered: &Recovered,
    machine: &CheckedMachine,
) -> Result<bool, StartFailure> {
    let (applied, base) = (machine.applied(), recovered.log.base().index);
    if base <= applied {
        return Ok(false);
    }
    match wal.snapshots().verify(recovered.snapshot) {
        Ok(_) => Ok(false),
        Err(SnapshotError::Missing { .. }) if machine.durable().is_some() => {
            Err(StartFailure::Damage(format!(
                "the state machine has applied entries up to {applied}, but the log starts after \
                 {base}"
            )))
        }
        Err(_) => Ok(true),
    }
}

pub(super) fn dir() -> PathBuf {
    PathBuf::from("/node")
}

fn disk_failed(error: impl ToString) -> StartFailure {
    StartFailure::Disk(error.to_string())
}

fn open_failure(error: OpenError) -> StartFailure {
    match error {
        OpenError::Disk(_) => disk_failed(error),
        _ => StartFailure::Damage(error.to_string()),
    }
}
