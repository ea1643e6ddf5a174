//! The service for nodes that want to join, and for confirming handshakes. It needs no handshake itself.
//!
//! Any client that can connect may ask for the members, or for a confirmation. A request to join
//! must name this cluster. If the group has a certificate authority, it also needs a certificate
//! that names no other node. If the settings demand it, that certificate must name the node's id or
//! host. The engine then decides on the request.

use std::fmt;
use std::sync::{Arc, OnceLock};

use kontiki_core::NodeId;
use kontiki_platform::Boxed;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::handshake::Handshaker;
use crate::net::address;
use crate::net::incoming::Client;
use crate::net::tls::{PeerCertificate, Tls};
use crate::protocol::proto::{self, JoinRequest, JoinResponse, discovery_server::Discovery};

/// The most requests to join that wait for the group at a time.
const JOINS_MAX: usize = 8;

/// Decides on the request of a node to join the group.
pub type JoinFn =
    dyn Fn(NodeId, Option<Credentials>, JoinRequest) -> Boxed<'static, JoinResponse> + Send + Sync;

/// The certificate of a request to join. The group's authority has signed it, and it names no other id.
pub struct Credentials(Arc<PeerCertificate>);

impl Credentials {
    /// Returns whether the certificate is valid for the node's member, which has these stored addresses.
    pub fn are_of_member_at(&self, addresses: &str) -> bool {
        let addresses = address::parse_all(addresses, true).unwrap_or_default();
        let is_named = |address| self.0.check_host(address::host(address)).is_ok();
        Tls::names_member(&self.0) || addresses.iter().any(is_named)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

pub(crate) struct DiscoveryService {
    handshaker: Arc<Handshaker>,
    /// Set when the node has started.
    pub(crate) on_join: OnceLock<Box<JoinFn>>,
    joins: Semaphore,
}

impl DiscoveryService {
    pub(crate) fn new(handshaker: Arc<Handshaker>) -> Self {
        Self { handshaker, on_join: OnceLock::new(), joins: Semaphore::new(JOINS_MAX) }
    }

    /// Returns the id and the certificate of the node if it could connect as a member afterwards.
    fn check_join(
        &self,
        request: &Request<JoinRequest>,
    ) -> Result<(NodeId, Option<Credentials>), Status> {
        let Handshaker { identity, dialer, .. } = &*self.handshaker;
        let JoinRequest { cluster, node, address, .. } = request.get_ref();
        let node = NodeId::new(*node).filter(|_| *cluster == identity.cluster.0);
        let node =
            node.ok_or_else(|| Status::invalid_argument("the node or the cluster is wrong"))?;
        let addresses = dialer.parse(address).map_err(|reason| {
            Status::invalid_argument(format!(
                "invalid address {address:?}: {reason}; write it as host:port"
            ))
        })?;
        let Some(tls) = dialer.tls.as_ref().filter(|tls| tls.has_authority()) else {
            return Ok((node, None));
        };
        let certificate = Client::of(request).and_then(|caller| caller.certificate.as_ref());
        let certificate = certificate.ok_or_else(|| {
            Status::permission_denied("a node needs a certificate to join; use an https address")
        })?;
        Tls::check_node(certificate, node, identity.node)
            .map_err(|error| error.into_status(None))?;
        let is_named = |address| certificate.check_host(address::host(address)).is_ok();
        if tls.must_name_host(certificate) && !addresses.iter().any(is_named) {
            return Err(Status::permission_denied(format!(
                "the certificate names neither node {node:#} nor the host of {address}; issue one that does"
            )));
        }
        Ok((node, Some(Credentials(Arc::clone(certificate)))))
    }
}

impl fmt::Debug for DiscoveryService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscoveryService").finish_non_exhaustive()
    }
}

#[tonic::async_trait]
impl Discovery for DiscoveryService {
    async fn introduce(
        &self,
        _request: Request<proto::IntroduceRequest>,
    ) -> Result<Response<proto::Introduction>, Status> {
        self.handshaker.introduction().map(Response::new)
    }

    async fn confirm(
        &self,
        request: Request<proto::ConfirmRequest>,
    ) -> Result<Response<proto::ConfirmResponse>, Status> {
        self.handshaker.check_open()?;
        let answer = self.handshaker.answer_confirm(request.get_ref());
        Ok(Response::new(proto::ConfirmResponse { answer }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let on_join =
            self.on_join.get().ok_or_else(|| Status::unavailable("the member is starting"))?;
        let (node, credentials) = self.check_join(&request)?;
        let _permit = self.joins.try_acquire().map_err(|_| {
            Status::resource_exhausted(format!("{JOINS_MAX} other nodes are joining; retry later"))
        })?;
        Ok(Response::new(on_join(node, credentials, request.into_inner()).await))
    }
}
