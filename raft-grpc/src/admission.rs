//! Decides which nodes may open a stream to this node.
//!
//! Two kinds of nodes are admitted. *Peers* are members that the engine has named. *Guests* are
//! members of a configuration that this node does not know yet, such as its leader or a candidate
//! (thesis §4.1: a server accepts requests from servers outside its own configuration). This node
//! opens streams to a guest at the address that another member gives. The number of guests is
//! limited, and a guest is removed once it has no open streams.
//!
//! In both cases the handshake must be [confirmed](crate::confirm) first. Until then, this node
//! records none of the caller's claims and opens no stream to it.

use std::sync::Arc;

use http::Uri;
use kontiki_core::NodeId;
use tokio::time::timeout;
use tonic::{Request, Status};

use crate::address;
use crate::caller::Caller;
use crate::confirm::Unconfirmed;
use crate::event::{PeerEvent, report};
use crate::hello::{ConnectReason, Hello};
use crate::link;
use crate::peer::{Kind, Peer};
use crate::refusal::HandshakeError;
use crate::service::PeerService;
use crate::shared::Shared;
use crate::tls::{PeerCertificate, Tls};

impl PeerService {
    /// Performs the server's side of the handshake. Each reason for a rejection is logged once a
    /// minute.
    pub(crate) async fn accept_handshake<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(Hello, Arc<Peer>), Status> {
        self.shared.check_open()?;
        let caller = Caller::of(request);
        let hello = Hello::read(request.metadata(), self.shared.identity.node);
        let is_named_disk = hello.as_ref().ok().and_then(|it| self.shared.is_named_disk(it));
        let admitted = match hello.and_then(|hello| self.check(hello, caller)) {
            Ok(hello) => {
                self.shared.check_started()?;
                let announced = self.shared.announced_by(&hello, request.metadata());
                self.admit(hello, announced.unwrap_or_default(), caller).await
            }
            Err(error) => Err(error),
        };
        // A shutdown in the meantime has removed all peers, so every caller looks unknown.
        self.shared.check_open()?;
        if let (Ok(_), Some(caller)) = (&admitted, caller) {
            caller.accept();
        }
        admitted.map_err(|error| {
            let reason = error.to_string();
            if self.shared.should_log(&reason) {
                let remote = caller.and_then(Caller::remote);
                if let HandshakeError::Twin { from, .. } = error {
                    tracing::error!(remote, reason, "handshake rejected");
                    report(&self.shared.events, PeerEvent::Twins { peer: from });
                } else {
                    tracing::warn!(remote, reason, "handshake rejected");
                }
            }
            error.into_status(is_named_disk)
        })
    }

    /// Checks what can be checked before the handshake is confirmed.
    fn check(&self, hello: Hello, caller: Option<&Caller>) -> Result<Hello, HandshakeError> {
        let ours = &self.shared.identity;
        self.shared.check_kinship(&hello)?;
        hello.check(ours)?;
        let from = hello.from.node;
        if let Some(certificate) = caller.and_then(|it| it.certificate.as_ref()) {
            Tls::check_node(certificate, from, ours.node)?;
        }
        if self.shared.peers().removed.contains(&from) {
            return Err(HandshakeError::Removed { from, node: ours.node });
        }
        Ok(hello)
    }

    /// Confirms the handshake, and checks that the node has kept its data and that no other process
    /// with the same identity is running.
    async fn admit(
        &self,
        hello: Hello,
        announced: Vec<Uri>,
        caller: Option<&Caller>,
    ) -> Result<(Hello, Arc<Peer>), HandshakeError> {
        let (from, node) = (hello.from.node, self.shared.identity.node);
        let known = self.shared.peer(from).filter(|peer| peer.is_confirmed(hello.session));
        let peer = match known {
            Some(peer) => peer,
            None => self.shared.authenticate(&hello, announced).await?,
        };
        if let Some(certificate) = caller.and_then(|it| it.certificate.as_ref()) {
            self.shared.check_host(certificate, &peer)?;
        }
        peer.check_incarnation(hello.from.incarnation, node, &self.shared.events)?;
        // Leave the other half for the rest of the handshake.
        let max_wait = self.shared.config.handshake_timeout / 2;
        match peer.inbound.admit(hello.session, max_wait).await {
            Ok(()) => Ok((hello, peer)),
            Err(_) => Err(HandshakeError::Twin { from, node }),
        }
    }
}

impl Shared {
    pub(crate) fn check_open(&self) -> Result<(), Status> {
        if self.peers().closed {
            let node = self.identity.node;
            return Err(Status::unavailable(format!("node {node} is shutting down")));
        }
        Ok(())
    }

