//! The JSON gateway: the gRPC services for clients that use HTTP and JSON, under `/v3/` and
//! `/v3beta/` as in etcd.
//!
//! ```text
//!   JSON ─▶ message ─▶ gRPC frame ─▶ services
//!   JSON ◀─ message ◀─ gRPC frame ◀─┘
//! ```
//! The gateway translates messages by their protobuf descriptors. A new method needs only an entry
//! in the table of routes. Each route can also be called over a WebSocket.

mod call;
mod encode;
mod handshake;
mod json;
mod routes;
mod scan;
mod stream;

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use serde::Serialize;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

pub(crate) use call::timeout;
use routes::Routes;
pub(crate) use routes::is_client_streaming;

/// The maximum ratio of JSON to protobuf size. Base64 alone adds a third.
const JSON_PER_MESSAGE: usize = 2;

/// Handles the requests under `/v3/` and `/v3beta/`.
pub(crate) struct Gateway {
    routes: Routes,
    json_bytes_max: usize,
}

impl Gateway {
    /// Creates a gateway to services that accept messages of up to `message_bytes_max`.
    pub(crate) fn new(message_bytes_max: usize) -> Self {
        let json_bytes_max = message_bytes_max.saturating_mul(JSON_PER_MESSAGE);
        Self { routes: Routes::read(), json_bytes_max }
    }

    /// Returns true if a path belongs to the gateway.
    pub(crate) fn has(path: &str) -> bool {
        routes::name(path).is_some()
    }

    /// Forwards a request to `services`, and returns the response as JSON.
    pub(crate) async fn answer<S, B>(&self, request: Request<Body>, services: S) -> Response<Body>
    where
        S: Service<Request<Body>, Response = Response<B>, Error: std::fmt::Display>,
        B: http_body::Body<Data = bytes::Bytes, Error: std::fmt::Display> + Send + Unpin + 'static,
    {
        if handshake::is_handshake(&request) {
            return handshake::answer(request);
        }
        let route = routes::name(request.uri().path()).and_then(|name| self.routes.find(name));
        let Some(route) = route else { return error_response(&Status::not_found("Not Found")) };
        if request.method() != Method::POST {
            return error_response(&Status::unimplemented("Method Not Allowed"));
        }
        let (head, body) = request.into_parts();
        let response = call::with_timeout(&head.headers, async {
            if route.is_stream() {
                stream::answer(route, &head, body, self.json_bytes_max, services).await
            } else {
                call::answer(route, &head, body, self.json_bytes_max, services).await
            }
        });
        response.await.unwrap_or_else(|status| error_response(&status))
    }
}

/// Returns the gRPC metadata of a request, from its `Grpc-Metadata-…` and `Authorization` headers.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = name.as_str();
        let name =
            name.strip_prefix("grpc-metadata-").or((name == "authorization").then_some(name));
        if let Some(Ok(name)) = name.map(http::HeaderName::try_from) {
            metadata.append(name, value.clone());
        }
    }
    metadata
}

/// The JSON form of an error, with the fields in etcd's order. Clients for etcd 3.5 and earlier read
/// the message from `error`, which later versions do not have.
#[derive(Serialize)]
struct Refusal<'a> {
    code: i32,
    message: &'a str,
    error: &'a str,
}

/// Returns an error response.
fn error_response(status: &Status) -> Response<Body> {
    let (code, message) = (status.code() as i32, status.message());
    let refusal = Refusal { code, message, error: message };
    let text = serde_json::to_vec(&refusal).unwrap_or_default();
    json_response(http_status(status.code()), Body::new(http_body_util::Full::from(text)))
}

fn json_response(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// Returns a response with the result of a gRPC call.
fn grpc_response(body: Body) -> Response<Body> {
    let mut response = json_response(StatusCode::OK, body);
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("grpc-metadata-content-type", grpc);
    response
}

/// Returns the HTTP status for a gRPC code, as in etcd.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
