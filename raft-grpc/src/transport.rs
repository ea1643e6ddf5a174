//! [`GrpcTransport`], the engine's handle to the transport.
//!
//! Sending never blocks: a message is queued for its peer, or dropped. The peers follow the newest
//! membership in the log, committed or not. A removed node is rejected only once its removal is
//! committed, because it then stops for good.

pub(crate) mod for_core;
mod hosts;
pub(crate) mod joining;
pub(crate) mod outside;
pub(crate) mod port;
mod routes;
mod server;
#[cfg(test)]
mod tests {
    mod messages;
    mod snapshots;
}

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::internal::handshake::predates;
use kontiki_core::{
    Envelope, Incarnation, Index, Lane, Membership, NodeId, SnapshotSource, Term, Transport,
};
use kontiki_platform::{JoinSet, Listener};
#[cfg(feature = "tls")]
use kontiki_tls::{Expiry, warn_before_expiry};
use tokio::net::TcpListener;

use self::routes::Routes;
use self::server::{Accepts, Server};
use crate::config::{Config, ConfigError, Identity};
use crate::handshake::{Handshaker, NodeKind};
use crate::net::accept::Connections;
use crate::net::dialer::Dialer;
use crate::peers::route::Route;
use crate::protocol::proto::Standing;
use crate::services::calls::QuestionError;
use crate::services::messages::{HostInbound, Inbound};
use crate::services::snapshots::SnapshotSending;
use crate::stats::{PeerStats, TransferStats};

/// The transport of one node. Dropping it closes all streams.
#[derive(Debug)]
#[doc(alias("RaftNetwork", "rafthttp"))]
pub struct GrpcTransport {
    pub(crate) handshaker: Arc<Handshaker>,
    pub(crate) routes: Arc<Routes>,
    /// The tasks that look for peers, and warn before certificates expire. Dropping the set ends them.
    _tasks: JoinSet<()>,
}

/// Peers and membership.
impl GrpcTransport {
    /// Creates a transport and starts to connect to `peers`.
    ///
    /// See [`set_peer`](Self::set_peer) for the format of addresses. An entry for this node itself
    /// opens no connection. Call [`serve`](Self::serve) too: without it, `inbound` receives nothing, and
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

