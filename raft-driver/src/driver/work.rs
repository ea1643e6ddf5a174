//! The sans-I/O interface of the driver: [`Input`]s go in, and [`Work`] comes out, like the `Ready`
//! of etcd.
//!
//! The engine performs the work, and reports each completed write, read, task and transfer as
//! another input. Writes must keep their order, and so must the tasks of the state machine.
//! Messages may be lost. No input follows a storage failure.

use std::sync::Arc;

use kontiki_core::{
    Entries, Envelope, Incarnation, Index, LogPosition, Membership, NodeId, RoleChange, Snapshot,
    Stop, Term, Ticket, Write,
};

use crate::outcome::RequestResult;

/// An input of the driver, other than the requests of callers.
#[derive(Debug)]
pub enum Input {
    /// [`Driver::deadline`](super::Driver::deadline) has passed.
    Timer,
    /// A message was received.
    Receive(Envelope),
    /// This write and all earlier ones are durable.
    Persisted(Ticket),
    /// A write, sync or read failed. This is the last input. For a read, ask
    /// [`Driver::has_entries_of`](super::Driver::has_entries_of) first.
    StorageFailed,
    /// A [`Load`] is complete.
    Loaded {
        /// The peer that needs the entries.
        peer: NodeId,
        /// The requested entries, as many as fit. Empty if the log no longer has them.
        entries: Entries,
    },
    /// A [`Task::Apply`] is complete.
    Applied(Progress),
    /// A [`Task::Install`] is complete. The state machine has applied everything up to this index.
    Installed(Index),
    /// A snapshot was built and is durable, or could not be built.
    Built(Result<Snapshot, BuildFailed>),
    /// A snapshot was received completely and is durable.
    SnapshotReceived {
        /// The sender.
        from: NodeId,
        /// The term in which the sender leads.
        term: Term,
        /// The description of the snapshot.
        snapshot: Snapshot,
    },
    /// The newest snapshot file is damaged.
    SnapshotDamaged,
    /// A transfer that [`SnapshotJob::Send`] requested has ended.
    SnapshotSent {
        /// The receiver.
        peer: NodeId,
        /// The last entry of the snapshot that the peer has now. `None` if the transfer failed.
        last: Option<LogPosition>,
    },
    /// A peer has identified its disk.
    Identified {
        /// The peer.
        peer: NodeId,
        /// The incarnation of its disk.
        incarnation: Incarnation,
    },
    /// The process of this peer has ended, as far as the transport can tell.
    PeerGone(NodeId),
    /// The transport has learned that this node must stop for good.
    Stop(Stop),
}

/// The progress of the state machine after a batch.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The last applied index. It is less than `last` if the log no longer has the other entries,
    /// because a snapshot has replaced them.
    pub applied: Index,
    /// The last index of the batch.
    pub last: Index,
    /// The size of the applied entries.
    pub bytes: u64,
    /// The result of [`StateMachine::durable`](crate::StateMachine::durable).
    pub durable: Option<Index>,
}

/// A snapshot could not be built. The driver retries later.
#[derive(Clone, Copy, Debug)]
pub struct BuildFailed;

/// The work for the engine. Writes must keep their order, and so must tasks.
#[derive(Debug)]
#[doc(alias = "Ready")]
pub struct Work<W> {
    /// Writes to the log; report them with [`Input::Persisted`].
    pub writes: Vec<Write>,
    /// Messages to the peers. They may be lost.
    pub sends: Vec<Envelope>,
    /// Tasks for the state machine.
    pub tasks: Vec<Task<W>>,
    /// Entries to read from the log; report them with [`Input::Loaded`].
    pub loads: Vec<Load>,
    /// Work on snapshot files.
    pub snapshots: Vec<SnapshotJob>,
    /// The callers whose requests have ended, and the results.
    pub ended: Vec<(W, RequestResult)>,
    /// Changes of the configuration in force.
    pub members: Vec<MembershipUpdate>,
    /// Changes of the role, for logs and watches.
    pub role_changes: Vec<RoleChange>,
    /// Peers that have lost acknowledged entries, for the log.
    pub regressions: Vec<Regression>,
    /// The reason to stop for good, once the core has stored it.
    pub stop: Option<Stop>,
}

impl<W> Default for Work<W> {
    fn default() -> Self {
        Self {
            writes: Vec::new(),
            sends: Vec::new(),
            tasks: Vec::new(),
            loads: Vec::new(),
            snapshots: Vec::new(),
            ended: Vec::new(),
            members: Vec::new(),
            role_changes: Vec::new(),
            regressions: Vec::new(),
            stop: None,
        }
    }
}

/// A task for the state machine.
#[derive(Debug)]
pub enum Task<W> {
    /// Apply these entries; report [`Input::Applied`].
    Apply(Batch<W>),
    /// Restore the newest snapshot, which ends here or later; report [`Input::Installed`].
    #[doc(alias = "InstallSnapshot")]
    Install(LogPosition),
    /// Capture the state for a snapshot; call [`Driver::captured`](super::Driver::captured) with
    /// the result.
    Capture,
}

/// Committed entries to apply, and the callers that wait for their responses.
#[derive(Debug)]
pub struct Batch<W> {
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// The entries. `None` if they must be read from storage.
    pub entries: Option<Entries>,
    /// The waiting callers by index, in ascending order.
    pub waiters: Vec<(Index, W)>,
}

/// Entries to read from storage for a peer.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The peer that needs the entries.
    pub peer: NodeId,
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// The maximum size. A larger entry is read alone.
    pub bytes_max: usize,
}

/// Work on snapshot files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotJob {
    /// Send the newest file; report [`Input::SnapshotSent`].
    Send {
        /// The receiver.
        peer: NodeId,
        /// The term in which this node leads.
        term: Term,
    },
    /// Cancel all transfers.
    Cancel,
    /// Remove the files that end before this position.
    Retain(LogPosition),
}

/// A change of the configuration in force.
#[derive(Clone, Debug)]
#[doc(alias("ConfChange", "configuration change"))]
pub enum MembershipUpdate {
    /// This configuration is in force from now on. It may still be reverted, until it is committed.
    InForce(Index, Arc<Membership>),
    /// The configuration in force is committed.
    Committed(Index, Arc<Membership>),
}

/// A peer that has lost acknowledged entries.
#[derive(Clone, Copy, Debug)]
pub struct Regression {
    /// The peer.
    pub peer: NodeId,
    /// The last index that the peer had acknowledged.
    pub acknowledged: Index,
    /// The last index that the peer still has.
    pub holds: Index,
}
