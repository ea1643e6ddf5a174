//! A network of channels. It delivers messages, snapshots and questions at once, or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kontiki::transport::{
    AdmittedPeer, AskError, Asking, Endpoint, OutgoingSnapshot, Peers, Transport,
};
use kontiki_core::{Envelope, NodeId, SnapshotOffer};
use parking_lot::Mutex;

/// The size of the parts in which a snapshot is copied.
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Network(Mutex<State>);

#[derive(Default)]
struct State {
    endpoints: BTreeMap<NodeId, Arc<Endpoint>>,
    /// The links that are cut, in both directions.
    cut: BTreeSet<(NodeId, NodeId)>,
    isolated: BTreeSet<NodeId>,
    transfers: u64,
}

impl Network {
    /// Connects a new run of a node.
    pub(super) fn connect(self: Arc<Self>, endpoint: Endpoint) -> Link {
        let id = endpoint.id();
        self.0.lock().endpoints.insert(id, Arc::new(endpoint));
        Link { network: self, id }
    }

    pub(super) fn cut(&self, one: NodeId, other: NodeId) {
        self.0.lock().cut.extend([(one, other), (other, one)]);
    }

    pub(super) fn isolate(&self, id: NodeId) {
        self.0.lock().isolated.insert(id);
    }

    pub(super) fn heal(&self) {
        let mut state = self.0.lock();
        state.cut.clear();
        state.isolated.clear();
        // A real transport reconnects by itself, even if its node sends nothing.
        for (id, endpoint) in &state.endpoints {
            for (_, peer) in state.endpoints.iter().filter(|(peer, _)| *peer != id) {
                drop(endpoint.admit(&peer.greeting(*id)));
            }
        }
    }

    /// Disconnects a node, and stops it without a shutdown.
    pub(super) fn crash(&self, id: NodeId) {
        if let Some(endpoint) = self.0.lock().endpoints.remove(&id) {
            endpoint.report_wrong_disk("the test has cut the power of this node");
        }
    }

    pub(super) fn is_running(&self, id: NodeId) -> bool {
        self.connects(id, id)
    }

    pub(super) fn connects(&self, from: NodeId, to: NodeId) -> bool {
        self.route(from, to).is_some()
    }

    /// Returns the endpoint of `to`, if both nodes run and their link is not cut.
    fn route(&self, from: NodeId, to: NodeId) -> Option<Arc<Endpoint>> {
        let State { endpoints, cut, isolated, .. } = &*self.0.lock();
        let running = |id| endpoints.get(&id).filter(|it| !it.is_closed());
        let is_cut =
            cut.contains(&(from, to)) || isolated.contains(&from) || isolated.contains(&to);
        running(from).and(running(to)).filter(|_| from == to || !is_cut).cloned()
    }

    /// Exchanges the greetings of two nodes, and returns `from` as `to` has admitted it.
    fn admit(&self, from: NodeId, to: NodeId) -> Option<AdmittedPeer> {
        let receiver = self.route(from, to)?;
        let sender = self.route(from, from)?;
        let there = receiver.admit(&sender.greeting(to));
        sender.admit(&receiver.greeting(from)).and(there).ok()
    }

    /// Copies a snapshot. Returns `None` if the link or one of the disks fails.
    fn transfer(&self, from: NodeId, outgoing: &OutgoingSnapshot) -> Option<()> {
        let OutgoingSnapshot { peer, term, ref source, .. } = *outgoing;
        let snapshot = source.snapshot().clone();
        let transfer = {
            let mut state = self.0.lock();
            state.transfers += 1;
            state.transfers
        };
        let len_bytes = source.len_bytes();
        let offer =
            SnapshotOffer { from, term, transfer, snapshot, len_bytes, check: source.check() };
        let receiver = self.route(from, peer)?;
        let mut sink = self.admit(from, peer)?.receive_snapshot(&offer).ok()?;
        let mut chunk = vec![0; CHUNK_BYTES];
        while sink.offset() < len_bytes {
            let count = source.read_at(sink.offset(), &mut chunk).ok().filter(|it| *it > 0)?;
            self.route(from, peer).filter(|now| Arc::ptr_eq(now, &receiver))?;
            sink.write(&chunk[..count]).ok()?;
        }
        sink.publish().ok()
    }
}

/// The transport of one run of a node.
pub(super) struct Link {
    network: Arc<Network>,
    id: NodeId,
}

impl Transport for Link {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        for envelope in envelopes.drain(..) {
            if let Some(admitted) = self.network.admit(self.id, envelope.to) {
                let _ = admitted.deliver(vec![envelope]); // A transport may drop messages.
            }
        }
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.network.connects(self.id, peer)
    }
}

impl Peers for Link {
    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        let network = Arc::clone(&self.network);
        let id = self.id;
        kontiki_platform::spawn_blocking(move || {
            let last = network.transfer(id, &outgoing).map(|()| outgoing.source.snapshot().last);
            outgoing.end(last);
        });
    }

    fn ask(&self, peer: NodeId, question: Bytes) -> Asking {
        let network = Arc::clone(&self.network);
        let id = self.id;
        Box::pin(async move {
            let unreachable = |reason| AskError::Unreachable { leader: peer, reason };
            let cut = || unreachable("it has stopped, or the link is cut".to_owned());
            let reply = network.admit(id, peer).ok_or_else(cut)?.answer(question).await;
            network.route(id, peer).ok_or_else(cut)?;
            reply.map_err(|refused| unreachable(refused.to_string()))
        })
    }
}