    fn start_with(
        identity: Identity,
        config: Config,
        peers: &BTreeMap<NodeId, String>,
        inbound: Inbound,
        groups: Option<HostInbound>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let dialer = Arc::new(Dialer::new(config)?);
        let kind = if groups.is_some() { NodeKind::Host } else { NodeKind::Single };
        let handshaker = Arc::new(Handshaker::new(identity, kind, dialer, inbound.events.clone())?);
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&handshaker).look_for_peers());
        #[cfg(feature = "tls")]
        if let Some(tls) = handshaker.dialer.tls.clone() {
            tasks.spawn(warn_before_expiry("peer", move || tls.expiries()));
        }
        let routes = Arc::new(Routes::new(&handshaker, inbound, groups));
        let transport = Self { handshaker, routes, _tasks: tasks };
        for (&node, address) in peers {
            transport.set_peer(node, address)?;
        }
        Ok(transport)
    }

    /// Returns the cluster, the id and the disk of this node.
    pub fn identity(&self) -> Identity {
        self.handshaker.identity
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
        let addresses = self
            .handshaker
            .dialer
            .parse(address)
            .map_err(|reason| ConfigError::Address { node, address: address.to_owned(), reason })?;
        let handshaker = &self.handshaker;
        if node == handshaker.identity.node {
            handshaker.own_address.set_listed(addresses);
        } else {
            handshaker.peers.add_member(node, handshaker.config(), |peer| {
                peer.set_addresses(addresses, || handshaker.connect(peer));
            });
        }
        Ok(())
    }

    /// Removes a peer and closes all streams to and from it. If the node connects again, it is an
    /// unknown member, unless it was [marked as removed](Self::mark_removed).
    pub fn remove_peer(&self, node: NodeId) {
        if let Some(peer) = self.handshaker.peers.get(node) {
            self.handshaker.peers.remove(&peer);
        }
    }

    /// Removes a node that was removed from the cluster, and rejects its handshakes with
    /// [`Refused::Removed`](crate::Refused::Removed). Call this only after the removal is
    /// committed, because the removed node stops for good when it learns of it.
    pub fn mark_removed(&self, node: NodeId) {
        self.handshaker.peers.mark_removed(node);
        self.remove_peer(node);
    }

    /// Sets the only incarnation that is accepted from the peer, and closes the streams of another
    /// one. By default, the first incarnation seen is the accepted one.
    pub fn expect_incarnation(&self, node: NodeId, incarnation: Incarnation) {
        if let Some(peer) = self.handshaker.peers.get(node) {
            peer.expect_incarnation(incarnation, || self.handshaker.connect(&peer));
        }
    }

    /// Updates the peers to the members of `membership`, which is the latest in the log, committed
    /// or not. Adds and removes peers, and updates addresses and incarnations. A member with an
    /// unknown or invalid address keeps its previous one.
    pub fn follow(&self, membership: &Membership) {
        self.set_addresses(membership);
        self.expect_disks(membership);
        for peer in self.handshaker.peers.members() {
            if membership.member(peer.id).is_none() {
                self.handshaker.peers.remove(&peer);
            }
        }
    }

    /// Publishes the latest committed membership, at `index` in the log, to nodes that want to
    /// join. Marks its removed members as [removed](Self::mark_removed).
    pub fn publish_membership(&self, index: Index, membership: Arc<Membership>) {
        for &removed in membership.removed() {
            self.mark_removed(removed);
        }
        let Identity { node, incarnation, .. } = self.handshaker.identity;
        if membership.member(node).is_some_and(|own| own.incarnation == Some(incarnation)) {
            self.handshaker.foreign.set_standing(Standing::Recorded);
        }
        self.handshaker.peers.set_membership(index, membership);
    }

    /// Performs [`Effect::MembershipChanged`](kontiki_core::Effect::MembershipChanged): adds the addresses
    /// and the disks of the members. Removes no peer, because the change may still be undone.
    pub fn adopt_membership(&self, membership: &Membership) {
        self.set_addresses(membership);
        if !self.is_history(membership) {
            self.expect_disks(membership);
        }
    }

    /// Performs [`Effect::MembershipCommitted`](kontiki_core::Effect::MembershipCommitted): disconnects
    /// from the nodes that are no members, and refuses the removed ones.
    pub fn commit_membership(&self, index: Index, membership: &Arc<Membership>) {
        if self.is_history(membership) {
            return self.set_addresses(membership);
        }
        self.follow(membership);
        self.publish_membership(index, Arc::clone(membership));
    }

    fn set_addresses(&self, membership: &Membership) {
        for member in membership.members().iter().filter(|member| !member.address.is_empty()) {
            if let Err(error) = self.set_peer(member.id, &member.address) {
                tracing::warn!(%error, "a member has an invalid address; correct it");
            }
        }
    }

    fn expect_disks(&self, membership: &Membership) {
        for member in membership.members() {
            if let Some(incarnation) = member.incarnation {
                self.expect_incarnation(member.id, incarnation);
            }
        }
    }

    /// Returns whether a new member replays this membership while it catches up. Its disks and removals
    /// could make that member refuse a present one.
    fn is_history(&self, membership: &Membership) -> bool {
        let Identity { node, incarnation, .. } = self.identity();
        predates(membership, node, incarnation)
    }

    /// Describes the nodes of other groups that have called this one, or have answered at a member's
    /// address, within the last 20 handshake timeouts. At most 16 are listed.
    #[doc(alias = "split brain")]
    pub fn conflicts(&self) -> Vec<String> {
        self.handshaker.foreign.conflicts()
    }
}

/// RPCs between peers.
impl GrpcTransport {
    /// Sends an RPC request (a *question*) to a peer, and returns its answer. A question is limited
    /// to [`message_bytes_max`](Config::message_bytes_max), with a header of 32 bytes, and an
    /// answer to 2 GiB.
    ///
    /// The question is sent at most once. The call fails if the connection is lost, but has no
    /// timeout for the answer. Dropping the future cancels the question on the peer. Up to 64 MiB of
    /// questions to a peer are in flight, each counted as at least 1 KiB; further ones wait. A question fails
    /// if its answer finds 64 MiB of others waiting to be sent.
    ///
    /// # Errors
    /// See [`QuestionError`].
    #[doc(alias = "RPC")]
    pub fn ask(
        &self,
        peer: NodeId,
        question: Bytes,
    ) -> impl Future<Output = Result<Bytes, QuestionError>> + Send + use<> {
        let calls = Arc::clone(&self.routes.calls);
        async move { calls.ask(peer, Lane::Control, question).await }
    }

