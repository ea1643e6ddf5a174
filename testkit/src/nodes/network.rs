//! A network of channels. It delivers messages, snapshots and questions at once, or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use kontiki::machine::Inbox;
use kontiki::transport::{Answerer, AskError, Asking, Notice, OutgoingSnapshot, Peers, Transport};
use kontiki_core::{Envelope, Index, Lane, Membership, NodeId, SnapshotOffer, SnapshotStore};
use tokio::sync::mpsc;

use crate::seeded::lock;

/// The capacity of each channel of a node. A full channel drops messages, as any transport may.
const MESSAGES_MAX: usize = 4096;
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

/// The receiving side of one run of a node.
struct Endpoint {
    control: mpsc::Sender<Vec<Envelope>>,
    bulk: mpsc::Sender<Vec<Envelope>>,
    notices: mpsc::Sender<Notice>,
    snapshots: Arc<dyn SnapshotStore>,
    answerer: OnceLock<Answerer>,
    /// The nodes whose removal this node knows to be committed.
    removed: Mutex<BTreeSet<NodeId>>,
}

impl Network {
    /// Connects a new run of a node.
    pub(super) fn connect(
        self: Arc<Self>,
        id: NodeId,
        snapshots: Arc<dyn SnapshotStore>,
    ) -> (Arc<Link>, Inbox) {
        let (control, control_inbox) = mpsc::channel(MESSAGES_MAX);
        let (bulk, bulk_inbox) = mpsc::channel(MESSAGES_MAX);
        let (notices, notice_inbox) = mpsc::channel(MESSAGES_MAX);
        let own = Arc::new(Endpoint {
            control,
            bulk,
            notices,
            snapshots,
            answerer: OnceLock::new(),
            removed: Mutex::default(),
        });
        lock(&self.0).endpoints.insert(id, Arc::clone(&own));
        let inbox = Inbox { control: control_inbox, bulk: bulk_inbox, notices: notice_inbox };
        (Arc::new(Link { network: self, id, own }), inbox)
    }

    pub(super) fn cut(&self, one: NodeId, other: NodeId) {
        lock(&self.0).cut.extend([(one, other), (other, one)]);
    }

    pub(super) fn isolate(&self, id: NodeId) {
        lock(&self.0).isolated.insert(id);
    }

    pub(super) fn heal(&self) {
        let mut state = lock(&self.0);
        state.cut.clear();
        state.isolated.clear();
        // A real transport reconnects by itself, even if its node sends nothing.
        for (id, endpoint) in &state.endpoints {
            for (_, peer) in state.endpoints.iter().filter(|(peer, _)| *peer != id) {
                endpoint.on_contact(*id, peer);
            }
        }
    }

    /// Disconnects a node, and stops it without a shutdown.
    pub(super) fn crash(&self, id: NodeId) {
        if let Some(endpoint) = lock(&self.0).endpoints.remove(&id) {
            endpoint.notify(Notice::WrongDisk("the test has cut the power of this node".into()));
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
        let State { endpoints, cut, isolated, .. } = &*lock(&self.0);
        let running = |id| endpoints.get(&id).filter(|it| !it.control.is_closed());
        let is_cut =
            cut.contains(&(from, to)) || isolated.contains(&from) || isolated.contains(&to);
        running(from).and(running(to)).filter(|_| from == to || !is_cut).cloned()
    }

    /// Copies a snapshot. Returns `None` if the link or one of the disks fails.
    fn transfer(&self, from: NodeId, outgoing: &OutgoingSnapshot) -> Option<()> {
        let OutgoingSnapshot { peer, term, ref source, .. } = *outgoing;
        let snapshot = source.snapshot().clone();
        let transfer = {
            let mut state = lock(&self.0);
            state.transfers += 1;
            state.transfers
        };
        let len_bytes = source.len_bytes();
        let offer =
            SnapshotOffer { from, term, transfer, snapshot, len_bytes, check: source.check() };
        let receiver = self.route(from, peer)?;
        let mut sink = receiver.snapshots.receive(&offer).ok()?;
        let mut chunk = vec![0; CHUNK_BYTES];
        while sink.offset() < len_bytes {
            let count = source.read_at(sink.offset(), &mut chunk).ok().filter(|it| *it > 0)?;
            self.route(from, peer).filter(|now| Arc::ptr_eq(now, &receiver))?;
            sink.write(&chunk[..count]).ok()?;
        }
        sink.publish().ok()?;
        receiver.notify(Notice::SnapshotReceived { from, term, snapshot: offer.snapshot });
        Some(())
    }
}

impl Endpoint {
    /// Stops this node, `id`, if `peer` knows of its removal.
    fn on_contact(&self, id: NodeId, peer: &Self) {
        if lock(&peer.removed).contains(&id) {
            self.notify(Notice::Removed);
        }
    }

    fn notify(&self, notice: Notice) {
        // Ignore the error: the node has stopped.
        let _ = self.notices.try_send(notice);
    }
}

/// The transport of one run of a node.
pub(super) struct Link {
    network: Arc<Network>,
    id: NodeId,
    own: Arc<Endpoint>,
}

impl Transport for Link {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        for envelope in envelopes.drain(..) {
            let Some(peer) = self.network.route(self.id, envelope.to) else { continue };
            let lane = match envelope.message.lane() {
                Lane::Control => &peer.control,
                Lane::Bulk => &peer.bulk,
            };
            let _ = lane.try_send(vec![envelope]);
            self.own.on_contact(self.id, &peer);
        }
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.network.connects(self.id, peer)
    }
}

impl Peers for Link {
    fn on_membership_committed(&self, _: Index, membership: &Arc<Membership>) {
        lock(&self.own.removed).extend(membership.removed());
    }

    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        let network = Arc::clone(&self.network);
        let id = self.id;
        kontiki_platform::spawn_blocking(move || {
            let last = network.transfer(id, &outgoing).map(|()| outgoing.source.snapshot().last);
            outgoing.end(last);
        });
    }

    fn ask(&self, peer: NodeId, question: Bytes) -> Asking {
        if let Some(peer) = self.network.route(self.id, peer) {
            self.own.on_contact(self.id, &peer);
        }
        let network = Arc::clone(&self.network);
        let id = self.id;
        Box::pin(async move {
            let answerer = || {
                let found = network.route(id, peer).and_then(|it| it.answerer.get().cloned());
                let reason = || "it has stopped, or the link is cut".to_owned();
                found.ok_or_else(|| AskError::Unreachable { leader: peer, reason: reason() })
            };
            let reply = answerer()?.answer(id, question).await;
            answerer().map(|_| reply)
        })
    }

    fn answer_with(&self, answerer: Answerer) {
        self.own.answerer.get_or_init(|| answerer);
    }
}
