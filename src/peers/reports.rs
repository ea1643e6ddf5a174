//! The RPC for rollback protection: two members exchange summaries of their logs (*reports*), which
//! reveal a disk that was restored from an old copy.
//!
//! Both the request and the reply are an encoded [`PeerReport`]. An empty reply means that there is
//! none.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{NodeId, PeerReport};
use kontiki_driver::threshold::Threshold;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::Peers;
use super::wire::Rpc;

/// The maximum number of reports that wait for the engine. Further ones get an empty reply.
const WAITING_MAX: Threshold = Threshold { usual: 64, shrunk: 2 };

/// The report of a peer that waits for this node's report in reply.
pub(crate) struct IncomingReport {
    pub(crate) report: PeerReport,
    pub(crate) answer: oneshot::Sender<PeerReport>,
    _permit: OwnedSemaphorePermit,
}

/// Passes the reports of peers to the engine.
pub(crate) struct ReportReceiver {
    deliver: Box<dyn Fn(IncomingReport) + Send + Sync>,
    permits: Arc<Semaphore>,
}

impl ReportReceiver {
    pub(crate) fn new(deliver: impl Fn(IncomingReport) + Send + Sync + 'static) -> Self {
        Self { deliver: Box::new(deliver), permits: Arc::new(Semaphore::new(WAITING_MAX.get())) }
    }

    pub(super) async fn answer(&self, from: NodeId, request: &[u8]) -> Option<Bytes> {
        let report = decode(from, request)?;
        let _permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        let (answer, answered) = oneshot::channel();
        (self.deliver)(IncomingReport { report, answer, _permit });
        Some(answered.await.ok()?.encode().into())
    }
}

/// Sends this node's report to `peer`, and returns that of the peer.
pub(crate) fn ask_for_report(
    transport: &dyn Peers,
    peer: NodeId,
    own: &PeerReport,
) -> impl Future<Output = Option<PeerReport>> + use<> {
    let asking = transport.ask(peer, Rpc::LogSummary(own.encode().into()).encode());
    async move { decode(peer, &asking.await.ok()?) }
}

fn decode(sender: NodeId, bytes: &[u8]) -> Option<PeerReport> {
    PeerReport::decode(bytes).filter(|report| report.from() == sender)
}
