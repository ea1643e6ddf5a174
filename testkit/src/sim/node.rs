//! A simulated node: the real driver, applier, log and snapshot store on a simulated disk, with all
//! pending work. The cluster decides when that work completes.

use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{
    Config, Entry, Incarnation, Index, Instant, Knowledge, LogPosition, LogReader, LogStore as _,
    Membership, NodeId, Raft, Saved, Snapshot, Term, Write,
};
use kontiki_driver::start::{ReplicaKind, Start};
use kontiki_driver::transfer::Receiver;
use kontiki_driver::{Applier, Driver, Load, SnapshotPolicy, StateMachine, Task, TaskResult};
use kontiki_storage::{
    Identity, OpenError, Options, Preparation, Recovered, SnapshotError, Snapshots, StateKept, Wal,
    WalError, WalReader,
};

use super::Rejection;
use super::machine::CheckedMachine;
use super::rewind::DiskCopy;
use super::state_disk::StateDisk;
use super::transfer::{Outgoing, Packet};
use crate::clock::Clock;
use crate::disk::SimDisk;

/// The cluster ID of all nodes.
pub(super) const CLUSTER_ID: u64 = 0x51;

/// A pending call: the client and the number of its attempt.
pub(super) type Waiter = (u64, u64);

pub(super) fn dir() -> PathBuf {
    PathBuf::from("/node")
}

/// A node, running or stopped.
pub(super) struct Node<S: StateMachine> {
    pub(super) config: Config,
    pub(super) policy: SnapshotPolicy,
    pub(super) segment_bytes: u64,
    pub(super) disk: SimDisk,
    pub(super) disk_state: DiskState,
    /// The disk of the state machine, if the state machine is durable.
    pub(super) state_disk: Option<StateDisk>,
    /// An old copy of both disks.
    pub(super) copy: Option<DiskCopy>,
    /// The number of times that the copy was put back.
    pub(super) restores: u64,
    /// The next start tells the node that it was restored.
    pub(super) is_restored: bool,
    pub(super) clock: Clock,
    pub(super) run: u64,
    /// The founding members, or an empty membership if the node joins later.
    pub(super) founders: Membership,
    /// The incarnation of the disk, known once the log exists.
    pub(super) incarnation: u64,
    pub(super) running: Option<Running<S>>,
    /// Events that arrived while the node was paused. `None` if it is not paused.
    pub(super) paused: Option<VecDeque<super::NodeEvent<S>>>,
    /// The reason why the group rejected the node. A rejected node never starts again.
    pub(super) rejected: Option<Rejection>,
    /// The true time at which the timer is due.
    pub(super) due: Option<Instant>,
}

/// The condition of a disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    pub(super) stalled: bool,
    /// The additional time of each operation, in milliseconds.
    pub(super) slow_ms: u64,
}

/// The memory of a running process.
pub(super) struct Running<S: StateMachine> {
    pub(super) driver: Driver<Waiter>,
    pub(super) wal: Wal,
    pub(super) reader: WalReader,
    pub(super) snapshots: Snapshots,
    pub(super) applier: Applier<CheckedMachine<S>, WalReader>,
    /// The writes of the next batch.
    pub(super) writes: Vec<Write>,
    pub(super) writing: Vec<Write>,
    /// The knowledge that is stored after `writing`.
    pub(super) remembering: Option<Knowledge>,
    pub(super) tasks: VecDeque<Task<Waiter>>,
    pub(super) is_applying: bool,
    /// Pending file operations by number.
    pub(super) files: BTreeMap<u64, FileJob>,
    pub(super) incoming: Receiver,
    pub(super) outgoing: BTreeMap<NodeId, Outgoing>,
    /// The peers that were announced to the driver, with their disks.
    pub(super) identified: BTreeMap<NodeId, Incarnation>,
}

impl<S: StateMachine> Running<S> {
    pub(super) fn is_writing(&self) -> bool {
        !self.writing.is_empty() || self.remembering.is_some()
    }

    /// Performs the write in flight.
    pub(super) fn write(&mut self) -> Result<Vec<Write>, WalError> {
        let (writes, knowledge) = (std::mem::take(&mut self.writing), self.remembering.take());
        self.wal.persist(&writes)?;
        knowledge.map_or(Ok(()), |knowledge| self.wal.remember(&knowledge))?;
        Ok(writes)
    }
}

/// A file operation that the engine runs on a background thread.
pub(super) enum FileJob {
    Build(Snapshot, Box<dyn Read + Send>),
    Retain(LogPosition),
    Open { peer: NodeId, term: Term },
    Load(Load),
    Receive(Packet),
}

/// A task of the state machine. By chance it is executed when it starts or when it completes.
pub(super) enum Applying<S: StateMachine> {
    Now(TaskResult<Waiter, CheckedMachine<S>>),
    Later(Task<Waiter>),
}

/// An opened log.
pub(super) struct Opened {
    pub(super) wal: Wal,
    pub(super) saved: Saved,
    pub(super) repairs: Vec<String>,
    pub(super) is_snapshot_lost: bool,
}

/// The reason why a log cannot be opened.
#[derive(Debug)]
pub(super) enum OpenFailure {
    /// The disk fails or is full.
    Disk(String),
    /// The damage may include a vote or an acknowledged entry.
    Damage(String),
}

