//! The fallback for earlier releases: one gRPC request for each call (`questions.proto`). Those
//! releases send their calls this way, and some accept no other way.
//!
//! A server has at most 32 of them in flight on a connection, and admits each with its own handshake.

use bytes::Bytes;
use tonic::{Request, Response, Status, Streaming};

use super::{Calls, QuestionError, STREAM, error_of};
use crate::handshake::Handshaker;
use crate::net::dialer::Channel;
use crate::net::failure::Failure;
use crate::peers::peer::Peer;
use crate::protocol::proto::questions_client::QuestionsClient;
use crate::protocol::proto::questions_server::Questions;
use crate::protocol::proto::{Answer, Question};

/// Performs the handshake, and sends the request if there is one.
pub(super) async fn call(
    handshaker: &Handshaker,
    peer: &Peer,
    channel: Channel,
    message: Option<Bytes>,
) -> Result<Bytes, QuestionError> {
    let bytes_max = handshaker.config().message_bytes_max;
    let mut client = QuestionsClient::new(channel)
        .max_encoding_message_size(bytes_max)
        .max_decoding_message_size(bytes_max);
    let body = tokio_stream::iter(message.map(|payload| Question { payload }));
    let response = client.ask(handshaker.request(peer, STREAM, body)).await.map_err(error_of)?;
    handshaker.check_response(peer, &response).map_err(Failure::from)?;
    Ok(response.into_inner().payload)
}

#[tonic::async_trait]
impl Questions for Calls {
    async fn ask(&self, request: Request<Streaming<Question>>) -> Result<Response<Answer>, Status> {
        let (_, peer) = self.handshaker.accept(&request).await?;
        let answer = self.peer_function()?;
        let payload = match request.into_inner().message().await? {
            Some(message) => answer(peer.id, message.payload).await,
            None => Bytes::new(),
        };
        Ok(self.handshaker.response(&peer, STREAM, Answer { payload }))
    }
}
