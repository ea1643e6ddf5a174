//! [`GrpcTransport`], the engine's handle to the transport.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use kontiki_core::{
    Envelope, Incarnation, Index, Membership, Message, NodeId, Refusal, Requests, SnapshotSource,
    Term, Transport,
};
use kontiki_platform::{JoinSet, Listener};
#[cfg(feature = "tls")]
use kontiki_tls::{Expiry, warn_before_expiry};
use tokio::net::TcpListener;

use crate::accept::Connections;
use crate::address;
use crate::config::{Config, ConfigError, Identity};
use crate::hello::{ADMIN_REVISION, RUNS_REVISION, STREAMS_REVISION};
use crate::host::HostInbound;
use crate::kinship::Standing;
use crate::link;
use crate::peer::{Kind, Peer};
use crate::server::Server;
use crate::service::{Inbound, PeerService};
use crate::shared::Shared;
use crate::snapshot::{self, SnapshotSending};
use crate::stats::{PeerStats, TransferStats};

/// The transport of one node. Dropping it closes all streams.
#[derive(Debug)]
pub struct GrpcTransport {
    pub(crate) shared: Arc<Shared>,
    pub(crate) service: Arc<PeerService>,
    /// The tasks that look for peers, and warn before certificates expire. Dropping the set ends them.
    _tasks: JoinSet<()>,
}

/// Peers and membership.
impl GrpcTransport {
    /// Creates a transport and starts to connect to `peers`.
    ///
    /// See [`set_peer`](Self::set_peer) for the format of addresses. An entry for this node itself
    /// is ignored. Call [`serve`](Self::serve) too: without it, `inbound` receives nothing, and
    /// peers do not accept messages of this node.
    ///
    /// # Errors
    /// Returns an error if a setting or an address is invalid.
    ///
    /// # Panics
    /// Panics outside of a tokio runtime.
    pub fn start(
        identity: Identity,
        config: Config,
        peers: &BTreeMap<NodeId, String>,
        inbound: Inbound,
    ) -> Result<Self, ConfigError> {
        Self::start_with(identity, config, peers, inbound, None)
    }

