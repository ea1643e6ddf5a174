//! The service for peers: performs the handshake on each stream and forwards its messages.
//!
//! The response stream reads the request stream, so a stream of messages needs no task of its own
//! and ends with its connection. When an inbound channel is full, reading stops and HTTP/2 flow
//! control stops the sender. This affects one lane only, because each has its own channel and
//! connection. A full channel for the other groups of a host never stops reading; see [`Backlog`].

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use kontiki_core::{Envelope, Lane, NodeId, SnapshotStore};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use crate::decode;
use crate::event::PeerEvent;
use crate::hello::StreamKind;
use crate::host::{self, Backlog};
use crate::inbound_streams::Received;
use crate::liveness::{Ticks, drain};
use crate::peer::Peer;
use crate::proto;
use crate::shared::Shared;
use crate::snapshot;

/// The destination of received messages, in order within each lane.
///
/// The capacity of a channel limits the number of queued gRPC messages. Each holds at most
/// `batch_bytes_max` bytes, or a single larger entry.
#[derive(Clone)]
pub struct Inbound {
    /// Votes, heartbeats and read requests. Receive these before `bulk`.
    pub control: mpsc::Sender<Vec<Envelope>>,
    /// Entries, and messages that must stay in order with them.
    pub bulk: mpsc::Sender<Vec<Envelope>>,
    /// Other events. An event that does not fit is reported again later.
    pub events: mpsc::Sender<PeerEvent>,
    /// The store for received snapshots. `None` rejects all snapshots.
    pub snapshots: Option<Arc<dyn SnapshotStore>>,
}

impl fmt::Debug for Inbound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbound").finish_non_exhaustive()
    }
}

/// The gRPC service for peers.
#[derive(Clone, Debug)]
pub(crate) struct PeerService {
    pub(crate) shared: Arc<Shared>,
    pub(crate) inbound: Inbound,
}

#[tonic::async_trait]
impl proto::peer_server::Peer for PeerService {
    type KeepAliveStream = BoxStream<proto::Tick>;
    type TalkStream = TalkResponse;
    type ShipStream = ReceiverStream<Result<proto::SnapshotReceipt, Status>>;

    async fn keep_alive(
        &self,
        request: Request<Streaming<proto::Tick>>,
    ) -> Result<Response<Self::KeepAliveStream>, Status> {
        let closing = Arc::clone(&self.shared.closing).notified_owned();
        self.shared.check_open()?;
        let ticks = Ticks::until(&self.shared.config, async {
            tokio::select! {
                biased;
                () = closing => {}
                () = drain(request.into_inner()) => {}
            }
        });
        Ok(Response::new(Box::pin(ticks.map(Ok))))
    }

    async fn talk(
        &self,
        request: Request<Streaming<proto::Batch>>,
    ) -> Result<Response<TalkResponse>, Status> {
        let (hello, peer) = self.accept_handshake(&request).await?;
        let StreamKind::Messages(lane) = hello.stream else {
            return Err(Status::invalid_argument("this method transfers messages, not snapshots"));
        };
        let open = peer.inbound.open(lane, hello.session).ok_or_else(closed)?;
        peer.has_called.of(lane).notify_one();
        let answer = self.shared.hello(&peer, hello.stream);
        let groups = self.shared.groups.as_ref().filter(|_| hello.is_host);
        let backlog = groups.map(|it| Backlog::new(peer.id, lane, it, &self.shared.config));
        let reader = Reader {
            ended: open.ended,
            peer,
            node: self.shared.identity.node,
            lane,
            session: hello.session,
            batches: request.into_inner(),
            inbound: match lane {
                Lane::Control => self.inbound.control.clone(),
                Lane::Bulk => self.inbound.bulk.clone(),
            },
        };
        let reading = TalkResponse { reader: Box::pin(reader.run(backlog)), probes: open.probes };
        let mut response = Response::new(reading);
        answer.write(response.metadata_mut());
        Ok(response)
    }

    async fn ship(
        &self,
        request: Request<Streaming<proto::SnapshotPart>>,
    ) -> Result<Response<Self::ShipStream>, Status> {
        let (hello, peer) = self.accept_handshake(&request).await?;
        if hello.stream != StreamKind::Snapshot {
            return Err(Status::invalid_argument("this method transfers snapshots, not messages"));
        }
        let (shared, parts) = (Arc::clone(&self.shared), request.into_inner());
        let receipts = snapshot::receive(shared, &self.inbound, peer.id, parts)?;
        let mut response = Response::new(receipts);
        self.shared.hello(&peer, hello.stream).write(response.metadata_mut());
        Ok(response)
    }
}

/// Reads one stream of messages.
struct Reader {
    peer: Arc<Peer>,
    node: NodeId,
    lane: Lane,
    session: u64,
    batches: Streaming<proto::Batch>,
    inbound: mpsc::Sender<Vec<Envelope>>,
    ended: oneshot::Receiver<()>,
}

