//! Serves a WebSocket as one HTTP request.
//!
//! ```text
//!   messages of the client ─▶ body of the request ─▶ service
//!   messages to the client ◀─ frames of the response's body ◀─┘
//! ```
//! The data of a message is passed on as it arrives, and no message is collected here. So the limits
//! on the size, time and memory of requests and responses apply as they do without a WebSocket.

mod frames;

use std::convert::Infallible;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::service::Service;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::limits::CLOSE_TIME_MAX;
use frames::{Reader, Received, Writer};

/// An accepted handshake. As an extension of the response, it makes the connection a WebSocket.
#[derive(Clone)]
pub(crate) struct WebSocket {
    pub(crate) upgrade: OnUpgrade,
    /// The request that the WebSocket stands for.
    pub(crate) request: Request<()>,
    /// False if the body of the request ends with the first message.
    pub(crate) is_client_streaming: bool,
}

impl WebSocket {
    /// Relays messages until the response ends, the client leaves, or `going_away` ends.
    pub(super) async fn serve<S, B>(self, service: S, going_away: impl Future<Output = ()>)
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible>,
        B: http_body::Body<Data = Bytes, Error = Status> + Unpin,
    {
        let Ok(socket) = self.upgrade.await else { return };
        let (reader, writer) = tokio::io::split(TokioIo::new(socket));
        let mut reader = Reader::new(reader);
        let writer = Mutex::new(Writer::new(writer));
        let (requests, body) = mpsc::channel(1);
        let body = Body::new(StreamBody::new(ReceiverStream::new(body)));
        let response = service.call(self.request.map(|()| body));
        let code = tokio::select! {
            Err(code) = receive(&mut reader, &writer, requests, self.is_client_streaming) => code,
            sent = send(response, &writer) => sent.err().unwrap_or(CloseCode::Normal),
            () = going_away => CloseCode::Away,
        };
        let closing = async {
            writer.into_inner().close(code).await;
            // Closing a socket with unread bytes would discard the last messages.
            reader.discard().await;
        };
        // Ignore the error: the client does not read, or does not close its side.
        let _ = timeout(CLOSE_TIME_MAX, closing).await;
    }
}

/// Passes the data of the client to the request, and answers pings.
async fn receive(
    reader: &mut Reader<impl AsyncRead + Unpin>,
    writer: &Mutex<Writer<impl AsyncWrite + Unpin>>,
    requests: mpsc::Sender<Result<Frame<Bytes>, Status>>,
    is_client_streaming: bool,
) -> Result<Infallible, CloseCode> {
    let mut requests = Some(requests);
    loop {
        match reader.next().await? {
            Received::Data { data, ends_message } => {
                if let Some(requests) = &requests {
                    // Ignore the error: the service takes no more requests, but may still respond.
                    drop(requests.send(Ok(Frame::data(data))).await);
                }
                requests.take_if(|_| ends_message && !is_client_streaming);
            }
            Received::Ping(data) => {
                writer.lock().await.send(OpCode::Control(Control::Pong), &data).await?;
            }
        }
    }
}

/// Sends each frame of the response, which is a line of text, as a message.
async fn send<B>(
    response: impl Future<Output = Result<Response<B>, Infallible>>,
    writer: &Mutex<Writer<impl AsyncWrite + Unpin>>,
) -> Result<(), CloseCode>
where
    B: http_body::Body<Data = Bytes, Error = Status> + Unpin,
{
    let Ok(response) = response.await;
    let is_success = response.status().is_success();
    let mut body = response.into_body();
    // A limit for clients ends a response with an error, or refuses it without a body.
    if !is_success && body.is_end_stream() {
        return Err(CloseCode::Again);
    }
    while let Some(frame) = body.frame().await {
        if let Ok(line) = frame.map_err(|_| CloseCode::Again)?.into_data() {
            writer.lock().await.send(OpCode::Data(Data::Text), line.trim_ascii_end()).await?;
        }
    }
    Ok(())
}
