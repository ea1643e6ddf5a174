//! Unary calls, and functions shared with streaming calls.

use std::future::Future;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Version, header};
use http_body_util::{BodyExt, Full};
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Service, ServiceExt};

use super::routes::Route;
use super::{grpc_response, json, metadata};
use crate::server::api::kv::run_with_permit;
use crate::server::net::client::Peer;
use crate::server::net::framing::HEAD;
use crate::server::net::limits::TRANSLATIONS_MAX;

/// The size up to which messages are translated on the current thread. This takes about 100 µs
/// for a large value, and a few milliseconds for thousands of small ones.
pub(super) const QUICK_BYTES_MAX: usize = 16 << 10;

/// Calls a method, and returns its response message as JSON.
pub(super) async fn answer<S, B>(
    route: &Route,
    head: &Parts,
    body: Body,
    json_bytes_max: usize,
    services: S,
) -> Result<Response<Body>, Status>
where
    S: Service<Request<Body>, Response = Response<B>, Error: std::fmt::Display>,
    B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Send + Unpin + 'static,
{
    let message = frame(&read(collect(body, json_bytes_max).await?, route).await?);
    let mut response = send(route, head, Body::new(Full::new(message)), services).await?;
    let (mut frames, mut trailers) = (Bytes::new(), None);
    while let Some(frame) = response.body_mut().frame().await {
        match frame.map_err(internal_error)?.into_data() {
            Ok(data) => append(&mut frames, data),
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
    }
    check(trailers.as_ref())?;
    let message =
        take_frame(&mut frames).ok_or_else(|| internal_error("the response has no message"))?;
    let output = route.output.clone();
    let text = translate(message.len(), move || {
        let mut text = Vec::new();
        json::write(message, &output, &mut text).map_err(internal_error)?;
        Ok(text)
    });
    Ok(grpc_response(Body::new(Full::from(text.await?))))
}

/// Parses the first message in a text.
pub(super) async fn read(mut text: BytesMut, route: &Route) -> Result<Vec<u8>, Status> {
    let (bytes, input) = (text.len(), route.input.clone());
    let read = move || json::take_message(&mut text, &input).map_err(Status::invalid_argument);
    translate(bytes, read).await
}

/// Translates from or to JSON. Large texts are translated on another thread, because the current
/// one may also run the node.
pub(super) async fn translate<T: Send + 'static>(
    bytes: usize,
    translate: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    static TRANSLATIONS: Semaphore = Semaphore::const_new(TRANSLATIONS_MAX);
    if bytes <= QUICK_BYTES_MAX {
        translate()
    } else {
        run_with_permit(&TRANSLATIONS, translate).await
    }
}

/// Collects a body of at most `bytes_max`.
pub(super) async fn collect(mut body: Body, bytes_max: usize) -> Result<BytesMut, Status> {
    let mut bytes = BytesMut::new();
    // Frames are copied, because a small one can keep a large buffer of its connection alive.
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default(); // Ignore trailers.
        if bytes.len() + data.len() > bytes_max {
            return Err(too_large());
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

pub(super) fn too_large() -> Status {
    Status::invalid_argument("etcdserver: request is too large")
}

/// Calls a method for the HTTP request with this head. Fails if the response consists only of an
/// error.
pub(super) async fn send<S, B>(
    route: &Route,
    head: &Parts,
    messages: Body,
    services: S,
) -> Result<Response<B>, Status>
where
    S: Service<Request<Body>, Response = Response<B>, Error: std::fmt::Display>,
{
    let mut request = Request::new(messages);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = route.path.clone().into();
    *request.headers_mut() = metadata(&head.headers);
    if let Some(peer) = head.extensions.get::<Peer>() {
        request.extensions_mut().insert(peer.clone());
    }
    let grpc = HeaderValue::from_static("application/grpc");
    request.headers_mut().insert(header::CONTENT_TYPE, grpc);
    request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
    let response = services.oneshot(request).await.map_err(internal_error)?;
    check_head(response.headers())?;
    Ok(response)
}

/// Fails if the headers contain an error status.
fn check_head(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        Some(_) | None => Ok(()),
    }
}

/// Fails if the trailers contain an error status.
pub(super) fn check(trailers: Option<&HeaderMap>) -> Result<(), Status> {
    trailers.map_or(Ok(()), check_head)
}

/// Returns the status for an internal error.
pub(super) fn internal_error(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

/// Frames a message for the wire.
pub(super) fn frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(HEAD + message.len());
    frame.put_u8(0);
    // The request size limit is far lower.
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(message);
    frame.freeze()
}

/// Appends data of a response. The services send whole messages, which need no copy.
pub(super) fn append(frames: &mut Bytes, data: Bytes) {
    *frames = if frames.is_empty() { data } else { [&frames[..], &data].concat().into() };
}

/// Removes the first message from `bytes`, if it is complete.
pub(super) fn take_frame(bytes: &mut Bytes) -> Option<Bytes> {
    let len = u32::from_be_bytes(*bytes.get(1..HEAD)?.first_chunk()?) as usize;
    if bytes.len() - HEAD < len {
        return None;
    }
    bytes.advance(HEAD);
    Some(bytes.split_to(len))
}

/// Returns the client's timeout from the `Grpc-Timeout` header.
///
/// # Errors
///
/// Fails if the header is malformed.
pub(crate) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(text) = headers.get("grpc-timeout").map(|value| value.to_str().unwrap_or_default())
    else {
        return Ok(None);
    };
    let invalid = || Status::invalid_argument(format!("invalid grpc-timeout: {text}"));
    parse_timeout(text).ok_or_else(invalid).map(Some)
}

/// Runs `response` with the client's timeout.
pub(super) async fn with_timeout<T>(
    headers: &HeaderMap,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let Some(timeout) = timeout(headers)? else { return response.await };
    let began = Instant::now();
    match tokio::time::timeout(timeout, response).await {
        // Timers can fire late, so also check the elapsed time.
        Ok(result) if began.elapsed() <= timeout => result,
        Ok(_) | Err(_) => Err(Status::deadline_exceeded("context deadline exceeded")),
    }
}

fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number.checked_mul(3600)?),
        "M" => Duration::from_secs(number.checked_mul(60)?),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_only_complete_frames() {
        let mut bytes = frame(b"abc");
        append(&mut bytes, frame(b""));
        let whole = bytes.clone();
        assert_eq!(take_frame(&mut bytes), Some(Bytes::from_static(b"abc")));
        assert_eq!(take_frame(&mut bytes), Some(Bytes::new()));
        assert_eq!(take_frame(&mut bytes), None);
        for len in 0..HEAD + 3 {
            let mut part = whole.slice(..len);
            assert_eq!(take_frame(&mut part), None);
            assert_eq!(part.len(), len, "the input is unchanged");
        }
    }

    #[test]
    fn parses_timeouts_in_the_grpc_format() {
        for (text, expected) in [
            ("1n", Some(Duration::from_nanos(1))),
            ("20m", Some(Duration::from_millis(20))),
            ("3S", Some(Duration::from_secs(3))),
            ("1H", Some(Duration::from_secs(3600))),
            ("x", None),
            ("", None),
            ("5", None),
            ("-1S", None),
            ("1é", None),
        ] {
            assert_eq!(parse_timeout(text), expected, "{text}");
        }
    }
}
