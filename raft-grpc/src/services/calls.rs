//! RPCs to peers, here named *calls*, and *questions* in the public API. A request and its reply
//! are bytes that the transport does not interpret. A request is sent at most once, and has no
//! timeout.
//!
//! Calls have two *lanes*, control and bulk, as Raft messages do. The calls of one lane to a peer
//! share a [call stream](crate::peers::calls), which is opened for the first of them. The bulk lane
//! is for calls that may be many or large, so that they delay no others. Each stream has a
//! connection without Raft messages, so a call never delays a heartbeat or an entry. It follows the
//! control stream, which has found the right address, and which is reopened when the peer restarts
//! or moves.

mod serving;

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::Uri;
use kontiki_core::{Lane, NodeId};
use kontiki_platform::Boxed;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::{Code, Status};

pub use self::serving::CallerLimits;
use self::serving::ServedCallers;
pub(crate) use self::serving::{CallerFn, CountFn};
use crate::handshake::Handshaker;
use crate::net::failure::Failure;
use crate::peers::calls::{
    CALL_BYTES_MIN, CallConnection, CallError, CallStream, OVERHEAD_BYTES, PENDING_BYTES_MAX,
    client,
};
use crate::peers::peer::Peer;
use crate::protocol::hello::StreamKind;

/// The handshake needs a kind of stream, which the receiver of calls ignores.
const STREAM: StreamKind = StreamKind::Messages(Lane::Control);

/// The reason why a question has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "RpcError")]
pub enum QuestionError {
    /// The peer takes no questions: it has not called
    /// [`answer_with`](crate::GrpcTransport::answer_with). The question was not delivered.
    #[error("the peer takes no questions")]
    Unsupported,
    /// The connection or the handshake failed, for this reason. The question may have been
    /// delivered.
    #[error("{0}")]
    Failed(String),
    /// The question exceeds this limit of the peer or of this node, and was not delivered.
    #[error("the question is too large: the limit is {0} bytes")]
    TooLarge(usize),
}

pub(crate) type PeerFn = dyn Fn(NodeId, Bytes) -> Boxed<'static, Bytes> + Send + Sync;

/// Makes and answers the calls of one node.
pub(crate) struct Calls {
    handshaker: Arc<Handshaker>,
    /// The function that answers peers, once it is set.
    of_peers: OnceLock<Arc<PeerFn>>,
    /// The service for processes that are no members, once it is on.
    of_callers: OnceLock<ServedCallers>,
}

impl Calls {
    pub(crate) fn new(handshaker: Arc<Handshaker>) -> Self {
        Self { handshaker, of_peers: OnceLock::new(), of_callers: OnceLock::new() }
    }

    /// Sets the function that answers peers. Only the first call has an effect.
    pub(crate) fn serve_peers(&self, answer: Arc<PeerFn>) {
        self.of_peers.get_or_init(|| answer);
    }

    /// Sends a request at most once, and waits for its reply without a timeout.
    pub(crate) async fn ask(
        &self,
        to: NodeId,
        lane: Lane,
        request: Bytes,
    ) -> Result<Bytes, QuestionError> {
        let Some(peer) = self.handshaker.peers.get(to) else {
            return Err(QuestionError::Failed(format!("node {to:#} is not a peer")));
        };
        let CallConnection { stream, free_bytes } = self.connection_to(&peer, lane).await?;
        let bytes = request.len().clamp(CALL_BYTES_MIN, PENDING_BYTES_MAX);
        let _in_flight = free_bytes.acquire_many(bytes as u32).await;
        stream.call(request).await.map_err(|error| {
            if let CallError::TooLarge(limit) = error {
                return QuestionError::TooLarge(limit);
            }
            let has_ended = matches!(error, CallError::NotSent | CallError::Lost);
            let failure = stream.failure().filter(|_| has_ended);
            QuestionError::Failed(failure.unwrap_or_else(|| error.to_string()))
        })
    }

    async fn connection_to(
        &self,
        peer: &Arc<Peer>,
        lane: Lane,
    ) -> Result<CallConnection, QuestionError> {
        let mut slot = peer.calls.of(lane).lock().await;
        let (control, address) = peer.control_stream().map_err(QuestionError::Failed)?;
        if let Some((made_in, connection)) = &*slot
            && *made_in == control
            && connection.stream.is_open()
        {
            return Ok(connection.clone());
        }
        // Boxed, because connecting would add kilobytes to the future of each call.
        let connection = Box::pin(self.open(peer, &address)).await?;
        *slot = Some((control, connection.clone()));
        Ok(connection)
    }

    async fn open(&self, peer: &Arc<Peer>, address: &Uri) -> Result<CallConnection, QuestionError> {
        let handshaker = &self.handshaker;
        let channel = handshaker.dial(peer, address).await?;
        let bytes_max = handshaker.config().message_bytes_max.saturating_sub(OVERHEAD_BYTES);
        let (mut stream, calls) = CallStream::new(bytes_max);
        let request = handshaker.request(peer, STREAM, calls);
        let response = client(&channel).of_peer(request).await.map_err(error_of)?;
        handshaker.check_response(peer, &response).map_err(Failure::from)?;

        let mut replies = stream.replies(response.into_inner(), channel);
        // A larger call would end the stream, with all other calls on it.
        let greeting =
            timeout(handshaker.config().handshake_timeout, replies.next_greeting()).await;
        let silent = || QuestionError::Failed("the peer has not named its limit".to_owned());
        let limit = greeting.ok().flatten().ok_or_else(silent)?.call_bytes_max;
        stream.call_bytes_max = bytes_max.min(limit.try_into().unwrap_or(usize::MAX));
        let reading = async move { while replies.next_greeting().await.is_some() {} };
        handshaker.dialer.runtime.spawn(reading);
        Ok(CallConnection { stream, free_bytes: Arc::new(Semaphore::new(PENDING_BYTES_MAX)) })
    }

    fn peer_function(&self) -> Result<&Arc<PeerFn>, Status> {
        self.of_peers.get().ok_or_else(|| Status::unimplemented("this node takes no questions"))
    }
}

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").finish_non_exhaustive()
    }
}

fn error_of(status: Status) -> QuestionError {
    match status.code() {
        Code::Unimplemented => QuestionError::Unsupported,
        _ => Failure::from(status).into(),
    }
}

impl From<Failure> for QuestionError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.message)
    }
}