impl Reader {
    /// Reads until the stream ends or must end. `backlog` exists if both nodes are hosts.
    async fn run(mut self, backlog: Option<Backlog>) -> Result<(), Status> {
        // One future for the whole stream, so that it keeps its place in the channel's queue.
        let mut delivery = pin!(async {
            match &backlog {
                Some(backlog) => backlog.deliver().await,
                None => std::future::pending().await,
            }
        });
        loop {
            let batch = tokio::select! {
                biased;
                _ = &mut self.ended => return Err(closed()),
                never = &mut delivery => match never {},
                batch = self.batches.message() => batch?,
            };
            let Some(batch) = batch else { return Ok(()) };
            let envelopes = self.on_batch(batch, backlog.as_ref())?;
            if envelopes.is_empty() {
                continue;
            }
            tokio::select! {
                biased;
                sent = self.inbound.send(envelopes) => {
                    sent.map_err(|_| Status::unavailable("the node has stopped"))?;
                }
                _ = &mut self.ended => return Err(closed()),
                never = &mut delivery => match never {},
            }
        }
    }

    /// Checks a batch, passes the messages of a host to `backlog`, and returns the root group's.
    fn on_batch(
        &self,
        mut batch: proto::Batch,
        backlog: Option<&Backlog>,
    ) -> Result<Vec<Envelope>, Status> {
        let probe_reply = batch.probe_reply;
        let from_host = host::encoding::decode(&mut batch, self.peer.id, self.node)?;
        if backlog.is_some() {
            // The root's entries arrive in the same buffers as those of the groups.
            batch.envelopes.iter_mut().for_each(host::encoding::copy_small_payloads);
        }
        let envelopes = decode::batch(batch, self.peer.id, self.node)?;
        if envelopes.iter().any(|it| it.message.lane() != self.lane)
            || from_host.iter().any(|it| it.lane() != self.lane)
        {
            return Err(Status::invalid_argument("the message belongs to another lane"));
        }
        let received = Received::of(&envelopes, &from_host);
        if !from_host.is_empty() {
            let no_hosts = || Status::invalid_argument("only hosts exchange notes and groups");
            backlog.ok_or_else(no_hosts)?.accept(from_host);
        }
        self.peer.inbound.on_received(self.lane, self.session, received, probe_reply);
        Ok(envelopes)
    }
}

fn closed() -> Status {
    Status::aborted("replaced by a newer stream, or the node was removed or is shutting down")
}

/// The response stream: runs the reader and yields probes.
pub(crate) struct TalkResponse {
    reader: Pin<Box<dyn Future<Output = Result<(), Status>> + Send>>,
    probes: mpsc::Receiver<u64>,
}

impl Stream for TalkResponse {
    type Item = Result<proto::Probe, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(ended) = self.reader.as_mut().poll(context) {
            return Poll::Ready(ended.err().map(Err));
        }
        match self.probes.poll_recv(context) {
            Poll::Ready(Some(number)) => Poll::Ready(Some(Ok(proto::Probe { number }))),
            // The channel is closed, so the reader will end too.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kontiki_core::{
        AdminRequest, Message, NodeId, Refusal, RequestId, Requests, Term, Transport as _,
    };
    use tokio::net::TcpListener;
    use tonic::client::Grpc;
    use tonic::codegen::http::uri::PathAndQuery;
    use tonic::transport::Endpoint;
    use tonic::{Code, IntoStreamingRequest as _};

    use super::*;
    use crate::codec::StreamCodec;
    use crate::hello::{ConnectReason, Hello, REVISION};
    use crate::{ClusterId, Config, GrpcTransport, Identity, Incarnation};

    fn identity(node: u64) -> Identity {
        let node = NodeId::new(node).expect("not zero");
        let incarnation = Incarnation::new(9).expect("not zero");
        Identity { cluster: ClusterId(7), node, incarnation }
    }

    /// Sends `messages` to node 2, as node 1 on the bulk lane. Returns the status of the stream.
    async fn send<T: prost::Message + 'static>(messages: Vec<T>) -> Status {
        let (control, _control) = mpsc::channel(8);
        let (bulk, _bulk) = mpsc::channel(8);
        let peers = BTreeMap::from([(identity(1).node, "127.0.0.1:1".to_owned())]);
        let config = Config { message_bytes_max: 600 << 10, ..Config::default() };
        let (events, _events) = mpsc::channel(8);
        let inbound = Inbound { control, bulk, events, snapshots: None };
        let transport = GrpcTransport::start(identity(2), config, &peers, inbound).expect("valid");
        let peer = transport.shared.peer(identity(1).node).expect("a peer");
        peer.on_confirmed(1, http::Uri::from_static("http://nowhere:1"));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(transport.serve(listener, std::future::pending()));

