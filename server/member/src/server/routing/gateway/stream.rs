//! Streaming calls. Each response is a line with `{"result":…}`. If the call fails, the last line
//! is `{"error":…}`. If the method accepts several requests, they are read from the body of the
//! HTTP request while the call runs.
//!
//! The HTTP status is sent with the first line, so that it can report an early failure. If the
//! client disconnects, the response is dropped, which cancels the call.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{HeaderValue, Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::{Full, StreamBody};
use prost_reflect::MessageDescriptor;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use super::call::{
    QUICK_BYTES_MAX, append, check, collect, frame, internal_error, read, send, take_frame,
    too_large, translate,
};
use super::json::{self, Split};
use super::routes::Route;
use super::scan::Scan;
use super::{grpc_response, http_status, json_response};
use crate::server::net::request_body::IncompleteRequest;

/// The number of requests buffered for the service.
const REQUESTS_AHEAD: usize = 4;

/// Calls a method, and returns a line of JSON for each response message.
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
    let messages = if route.is_client_streaming {
        forward_requests(route, body, json_bytes_max).await?
    } else {
        let message = read(collect(body, json_bytes_max).await?, route).await?;
        Body::new(Full::new(frame(&message)))
    };
    let response = match send(route, head, messages, services).await {
        Ok(response) => response,
        Err(status) => return Ok(early_error(&status)),
    };
    let (output, inner) = (route.output.clone(), Some(response.into_body()));
    let mut lines = Lines { output, frames: Bytes::new(), inner, line: None, first: None };
    match std::future::poll_fn(|context| lines.poll_line(context)).await {
        Some(Ok(line)) => lines.first = Some(line),
        Some(Err(status)) => return Ok(early_error(&status)),
        None => return Ok(Response::new(Body::empty())),
    }
    let mut response = grpc_response(Body::new(lines));
    // Otherwise nginx would hold back the end of a line until the next one fills its buffer.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// The last line of a failed stream, with the fields in etcd's order. Those after `message` are for
/// clients of etcd 3.5 and earlier.
#[derive(Serialize)]
struct Failure<'a> {
    error: Reason<'a>,
}

#[derive(Serialize)]
struct Reason<'a> {
    code: i32,
    message: &'a str,
    grpc_code: i32,
    http_code: u16,
    http_status: &'a str,
}

fn failure(status: &Status) -> Vec<u8> {
    let http = http_status(status.code());
    let error = Reason {
        code: status.code() as i32,
        message: status.message(),
        grpc_code: status.code() as i32,
        http_code: http.as_u16(),
        http_status: http.canonical_reason().unwrap_or_default(),
    };
    serde_json::to_vec(&Failure { error }).unwrap_or_default()
}

fn early_error(status: &Status) -> Response<Body> {
    json_response(http_status(status.code()), Body::new(Full::from(failure(status))))
}

/// Forwards the requests in a body while the call runs. Fails if the first request is invalid. As
/// in etcd, a later invalid request ends the stream of requests.
async fn forward_requests(route: &Route, body: Body, bytes_max: usize) -> Result<Body, Status> {
    let mut incoming = Incoming {
        body,
        text: BytesMut::new(),
        scan: Scan::default(),
        incomplete: IncompleteRequest::new(),
        is_first: true,
        bytes_max,
        input: route.input.clone(),
    };
    let (requests, received) = mpsc::channel(REQUESTS_AHEAD);
    if let Some(first) = incoming.next().await.map_err(Status::unknown)? {
        drop(requests.try_send(first)); // The channel is empty.
        tokio::spawn(async move {
            tokio::select! {
                () = requests.closed() => {}
                () = incoming.forward(&requests) => {}
            }
        });
    }
    let frames = ReceiverStream::new(received);
    let frames = frames.map(|message| Ok::<_, Status>(Frame::data(message)));
    Ok(Body::new(StreamBody::new(frames)))
}

/// Parses the requests in the body of a client.
struct Incoming {
    body: Body,
    /// The text after the last complete request.
    text: BytesMut,
    scan: Scan,
    incomplete: IncompleteRequest,
    /// True until the first request is complete.
    is_first: bool,
    bytes_max: usize,
    input: MessageDescriptor,
}

impl Incoming {
    async fn forward(&mut self, requests: &mpsc::Sender<Bytes>) {
        while let Ok(Some(message)) = self.next().await
            && requests.send(message).await.is_ok()
        {}
    }

