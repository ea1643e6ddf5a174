//! Limits for incomplete requests: each must arrive in time, and all of them share a memory budget.
//! Streams may pause between requests.

use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};
use tonic::Status;

use super::budget::{Budget, Share};
use super::framing::Framing;
use super::limits::{INCOMPLETE_BYTES_MAX, REQUEST_TIME_MAX};

static INCOMPLETE_BYTES: LazyLock<Budget> =
    LazyLock::new(|| Budget::new(INCOMPLETE_BYTES_MAX.get()));

/// The time and memory used by an incomplete request.
pub(crate) struct IncompleteRequest {
    share: Share,
    /// Set when the server starts to wait for the rest of the request.
    deadline: Option<Pin<Box<Sleep>>>,
    time_max: Duration,
}

impl IncompleteRequest {
    pub(crate) fn new() -> Self {
        let share = Share::of(&INCOMPLETE_BYTES);
        Self { share, deadline: None, time_max: REQUEST_TIME_MAX }
    }

    /// Charges the request for the `bytes` that it currently holds.
    ///
    /// # Errors
    /// Fails if the budget for incomplete requests is exhausted.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), Status> {
        self.share.set(bytes)
    }

    /// Resets the time and the charge after a request is complete.
    pub(crate) fn complete(&mut self) {
        self.deadline = None;
        drop(self.share.set(0)); // Cannot fail: the share shrinks.
    }

    /// Waits until the request has timed out, and returns the error.
    pub(crate) fn poll_timeout(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        let time_max = self.time_max;
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(time_max)));
        ready!(deadline.as_mut().poll(context));
        let text = format!("the request was not complete within {time_max:?}");
        Poll::Ready(Status::deadline_exceeded(text))
    }
}

/// The kind of requests in a body.
pub(crate) enum Content {
    /// A single request, which ends with the body.
    Single,
    /// A stream of gRPC messages, each of which is a request. The connection counts as used once
    /// one has arrived.
    GrpcStream(Framing),
    /// A stream of JSON requests. The gateway separates them, and limits them itself.
    JsonStream,
}

/// The body of a request. Calls `on_complete` once, when the first request is complete.
pub(crate) struct RequestBody<B, F> {
    inner: B,
    content: Content,
    incomplete: IncompleteRequest,
    held: usize,
    on_complete: Option<F>,
}

impl<B: http_body::Body, F: FnOnce()> RequestBody<B, F> {
    pub(crate) fn new(inner: B, content: Content, on_complete: F) -> Self {
        let is_complete = inner.is_end_stream();
        let (incomplete, on_complete) = (IncompleteRequest::new(), Some(on_complete));
        let mut body = Self { inner, content, incomplete, held: 0, on_complete };
        if is_complete {
            body.complete();
        }
        body
    }

    fn complete(&mut self) {
        self.incomplete.complete();
        if let Some(on_complete) = self.on_complete.take() {
            on_complete();
        }
    }

    fn take(&mut self, data: &[u8]) -> Result<(), Status> {
        let has_request = match &mut self.content {
            Content::Single => {
                self.held += data.len();
                false
            }
            Content::GrpcStream(framing) => {
                if framing.take(data).messages > 0 {
                    self.incomplete.complete();
                }
                self.held = framing.incomplete_bytes();
                self.held == 0 && !data.is_empty()
            }
            Content::JsonStream => !data.trim_ascii().is_empty(),
        };
        if has_request {
            self.complete();
        }
        self.incomplete.charge(self.held)
    }

    /// Returns true if a request is incomplete.
    fn is_incomplete(&self) -> bool {
        self.held > 0 || matches!(self.content, Content::Single) && self.on_complete.is_some()
    }
}

impl<B, F> http_body::Body for RequestBody<B, F>
where
    B: http_body::Body<Data = Bytes, Error: Into<tonic::codegen::StdError>> + Unpin,
    F: FnOnce() + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) else {
            return match self.is_incomplete() {
                true => self.incomplete.poll_timeout(context).map(|status| Some(Err(status))),
                false => Poll::Pending,
            };
        };
        match &frame {
            Some(Ok(frame)) if !self.inner.is_end_stream() => {
                let taken = frame.data_ref().map_or(Ok(()), |data| self.take(data));
                if let Err(status) = taken {
                    return Poll::Ready(Some(Err(status)));
                }
            }
            Some(_) | None => self.complete(),
        }
        Poll::Ready(frame.map(|frame| frame.map_err(|error| Status::from_error(error.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, StreamBody};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;
    use tonic::Code;

    use super::*;

    type Item = Result<Frame<Bytes>, Status>;
    type Frames = mpsc::Sender<Item>;
    type TestBody = RequestBody<StreamBody<ReceiverStream<Item>>, fn()>;

    /// Returns a body, and the sender for its frames.
    fn body(content: Content) -> (Frames, TestBody) {
        let (frames, received) = mpsc::channel(1);
        let body = StreamBody::new(ReceiverStream::new(received));
        let mut body = RequestBody::new(body, content, (|| {}) as fn());
        body.incomplete.time_max = Duration::from_millis(10);
        (frames, body)
    }

    async fn send(frames: &Frames, bytes: &'static [u8]) {
        frames.send(Ok(Frame::data(Bytes::from_static(bytes)))).await.expect("the body is read");
    }

    #[tokio::test]
    async fn an_incomplete_request_times_out() {
        let (frames, mut body) = body(Content::Single);
        send(&frames, b"half").await;
        assert!(body.frame().await.expect("the first bytes").is_ok());
        let Some(Err(status)) = body.frame().await else { panic!("the request is complete") };
        assert_eq!(status.code(), Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn a_stream_becomes_active_with_its_first_message() {
        let message = &[0, 0, 0, 0, 1, 7];
        for (content, parts) in [
            (Content::GrpcStream(Framing::default()), [&message[..3], &message[3..]]),
            (Content::JsonStream, [b"", b"{"]),
        ] {
            let (frames, mut body) = body(content);
            let silent = tokio::time::timeout(Duration::from_millis(50), body.frame()).await;
            assert!(silent.is_err(), "the stream has ended");
            for part in parts {
                assert!(body.on_complete.is_some(), "no message yet");
                send(&frames, part).await;
                assert!(body.frame().await.expect("a part").is_ok());
            }
            assert!(body.on_complete.is_none(), "a message has arrived");
        }
    }

    #[tokio::test]
    async fn a_stream_may_pause_only_between_requests() {
        let (frames, mut body) = body(Content::GrpcStream(Framing::default()));
        send(&frames, &[0, 0, 0, 0, 1, 7]).await;
        assert!(body.frame().await.expect("a message").is_ok());
        let silent = tokio::time::timeout(Duration::from_millis(50), body.frame()).await;
        assert!(silent.is_err(), "the stream has ended");
        send(&frames, &[0, 0]).await;
        assert!(body.frame().await.expect("a part of the next message").is_ok());
        let Some(Err(status)) = body.frame().await else { panic!("the request is complete") };
        assert_eq!(status.code(), Code::DeadlineExceeded);
    }
}
