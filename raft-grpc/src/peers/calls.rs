//! RPC multiplexing, client side: a *call stream* carries many concurrent calls to one node, and
//! matches the replies by id. `lines.proto` has its messages.
//!
//! A call takes no HTTP/2 stream of its own, so it is cheap, and may wait for long without delaying others.
//! But messages travel whole and in order, so a large call or answer delays those behind it. Peers have
//! call streams, and so have *callers*: processes that are no members.
//!
//! A call is sent at most once and has no timeout. Dropping its future cancels it. Its error tells
//! whether it may have been delivered.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::Streaming;

use crate::net::dialer::Channel;
use crate::net::failure::Failure;
use crate::protocol::proto::line_reply::Body;
use crate::protocol::proto::lines_client::LinesClient;
use crate::protocol::proto::{Greeting, LineCall, LineReply};

/// The most calls that wait to be sent. Further callers wait.
const QUEUED_MAX: usize = 256;

/// The size of the calls in flight on a peer's stream, and on the streams of all callers together. Each
/// stream may also have answers of this size that wait to be read.
pub(crate) const PENDING_BYTES_MAX: usize = 64 << 20;

/// The size that a call counts as, at least.
pub(crate) const CALL_BYTES_MIN: usize = 1 << 10;

/// The most bytes that a call adds to its payload.
pub(crate) const OVERHEAD_BYTES: usize = 32;

/// The reason why a call has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The stream is closed. The call had no effect.
    #[error("there is no connection")]
    NotSent,
    /// The call exceeds this size. It had no effect.
    #[error("the call exceeds the limit of {0} bytes")]
    TooLarge(usize),
    /// The node has reached a limit. The call had no effect.
    #[error("the node has too many calls")]
    Busy,
    /// The call may have been delivered.
    #[error("the answer was lost")]
    Lost,
}

/// The connection for calls to a peer, and the number of the control stream that was open when it was made.
pub(crate) type CallSlot = tokio::sync::Mutex<Option<(u64, CallConnection)>>;

/// A stream to a peer, with a permit for each byte of calls that the peer still takes.
#[derive(Clone, Debug)]
pub(crate) struct CallConnection {
    pub(crate) stream: CallStream,
    pub(crate) free_bytes: Arc<Semaphore>,
}

/// The sending half of a stream. The stream ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct CallStream {
    /// Cancellations need no permit, because there is at most one for each call.
    queue: mpsc::UnboundedSender<(LineCall, Option<OwnedSemaphorePermit>)>,
    queue_permits: Arc<Semaphore>,
    pending: Arc<Mutex<Pending>>,
    pub(crate) call_bytes_max: usize,
}

#[derive(Debug, Default)]
struct Pending {
    last_id: u64,
    callers: BTreeMap<u64, oneshot::Sender<Body>>,
    /// The error with which the stream has ended.
    failure: Option<String>,
}

/// The receiving half of a stream. Dropping it fails all calls.
pub(crate) struct Replies {
    stream: Streaming<LineReply>,
    queue_permits: Arc<Semaphore>,
    pending: Arc<Mutex<Pending>>,
    _channel: Channel,
}

/// A call that is cancelled if it is dropped before its reply.
struct Call<'a> {
    stream: &'a CallStream,
    id: u64,
}

impl CallStream {
    /// Returns a stream, and the body of the request that opens it.
    pub(crate) fn new(call_bytes_max: usize) -> (Self, impl Stream<Item = LineCall>) {
        let (queue, queued) = mpsc::unbounded_channel();
        let queue_permits = Arc::new(Semaphore::new(QUEUED_MAX));
        let stream = Self { queue, queue_permits, pending: Arc::default(), call_bytes_max };
        (stream, UnboundedReceiverStream::new(queued).map(|(call, _)| call))
    }

    pub(crate) fn replies(&self, stream: Streaming<LineReply>, channel: Channel) -> Replies {
        Replies {
            stream,
            queue_permits: Arc::clone(&self.queue_permits),
            pending: Arc::clone(&self.pending),
            _channel: channel,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.queue_permits.is_closed()
    }

    /// Returns the error with which the stream has ended.
    pub(crate) fn failure(&self) -> Option<String> {
        self.pending.lock().failure.clone()
    }

    /// Sends a call at most once, and waits for its answer without a timeout.
    pub(crate) async fn call(&self, payload: Bytes) -> Result<Bytes, CallError> {
        if payload.len() > self.call_bytes_max {
            return Err(CallError::TooLarge(self.call_bytes_max));
        }
        let permit = Arc::clone(&self.queue_permits)
            .acquire_owned()
            .await
            .map_err(|_| CallError::NotSent)?;
        let (caller, replied) = oneshot::channel();
        let call = self.register(caller).ok_or(CallError::NotSent)?;
        let message = LineCall { id: call.id, payload: Some(payload) };
        self.queue.send((message, Some(permit))).map_err(|_| CallError::NotSent)?;
        match replied.await {
            Ok(Body::Payload(answer)) => Ok(answer),
            Ok(Body::IsBusy(_)) => Err(CallError::Busy),
            Ok(_) | Err(_) => Err(CallError::Lost),
        }
    }

    fn register(&self, caller: oneshot::Sender<Body>) -> Option<Call<'_>> {
        let Pending { last_id, callers, .. } = &mut *self.pending.lock();
        self.is_open().then(|| {
            *last_id += 1;
            callers.insert(*last_id, caller);
            Call { stream: self, id: *last_id }
        })
    }
}

impl Replies {
    /// Passes replies to their callers until a greeting arrives. Returns `None` at the end.
    pub(crate) async fn next_greeting(&mut self) -> Option<Greeting> {
        loop {
            let LineReply { id, body } = match self.stream.message().await {
                Ok(reply) => reply?,
                Err(status) => {
                    self.pending.lock().failure = Some(Failure::from(status).message);
                    return None;
                }
            };
            if let Some(Body::Greeting(greeting)) = body {
                return Some(greeting);
            }
            let caller = self.pending.lock().callers.remove(&id);
            if let Some((caller, body)) = caller.zip(body) {
                drop(caller.send(body)); // Ignore the error: the call was just cancelled.
            }
        }
    }
}

impl Drop for Replies {
    fn drop(&mut self) {
        self.queue_permits.close();
        self.pending.lock().callers.clear();
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if self.stream.pending.lock().callers.remove(&self.id).is_some() {
            // Ignore the error: the stream has ended.
            drop(self.stream.queue.send((LineCall { id: self.id, payload: None }, None)));
        }
    }
}

/// Returns a client that takes answers of up to 2 GiB, because the response to a command must arrive.
pub(crate) fn client(channel: &Channel) -> LinesClient<Channel> {
    LinesClient::new(channel.clone()).max_decoding_message_size(i32::MAX as usize)
}
