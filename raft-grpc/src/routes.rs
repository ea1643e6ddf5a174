//! Passes each request to the service that its path names.

use std::convert::Infallible;
use std::sync::Arc;

use http::{Request, Response};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};

use crate::caller::Caller;
use crate::discovery::DiscoveryService;
use crate::operator::{self, OperatorService};
use crate::proto::discovery_server::{self, DiscoveryServer};
use crate::proto::operator_server::{self, OperatorServer};
use crate::proto::peer_server::PeerServer;
use crate::proto::questions_server::{self, QuestionsServer};
use crate::service::PeerService;

/// The size limit of a request to the discovery service, and of a tick. Neither needs a handshake.
const OPEN_REQUEST_BYTES_MAX: usize = 1 << 10;

pub(crate) fn route(
    service: &Arc<PeerService>,
    caller: Caller,
    mut request: Request<Body>,
) -> BoxFuture<Response<Body>, Infallible> {
    request.extensions_mut().insert(caller);
    let service = Arc::clone(service);
    let shared = Arc::clone(&service.shared);
    let bytes_max = shared.config.message_bytes_max;
    match request.uri().path().trim_start_matches('/').split_once('/').unwrap_or_default() {
        (discovery_server::SERVICE_NAME, _) => DiscoveryServer::new(DiscoveryService { shared })
            .max_decoding_message_size(OPEN_REQUEST_BYTES_MAX)
            .call(request),
        (operator_server::SERVICE_NAME, _) => OperatorServer::new(OperatorService { shared })
            .max_decoding_message_size(operator::REQUEST_BYTES_MAX)
            .call(request),
        (questions_server::SERVICE_NAME, _) => {
            QuestionsServer::from_arc(service).max_decoding_message_size(bytes_max).call(request)
        }
        (_, "KeepAlive") => PeerServer::from_arc(service)
            .max_decoding_message_size(OPEN_REQUEST_BYTES_MAX)
            .call(request),
        // This server also answers unknown paths, as unimplemented.
        _ => {
            shared.whereabouts.on_called_at(request.uri());
            PeerServer::from_arc(service).max_decoding_message_size(bytes_max).call(request)
        }
    }
}
