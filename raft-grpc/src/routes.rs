//! Passes each request to the service that its path names.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};

use crate::caller::Caller;
use crate::discovery::DiscoveryService;
use crate::operator::{self, OperatorService};
use crate::proto::discovery_server::{self, DiscoveryServer};
use crate::proto::lines_server::{self, LinesServer};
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
    let may_only_call = caller.may_only_call();
    request.extensions_mut().insert(caller);
    let service = Arc::clone(service);
    let shared = Arc::clone(&service.shared);
    let bytes_max = shared.config.message_bytes_max;
    match request.uri().path().trim_start_matches('/').split_once('/').unwrap_or_default() {
        (_, "KeepAlive") => PeerServer::from_arc(service)
            .max_decoding_message_size(OPEN_REQUEST_BYTES_MAX)
            .call(request),
        (lines_server::SERVICE_NAME, "OfCaller") => LinesServer::from_arc(service)
            .max_decoding_message_size(shared.served_callers.message_bytes_max())
            .call(request),
        _ if may_only_call => {
            let reason = "the certificate of a caller allows only commands and queries";
            Box::pin(ready(Ok(Status::permission_denied(reason).into_http())))
        }
        (discovery_server::SERVICE_NAME, _) => DiscoveryServer::new(DiscoveryService { shared })
            .max_decoding_message_size(OPEN_REQUEST_BYTES_MAX)
            .call(request),
        (operator_server::SERVICE_NAME, _) => OperatorServer::new(OperatorService { shared })
            .max_decoding_message_size(operator::REQUEST_BYTES_MAX)
            .call(request),
        (questions_server::SERVICE_NAME, _) => {
            QuestionsServer::from_arc(service).max_decoding_message_size(bytes_max).call(request)
        }
        (lines_server::SERVICE_NAME, _) => {
            LinesServer::from_arc(service).max_decoding_message_size(bytes_max).call(request)
        }
        // This server also answers unknown paths, as unimplemented.
        _ => {
            shared.whereabouts.on_called_at(request.uri());
            PeerServer::from_arc(service).max_decoding_message_size(bytes_max).call(request)
        }
    }
}
