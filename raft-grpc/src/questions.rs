//! Sends questions to peers, and returns their answers. Both are bytes that the transport does not
//! interpret.
//!
//! Questions to a peer share one connection, which is opened for the first of them. It carries no
//! Raft messages, so a question never delays a heartbeat or an entry. Each question passes the same
//! [admission](crate::admission) as a stream.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kontiki_core::{Lane, NodeId};
use tokio::sync::Mutex;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::channel::{Channel, Expected};
use crate::config::PATIENCE_MAX;
use crate::failure::Failure;
use crate::hello::{QUESTIONS_REVISION, StreamKind};
use crate::liveness::Watchdog;
use crate::peer::Peer;
use crate::proto::{self, questions_client::QuestionsClient};
use crate::service::PeerService;
use crate::shared::Shared;
use crate::transport::GrpcTransport;

/// The handshake needs a kind of stream, which the receiver of a question ignores.
pub(crate) const STREAM: StreamKind = StreamKind::Messages(Lane::Control);

/// The reason why a question has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuestionError {
    /// The peer takes no questions: it runs an older release, or has not called
    /// [`answer_with`](GrpcTransport::answer_with). The question was not delivered.
    #[error("the peer takes no questions; upgrade it")]
    Unsupported,
    /// The connection or the handshake failed, for this reason. The question may have been
    /// delivered.
    #[error("{0}")]
    Failed(String),
}

/// Questions and answers.
impl GrpcTransport {
    /// Sends a question to a peer, and returns its answer. Both are limited to
    /// [`message_bytes_max`](crate::Config::message_bytes_max).
    ///
    /// The question is sent at most once. The call fails if the connection is lost, but has no
    /// timeout for the answer. Dropping the future cancels the question on the peer. Up to 32
    /// questions to a peer are in flight; further ones wait.
    ///
    /// # Errors
    /// See [`QuestionError`].
    pub fn ask(
        &self,
        peer: NodeId,
        question: Bytes,
    ) -> impl Future<Output = Result<Bytes, QuestionError>> + Send + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            let peer = find_peer(&shared, peer)?;
            let channel = channel(&shared, &peer).await?;
            let answer = call(&shared, &peer, channel, Some(question)).await;
            if answer.is_err() {
                *peer.questions.0.lock().await = None;
            }
            answer
        }
    }

    /// Sets the function that answers the questions of peers. It gets the id of the sender, which
    /// the handshake has confirmed. Only the first call has an effect.
    pub fn answer_with<A>(&self, answer: impl Fn(NodeId, Bytes) -> A + Send + Sync + 'static)
    where
        A: Future<Output = Bytes> + Send + 'static,
    {
        let Answerer(answerer) = &self.shared.answerer;
        answerer.get_or_init(|| Arc::new(move |from, question| Box::pin(answer(from, question))));
    }
}

/// The function that answers questions, once it is set.
#[derive(Default)]
pub(crate) struct Answerer(OnceLock<Arc<AnswerFn>>);

type AnswerFn = dyn Fn(NodeId, Bytes) -> Pin<Box<dyn Future<Output = Bytes> + Send>> + Send + Sync;

impl Answerer {
    pub(crate) fn function(&self) -> Result<&Arc<AnswerFn>, Status> {
        self.0.get().ok_or_else(|| Status::unimplemented("this node takes no questions"))
    }
}

impl fmt::Debug for Answerer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answerer").finish_non_exhaustive()
    }
}

/// The connection for questions to a peer, and the number of the control stream that was open when
/// it was made.
#[derive(Debug, Default)]
pub(crate) struct QuestionConnection(Mutex<Option<(u64, Channel)>>);

/// Returns the connection for questions to `peer`.
///
/// The connection follows the control stream, which has found the right address, and which is
/// reopened when the peer restarts or moves.
async fn channel(shared: &Shared, peer: &Arc<Peer>) -> Result<Channel, QuestionError> {
    let mut connection = peer.questions.0.lock().await;
    let (stream, address) = peer.control_stream().map_err(QuestionError::Failed)?;
    if peer.is_older_than(QUESTIONS_REVISION) {
        return Err(QuestionError::Unsupported);
    }
    if let Some((made_in, channel)) = &*connection
        && *made_in == stream
        && !channel.is_closed()
    {
        return Ok(channel.clone());
    }
    let watchdog = Watchdog::beside_control(&shared.config, peer);
    let channel =
        shared.dialer(PATIENCE_MAX).keep(Expected::Node(peer.id), &address, watchdog).await?;
    call(shared, peer, channel.clone(), None).await?;
    *connection = Some((stream, channel.clone()));
    Ok(channel)
}

/// Performs the handshake, and sends the question if there is one.
async fn call(
    shared: &Shared,
    peer: &Peer,
    channel: Channel,
    question: Option<Bytes>,
) -> Result<Bytes, QuestionError> {
    let mut client = QuestionsClient::new(channel)
        .max_encoding_message_size(shared.config.message_bytes_max)
        .max_decoding_message_size(shared.config.message_bytes_max);
    let question = question.map(|payload| proto::Question { payload });
    let mut request = Request::new(tokio_stream::iter(question));
    shared.hello(peer, STREAM).write(request.metadata_mut());
    let response = client.ask(request).await.map_err(error_of)?;
    shared.check_hello_reply(peer, response.metadata()).map_err(Failure::from)?;
    Ok(response.into_inner().payload)
}

pub(crate) fn find_peer(shared: &Shared, id: NodeId) -> Result<Arc<Peer>, QuestionError> {
    shared.peer(id).ok_or_else(|| QuestionError::Failed(format!("node {id} is not a peer")))
}

pub(crate) fn error_of(status: Status) -> QuestionError {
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

#[tonic::async_trait]
impl proto::questions_server::Questions for PeerService {
    async fn ask(
        &self,
        request: Request<Streaming<proto::Question>>,
    ) -> Result<Response<proto::Answer>, Status> {
        let (_, peer) = self.accept_handshake(&request).await?;
        let answer = self.shared.answerer.function()?;
        let payload = match request.into_inner().message().await? {
            Some(question) => answer(peer.id, question.payload).await,
            None => Bytes::new(),
        };
        let mut response = Response::new(proto::Answer { payload });
        self.shared.hello(&peer, STREAM).write(response.metadata_mut());
        Ok(response)
    }
}