impl<S: StateMachine> Node<S> {
    pub(super) fn new(
        config: Config,
        policy: SnapshotPolicy,
        founders: Membership,
        clock: Clock,
    ) -> Self {
        Self {
            config,
            policy,
            segment_bytes: 32 << 10,
            disk: SimDisk::new(),
            disk_state: DiskState::default(),
            state_disk: None,
            copy: None,
            restores: 0,
            is_restored: false,
            clock,
            run: 0,
            founders,
            incarnation: 0,
            running: None,
            paused: None,
            rejected: None,
            due: None,
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.config.id
    }

    pub(super) fn raft(&self) -> Option<&Raft> {
        self.running.as_ref().map(|running| running.driver.raft())
    }

    pub(super) fn is_up(&self) -> bool {
        self.running.is_some() && self.paused.is_none()
    }

    pub(super) fn options(&self, state_kept: StateKept) -> Options {
        let mut options = Options::on(Arc::new(self.disk.clone()));
        options.segment_bytes = self.segment_bytes;
        options.preparation = Preparation::Inline;
        options.state_kept = state_kept;
        options
    }

    /// Opens the log for this state machine, or creates one with the incarnation `fresh`. This
    /// mirrors `Opened` in the crate `kontiki`.
    pub(super) fn open(
        &mut self,
        fresh: u64,
        machine: &impl StateMachine,
    ) -> Result<Opened, OpenFailure> {
        let (dir, options) = (dir(), self.options(StateKept::Elsewhere));
        let exists = Wal::exists(&dir, &options).map_err(disk_failed)?;
        let (mut wal, recovered) = if exists {
            let owner = kontiki_storage::Owner { cluster_id: CLUSTER_ID, node_id: self.id() };
            Wal::open(&dir, owner, &options).map_err(open_failure)?
        } else {
            let identity =
                Identity { cluster_id: CLUSTER_ID, node_id: self.id(), incarnation: fresh };
            Wal::create(&dir, identity, &self.founders, &options).map_err(disk_failed)?
        };
        wal.on_members_upgraded();
        if self.is_restored {
            let mut knowledge = wal.knowledge();
            knowledge.is_restored = true;
            wal.remember(&knowledge).map_err(disk_failed)?;
            self.is_restored = false;
        }
        let (applied, base) = (machine.applied(), recovered.log.base().index);
        let last = recovered.snapshot;
        if base <= applied {
            return Ok(self.opened(wal, recovered, applied, false));
        }
        let Err(error) = wal.snapshots().verify(last) else {
            return Ok(self.opened(wal, recovered, applied, false));
        };
        match error {
            SnapshotError::Missing { .. } if machine.durable().is_some() => {
                return Err(OpenFailure::Damage(format!(
                    "the state machine has applied entries up to {applied}, but the log \
                     starts after {base}"
                )));
            }
            SnapshotError::Damaged(_) => wal.snapshots().set_aside(last).map_err(disk_failed)?,
            _ => {}
        }
        // The state machine needs a lost snapshot, so open the log again and treat it as damaged.
        let owner = recovered.identity.owner();
        drop(wal);
        let opened = Wal::open(&dir, owner, &self.options(StateKept::InSnapshot));
        let (wal, recovered) = opened.map_err(open_failure)?;
        Ok(self.opened(wal, recovered, applied, true))
    }

    fn opened(
        &mut self,
        wal: Wal,
        recovered: Recovered,
        applied: Index,
        is_snapshot_lost: bool,
    ) -> Opened {
        self.incarnation = recovered.identity.incarnation;
        let repairs = recovered.repairs.clone();
        Opened { wal, saved: recovered.into_saved(applied), repairs, is_snapshot_lost }
    }

    /// Creates the process for an open log.
    pub(super) fn assemble(
        &self,
        opened: Opened,
        mut machine: CheckedMachine<S>,
        seed: u64,
        now: Instant,
        call_timeout: Duration,
    ) -> Result<Running<S>, String> {
        let Opened { wal, saved, .. } = opened;
        let (snapshots, reader) = (wal.snapshots(), wal.reader());
        let start = Start {
            kind: ReplicaKind::Root,
            config: Config {
                incarnation: Incarnation::new(self.incarnation),
                ..self.config.clone()
            },
            saved,
            knowledge: wal.knowledge(),
            policy: self.policy,
            call_timeout,
            seed,
        };
        let driver = start.restore(self.clock.local(now), &mut machine, &reader, &snapshots);
        Ok(Running {
            driver: driver.map_err(|error| error.to_string())?,
            applier: Applier::new(machine, reader.clone(), Arc::new(snapshots.clone())),
            wal,
            reader,
            snapshots,
            writes: Vec::new(),
            writing: Vec::new(),
            remembering: None,
            tasks: VecDeque::new(),
            is_applying: false,
            files: BTreeMap::new(),
            incoming: Receiver::default(),
            outgoing: BTreeMap::new(),
            identified: BTreeMap::new(),
        })
    }
}

/// Reads all entries of an open log.
pub(super) fn entries(reader: &impl LogReader, saved: &Saved) -> Result<Vec<Entry>, String> {
    let (mut entries, log) = (Vec::new(), &saved.log);
    let (mut next, last) = (log.base().index.next(), log.last_index());
    while next <= last {
        let read = reader.read(next, last, usize::MAX, &mut entries);
        read.map_err(|error| error.to_string())?;
        let newest = entries.last().map(|entry: &Entry| entry.index);
        match newest {
            Some(newest) if newest >= next => next = newest.next(),
            Some(_) | None => return Err(format!("the log does not return entry {next}")),
        }
    }
    Ok(entries)
}

pub(super) fn disk_failed(error: impl ToString) -> OpenFailure {
    OpenFailure::Disk(error.to_string())
}

pub(super) fn open_failure(error: OpenError) -> OpenFailure {
    match error {
        OpenError::Disk(_) => OpenFailure::Disk(error.to_string()),
        _ => OpenFailure::Damage(error.to_string()),
    }
}
