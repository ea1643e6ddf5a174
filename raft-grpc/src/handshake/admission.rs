//! Admission control for peers: the server's side of the handshake decides which nodes may open a
//! stream to this node.
//!
//! Two kinds of nodes are admitted: members that the engine has named, and *unknown members*. An unknown
//! member belongs to a configuration that this node does not know yet, as its leader or a candidate may
//! (thesis §4.1: a server accepts requests from servers outside its own configuration). This node opens
//! streams to it at the address that another member gives, or that it [announces](super::moved). The number of
//! unknown members is limited, and each is removed once it has no open streams.
//!
//! In both cases the handshake must be [confirmed](super::confirm) first. Until then, this node
//! records none of the caller's claims and opens no stream to it.
//!
//! A node is rejected if it belongs to another group, was removed, has a certificate for another
//! node, has another disk than the known one, or is a second process with the same identity.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::Uri;
use kontiki_core::NodeId;
use kontiki_core::internal::handshake::DiskMatch;
use tokio::time::timeout;
use tonic::{Request, Status};

use super::Handshaker;
use super::confirm::Unconfirmed;
use crate::net::address;
use crate::net::incoming::Client;
use crate::net::tls::{PeerCertificate, Tls};
use crate::peers::Added;
use crate::peers::event::{PeerEvent, report};
use crate::peers::peer::{Kind, Peer};
use crate::protocol::hello::{ConnectReason, Hello};
use crate::protocol::refusal::HandshakeError;

impl Handshaker {
    /// Performs the server's side of the handshake. Each reason for a rejection is logged once a
    /// minute.
    pub(crate) async fn accept<T>(
        self: &Arc<Self>,
        request: &Request<T>,
    ) -> Result<(Hello, Arc<Peer>), Status> {
        self.check_open()?;
        let caller = Client::of(request);
        let hello = Hello::read(request.metadata(), self.identity.node);
        let is_named_disk = hello.as_ref().ok().and_then(|it| self.is_named_disk(it));
        let admitted = match hello.and_then(|hello| self.check(hello, caller)) {
            Ok(hello) => {
                self.check_started()?;
                let announced = self.announced_by(&hello, request.metadata());
                self.admit(hello, announced.unwrap_or_default(), caller).await
            }
            Err(error) => Err(error),
        };
        // A shutdown in the meantime has removed all peers, so every caller looks unknown.
        self.check_open()?;
        if let (Ok(_), Some(caller)) = (&admitted, caller) {
            caller.accept();
        }
        admitted.map_err(|error| {
            let reason = error.to_string();
            if !matches!(error, HandshakeError::Replaced { .. }) && self.should_log(&reason) {
                let remote = caller.and_then(Client::remote);
                if let HandshakeError::Duplicate { from, .. } = error {
                    tracing::error!(remote, reason, "handshake rejected");
                    report(&self.events, PeerEvent::Twins { peer: from });
                } else {
                    tracing::warn!(remote, reason, "handshake rejected");
                }
            }
            error.into_status(is_named_disk)
        })
    }

    /// Performs the checks that need no confirmation of the handshake.
    fn check(&self, hello: Hello, caller: Option<&Client>) -> Result<Hello, HandshakeError> {
        let ours = &self.identity;
        self.check_same_cluster(&hello)?;
        hello.check(ours)?;
        let from = hello.from.node;
        if let Some(certificate) = caller.and_then(|it| it.certificate.as_ref()) {
            Tls::check_node(certificate, from, ours.node)?;
        }
        if self.peers.is_removed(from) {
            return Err(HandshakeError::Removed { from, node: ours.node });
        }
        Ok(hello)
    }

    /// Confirms the handshake, and checks that the node has kept its data and that no other process
    /// with the same identity is running.
    async fn admit(
        self: &Arc<Self>,
        hello: Hello,
        announced: Vec<Uri>,
        caller: Option<&Client>,
    ) -> Result<(Hello, Arc<Peer>), HandshakeError> {
        let (from, node) = (hello.from.node, self.identity.node);
        let known = self.peers.get(from).filter(|peer| peer.is_confirmed(hello.session));
        let peer = match known {
            Some(peer) => peer,
            None => self.authenticate(&hello, announced).await?,
        };
        if let Some(certificate) = caller.and_then(|it| it.certificate.as_ref()) {
            self.check_host(certificate, &peer)?;
        }
        let standing = hello.claim.standing.for_rules();
        if peer.known().compare(hello.from.incarnation, standing) == DiskMatch::Replaces {
            peer.expect_incarnation(hello.from.incarnation, || self.connect(&peer));
        }
        if self.awaits_first_leader() {
            // The first election needs every founder, also one that has lost its disk meanwhile.
            peer.forget_other_disk(hello.from.incarnation);
        }
        peer.check_incarnation(hello.from.incarnation, node, &self.events)?;
        // Leave the other half for the rest of the handshake.
        let max_wait = self.config().handshake_timeout / 2;
        match peer.inbound.admit(hello.session, max_wait).await {
            Ok(()) => Ok((hello, peer)),
            Err(_) => Err(HandshakeError::Duplicate { from, node }),
        }
    }

    /// Checks that the sender of an accepted handshake is still admitted. A stream of calls needs this,
    /// because the peer's state does not end it.
    pub(crate) fn check_still_admitted(&self, hello: &Hello, peer: &Peer) -> Result<(), Status> {
        if peer.inbound.is_admitted(hello.session) && peer.disk() == Some(hello.from.incarnation) {
            return Ok(());
        }
        Err(match self.check(*hello, None) {
            Err(error) => error.into_status(self.is_named_disk(hello)),
            Ok(_) => Status::aborted("the node is no longer a peer, or another process has its id"),
        })
    }

