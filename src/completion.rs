//! The reports of the worker threads to the driver.

use std::sync::Arc;

use kontiki_core::{
    Entries, LogPosition, NodeId, PeerReport, Snapshot, SnapshotSource, Term, Ticket,
};
use kontiki_driver::{TaskError, TaskOutput};
use tokio::sync::mpsc::UnboundedSender;

use crate::transfers::TransferId;
use crate::transport::IncomingReport;

/// The result of an operation that the driver requested. There is one for each request, and the
/// questions of peers have their own limit, so the queue needs none.
pub(crate) enum Completion<A> {
    Persisted(Ticket),
    StorageFailed(String),
    Loaded { peer: NodeId, entries: Entries },
    Task(Result<TaskOutput<A>, TaskError>),
    Built { snapshot: Snapshot, result: Result<(), String> },
    Opened { transfer: TransferId, peer: NodeId, term: Term, source: Opened },
    SnapshotSent { transfer: TransferId, peer: NodeId, last: Option<LogPosition> },
    Answer { round: u64, report: PeerReport },
    Question(IncomingReport),
}

/// The newest snapshot, or the reason why it cannot be sent.
pub(crate) type Opened = Result<Arc<dyn SnapshotSource>, String>;

/// The sender of reports.
pub(crate) type Reports<A> = UnboundedSender<Completion<A>>;
