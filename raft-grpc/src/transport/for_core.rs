//! [`CoreTransport`], the transport for a program that drives the core from an event loop of its own.
//!
//! A member that has lost its disk has forgotten its votes and entries. The transport refuses such a
//! member only if it knows the disk that the group has recorded. So the transport must learn each
//! membership before this node acknowledges it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::pending;
use std::sync::Arc;

use futures_util::future::FutureExt;
use futures_util::stream::BoxStream;
use kontiki_core::{
    Envelope, Event, Index, LogPosition, Membership, NodeId, Raft, SnapshotStore,
    SnapshotStoreError, Stop, Term, Transport,
};
use kontiki_platform::{JoinSet, spawn_blocking};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, StreamMap};

use super::GrpcTransport;
use crate::config::{ClusterId, Config, ConfigError, Identity};
use crate::peers::event::PeerEvent;
use crate::protocol::proto::Standing;
use crate::protocol::refusal::Refused;
use crate::services::messages::{Inbound, Receivers};

/// A [`GrpcTransport`] that performs the network effects of a core, and hands out its events.
///
/// Starting and sending need the core, so the addresses and the recorded disks are never older than a
/// message. Dropping the transport closes its listener and its connections.
pub struct CoreTransport {
    grpc: Arc<GrpcTransport>,
    snapshots: Arc<dyn SnapshotStore>,
    /// The newest membership that the transport knows.
    membership: Arc<Membership>,
    /// The buffer for one outgoing message.
    outgoing: Vec<Envelope>,
    events: mpsc::Receiver<PeerEvent>,
    control: ReceivingLane,
    bulk: ReceivingLane,
    /// The newest snapshot transfer to each peer. A replaced transfer reports nothing, because the core
    /// would take its end for that of the present one.
    transfers: StreamMap<NodeId, BoxStream<'static, Option<LogPosition>>>,
    _server: JoinSet<()>,
}

