//! Tracks each request from its headers to the end of its response.
//!
//! The tracker charges requests to the budgets shared by all clients, and reports them to their
//! connection. A connection without requests is idle.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Extensions, HeaderName, HeaderValue, Request, Response, StatusCode, Version, header};
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use tower::{Service, ServiceExt};

use super::budget::{Budget, Share};
use super::connection::{Activity, Intake};
use super::framing::{Framing, is_grpc};
use super::limits::{
    HEADERS_BYTES_MAX, LARGE_BYTES_MIN, REQUESTS_MAX, UNREAD_BYTES_MAX, UNREAD_BYTES_MIN,
    UNREAD_SMALL_BYTES_MAX,
};
use super::read_ahead::read_ahead;
use super::request_body::{Content, RequestBody};
use super::websocket::WebSocket;

static REQUESTS: LazyLock<Budget> = LazyLock::new(|| Budget::new(REQUESTS_MAX.get()));
static HEADERS_BYTES: LazyLock<Budget> = LazyLock::new(|| Budget::new(HEADERS_BYTES_MAX.get()));
pub(crate) static UNREAD_BYTES: LazyLock<Budget> =
    LazyLock::new(|| Budget::new(UNREAD_BYTES_MAX.get()));
static UNREAD_SMALL_BYTES: LazyLock<Budget> =
    LazyLock::new(|| Budget::new(UNREAD_SMALL_BYTES_MAX.get()));

/// Returns true if clients that do not read their responses should be disconnected soon to free
/// memory.
pub(crate) fn is_crowded() -> bool {
    UNREAD_BYTES.is_crowded() || UNREAD_SMALL_BYTES.is_crowded()
}

/// The service of one connection, which tracks its requests.
#[derive(Clone)]
pub(crate) struct Tracked<S> {
    pub(crate) service: S,
    pub(crate) activity: Arc<Activity>,
    pub(crate) intake: Intake,
    /// The extensions of each request.
    pub(crate) extensions: Extensions,
    pub(crate) is_client_streaming: fn(&str) -> bool,
    /// Set by the response that accepts a WebSocket.
    pub(crate) websocket: Arc<OnceLock<WebSocket>>,
}

impl<S, B, C> hyper::service::Service<Request<C>> for Tracked<S>
where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
    B: http_body::Body<Data = Bytes, Error = Status> + Send + Unpin + 'static,
    C: http_body::Body<Data = Bytes, Error: Into<tonic::codegen::StdError>>
        + Send
        + Unpin
        + 'static,
{
    type Response = Response<TrackedBody<B>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, mut request: Request<C>) -> Self::Future {
        request.extensions_mut().extend(self.extensions.clone());
        let is_grpc = is_grpc(&request);
        let unstarted = self.intake.receive_call();
        let open_request = match OpenRequest::open(&self.activity, &request) {
            Ok(open_request) => Arc::new(open_request),
            Err(status) => {
                return Box::pin(async move {
                    unstarted.start().await;
                    Ok(error_response(status, is_grpc))
                });
            }
        };
        let content = match ((self.is_client_streaming)(request.uri().path()), is_grpc) {
            (false, _) => Content::Single,
            (true, true) => Content::GrpcStream(Framing::default()),
            (true, false) => Content::JsonStream,
        };
        let arriving_request = Arc::clone(&open_request);
        let on_complete = move || arriving_request.activate();
        let reads_ahead =
            request.version() == Version::HTTP_2 && !matches!(content, Content::Single);
        let wrap = |body| match reads_ahead {
            true => Body::new(RequestBody::new(read_ahead(Body::new(body)), content, on_complete)),
            false => Body::new(RequestBody::new(body, content, on_complete)),
        };
        let is_upgrade = !is_grpc && request.headers().contains_key(header::UPGRADE);
        let websocket = is_upgrade.then(|| Arc::clone(&self.websocket));
        let responding = self.service.clone().oneshot(request.map(wrap));
        Box::pin(async move {
            unstarted.start().await;
            let Ok(response) = responding.await;
            let (mut head, body) = response.into_parts();
            if let Some(websocket) = websocket
                && let Some(accepted) = head.extensions.remove()
            {
                websocket.get_or_init(|| accepted);
            }
            Ok(match TrackedBody::begin(body, open_request).await {
                Ok(answer) => Response::from_parts(head, answer),
                Err(status) => error_response(status, is_grpc),
            })
        })
    }
}

/// A request, from its headers to the end of its response.
struct OpenRequest {
    activity: Arc<Activity>,
    is_active: AtomicBool,
    _request: Share,
    _headers: Share,
}

