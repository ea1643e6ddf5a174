//! The reports of the worker threads to the driver.

use std::sync::Arc;

use kontiki_core::{Entries, NodeId, PeerReport, Snapshot, SnapshotSource, Term, Ticket};
use kontiki_driver::{Captured, TaskError, TaskOutput};

use crate::engine::mailbox::Mailbox;
use crate::engine::slots::Slot;
use crate::peers::{IncomingReport, Notice, Sent};
use crate::status::transfers::TransferId;

/// The result of an operation that the driver requested. There is one for each request, and the
/// questions of peers have their own limit, so the queue needs none.
pub(crate) enum Completion<A> {
    Persisted(Ticket),
    StorageFailed(String),
    Loaded {
        peer: NodeId,
        entries: Entries,
    },
    Task(Result<TaskOutput<A>, TaskError>),
    Built {
        snapshot: Snapshot,
        result: Result<(), String>,
    },
    Opened {
        outgoing: Outgoing,
        opened: Result<Opened, String>,
        slot: Option<Slot>,
    },
    SnapshotSent(Outgoing, Sent),
    /// The disk has reached its reserve during a transfer.
    DiskRunsLow,
    ReportReply {
        round: u64,
        report: PeerReport,
    },
    ReportRequest(IncomingReport),
    /// An event of the transport for a group of a host.
    Notice(Notice),
    /// The log of the host exceeds its budget, and this group is one of the largest.
    LogIsFull,
    /// The group's members on other hosts, for which this restored sole voter has waited.
    AwaitedMembers(Vec<NodeId>),
    /// The operator lets this restored sole voter resume.
    LossAccepted,
}

/// A transfer to a peer, and the term in which this replica leads.
#[derive(Clone, Copy)]
pub(crate) struct Outgoing {
    pub(crate) transfer: TransferId,
    pub(crate) peer: NodeId,
    pub(crate) term: Term,
}

/// The snapshot for a peer.
pub(crate) enum Opened {
    File(Arc<dyn SnapshotSource>),
    State(Captured),
}

/// The mailbox for completions. It drops those that arrive after its replica has stopped.
pub(crate) type Completions<A> = Arc<Mailbox<Completion<A>>>;