/// The reason why a [`CoreTransport`] does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CoreTransportError {
    /// The log is an outdated copy, as after [`Stop::RunsTwice`]. Only the engine can bring it up to date.
    #[error(
        "this data directory is an outdated copy, and may lack votes and entries of its member; \
         start the node on the original directory, or replace the member by one with a new id"
    )]
    OutdatedCopy,
    /// A setting or an address is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl CoreTransport {
    /// Connects to the members that `raft` knows, and serves them on `listener`. A node that waits to be added
    /// knows none, and needs the present members in `peers`. The addresses of the membership replace those
    /// of `peers`. The transport sends the newest of the `snapshots`, and adds those that it receives.
    ///
    /// # Errors
    /// See [`CoreTransportError`].
    ///
    /// # Panics
    /// Panics outside of a tokio runtime.
    pub fn start(
        raft: &Raft,
        cluster: ClusterId,
        config: Config,
        peers: &BTreeMap<NodeId, String>,
        listener: TcpListener,
        snapshots: impl SnapshotStore,
    ) -> Result<Self, CoreTransportError> {
        if raft.awaited_voters().is_some() {
            return Err(CoreTransportError::OutdatedCopy);
        }
        let incarnation = raft.incarnation().expect("`Raft::restore` requires an incarnation");
        let identity = Identity { cluster, node: raft.id(), incarnation };
        let snapshots: Arc<dyn SnapshotStore> = Arc::new(snapshots);
        let (inbound, Receivers { control, bulk, events }) =
            Inbound::channels(Arc::clone(&snapshots));
        let grpc = GrpcTransport::start(identity, config, peers, inbound)?;
        if raft.last().index == Index::ZERO && raft.membership().voters().eq([raft.id()]) {
            // The only founder calls no peer, so only a call can show that its group exists.
            grpc.set_standing(Standing::Founding);
        }
        if let Some(committed) = raft.snapshot_at(raft.commit_index()) {
            grpc.commit_membership(committed.membership_index, &committed.membership);
        }
        grpc.adopt_membership(raft.membership());
        let mut server = JoinSet::new();
        server.spawn(grpc.serve(listener, pending()).map(drop));
        Ok(Self {
            grpc: Arc::new(grpc),
            snapshots,
            membership: Arc::clone(raft.membership()),
            outgoing: Vec::new(),
            events,
            control: ReceivingLane::new(control),
            bulk: ReceivingLane::new(bulk),
            transfers: StreamMap::new(),
            _server: server,
        })
    }

    /// Returns the next event for the core. Votes and heartbeats never wait behind entries. An
    /// [`Event::Stop`] says that this node must stop for good.
    ///
    /// No event is lost if the future is dropped, so you can use it in `select!`.
    pub async fn recv(&mut self) -> Event {
        loop {
            let event = tokio::select! {
                biased;
                Some(event) = self.events.recv() => event,
                Some((peer, last)) = self.transfers.next() => return Event::SnapshotSent { peer, last },
                Some(envelope) = self.control.recv() => return Event::Receive(envelope),
                Some(envelope) = self.bulk.recv() => return Event::Receive(envelope),
                else => pending().await,
            };
            if let Some(event) = self.for_core(event) {
                return event;
            }
        }
    }

    /// Performs [`Effect::Send`](kontiki_core::Effect::Send). Never blocks.
    ///
    /// This first adopts the membership of `raft`, so
    /// [`Effect::MembershipChanged`](kontiki_core::Effect::MembershipChanged) needs no call.
    ///
    /// # Panics
    /// May panic outside of a tokio runtime.
    pub fn send(&mut self, raft: &Raft, envelope: Envelope) {
        if !Arc::ptr_eq(&self.membership, raft.membership()) {
            self.membership = Arc::clone(raft.membership());
            self.grpc.adopt_membership(&self.membership);
        }
        self.outgoing.push(envelope);
        self.grpc.send(&mut self.outgoing);
    }

    /// Performs [`Effect::MembershipCommitted`](kontiki_core::Effect::MembershipCommitted).
    ///
    /// # Panics
    /// May panic outside of a tokio runtime.
    pub fn commit_membership(&mut self, index: Index, membership: &Arc<Membership>) {
        self.grpc.commit_membership(index, membership);
        self.membership = Arc::clone(membership);
    }

    /// Performs [`Effect::SendSnapshot`](kontiki_core::Effect::SendSnapshot). [`recv`](Self::recv) begins the
    /// transfer, and reports its end.
    pub fn send_snapshot(&mut self, peer: NodeId, term: Term) {
        let (grpc, snapshots) = (Arc::clone(&self.grpc), Arc::clone(&self.snapshots));
        let transfer = async move {
            let newest = spawn_blocking(move || snapshots.newest()).await??;
            let file = newest.ok_or("this node has no snapshot")?;
            Ok(grpc.send_snapshot(peer, term, file).await?)
        };
        let warn = move |error: &SnapshotStoreError| {
            tracing::warn!(peer = %peer.display(), %error, "a snapshot transfer failed");
        };
        let ended = transfer.map(move |sent| Result::inspect_err(sent, warn).ok());
        self.transfers.insert(peer, Box::pin(ended.into_stream()));
    }

    /// Performs [`Effect::CancelSnapshots`](kontiki_core::Effect::CancelSnapshots).
    pub fn cancel_snapshots(&mut self) {
        self.transfers.clear();
        self.grpc.cancel_snapshots();
    }

    /// Returns the transport itself, for its statistics and its RPCs.
    pub fn grpc(&self) -> &GrpcTransport {
        &self.grpc
    }

    fn for_core(&self, event: PeerEvent) -> Option<Event> {
        let own = self.grpc.identity().cluster;
        let informant = match event {
            PeerEvent::FoundedBefore { peer, cluster, .. } if cluster == own => peer,
            // The message of this refusal advises the users of the engine.
            PeerEvent::RefusedUs { peer, reason: Refused::Incarnation { .. }, .. } => peer,
            event => return event.into_core_event(),
        };
        Some(Event::Stop(Stop::WrongDisk(format!(
            "node {informant:#} knows this node with another data directory; correct the directory, or \
             remove this member and add a node with a new id"
        ))))
    }
}

impl fmt::Debug for CoreTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoreTransport").field("grpc", &self.grpc).finish_non_exhaustive()
    }
}

/// Hands out the messages of one lane singly.
struct ReceivingLane {
    batches: mpsc::Receiver<Vec<Envelope>>,
    batch: VecDeque<Envelope>,
}

impl ReceivingLane {
    fn new(batches: mpsc::Receiver<Vec<Envelope>>) -> Self {
        Self { batches, batch: VecDeque::new() }
    }

    async fn recv(&mut self) -> Option<Envelope> {
        while self.batch.is_empty() {
            self.batch = self.batches.recv().await?.into();
        }
        self.batch.pop_front()
    }
}