    /// Checks that this node can tell members from other nodes. It listens before the engine has
    /// named its peers, and the other members may connect at once.
    fn check_started(&self) -> Result<(), Status> {
        if !self.peers.knows_members() && self.waits_for_peers.load(Relaxed) {
            let node = self.identity.node;
            let reason = format!("node {node:#} does not know its members yet; the caller retries");
            return Err(Status::unavailable(reason));
        }
        Ok(())
    }

    /// Returns the peer that sent `hello`, after the node has confirmed it.
    async fn authenticate(
        self: &Arc<Self>,
        hello: &Hello,
        announced: Vec<Uri>,
    ) -> Result<Arc<Peer>, HandshakeError> {
        let (from, node) = (hello.from.node, self.identity.node);
        self.check_reason(hello)?;
        let known = self.peers.get(from);
        let confirming = known.as_ref().map_or(&self.confirming, |known| &known.confirming);
        let late = || HandshakeError::Late { from, node };
        let confirmed = timeout(self.config().handshake_timeout * 3 / 4, async {
            let permit = Arc::clone(confirming).acquire_owned().await;
            let (handshaker, hello) = (Arc::clone(self), *hello);
            // The task outlives this call. On a slow network, the caller's next handshake finds the
            // result.
            let task = self.dialer.runtime.spawn(async move {
                let _permit = permit;
                handshaker.confirm_and_record(&hello, &announced).await
            });
            task.await.unwrap_or_else(|_| Err(late()))
        });
        confirmed.await.unwrap_or_else(|_| Err(late()))
    }

    /// Checks that a certificate without a node id names the host of `peer`.
    ///
    /// Another member may have given the address at which `peer` has confirmed its handshake. So
    /// that it cannot give its own and pose as `peer`, its certificate is not accepted there.
    fn check_host(&self, certificate: &PeerCertificate, peer: &Peer) -> Result<(), HandshakeError> {
        if !self.dialer.tls.as_ref().is_some_and(|tls| tls.must_name_host(certificate)) {
            return Ok(());
        }
        let is_named = |address: &Uri| certificate.check_host(address::host(address)).is_ok();
        let peers = self.peers.all();
        let mut others = peers.iter().filter(|it| it.id != peer.id);
        if peer.has_address(is_named)
            || peer.addresses().iter().any(is_named) && !others.any(|it| it.has_address(is_named))
        {
            return Ok(());
        }
        let addresses = address::list(&peer.addresses());
        Err(HandshakeError::CertificateHost { from: peer.id, node: self.identity.node, addresses })
    }

    /// Rejects a node that only calls back, unless it is a peer. Otherwise two nodes that are not
    /// each other's peers would call each other back forever.
    fn check_reason(&self, hello: &Hello) -> Result<(), HandshakeError> {
        let (from, node) = (hello.from.node, self.identity.node);
        let is_peer = self.peers.get(from).is_some_and(|it| it.kind() == Kind::Member);
        if hello.reason == ConnectReason::CallBack && !is_peer {
            let reason = "it calls back, but this node has not connected to it".to_owned();
            return Err(HandshakeError::Unknown { from, node, reason });
        }
        Ok(())
    }

    async fn confirm_and_record(
        self: &Arc<Self>,
        hello: &Hello,
        announced: &[Uri],
    ) -> Result<Arc<Peer>, HandshakeError> {
        let (from, node) = (hello.from.node, self.identity.node);
        if let Some(peer) = self.peers.get(from).filter(|peer| peer.is_confirmed(hello.session)) {
            return Ok(peer); // Another handshake was confirmed while this one waited.
        }
        let address = match self.confirm(hello, announced).await {
            Ok(address) => address,
            Err(Unconfirmed::Denied) => {
                let known = self.peers.get(from).and_then(|peer| peer.disk());
                // Only a copy of the data directory has the same incarnation.
                return Err(match known == Some(hello.from.incarnation) {
                    true => HandshakeError::Duplicate { from, node },
                    false => HandshakeError::Denied { from, node },
                });
            }
            Err(Unconfirmed::NotFound(reason)) => {
                return Err(match self.peers.get(from) {
                    Some(_) => HandshakeError::Unconfirmed { from, node, reason },
                    None => HandshakeError::Unknown { from, node, reason },
                });
            }
        };
        self.check_reason(hello)?; // The peers may have changed in the meantime.
        let peer = self.find_or_add(from, &address)?;
        if peer.kind() == Kind::Unknown {
            peer.set_addresses(vec![address.clone()], || self.connect(&peer));
        }
        peer.on_confirmed(hello.session, address);
        Ok(peer)
    }

    /// Returns the peer with this id, which is an unknown member if it is new.
    fn find_or_add(&self, from: NodeId, address: &Uri) -> Result<Arc<Peer>, HandshakeError> {
        match self.peers.add_unknown(from, self.config()) {
            Added::Before(peer) => Ok(peer),
            Added::New(peer) => {
                let address = address.to_string();
                tracing::info!(node = %from.display(), address, "unknown member connected");
                report(&self.events, PeerEvent::Unknown { node: from, address });
                Ok(peer)
            }
            Added::Refused => {
                let max = self.config().guests_max;
                Err(HandshakeError::TooManyUnknown { from, node: self.identity.node, max })
            }
        }
    }
}
