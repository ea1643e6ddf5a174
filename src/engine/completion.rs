//! The reports of the worker threads to the driver.

use std::sync::Arc;

use kontiki_core::{
    Entries, LogPosition, NodeId, PeerReport, Snapshot, SnapshotSource, Term, Ticket,
};
use kontiki_driver::{TaskError, TaskOutput};

use crate::engine::mailbox::Mailbox;
use crate::engine::places::Place;
use crate::peers::{IncomingReport, Notice};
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
        transfer: TransferId,
        peer: NodeId,
        term: Term,
        source: Opened,
        place: Option<Place>,
    },
    SnapshotSent {
        transfer: TransferId,
        peer: NodeId,
        last: Option<LogPosition>,
    },
    Answer {
        round: u64,
        report: PeerReport,
    },
    Question(IncomingReport),
    /// An event of the transport for a group of a host.
    #[cfg_attr(not(all(feature = "wal", feature = "grpc-plaintext")), allow(dead_code))]
    Notice(Notice),
    /// The log of the host exceeds its budget, and this group is one of the largest.
    LogIsFull,
    /// The group's members on other hosts, for which this restored sole voter has waited.
    #[cfg_attr(not(all(feature = "wal", feature = "grpc-plaintext")), allow(dead_code))]
    AwaitedMembers(Vec<NodeId>),
    /// The operator lets this restored sole voter resume.
    #[cfg_attr(not(all(feature = "wal", feature = "grpc-plaintext")), allow(dead_code))]
    LossAccepted,
}

/// The newest snapshot, or the reason why it cannot be sent.
pub(crate) type Opened = Result<Arc<dyn SnapshotSource>, String>;

/// The mailbox for completions. It drops those that arrive after its replica has stopped.
pub(crate) type Completions<A> = Arc<Mailbox<Completion<A>>>;
