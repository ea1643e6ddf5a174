//! End-to-end integrity: every request and response of the peer port passes this module, which adds and
//! verifies its [checksums](crate::protocol::checksum).
//!
//! **No service and no client sees a byte, a header or a status that differs from the one that was sent.**
//! Damage ends the call as `UNAVAILABLE`, as a broken connection does, so its outcome is unknown. The checks
//! lie above HTTP/2, so they also hold through a proxy, and on a port that another server owns.
//!
//! Releases before 0.2.0 have no checksums, and are refused in both directions.

mod body;

use std::convert::Infallible;
use std::future::ready;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use hyper::body::Body as HttpBody;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::{Code, Status};

use self::body::{Ending, Receiving, Sending};
use super::liveness::Senders;
use crate::protocol::PACKAGE;
use crate::protocol::checksum::{Checksum, Damaged, is_sealed};

/// The refusal of a release without checksums. Both sides show it.
const OTHER_RELEASE: &str = "Kontiki 0.1 cannot connect to 0.2 or later; take a backup, stop all nodes, \
                             replace the binary on each, and start them; upgrade callers and the \
                             command line too";

/// A gRPC channel to a peer port.
#[derive(Clone, Debug)]
pub struct Checked<S> {
    pub(super) channel: S,
    senders: Senders,
}

impl<S> Checked<S> {
    /// Adds checksums to the calls of `channel`.
    pub fn new(channel: S) -> Self {
        Self::watched(channel, Senders::default())
    }

    pub(crate) fn watched(channel: S, senders: Senders) -> Self {
        Self { channel, senders }
    }
}

impl<S, B> Service<Request<Body>> for Checked<S>
where
    S: Service<Request<Body>, Response = Response<B>, Future: Send + 'static>,
    B: HttpBody<Data = Bytes, Error: Into<StdError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let mut checksum = Checksum::of_path(request.uri().path());
        checksum.seal_headers(request.headers_mut());
        let request = request.map(|body| Body::new(Sending::new(body, checksum, &self.senders)));
        let responding = self.channel.call(request);
        Box::pin(async move {
            let response = responding.await?.map(Body::new);
            Ok(check_response(response, checksum).unwrap_or_else(Status::into_http))
        })
    }
}

/// Passes a request to `route` if it is intact, and adds checksums to the response.
pub(crate) fn serve(
    request: Request<Body>,
    senders: Senders,
    route: impl FnOnce(Request<Body>) -> BoxFuture<Response<Body>, Infallible>,
) -> BoxFuture<Response<Body>, Infallible> {
    let refuse = |status: Status| -> BoxFuture<_, _> { Box::pin(ready(Ok(status.into_http()))) };
    if !is_sealed(request.headers()) {
        // The command line first tries the services of the store, which must stay unimplemented.
        let is_ours = request.uri().path().trim_start_matches('/').starts_with(PACKAGE);
        return if is_ours {
            refuse(Status::permission_denied(OTHER_RELEASE))
        } else {
            route(request)
        };
    }
    let mut checksum = Checksum::of_path(request.uri().path());
    let responding = match checksum.check_headers(request.headers()) {
        Ok(()) => route(request.map(|body| Body::new(Receiving::new(body, checksum, Ending::Any)))),
        Err(damaged) => refuse(damaged.into()),
    };
    Box::pin(async move {
        let mut response = responding.await?;
        checksum.seal_headers(response.headers_mut());
        Ok(response.map(|body| Body::new(Sending::new(body, checksum, &senders))))
    })
}

fn check_response(
    response: Response<Body>,
    mut checksum: Checksum,
) -> Result<Response<Body>, Status> {
    if !is_sealed(response.headers()) {
        return Err(of_other_server(&response));
    }
    checksum.check_headers(response.headers())?;
    if response.status() != StatusCode::OK {
        return Err(Damaged.into());
    }
    let has_status = response.headers().contains_key(Status::GRPC_STATUS);
    let ending = if has_status { Ending::Any } else { Ending::Trailers };
    Ok(response.map(|body| Body::new(Receiving::new(body, checksum, ending))))
}

/// Describes a response without checksums: that of an earlier release, a proxy, or another service.
fn of_other_server(response: &Response<Body>) -> Status {
    match Status::from_header_map(response.headers()) {
        // An earlier release rejects the version in a handshake, and cannot decode any other request.
        Some(status)
            if matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument) =>
        {
            Status::permission_denied(OTHER_RELEASE)
        }
        Some(status) if status.code() != Code::Ok => Status::new(status.code(), status.message()),
        _ if response.status() == StatusCode::OK => Status::unavailable(format!(
            "the response has no checksum; if the node runs an earlier release: {OTHER_RELEASE}"
        )),
        _ => Status::unavailable(format!(
            "the server answers with the HTTP status {}; check that this is a peer address",
            response.status()
        )),
    }
}

impl From<Damaged> for Status {
    fn from(Damaged: Damaged) -> Self {
        Self::unavailable(
            "a message was damaged on its way, and is discarded; if that repeats, check the network \
             and the memory of both machines",
        )
    }
}