impl OpenRequest {
    fn open<B>(activity: &Arc<Activity>, request: &Request<B>) -> Result<Self, Status> {
        let (mut one, mut headers) = (Share::of(&REQUESTS), Share::of(&HEADERS_BYTES));
        one.set(1)?;
        let bytes = |(name, value): (&HeaderName, &HeaderValue)| name.as_str().len() + value.len();
        headers.set(request.headers().iter().map(bytes).sum())?;
        let activity = Arc::clone(activity);
        Ok(Self { activity, is_active: false.into(), _request: one, _headers: headers })
    }

    /// Counts the request as active, because it is complete or a stream.
    fn activate(&self) {
        if !self.is_active.swap(true, Ordering::Relaxed) {
            self.activity.begin();
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if *self.is_active.get_mut() {
            self.activity.end();
        }
    }
}

/// The body of a response. The request ends when it is dropped.
pub(crate) struct TrackedBody<B> {
    /// The first frame, until it is sent.
    first: Option<Frame<Bytes>>,
    /// `None` if no frame follows.
    body: Option<B>,
    open_request: Option<Arc<OpenRequest>>,
}

/// A part of a response that the client has not read yet.
struct UnreadPart(Arc<Activity>);

impl UnreadPart {
    fn new(open_request: &OpenRequest) -> Self {
        open_request.activity.begin_reading();
        Self(Arc::clone(&open_request.activity))
    }
}

impl Drop for UnreadPart {
    fn drop(&mut self) {
        self.0.end_reading();
    }
}

impl<B> TrackedBody<B>
where
    B: http_body::Body<Data = Bytes, Error = Status> + Unpin,
{
    /// Produces the first frame immediately, so that it is charged even if the client reads
    /// nothing.
    async fn begin(mut body: B, open_request: Arc<OpenRequest>) -> Result<Self, Status> {
        let first = match body.is_end_stream() {
            true => Poll::Ready(None),
            false => {
                poll_fn(|context| {
                    Poll::Ready(poll_charged(&mut body, Some(&open_request), context))
                })
                .await
            }
        };
        let (first, body) = match first {
            Poll::Ready(Some(first)) => (Some(first?), Some(body)),
            Poll::Ready(None) => (None, None),
            Poll::Pending => (None, Some(body)),
        };
        Ok(Self { first, body, open_request: Some(open_request) })
    }
}

/// Polls the next frame of a response. A large frame is charged until it is sent.
fn poll_charged<B>(
    body: &mut B,
    open_request: Option<&Arc<OpenRequest>>,
    context: &mut Context<'_>,
) -> Poll<Option<Result<Frame<Bytes>, Status>>>
where
    B: http_body::Body<Data = Bytes, Error = Status> + Unpin,
{
    let frame = ready!(Pin::new(body).poll_frame(context));
    Poll::Ready(frame.map(|frame| match frame?.into_data() {
        Ok(data) if data.len() >= UNREAD_BYTES_MIN => {
            let unread = open_request.map(|open_request| UnreadPart::new(open_request));
            let is_large = data.len() >= LARGE_BYTES_MIN;
            let budget = if is_large { &UNREAD_BYTES } else { &UNREAD_SMALL_BYTES };
            budget.hold(data, unread).map(Frame::data)
        }
        Ok(data) => Ok(Frame::data(data)),
        Err(frame) => Ok(frame),
    }))
}

impl<B> http_body::Body for TrackedBody<B>
where
    B: http_body::Body<Data = Bytes, Error = Status> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { first, body, open_request } = &mut *self;
        match (first.take(), body) {
            (Some(first), _) => Poll::Ready(Some(Ok(first))),
            (None, Some(body)) => poll_charged(body, open_request.as_ref(), context),
            (None, None) => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let first = self.first.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len) as u64;
        let rest = self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), B::size_hint);
        rest.exact().map_or_else(SizeHint::default, |rest| SizeHint::with_exact(first + rest))
    }
}

fn error_response<B>(status: Status, is_grpc: bool) -> Response<TrackedBody<B>> {
    let mut response = status.into_http();
    if !is_grpc {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response.map(|()| TrackedBody { first: None, body: None, open_request: None })
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn unread_small_responses_are_limited() {
        let data = Bytes::from(vec![0; LARGE_BYTES_MIN - 1]);
        let activity = Arc::new(Activity::new());
        let (mut held, request) = (Vec::new(), Request::new(()));
        let status = loop {
            let open_request =
                OpenRequest::open(&activity, &request).expect("below the limit of requests");
            let body = Body::new(Full::new(data.clone()));
            match TrackedBody::begin(body, Arc::new(open_request)).await {
                Ok(answer) => held.push(answer),
                Err(status) => break status,
            }
        };
        assert_eq!(status.code(), tonic::Code::ResourceExhausted);
        assert!(held.len() * data.len() <= UNREAD_SMALL_BYTES_MAX.get());
        assert!(is_crowded(), "clients that do not read are disconnected soon");
    }
}