        let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
        let mut client = Grpc::new(endpoint.connect().await.expect("the server listens"));
        client.ready().await.expect("connected");
        // Send the messages after the response, because a connection is limited to a few bytes
        // until its handshake is accepted.
        let (sender, receiver) = mpsc::channel(8);
        let mut request = ReceiverStream::new(receiver).into_streaming_request();
        let hello = Hello {
            from: identity(1),
            to: identity(2).node,
            stream: StreamKind::Messages(Lane::Bulk),
            session: 1,
            reason: ConnectReason::Peer,
            revision: REVISION,
            is_host: true,
            claim: Default::default(),
        };
        hello.write(request.metadata_mut());
        let path = PathAndQuery::from_static("/kontiki.raft.v1.Peer/Talk");
        let codec = StreamCodec::<T, proto::Probe>::default();
        let response = client.streaming(request, path, codec).await.expect("handshake accepted");
        let mut replies: Streaming<proto::Probe> = response.into_inner();
        for message in messages {
            sender.send(message).await.expect("the stream is open");
        }
        drop(sender);
        match replies.message().await {
            Err(status) => status,
            Ok(reply) => Status::ok(format!("{reply:?}")),
        }
    }

    #[tokio::test]
    async fn refuses_admin_requests_to_peers_of_an_older_revision() {
        let (control, _control) = mpsc::channel(8);
        let (bulk, mut answers) = mpsc::channel(8);
        let (events, _events) = mpsc::channel(8);
        let inbound = Inbound { control, bulk, events, snapshots: None };
        let (own, leader) = (identity(2).node, identity(1).node);
        let peers = BTreeMap::from([(leader, "127.0.0.1:1".to_owned())]);
        let transport = GrpcTransport::start(identity(2), Config::default(), &peers, inbound);
        let transport = transport.expect("valid");
        let request = RequestId(7);
        let operation = AdminRequest::Transfer(None);
        let message = Message::Admin { session: 1, request, operation };
        let envelope = Envelope { from: own, to: leader, term: Term(3), message };

        transport.send(&mut vec![envelope.clone()]);
        assert!(answers.try_recv().is_err(), "the revision of the peer is unknown");
        transport.shared.peer(leader).expect("a peer").set_revision(0);
        transport.send(&mut vec![envelope]);
        let outcome = Err(Refusal::NotLeader { leader: Some(leader) });
        let message = Message::ProposeReply { requests: Requests::one(request), outcome };
        let refusal = Envelope { from: leader, to: own, term: Term(3), message };
        assert_eq!(answers.try_recv(), Ok(vec![refusal]));
    }

    fn batch(envelope: proto::Envelope) -> proto::Batch {
        proto::Batch { envelopes: vec![envelope], ..Default::default() }
    }

    #[tokio::test]
    async fn rejects_invalid_messages_as_invalid_argument() {
        use crate::proto::envelope::Message::{Heartbeat, Vote};

        let other_schema = send(vec![proto::Run { term: 3, count: 1, kind: 0 }]).await;
        assert_eq!(other_schema.code(), Code::InvalidArgument, "{other_schema:?}");

        let empty = send(vec![batch(proto::Envelope::default())]).await;
        assert_eq!(empty.code(), Code::InvalidArgument);
        let error = "envelope.message is missing, or from a newer protocol version";
        assert_eq!(empty.message(), error);

        let message = Some(Vote(proto::Vote::default()));
        let group = send(vec![batch(proto::Envelope { group: 3, term: 1, message })]).await;
        assert_eq!(group.code(), Code::InvalidArgument);

        let message = Some(Heartbeat(proto::Heartbeat::default()));
        let lane = send(vec![batch(proto::Envelope { group: 0, term: 1, message })]).await;
        assert_eq!(lane.message(), "the message belongs to another lane");
    }

    #[tokio::test]
    async fn rejects_a_note_on_the_bulk_lane_and_a_group_if_it_is_no_host() {
        let note = proto::Batch { notes: vec!["pulse".into()], ..Default::default() };
        assert_eq!(send(vec![note]).await.message(), "the message belongs to another lane");

        let message = Some(proto::envelope::Message::Commit(proto::Commit::default()));
        let envelope = Some(proto::Envelope { group: 0, term: 1, message });
        let groups = vec![proto::GroupEnvelope { group: 3, envelope, ..Default::default() }];
        let status = send(vec![proto::Batch { groups, ..Default::default() }]).await;
        assert_eq!(status.message(), "only hosts exchange notes and groups");
    }

    #[tokio::test]
    async fn rejects_a_message_over_the_size_limit() {
        let append =
            proto::Append { payloads: vec![vec![0; 1 << 20].into()], ..Default::default() };
        let message = Some(proto::envelope::Message::Append(append));
        let status = send(vec![batch(proto::Envelope { group: 0, term: 1, message })]).await;
        assert_eq!(status.code(), Code::OutOfRange, "{status:?}");
    }

    #[tokio::test]
    async fn accepts_a_stream_without_messages() {
        assert_eq!(send(Vec::<proto::Batch>::new()).await.code(), Code::Ok);
    }
}