    /// Returns the next request as a gRPC frame, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let mut is_at_end = false;
        loop {
            if is_at_end || self.scan.is_due(&self.text) {
                match self.parse().await? {
                    Split::Complete(message) => return Ok(Some(message)),
                    Split::Invalid(reason) => return Err(reason),
                    Split::Empty if is_at_end => return Ok(None),
                    Split::Incomplete if is_at_end => return Err("unexpected EOF".to_owned()),
                    Split::Incomplete | Split::Empty => {}
                }
            }
            if self.text.len() > self.bytes_max {
                return Err(too_large().message().to_owned());
            }
            let frame = std::future::poll_fn(|context| self.poll_frame(context)).await;
            match frame.transpose().map_err(|status| status.message().to_owned())? {
                Some(frame) => {
                    let data = frame.into_data().unwrap_or_default(); // Ignore trailers.
                    // Drop whitespace between requests, so that a client cannot fill memory with
                    // it.
                    let data = if self.text.is_empty() { data.trim_ascii_start() } else { &data };
                    self.text.extend_from_slice(data);
                    let held = self.incomplete.charge(self.text.len());
                    held.map_err(|status| status.message().to_owned())?;
                }
                None => is_at_end = true,
            }
        }
    }

    /// Removes the first request from the text if it is complete.
    async fn parse(&mut self) -> Result<Split<Bytes>, String> {
        let (mut text, input) = (std::mem::take(&mut self.text), self.input.clone());
        let parsed = translate(text.len(), move || {
            let split = match json::split(&text) {
                Split::Complete(_) => match json::take_message(&mut text, &input) {
                    Ok(message) => Split::Complete(frame(&message)),
                    Err(reason) => Split::Invalid(reason),
                },
                Split::Incomplete => Split::Incomplete,
                Split::Empty => Split::Empty,
                Split::Invalid(reason) => Split::Invalid(reason),
            };
            Ok((text, split))
        });
        let split;
        (self.text, split) = parsed.await.map_err(|status| status.message().to_owned())?;
        if matches!(split, Split::Complete(_)) {
            let space = self.text.len() - self.text.trim_ascii_start().len();
            self.text.advance(space);
            self.incomplete.complete();
            (self.scan, self.is_first) = (Scan::default(), false);
        }
        Ok(split)
    }

    /// Waits for more text. Fails if an incomplete request takes too long.
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if frame.is_pending() && (self.is_first || !self.text.is_empty()) {
            return self.incomplete.poll_timeout(context).map(|status| Some(Err(status)));
        }
        frame
    }
}

/// Converts the responses of a call to lines of JSON.
struct Lines<B> {
    output: MessageDescriptor,
    /// Received data without a complete message.
    frames: Bytes,
    /// The next line, while it is translated.
    line: Option<BoxFuture<'static, Result<Bytes, Status>>>,
    /// `None` after the end of the stream.
    inner: Option<B>,
    /// The first line, until it is sent.
    first: Option<Bytes>,
}

impl<B> Lines<B>
where
    B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Unpin,
{
    fn poll_line(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(line) = &mut self.line {
                let line = ready!(line.as_mut().poll(context));
                self.line = None;
                return Poll::Ready(Some(line));
            }
            if let Some(message) = take_frame(&mut self.frames) {
                self.line = Some(Box::pin(line(message, self.output.clone())));
                continue;
            }
            let Some(inner) = &mut self.inner else { return Poll::Ready(None) };
            match ready!(Pin::new(inner).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => append(&mut self.frames, data),
                    Err(frame) => {
                        self.inner = None;
                        if let Err(status) = check(frame.into_trailers().ok().as_ref()) {
                            return Poll::Ready(Some(Err(status)));
                        }
                    }
                },
                Some(Err(error)) => {
                    self.inner = None;
                    return Poll::Ready(Some(Err(internal_error(error))));
                }
                None => self.inner = None,
            }
        }
    }
}

/// Translates a message to a line.
async fn line(message: Bytes, output: MessageDescriptor) -> Result<Bytes, Status> {
    let bytes = message.len();
    let write = move || {
        let mut text = br#"{"result":"#.to_vec();
        json::write(message, &output, &mut text).map_err(internal_error)?;
        text.extend_from_slice(b"}\n");
        Ok(Bytes::from(text))
    };
    if bytes <= QUICK_BYTES_MAX {
        return write();
    }
    // In a task, because a stream that pauses must not keep its turn. It ends with the set.
    let mut task = JoinSet::new();
    task.spawn(translate(bytes, write));
    task.join_all().await.remove(0)
}

impl<B> http_body::Body for Lines<B>
where
    B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let line = ready!(self.poll_line(context));
        let line = line.map(|line| line.unwrap_or_else(|status| failure(&status).into()));
        Poll::Ready(line.map(|line| Ok(Frame::data(line))))
    }
}
