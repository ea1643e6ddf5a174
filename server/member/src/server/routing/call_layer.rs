//! A layer that observes every gRPC call for the metrics and the audit log: its start, its status, and
//! the messages sent and received.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::{Frame, SizeHint};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};

use crate::server::observe::audit::{AuditLog, AuditedCall};
use crate::server::observe::metrics::{self, Calls, Frames};

/// The layer, with the metrics to update and the log to write.
#[derive(Clone)]
pub(crate) struct CallLayer {
    pub(crate) metrics: Arc<Calls>,
    pub(crate) audit: Option<AuditLog>,
}

#[derive(Clone)]
pub(crate) struct CallService<S> {
    layer: CallLayer,
    inner: S,
}

impl<S> Layer<S> for CallLayer {
    type Service = CallService<S>;

    fn layer(&self, inner: S) -> CallService<S> {
        CallService { layer: self.clone(), inner }
    }
}

impl<S> Service<Request<Body>> for CallService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Unpin,
{
    type Response = Response<CountedBody>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let counted = self.layer.metrics.begin(request.uri().path());
        let audited = self.layer.audit.as_ref().map(|log| log.begin(&mut request));
        let request = match counted.as_ref().map(metrics::Call::received) {
            frames @ Some(_) => {
                request.map(|inner| Body::new(CountedBody { inner, frames, call: None }))
            }
            None => request,
        };
        ResponseFuture { inner: self.inner.call(request), call: Some(Call { counted, audited }) }
    }
}

/// A call in progress.
struct Call {
    /// `None` for an unknown method.
    counted: Option<metrics::Call>,
    /// `None` without an audit log.
    audited: Option<AuditedCall>,
}

impl Call {
    /// Records the status of the call. Later calls of this method have no effect.
    fn end(&mut self, status: &Status) {
        if let Some(counted) = &mut self.counted {
            counted.end(status.code());
        }
        if let Some(audited) = &mut self.audited {
            audited.end(status);
        }
    }
}

/// Waits for the headers of the response.
pub(crate) struct ResponseFuture<F> {
    inner: F,
    call: Option<Call>,
}

impl<F, E> Future for ResponseFuture<F>
where
    F: Future<Output = Result<Response<Body>, E>> + Unpin,
{
    type Output = Result<Response<CountedBody>, E>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(Pin::new(&mut self.inner).poll(context))?;
        let mut call = self.call.take();
        // An error without a body has its status in the headers.
        if let Some(call) = &mut call
            && let Some(status) = status(response.headers())
        {
            call.end(&status);
        }
        let frames = call.as_ref().and_then(|call| call.counted.as_ref().map(metrics::Call::sent));
        Poll::Ready(Ok(response.map(|inner| CountedBody { inner, frames, call })))
    }
}

/// A body whose messages are counted. The end of a response body ends the call.
pub(crate) struct CountedBody {
    inner: Body,
    frames: Option<Frames>,
    /// Only in a response.
    call: Option<Call>,
}

impl CountedBody {
    /// Wraps the body of a response that does not belong to a gRPC call.
    pub(crate) fn untracked(inner: Body) -> Self {
        Self { inner, frames: None, call: None }
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context));
        let Self { frames, call, .. } = &mut *self;
        if let (Some(frames), Some(Ok(frame))) = (frames, &frame)
            && let Some(data) = frame.data_ref()
        {
            frames.take(data);
        }
        if let Some(call) = call {
            let missing = || Status::unknown("the response has no status");
            match &frame {
                Some(Ok(frame)) => {
                    if let Some(trailers) = frame.trailers_ref() {
                        call.end(&status(trailers).unwrap_or_else(missing));
                    }
                }
                Some(Err(status)) => call.end(status),
                None => call.end(&missing()),
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

fn status(headers: &HeaderMap) -> Option<Status> {
    match Code::from_bytes(headers.get("grpc-status")?.as_bytes()) {
        Code::Ok => Some(Status::ok("")), // Without a copy of the headers.
        _ => Status::from_header_map(headers),
    }
}
