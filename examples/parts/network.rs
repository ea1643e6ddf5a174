//! A transport within one process. It carries messages, questions and snapshots.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use kontiki::NodeId;
use kontiki::storage::SnapshotOffer;
use kontiki::transport::{
    AdmittedPeer, AskError, Asking, Endpoint, OutgoingSnapshot, Peers, Transport,
};
use kontiki_core::{Envelope, LogPosition, SnapshotStoreError};

/// The endpoints of one group.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<NodeId, Endpoint>>>);

/// The transport of one node.
pub struct Link {
    own: Endpoint,
    network: Network,
}

impl Network {
    /// Connects a node, in place of its previous run.
    pub fn connect(&self, endpoint: Endpoint) -> Link {
        self.endpoints().insert(endpoint.id(), endpoint.clone());
        Link { own: endpoint, network: self.clone() }
    }

    /// Returns the endpoint of a node that is running.
    fn endpoint(&self, id: NodeId) -> Option<Endpoint> {
        self.endpoints().get(&id).filter(|endpoint| !endpoint.is_closed()).cloned()
    }

    fn endpoints(&self) -> MutexGuard<'_, BTreeMap<NodeId, Endpoint>> {
        self.0.lock().expect("not poisoned")
    }
}

impl Link {
    /// Exchanges greetings, as a transport between machines does once for each connection. Returns this
    /// node as the peer has admitted it.
    fn call(&self, peer: NodeId) -> Option<AdmittedPeer> {
        let other = self.network.endpoint(peer)?;
        let there = other.admit(&self.own.greeting(peer));
        let here = self.own.admit(&other.greeting(self.own.id()));
        here.and(there).ok()
    }
}

impl Transport for Link {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        for envelope in envelopes.drain(..) {
            if let Some(connection) = self.call(envelope.to) {
                // Ignore the error: Raft tolerates the loss of a message.
                let _ = connection.deliver(vec![envelope]);
            }
        }
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.network.endpoint(peer).is_some()
    }
}

impl Peers for Link {
    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        // Dropping `outgoing` reports a failed transfer.
        let Some(connection) = self.call(outgoing.peer) else { return };
        tokio::task::spawn_blocking(move || {
            let last = transfer(&outgoing, &connection).ok();
            outgoing.end(last);
        });
    }

    fn ask(&self, peer: NodeId, question: Bytes) -> Asking {
        let connection = self.call(peer);
        let unreachable = move |reason| AskError::Unreachable { leader: peer, reason };
        Box::pin(async move {
            let connection = connection.ok_or_else(|| unreachable("no connection".into()))?;
            connection.answer(question).await.map_err(|error| unreachable(error.to_string()))
        })
    }
}

/// Copies a snapshot to a peer.
fn transfer(
    outgoing: &OutgoingSnapshot,
    connection: &AdmittedPeer,
) -> Result<LogPosition, SnapshotStoreError> {
    let OutgoingSnapshot { term, source, .. } = outgoing;
    let offer = SnapshotOffer {
        from: connection.id(),
        term: *term,
        transfer: term.0, // One leader sends the same bytes again, so its transfer can resume.
        snapshot: source.snapshot().clone(),
        len_bytes: source.len_bytes(),
        check: source.check(),
    };
    let mut sink = connection.receive_snapshot(&offer)?;
    let mut chunk = vec![0; 64 << 10];
    while let count @ 1.. = source.read_at(sink.offset(), &mut chunk)? {
        sink.write(&chunk[..count])?;
    }
    sink.publish()?;
    Ok(offer.snapshot.last)
}
