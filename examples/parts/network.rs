//! A transport of channels. It carries messages, questions and snapshots within one process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use kontiki::NodeId;
use kontiki::machine::{AskError, Inbox};
use kontiki::storage::{SnapshotOffer, SnapshotStore};
use kontiki::transport::{Answerer, Asking, Notice, OutgoingSnapshot, Peers, Transport};
use kontiki_core::{Envelope, Lane, LogPosition, SnapshotStoreError};
use tokio::sync::mpsc;

use crate::snapshots::MemorySnapshots;

/// The capacity of each channel.
const QUEUE_MAX: usize = 1024;

/// The connections of one group.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<NodeId, Port>>>);

/// The receiving side of a node.
#[derive(Clone)]
struct Port {
    control: mpsc::Sender<Vec<Envelope>>,
    bulk: mpsc::Sender<Vec<Envelope>>,
    notices: mpsc::Sender<Notice>,
    snapshots: MemorySnapshots,
    answerer: Option<Answerer>,
}

/// The sending side of a node.
pub struct Link {
    id: NodeId,
    network: Network,
}

impl Network {
    /// Connects a node, in place of its previous run.
    pub fn connect(&self, id: NodeId, snapshots: MemorySnapshots) -> (Link, Inbox) {
        let (control, from_control) = mpsc::channel(QUEUE_MAX);
        let (bulk, from_bulk) = mpsc::channel(QUEUE_MAX);
        let (notices, from_notices) = mpsc::channel(QUEUE_MAX);
        self.ports().insert(id, Port { control, bulk, notices, snapshots, answerer: None });
        let inbox = Inbox { control: from_control, bulk: from_bulk, notices: from_notices };
        (Link { id, network: self.clone() }, inbox)
    }

    /// Returns the port of a node that is running.
    fn port(&self, id: NodeId) -> Option<Port> {
        self.ports().get(&id).filter(|port| !port.control.is_closed()).cloned()
    }

    fn ports(&self) -> MutexGuard<'_, BTreeMap<NodeId, Port>> {
        self.0.lock().expect("not poisoned")
    }
}

impl Transport for Link {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        for envelope in envelopes.drain(..) {
            let Some(port) = self.network.port(envelope.to) else { continue };
            let lane = match envelope.message.lane() {
                Lane::Control => port.control,
                Lane::Bulk => port.bulk,
            };
            // Ignore the error: Raft tolerates the loss of a message.
            let _ = lane.try_send(vec![envelope]);
        }
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.network.port(peer).is_some()
    }
}

impl Peers for Link {
    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        // Dropping `outgoing` reports a failed transfer.
        let Some(port) = self.network.port(outgoing.peer) else { return };
        let from = self.id;
        tokio::task::spawn_blocking(move || {
            let last = transfer(from, &outgoing, &port).ok();
            outgoing.end(last);
        });
    }

    fn ask(&self, peer: NodeId, question: Bytes) -> Asking {
        let from = self.id;
        let answerer = self.network.port(peer).and_then(|port| port.answerer);
        Box::pin(async move {
            match answerer {
                Some(answerer) => Ok(answerer.answer(from, question).await),
                None => Err(AskError::Unreachable { leader: peer, reason: "it is down".into() }),
            }
        })
    }

    fn answer_with(&self, answerer: Answerer) {
        if let Some(port) = self.network.ports().get_mut(&self.id) {
            port.answerer = Some(answerer);
        }
    }
}

/// Copies a snapshot into the store of a peer, and notifies the peer.
fn transfer(
    from: NodeId,
    outgoing: &OutgoingSnapshot,
    port: &Port,
) -> Result<LogPosition, SnapshotStoreError> {
    let OutgoingSnapshot { term, source, .. } = outgoing;
    let offer = SnapshotOffer {
        from,
        term: *term,
        transfer: 0, // This transport never resumes a transfer.
        snapshot: source.snapshot().clone(),
        len_bytes: source.len_bytes(),
        check: source.check(),
    };
    let mut sink = port.snapshots.receive(&offer)?;
    let mut chunk = vec![0; 64 << 10];
    while let count @ 1.. = source.read_at(sink.offset(), &mut chunk)? {
        sink.write(&chunk[..count])?;
    }
    sink.publish()?;
    let last = offer.snapshot.last;
    let notice = Notice::SnapshotReceived { from, term: *term, snapshot: offer.snapshot };
    port.notices.blocking_send(notice)?;
    println!("node {} has received a snapshot up to index {}", outgoing.peer, last.index);
    Ok(last)
}
