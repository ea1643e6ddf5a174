//! [`PeerPort`]: the services of a node inside the gRPC server of its program.
//!
//! If the node has a certificate authority, it verifies the certificate of each request itself.
//! While no node runs behind the port, every request is rejected as stopped.

use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use http::{Request, Response};
use parking_lot::RwLock;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::NamedService;

use super::GrpcTransport;
use super::routes::Routes;
use crate::net::checked;
use crate::net::dialer::Dialer;
use crate::net::liveness::Senders;
use crate::net::tls::{PeerCertificate, ReadCertificates};
use crate::protocol::refusal::HandshakeError;

/// The peer port of a node as a service for tonic's `add_service`, so that Raft shares a port with
/// your own services. Clones share the node.
///
/// The port takes all paths that begin with `/kontiki.raft.v1.`. While no node runs behind it, other
/// members treat it as closed, and replace a leader at once. A later node may use it again.
///
/// The limits of your server apply to the connections. Peers keep their streams open, so stop the node
/// before the server, and let no layer buffer these requests or limit their size.
#[derive(Clone, Debug, Default)]
pub struct PeerPort {
    routes: Arc<RwLock<Weak<Routes>>>,
    read_certificates: Option<ReadCertificates>,
}

impl PeerPort {
    /// Creates a port without a node.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a port for a server with TLS: `PeerPort::with_tls(tonic::Request::peer_certs)`.
    ///
    /// The server must ask clients for a certificate, and present one that is valid for its node. The
    /// node checks the certificate of each request against its own authority. A revocation therefore
    /// refuses new streams, but ends no open one. With a secret, take the certificates from
    /// [`Secret::member_tls`](crate::Secret::member_tls).
    #[cfg(feature = "tls")]
    pub fn with_tls(certificates: ReadCertificates) -> Self {
        Self { read_certificates: Some(certificates), ..Self::default() }
    }

    fn route(
        &self,
        request: Request<Body>,
    ) -> Result<BoxFuture<Response<Body>, Infallible>, Status> {
        let routes = self.routes.read().upgrade();
        let routes = routes.filter(|routes| routes.handshaker.check_open().is_ok());
        let routes = routes.ok_or_else(|| HandshakeError::Stopped.into_status(None))?;
        let certificate = self.certificate(&routes.handshaker.dialer, &request);
        let certificate = certificate.map_err(Status::unauthenticated)?;
        Ok(routes.route(routes.connections.unlimited(certificate.map(Arc::new)), request))
    }

    /// Returns the verified certificate of the caller, if the node requires one.
    fn certificate(
        &self,
        dialer: &Dialer,
        request: &Request<Body>,
    ) -> Result<Option<PeerCertificate>, String> {
        let Some(tls) = dialer.tls.as_ref().filter(|it| it.has_authority()) else {
            return Ok(None);
        };
        let read = self.read_certificates.ok_or(
            "the node has certificates, but its port cannot see those of callers; create it with \
             PeerPort::with_tls",
        )?;
        let request =
            tonic::Request::from_parts(Default::default(), request.extensions().clone(), ());
        tls.verify_caller(read, &request).map(Some)
    }
}

impl GrpcTransport {
    /// Serves other nodes through `port`, until this transport is shut down.
    pub fn mount(&self, port: &PeerPort) {
        *port.routes.write() = Arc::downgrade(&self.routes);
    }
}

impl NamedService for PeerPort {
    // Tonic makes a route of this name, in which the braces match all services of the package.
    const NAME: &str = "kontiki.raft.v1.{service}";
}

impl Service<Request<Body>> for PeerPort {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        checked::serve(request, Senders::default(), |request| {
            self.route(request).unwrap_or_else(|status| Box::pin(ready(Ok(status.into_http()))))
        })
    }
}