    pub(crate) fn start_with(
        identity: Identity,
        config: Config,
        peers: &BTreeMap<NodeId, String>,
        inbound: Inbound,
        groups: Option<HostInbound>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let shared = Arc::new(Shared::new(identity, config, inbound.events.clone(), groups)?);
        let mut tasks = JoinSet::new();
        if !shared.seeds.is_empty() {
            tasks.spawn(Arc::clone(&shared).look_for_peers());
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = shared.tls.clone() {
            tasks.spawn(warn_before_expiry("peer", move || tls.expiries()));
        }
        let service = Arc::new(PeerService { shared: Arc::clone(&shared), inbound });
        let transport = Self { shared, service, _tasks: tasks };
        for (&node, address) in peers {
            transport.set_peer(node, address)?;
        }
        Ok(transport)
    }

    /// Returns the cluster, the id and the disk of this node.
    pub fn identity(&self) -> Identity {
        self.shared.identity
    }

    /// Adds a peer, or changes its address.
    ///
    /// An address is `host:port`, optionally with the scheme `http://` or `https://`. Several
    /// addresses, separated by commas, are tried in turn. Open streams stay if they lead to one of
    /// the addresses. Otherwise new streams are opened, which then send the queued messages.
    ///
    /// # Errors
    /// Returns an error if an address is invalid. Nothing changes then.
    pub fn set_peer(&self, node: NodeId, address: &str) -> Result<(), ConfigError> {
        let addresses = address::parse_all(address, self.shared.tls.is_some())
            .map_err(|reason| ConfigError::Address { node, address: address.to_owned(), reason })?;
        let mut peers = self.shared.peers();
        if node == self.shared.identity.node || peers.closed {
            return Ok(());
        }
        peers.were_named = true;
        peers.removed.remove(&node);
        let new = || Arc::new(Peer::new(node, Kind::Peer, &self.shared.config));
        let peer = Arc::clone(peers.by_id.entry(node).or_insert_with(new));
        peer.become_peer();
        peer.set_addresses(addresses, || link::start(&self.shared, &peer));
        Ok(())
    }

    /// Removes a peer and closes all streams to and from it. If the node connects again, it is a
    /// guest, unless it was [marked as removed](Self::mark_removed).
    pub fn remove_peer(&self, node: NodeId) {
        if let Some(peer) = self.shared.peer(node) {
            self.shared.remove(&peer);
        }
    }

    /// Removes a node that was removed from the cluster, and rejects its handshakes with
    /// [`Refused::Removed`](crate::Refused::Removed). Call this only after the removal is
    /// committed, because the removed node stops for good when it learns of it.
    pub fn mark_removed(&self, node: NodeId) {
        self.shared.peers().removed.insert(node);
        self.remove_peer(node);
    }

    /// Sets the only incarnation that is accepted from the peer, and closes the streams of another
    /// one. By default, the first incarnation seen is the accepted one.
    pub fn expect_incarnation(&self, node: NodeId, incarnation: Incarnation) {
        if let Some(peer) = self.shared.peer(node) {
            peer.expect_incarnation(incarnation, || link::start(&self.shared, &peer));
        }
    }

    /// Updates the peers to the members of `membership`, which is the latest in the log, committed
    /// or not. Adds and removes peers, and updates addresses and incarnations. A member with an
    /// unknown or invalid address keeps its previous one.
    pub fn follow(&self, membership: &Membership) {
        for member in membership.members() {
            if !member.address.is_empty()
                && let Err(error) = self.set_peer(member.id, &member.address)
            {
                tracing::warn!(%error, "invalid member address");
            }
            if let Some(incarnation) = member.incarnation {
                self.expect_incarnation(member.id, incarnation);
            }
        }
        let peers = self.shared.peers().by_id.clone();
        let is_gone =
            |it: &&Arc<Peer>| it.kind() == Kind::Peer && membership.member(it.id).is_none();
        peers.values().filter(is_gone).for_each(|peer| self.shared.remove(peer));
    }

    /// Publishes the latest committed membership, at `index` in the log, to nodes that want to
    /// join. Marks its removed members as [removed](Self::mark_removed).
    pub fn publish_membership(&self, index: Index, membership: Arc<Membership>) {
        for &removed in membership.removed() {
            self.mark_removed(removed);
        }
        let Identity { node, incarnation, .. } = self.shared.identity;
        if membership.member(node).is_some_and(|own| own.incarnation == Some(incarnation)) {
            self.set_standing(Standing::Recorded);
        }
        self.shared.peers().membership = Some((index, membership));
    }
}

/// Snapshot transfers.
impl GrpcTransport {
    /// Sends the snapshot `source` to `peer`, as the leader of `term`.
    ///
    /// Replaces the current transfer to the same peer. Resumes after a broken connection, and fails
    /// after [`snapshot_stall_timeout`](Config::snapshot_stall_timeout) without progress. The
    /// returned future resolves at the end of the transfer, which continues if the future is
    /// dropped.
    pub fn send_snapshot(
        &self,
        peer: NodeId,
        term: Term,
        source: Arc<dyn SnapshotSource>,
    ) -> SnapshotSending {
        snapshot::send(&self.shared, peer, term, source)
    }

    /// Returns the size of a chunk that the [rate limit](Config::snapshot_bytes_per_second) lets pass in a
    /// fraction of a second, up to `bytes_max`.
    pub fn snapshot_chunk_bytes(&self, bytes_max: usize) -> usize {
        self.shared.rate_limit.chunk_bytes(bytes_max)
    }

    /// Counts bytes of a state that travel in questions against the rate limit of snapshots. The future
    /// waits until they may be sent.
    pub fn pace_snapshot(&self, bytes: usize) -> impl Future<Output = ()> + Send + use<> {
        self.shared.rate_limit.acquire(bytes as u64)
    }

    /// Cancels all outgoing transfers.
    pub fn cancel_snapshots(&self) {
        for peer in self.shared.peers().by_id.values() {
            peer.outgoing_transfer.cancel();
        }
    }

    /// Returns the sender and the progress of the snapshot that is being received.
    pub fn receiving(&self) -> Option<(NodeId, TransferStats)> {
        self.shared.incoming.stats()
    }
}

/// Server and statistics.
impl GrpcTransport {
    /// Serves other nodes on `listener` until `shutdown` resolves, with TLS if this node has
    /// certificates. Connections without an accepted handshake are limited in number, time and
    /// bytes.
    ///
    /// # Errors
    /// Returns an error if the listener fails.
    pub fn serve(
        &self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        self.serve_on_platform(Box::new(Connections::from(listener)), true, shutdown)
    }

