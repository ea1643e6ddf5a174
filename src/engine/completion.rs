//! The completion queue of a replica: the results that worker threads and tasks send to the event
//! loop, such as a durable write, an applied batch or a sent snapshot.
//!
//! The queue needs no limit, because each request of the driver has one result, and the RPCs of
//! peers have their own limit. A result that arrives after its replica has stopped is dropped.

use std::sync::Arc;

use kontiki_core::{Entries, NodeId, PeerReport, Snapshot, SnapshotSource, Term, Ticket};
use kontiki_driver::sessions::stopwatch::Laps;
use kontiki_driver::{Captured, Load, TaskError, TaskOutput};

use crate::engine::mailbox::Mailbox;
use crate::engine::slots::Slot;
use crate::peers::{IncomingReport, Notice, Sent};
use crate::status::transfers::TransferId;

/// The result of an operation that the driver requested. There is one for each request, and the
/// RPCs of peers have their own limit, so the queue needs none.
pub(crate) enum Completion<A> {
    /// The writes up to this ticket are durable.
    Persisted(Ticket),
    StorageFailed(String),
    /// A read of entries for a peer, which began in `term`, has ended.
    Loaded {
        load: Load,
        term: Term,
        entries: Result<Entries, String>,
    },
    /// The state machine has performed a task. Only the tasks of the thread pool have laps.
    Task(Result<TaskOutput<A>, TaskError>, Option<Laps>),
    /// A snapshot file was written.
    Built {
        snapshot: Snapshot,
        result: Result<(), String>,
    },
    /// A snapshot is ready to be sent.
    Opened {
        outgoing: Outgoing,
        opened: Result<Opened, String>,
        slot: Option<Slot>,
    },
    SnapshotSent(Outgoing, Sent),
    /// The disk has reached its reserve during a transfer.
    DiskRunsLow,
    /// A peer has replied with its log summary, for rollback protection.
    ReportReply {
        round: u64,
        report: PeerReport,
    },
    /// A peer has sent its log summary, and waits for that of this replica.
    ReportRequest(IncomingReport),
    /// An event of the transport for a group of a host.
    Notice(Notice),
    /// The log of the host exceeds its budget, and this group is one of the largest.
    LogIsFull,
    /// The log must be compacted, so that it does not exceed its greatest age.
    LogIsOld,
    /// The witnesses: the members on other hosts for which this restored sole voter waits.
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
