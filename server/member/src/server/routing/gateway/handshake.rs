//! Accepts WebSockets (RFC 6455 §4.2). As in etcd, each stands for a POST request to its path.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tonic::body::Body;

use super::is_client_streaming;
use crate::server::net::websocket::WebSocket;
use crate::server::routing::page;

/// The text that follows the client's key in the hash of the response.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const VERSION: HeaderValue = HeaderValue::from_static("13");
/// The subprotocol that precedes a token.
const BEARER: &str = "Bearer";

/// Returns true if a request asks for a WebSocket.
pub(super) fn is_handshake<B>(request: &Request<B>) -> bool {
    items(request.headers(), &UPGRADE, ',').any(|name| name.eq_ignore_ascii_case("websocket"))
}

/// Responds to a handshake.
pub(super) fn answer(request: Request<Body>) -> Response<Body> {
    accept(request).unwrap_or_else(|| {
        let reason = "a WebSocket needs a GET request over HTTP/1.1, with Sec-WebSocket-Key and \
                      Sec-WebSocket-Version: 13";
        let mut response = page::error(StatusCode::BAD_REQUEST, reason);
        response.headers_mut().insert(SEC_WEBSOCKET_VERSION, VERSION);
        response
    })
}

fn accept(request: Request<Body>) -> Option<Response<Body>> {
    let (mut head, _) = request.into_parts();
    if head.method != Method::GET || head.headers.get(SEC_WEBSOCKET_VERSION)? != VERSION {
        return None;
    }
    let key = head.headers.get(SEC_WEBSOCKET_KEY)?.as_bytes();
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, KEY_SUFFIX].concat());
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_ACCEPT, STANDARD.encode(hash));
    if items(&head.headers, &SEC_WEBSOCKET_PROTOCOL, ',').any(|name| name == BEARER) {
        response = response.header(SEC_WEBSOCKET_PROTOCOL, BEARER);
    }
    if let Some(token) = token(&head.headers) {
        head.headers.insert(AUTHORIZATION, token);
    }
    head.headers.remove(UPGRADE);
    head.method = Method::POST;
    let websocket = WebSocket {
        upgrade: head.extensions.remove()?,
        is_client_streaming: is_client_streaming(head.uri.path()),
        request: Request::from_parts(head, ()),
    };
    response.extension(websocket).body(Body::empty()).ok()
}

/// Returns the token of a handshake. Browsers cannot set its headers, so they name the token as a
/// subprotocol, or have it in a cookie.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let named = items(headers, &SEC_WEBSOCKET_PROTOCOL, ',').skip_while(|it| *it != BEARER).nth(1);
    let header = || headers.get(AUTHORIZATION)?.to_str().ok();
    let cookie = || items(headers, &COOKIE, ';').find_map(|it| it.strip_prefix("token="));
    named.or_else(header).or_else(cookie)?.parse().ok()
}

/// Returns the items of all headers with this name.
fn items<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
    separator: char,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let lists = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(move |list| list.split(separator)).map(str::trim)
}