    /// Does the same as [`serve`](Self::serve), but without TLS, for addresses with the scheme
    /// `http`.
    ///
    /// # Errors
    /// Returns an error if the listener fails.
    pub fn serve_unencrypted(
        &self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        self.serve_on_platform(Box::new(Connections::from(listener)), false, shutdown)
    }

    /// Serves other nodes on a listener of any platform.
    #[doc(hidden)]
    pub fn serve_on_platform(
        &self,
        listener: Box<dyn Listener>,
        is_encrypted: bool,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        let service = Arc::clone(&self.service);
        let server = Server::new(service, self.shared.tls.clone().filter(|_| is_encrypted));
        async move {
            server.run(listener, shutdown).await;
            Ok(())
        }
    }

    /// Returns the statistics of each peer and guest.
    pub fn stats(&self) -> BTreeMap<NodeId, PeerStats> {
        let peers = self.shared.peers().by_id.clone();
        peers.into_iter().map(|(id, peer)| (id, peer.stats())).collect()
    }

    /// Returns whether the peer's machine answers with another disk. This is false for a peer that
    /// is silent, or whose connections are refused: a firewall or a proxy refuses them too.
    #[doc(hidden)]
    pub fn is_absent(&self, peer: NodeId) -> bool {
        self.shared.peer(peer).is_some_and(|peer| peer.has_other_disk())
    }

    /// Returns whether the peer is connected, and runs a release that reads the newest format of the log.
    pub fn is_upgraded(&self, peer: NodeId) -> bool {
        self.shared.peer(peer).is_some_and(|peer| peer.has_revision(RUNS_REVISION))
    }

    /// Returns whether the peer takes a snapshot as a stream, as far as its last handshake tells.
    pub fn takes_streams(&self, peer: NodeId) -> bool {
        self.shared.peer(peer).is_some_and(|peer| !peer.is_older_than(STREAMS_REVISION))
    }

    /// Returns the validity of the certificates and revocation lists that are in use.
    #[cfg(feature = "tls")]
    pub fn expiries(&self) -> Vec<Expiry> {
        self.shared.tls.as_ref().map(|tls| tls.expiries()).unwrap_or_default()
    }

    /// Returns the number of messages dropped because the receiver is not a peer or the sender is
    /// not this node.
    pub fn misdirected(&self) -> u64 {
        self.shared.peers().misdirected
    }

    /// Closes all streams to and from every peer. Later messages are dropped, and later handshakes
    /// are rejected with `UNAVAILABLE`.
    pub fn shutdown(&self) {
        let mut peers = self.shared.peers();
        peers.closed = true;
        let removed = std::mem::take(&mut peers.by_id);
        drop(peers);
        self.shared.close_inbound_streams();
        for peer in removed.values() {
            peer.close();
        }
    }
}

impl GrpcTransport {
    /// Refuses forwarded membership changes and leadership transfers to peers that do not support
    /// them. Such a peer would close the stream.
    ///
    /// The caller learns the leader's id. Until all nodes are upgraded, it has to send these
    /// requests to the leader.
    fn refuse_for_older_peers(&self, envelopes: &mut Vec<Envelope>) {
        let is_admin = |it: &Envelope| matches!(it.message, Message::Admin { .. });
        if !envelopes.iter().any(is_admin) {
            return;
        }
        let is_older = |id| self.shared.peer(id).is_some_and(|it| it.is_older_than(ADMIN_REVISION));
        for envelope in envelopes.extract_if(.., |it| is_admin(it) && is_older(it.to)) {
            let Envelope { from, to, term, message: Message::Admin { request, .. } } = envelope
            else {
                continue;
            };
            let outcome = Err(Refusal::NotLeader { leader: Some(to) });
            let message = Message::ProposeReply { requests: Requests::one(request), outcome };
            // If the queue is full, the request ends with an unknown outcome.
            let reply = vec![Envelope { from: to, to: from, term, message }];
            let _ = self.service.inbound.bulk.try_send(reply);
        }
    }
}

impl Transport for GrpcTransport {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        self.refuse_for_older_peers(envelopes);
        let node = self.shared.identity.node;
        let route = |it: &Envelope| (it.from == node).then(|| (it.to, it.message.lane()));
        self.shared.peers().queue(envelopes, route, |queue, envelope| queue.push(envelope));
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.shared.peer(peer).is_some_and(|peer| peer.is_connected())
    }
}

impl Drop for GrpcTransport {
    fn drop(&mut self) {
        self.shutdown();
    }
}