    /// Sets the function that answers the questions of peers. It gets the id of the sender, which
    /// the handshake has confirmed. Only the first call has an effect.
    #[doc(alias = "RPC handler")]
    pub fn answer_with<A>(&self, answer: impl Fn(NodeId, Bytes) -> A + Send + Sync + 'static)
    where
        A: Future<Output = Bytes> + Send + 'static,
    {
        let calls = &self.routes.calls;
        calls.serve_peers(Arc::new(move |from, question| Box::pin(answer(from, question))));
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
    #[doc(alias = "InstallSnapshot")]
    pub fn send_snapshot(
        &self,
        peer: NodeId,
        term: Term,
        source: Arc<dyn SnapshotSource>,
    ) -> SnapshotSending {
        self.routes.snapshots.send(peer, term, source)
    }

    /// Returns the size of a chunk that the [rate limit](Config::snapshot_bytes_per_second) lets pass in a
    /// fraction of a second, up to `bytes_max`.
    pub fn snapshot_chunk_bytes(&self, bytes_max: usize) -> usize {
        self.routes.snapshots.rate_limit.chunk_bytes(bytes_max)
    }

    /// Counts bytes of a state that travel in RPCs against the rate limit of snapshots. The future
    /// waits until they may be sent.
    pub fn pace_snapshot(&self, bytes: usize) -> impl Future<Output = ()> + Send + use<> {
        self.routes.snapshots.rate_limit.acquire(bytes as u64)
    }

    /// Cancels all outgoing transfers.
    pub fn cancel_snapshots(&self) {
        for peer in self.handshaker.peers.all() {
            peer.outgoing_transfer.cancel();
        }
    }

    /// Returns the sender and the progress of the snapshot that is being received.
    pub fn receiving(&self) -> Option<(NodeId, TransferStats)> {
        self.routes.snapshots.incoming.stats()
    }
}

/// Server and statistics.
impl GrpcTransport {
    /// Serves other nodes on `listener` until `shutdown` resolves, with TLS if this node has
    /// certificates. Connections without an accepted handshake are limited in number, time and
    /// bytes.
    ///
    /// # Errors
    /// Never returns an error. The server logs a failed accept, and retries after a pause.
    pub fn serve(
        &self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        self.serve_listener(Box::new(Connections::from(listener)), true, shutdown)
    }

    /// Does the same as [`serve`](Self::serve), but also accepts connections without TLS, for addresses
    /// with the scheme `http`.
    ///
    /// # Errors
    /// Never returns an error. The server logs a failed accept, and retries after a pause.
    pub fn serve_unencrypted(
        &self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        self.serve_listener(Box::new(Connections::from(listener)), false, shutdown)
    }

    /// Serves other nodes on a listener of any platform.
    pub(crate) fn serve_listener(
        &self,
        listener: Box<dyn Listener>,
        is_encrypted: bool,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        let accepts = if is_encrypted { Accepts::OnlyTls } else { Accepts::PlaintextToo };
        let server = Server::new(Arc::clone(&self.routes), accepts);
        async move {
            server.run(listener, shutdown).await;
            Ok(())
        }
    }

    /// Returns the statistics of each peer and unknown member.
    pub fn stats(&self) -> BTreeMap<NodeId, PeerStats> {
        self.handshaker.peers.all().iter().map(|peer| (peer.id, peer.stats())).collect()
    }

    /// Returns the validity of the certificates and revocation lists that are in use.
    #[cfg(feature = "tls")]
    pub fn expiries(&self) -> Vec<Expiry> {
        self.handshaker.dialer.tls.as_ref().map(|tls| tls.expiries()).unwrap_or_default()
    }

    /// Returns the number of messages dropped because the receiver is not a peer or the sender is
    /// not this node.
    pub fn misdirected(&self) -> u64 {
        self.handshaker.peers.misdirected()
    }

    /// Closes all streams to and from every peer. Later messages are dropped, and later handshakes
    /// are rejected with `UNAVAILABLE`.
    pub fn shutdown(&self) {
        self.handshaker.peers.close();
        self.routes.close_streams();
    }

    /// Lets the peers admit the next process of this node, while this one still sends its last messages.
    /// Unless the transport is shut down, call this before you close the log. The peers would otherwise
    /// refuse a quick restart as a [copy](crate::Refused::Twin).
    pub fn on_stopping(&self) {
        self.handshaker.is_stopping.store(true, std::sync::atomic::Ordering::SeqCst);
    }
}

impl Transport for GrpcTransport {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        let node = self.handshaker.identity.node;
        let route = |it: &Envelope| (it.from == node).then(|| (it.to, Route::of(&it.message)));
        self.handshaker.peers.queue(envelopes, route, |queue, envelope| queue.push(envelope));
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.handshaker.peers.get(peer).is_some_and(|peer| peer.is_connected())
    }
}

impl Drop for GrpcTransport {
    fn drop(&mut self) {
        self.shutdown();
    }
}