    /// Checks that this node can tell members from strangers. It listens before the engine has
    /// named its peers, and the other members may connect at once.
    fn check_started(&self) -> Result<(), Status> {
        let peers = self.peers();
        if !peers.were_named && peers.membership.is_none() && self.seeds.is_empty() {
            let node = self.identity.node;
            let reason = format!("node {node} does not know its members yet; the caller retries");
            return Err(Status::unavailable(reason));
        }
        Ok(())
    }

    /// Returns the peer or guest that sent `hello`, after the node has confirmed it.
    async fn authenticate(
        self: &Arc<Self>,
        hello: &Hello,
        announced: Vec<Uri>,
    ) -> Result<Arc<Peer>, HandshakeError> {
        let (from, node) = (hello.from.node, self.identity.node);
        self.check_reason(hello)?;
        let known = self.peer(from);
        let confirming = known.as_ref().map_or(&self.confirming, |known| &known.confirming);
        let late = || {
            let reason = "no answer in time; the caller retries".to_owned();
            HandshakeError::Unconfirmed { from, node, reason }
        };
        let confirmed = timeout(self.config.handshake_timeout * 3 / 4, async {
            let permit = Arc::clone(confirming).acquire_owned().await;
            let (shared, hello) = (Arc::clone(self), *hello);
            // The task outlives this call. On a slow network, the caller's next handshake finds the
            // result.
            let task = self.runtime.spawn(async move {
                let _permit = permit;
                shared.confirm_and_record(&hello, &announced).await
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
        if !self.tls.as_ref().is_some_and(|tls| tls.must_name_host(certificate)) {
            return Ok(());
        }
        let is_named = |address: &Uri| certificate.check_host(address::host(address)).is_ok();
        let peers = self.peers().by_id.clone();
        let mut others = peers.values().filter(|it| it.id != peer.id);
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
        let is_peer = self.peer(from).is_some_and(|it| it.kind() == Kind::Peer);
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
        if let Some(peer) = self.peer(from).filter(|peer| peer.is_confirmed(hello.session)) {
            return Ok(peer); // Another handshake was confirmed while this one waited.
        }
        let address = match self.confirm(hello, announced).await {
            Ok(address) => address,
            Err(Unconfirmed::Denied) => {
                let known = self.peer(from).and_then(|peer| peer.disk());
                // Only a copy of the data directory has the same incarnation.
                return Err(match known == Some(hello.from.incarnation) {
                    true => HandshakeError::Twin { from, node },
                    false => HandshakeError::Denied { from, node },
                });
            }
            Err(Unconfirmed::NotFound(reason)) => {
                return Err(match self.peer(from) {
                    Some(_) => HandshakeError::Unconfirmed { from, node, reason },
                    None => HandshakeError::Unknown { from, node, reason },
                });
            }
        };
        self.check_reason(hello)?; // The peers may have changed in the meantime.
        let peer = match self.peer(from) {
            Some(peer) if peer.kind() == Kind::Peer => peer,
            Some(guest) => self.connect_to_guest(guest, address.clone()),
            None => self.connect_to_guest(self.add_guest(from, &address)?, address.clone()),
        };
        peer.on_confirmed(hello.session, address);
        Ok(peer)
    }

    /// Opens streams to a guest, unless it has become a peer in the meantime.
    fn connect_to_guest(self: &Arc<Self>, guest: Arc<Peer>, address: Uri) -> Arc<Peer> {
        if guest.kind() == Kind::Guest {
            guest.set_addresses(vec![address], || link::start(self, &guest));
        }
        guest
    }

    fn add_guest(&self, from: NodeId, address: &Uri) -> Result<Arc<Peer>, HandshakeError> {
        let (node, max) = (self.identity.node, self.config.guests_max);
        let is_guest = |it: &&Arc<Peer>| it.kind() == Kind::Guest;
        // Look up and insert under one lock, because a guest opens two streams at the same time.
        let mut peers = self.peers();
        if let Some(guest) = peers.by_id.get(&from) {
            return Ok(Arc::clone(guest));
        }
        if peers.closed || peers.by_id.values().filter(is_guest).count() >= max {
            return Err(HandshakeError::TooManyGuests { from, node, max });
        }
        let guest = Arc::new(Peer::new(from, Kind::Guest, &self.config));
        peers.by_id.insert(from, Arc::clone(&guest));
        drop(peers);
        let address = address.to_string();
        tracing::info!(node = %from, address, "unknown member connected");
        report(&self.events, PeerEvent::Unknown { node: from, address });
        Ok(guest)
    }
}
