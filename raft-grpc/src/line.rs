//! Lines: streams that carry many concurrent calls. This module is the calling end.
//!
//! Unlike a [question](crate::GrpcTransport::ask), a call takes no stream of its own. So it is cheap,
//! and may wait for long. Peers have lines, and so have *callers*: processes that are no members.
//!
//! This module connects the transport and the engine, and is not part of the stable API.

mod outside;
mod peer;
mod serving;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::Streaming;

use crate::channel::Channel;
use crate::proto::line_reply::Body;
use crate::proto::lines_client::LinesClient;
use crate::proto::{Greeting, LineCall, LineReply};
pub use outside::CallerTransport;
pub(crate) use peer::PeerLine;
pub use serving::CallerLimits;
pub(crate) use serving::ServedCallers;

/// The most calls that wait to be sent. Further callers wait.
const QUEUED_MAX: usize = 256;

/// The most bytes that a call adds to its payload.
const OVERHEAD_BYTES: usize = 32;

/// The reason why a call has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The line is closed. The call had no effect.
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

/// The sending half of a line. The line ends when the last clone is dropped.
#[derive(Clone, Debug)]
struct Line {
    /// Cancellations need no permit, because there is at most one for each call.
    queue: mpsc::UnboundedSender<(LineCall, Option<OwnedSemaphorePermit>)>,
    room: Arc<Semaphore>,
    pending: Arc<Mutex<Pending>>,
    call_bytes_max: usize,
}

#[derive(Debug, Default)]
struct Pending {
    last_id: u64,
    callers: BTreeMap<u64, oneshot::Sender<Body>>,
}

/// The receiving half of a line. Dropping it fails all calls.
struct Replies {
    stream: Streaming<LineReply>,
    room: Arc<Semaphore>,
    pending: Arc<Mutex<Pending>>,
    _channel: Channel,
}

/// A call that is cancelled if it is dropped before its reply.
struct Call<'a> {
    line: &'a Line,
    id: u64,
}

impl Line {
    /// Returns a line, and the body of the request that opens it.
    fn new(call_bytes_max: usize) -> (Self, impl Stream<Item = LineCall>) {
        let (queue, queued) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(QUEUED_MAX));
        let line = Self { queue, room, pending: Arc::default(), call_bytes_max };
        (line, UnboundedReceiverStream::new(queued).map(|(call, _)| call))
    }

    fn replies(&self, stream: Streaming<LineReply>, channel: Channel) -> Replies {
        Replies {
            stream,
            room: Arc::clone(&self.room),
            pending: Arc::clone(&self.pending),
            _channel: channel,
        }
    }

    fn is_open(&self) -> bool {
        !self.room.is_closed()
    }

    /// Sends a call at most once, and waits for its answer without a timeout.
    async fn call(&self, payload: Bytes) -> Result<Bytes, LineError> {
        if payload.len() > self.call_bytes_max {
            return Err(LineError::TooLarge(self.call_bytes_max));
        }
        let permit =
            Arc::clone(&self.room).acquire_owned().await.map_err(|_| LineError::NotSent)?;
        let (caller, replied) = oneshot::channel();
        let call = self.register(caller).ok_or(LineError::NotSent)?;
        let message = LineCall { id: call.id, payload: Some(payload) };
        self.queue.send((message, Some(permit))).map_err(|_| LineError::NotSent)?;
        match replied.await {
            Ok(Body::Payload(answer)) => Ok(answer),
            Ok(Body::IsBusy(_)) => Err(LineError::Busy),
            Ok(_) | Err(_) => Err(LineError::Lost),
        }
    }

    fn register(&self, caller: oneshot::Sender<Body>) -> Option<Call<'_>> {
        let Pending { last_id, callers } = &mut *lock(&self.pending);
        self.is_open().then(|| {
            *last_id += 1;
            callers.insert(*last_id, caller);
            Call { line: self, id: *last_id }
        })
    }
}

impl Replies {
    /// Passes replies to their callers until a greeting arrives. Returns `None` at the end.
    async fn next_greeting(&mut self) -> Option<Greeting> {
        loop {
            let LineReply { id, body } = self.stream.message().await.ok()??;
            if let Some(Body::Greeting(greeting)) = body {
                return Some(greeting);
            }
            let caller = lock(&self.pending).callers.remove(&id);
            if let Some((caller, body)) = caller.zip(body) {
                drop(caller.send(body)); // Ignore the error: the call was just cancelled.
            }
        }
    }
}

impl Drop for Replies {
    fn drop(&mut self) {
        self.room.close();
        lock(&self.pending).callers.clear();
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if lock(&self.line.pending).callers.remove(&self.id).is_some() {
            // Ignore the error: the line has ended.
            drop(self.line.queue.send((LineCall { id: self.id, payload: None }, None)));
        }
    }
}

/// Returns a client that takes answers of up to 2 GiB, because the response to a command must arrive.
fn client(channel: &Channel) -> LinesClient<Channel> {
    LinesClient::new(channel.clone()).max_decoding_message_size(i32::MAX as usize)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
