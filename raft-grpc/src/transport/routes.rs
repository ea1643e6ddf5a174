//! The request router: passes each request to the service that its path names, if the client's
//! certificate allows that service.
//!
//! The certificate of a *caller* (a client of the application) allows only its calls, and that of
//! an operator allows the admin service but no peer service. Any client may send keepalives.
//! Requests that need no handshake have smaller size limits.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};

use crate::config::TIMEOUT_FACTOR_MAX;
use crate::handshake::Handshaker;
use crate::net::incoming::{Client, IncomingConnections};
use crate::protocol::PACKAGE;
use crate::protocol::proto::discovery_server::{self, DiscoveryServer};
use crate::protocol::proto::lines_server::{self, LinesServer};
use crate::protocol::proto::operator_server::{self, OperatorServer};
use crate::protocol::proto::peer_server::PeerServer;
use crate::services::admin::{self, AdminService};
use crate::services::calls::Calls;
use crate::services::discovery::DiscoveryService;
use crate::services::messages::{HostInbound, Inbound, PeerService};
use crate::services::snapshots::Snapshots;

/// The size limit of a request to the discovery service, and of a tick. Neither needs a handshake.
const OPEN_REQUEST_BYTES_MAX: usize = 1 << 10;
/// The size limit of a request to join, which has an address and metadata.
const JOIN_BYTES_MAX: usize = 8 << 10;

/// The services of one node.
#[derive(Debug)]
pub(crate) struct Routes {
    pub(super) handshaker: Arc<Handshaker>,
    pub(super) connections: Arc<IncomingConnections>,
    pub(super) messages: Arc<PeerService>,
    pub(super) snapshots: Arc<Snapshots>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) admin: Arc<AdminService>,
    pub(crate) discovery: Arc<DiscoveryService>,
}

impl Routes {
    pub(super) fn new(
        handshaker: &Arc<Handshaker>,
        inbound: Inbound,
        groups: Option<HostInbound>,
    ) -> Self {
        let snapshots = Arc::new(Snapshots::new(Arc::clone(handshaker)));
        let messages = PeerService {
            handshaker: Arc::clone(handshaker),
            inbound,
            groups,
            snapshots: Arc::clone(&snapshots),
        };
        let admin = AdminService::new(handshaker.identity.node, Arc::clone(&handshaker.dialer));
        Self {
            handshaker: Arc::clone(handshaker),
            connections: IncomingConnections::new(
                handshaker.config().handshake_timeout * TIMEOUT_FACTOR_MAX,
            ),
            messages: Arc::new(messages),
            snapshots,
            calls: Arc::new(Calls::new(Arc::clone(handshaker))),
            admin: Arc::new(admin),
            discovery: Arc::new(DiscoveryService::new(Arc::clone(handshaker))),
        }
    }

    pub(super) fn route(
        &self,
        client: Client,
        mut request: Request<Body>,
    ) -> BoxFuture<Response<Body>, Infallible> {
        let may_only_call = client.may_only_call();
        let may_only_operate = client.may_only_operate();
        request.extensions_mut().insert(client);
        let bytes_max = self.handshaker.config().message_bytes_max;
        match request.uri().path().trim_start_matches('/').split_once('/').unwrap_or_default() {
            (_, "KeepAlive") => PeerServer::from_arc(Arc::clone(&self.messages))
                .max_decoding_message_size(OPEN_REQUEST_BYTES_MAX)
                .call(request),
            (lines_server::SERVICE_NAME, "OfCaller") => {
                LinesServer::from_arc(Arc::clone(&self.calls))
                    .max_decoding_message_size(self.calls.caller_bytes_max())
                    .call(request)
            }
            _ if may_only_call => {
                let reason = "the certificate of a caller allows only commands and queries";
                Box::pin(ready(Ok(Status::permission_denied(reason).into_http())))
            }
            (operator_server::SERVICE_NAME, _) => OperatorServer::from_arc(Arc::clone(&self.admin))
                .max_decoding_message_size(admin::REQUEST_BYTES_MAX)
                .call(request),
            // The command line first tries the services of the store, which must stay unimplemented.
            (service, _) if may_only_operate && service.starts_with(PACKAGE) => {
                let reason = "the certificate of an operator allows only the admin service";
                Box::pin(ready(Ok(Status::permission_denied(reason).into_http())))
            }
            (discovery_server::SERVICE_NAME, method) => {
                DiscoveryServer::from_arc(Arc::clone(&self.discovery))
                    .max_decoding_message_size(if method == "Join" {
                        JOIN_BYTES_MAX
                    } else {
                        OPEN_REQUEST_BYTES_MAX
                    })
                    .call(request)
            }
            (lines_server::SERVICE_NAME, _) => LinesServer::from_arc(Arc::clone(&self.calls))
                .max_decoding_message_size(bytes_max)
                .call(request),
            // This server also answers unknown paths, as unimplemented.
            _ => {
                self.handshaker.own_address.on_called_at(request.uri());
                PeerServer::from_arc(Arc::clone(&self.messages))
                    .max_decoding_message_size(bytes_max)
                    .call(request)
            }
        }
    }

    /// Closes every stream that another process has opened.
    pub(super) fn close_streams(&self) {
        self.handshaker.peers.end_inbound_streams();
        self.snapshots.incoming.end();
    }
}
