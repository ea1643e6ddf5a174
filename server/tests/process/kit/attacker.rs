//! A malicious caller of the peer port. It encodes all messages itself, so it can send any bytes.

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use kontiki::kontiki_core::Envelope;
use kontiki::kontiki_grpc::internal::wire;
use prost::Message as _;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::{Duration, timeout};
use tonic::metadata::{Binary, MetadataValue};

/// The version of the peer protocol.
pub(crate) const VERSION: u32 = 3;
pub(crate) const TALK: &str = "Peer/Talk";
pub(crate) const SHIP: &str = "Peer/Ship";
pub(crate) const ASK: &str = "Questions/Ask";
pub(crate) const INTRODUCE: &str = "Discovery/Introduce";
pub(crate) const CONFIRM: &str = "Discovery/Confirm";

/// The greeting of `raft.proto`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Hello {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(fixed64, tag = "2")]
    pub(crate) cluster: u64,
    #[prost(fixed64, tag = "3")]
    pub(crate) from: u64,
    #[prost(fixed64, tag = "4")]
    pub(crate) to: u64,
    #[prost(fixed64, tag = "5")]
    pub(crate) incarnation: u64,
    /// The lane: 1 for control, 2 for bulk, 3 for a snapshot.
    #[prost(int32, tag = "6")]
    pub(crate) lane: i32,
    #[prost(fixed64, tag = "7")]
    pub(crate) session: u64,
    /// The sender's addresses, a field that only version 1 had.
    #[prost(string, tag = "8")]
    pub(crate) address: String,
    #[prost(bool, tag = "9")]
    pub(crate) calls_back: bool,
}

/// The refusal of `raft.proto`.
#[derive(Clone, PartialEq, prost::Message)]
struct Refused {
    #[prost(int32, tag = "1")]
    reason: i32,
    #[prost(fixed64, tag = "2")]
    known: u64,
}

/// The offer of a snapshot of `raft.proto`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Offer {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) transfer: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) last_term: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) last_index: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) membership: Bytes,
    #[prost(uint64, tag = "6")]
    pub(crate) membership_index: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) len_bytes: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SnapshotPart {
    #[prost(message, optional, tag = "1")]
    offer: Option<Offer>,
}

impl Offer {
    pub(crate) fn encode_part(self) -> Bytes {
        SnapshotPart { offer: Some(self) }.encode_to_vec().into()
    }
}

/// The reaction of a node to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The node answered with a gRPC status other than OK.
    Refused,
    /// The node reads the stream, or has answered the question.
    Accepted,
    /// The node has closed the connection, or reset the stream.
    Closed,
    /// The node did not answer within a few seconds.
    Silent,
}

/// An HTTP/2 connection to a peer port, closed on drop.
pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
    driver: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Connects. Returns `None` if the node closes the connection during the handshake.
    pub(crate) async fn open(port: u16) -> Option<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
        let (requests, connection) = h2::client::handshake(stream).await.ok()?;
        let driver = tokio::spawn(async move { drop(connection.await) }).abort_handle();
        Some(Self { requests, driver })
    }

    /// Sends the headers of a call, with some additional ones. Also returns the function that adds checksums
    /// to its body.
    pub(crate) async fn begin(
        &self,
        method: &str,
        more: &[(&str, Bytes)],
    ) -> Option<(h2::client::ResponseFuture, SendStream<Bytes>, impl FnMut(&[u8]) -> Bytes + use<>)>
    {
        let uri = format!("http://peer/kontiki.raft.v1.{method}");
        let mut request = http::Request::post(uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in more {
            request = request.header(*name, value.as_ref());
        }
        let mut request = request.body(()).ok()?;
        let seal = wire::seal(&mut request);
        let mut requests = self.requests.clone().ready().await.ok()?;
        let (response, body) = requests.send_request(request, false).ok()?;
        Some((response, body, seal))
    }

    /// Calls with this greeting, and sends these messages without waiting for an answer.
    pub(crate) async fn call(&self, method: &str, hello: &[u8], messages: &[Bytes]) -> Answer {
        let hello = MetadataValue::<Binary>::from_bytes(hello);
        let hello = Bytes::copy_from_slice(hello.as_encoded_bytes());
        let Some((response, mut body, mut seal)) =
            self.begin(method, &[("kontiki-hello-bin", hello)]).await
        else {
            return Answer::Closed;
        };
        for message in messages {
            let _ = body.send_data(seal(&framed(message)), false); // Ignore errors: it may be refused.
        }
        match timeout(Duration::from_secs(10), response).await {
            Err(_) => Answer::Silent,
            Ok(Err(_)) => Answer::Closed,
            Ok(Ok(response)) if response.headers().contains_key("grpc-status") => Answer::Refused,
            Ok(Ok(response)) => status(response.into_body()).await,
        }
    }
}

/// Reads the status at the end of an answer. A stream that the node reads has none yet.
async fn status(mut body: RecvStream) -> Answer {
    let end = async {
        while let Some(Ok(_)) = body.data().await {}
        body.trailers().await
    };
    match timeout(Duration::from_millis(300), end).await {
        Err(_) => Answer::Accepted,
        Ok(Ok(Some(trailers))) if trailers.get("grpc-status").is_some_and(|it| it == "0") => {
            Answer::Accepted
        }
        Ok(_) => Answer::Refused,
    }
}

/// Returns a message in a gRPC frame.
fn framed(message: &[u8]) -> Bytes {
    let len = u32::try_from(message.len()).expect("the message is short");
    [&[0], &len.to_be_bytes()[..], message].concat().into()
}

/// Encodes messages of the core as one batch.
pub(crate) fn batch(envelopes: &[Envelope]) -> Bytes {
    wire::encode(envelopes)
}

/// Tells every caller of this connection that it was removed from the cluster.
pub(crate) async fn refuse(stream: TcpStream) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    let refused = Refused { reason: 1, known: 0 }.encode_to_vec();
    let refused = MetadataValue::<Binary>::from_bytes(&refused);
    while let Some(Ok((_request, mut respond))) = connection.accept().await {
        let response = http::Response::builder()
            .header("content-type", "application/grpc")
            .header("grpc-status", "9")
            .header("grpc-message", "you were removed")
            .header("kontiki-refused-bin", refused.as_encoded_bytes())
            .body(())
            .expect("valid headers");
        let _ = respond.send_response(response, true); // Ignore errors: the caller may have left.
    }
}
