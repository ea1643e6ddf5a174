//! Tests the receiving side against peers that send invalid messages.

use std::collections::BTreeMap;

use kontiki_core::{Incarnation, Lane, NodeId};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Code, IntoStreamingRequest as _, Status, Streaming};

use crate::config::{ClusterId, Config, Identity};
use crate::net::checked::Checked;
use crate::peers::peer::{Kind, Peer};
use crate::peers::route::Route;
use crate::protocol::codec::StreamCodec;
use crate::protocol::hello::{ConnectReason, Hello, StreamKind};
use crate::protocol::proto;
use crate::services::messages::Inbound;
use crate::transport::GrpcTransport;

pub(super) fn identity(node: u64) -> Identity {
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
    let peer = transport.handshaker.peers.get(identity(1).node).expect("a peer");
    peer.on_confirmed(1, http::Uri::from_static("http://nowhere:1"));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(transport.serve(listener, std::future::pending()));

    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let mut client = Grpc::new(Checked::new(endpoint.connect().await.expect("the server listens")));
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
async fn acknowledgements_avoid_a_broken_bulk_lane() {
    let address = http::Uri::from_static("http://nowhere:1");
    let (events, _events) = mpsc::channel(8);
    let peer = Peer::new(identity(1).node, Kind::Member, &Config::default());
    let uses = |lane| std::ptr::eq(peer.queue(Route::Acknowledgement), &**peer.queues.of(lane));
    let reconnect = |lane| {
        peer.on_failed(lane, &address, "silent".to_owned().into(), &events);
        peer.on_connected(lane, &address);
    };
    reconnect(Lane::Control);
    reconnect(Lane::Bulk);
    assert!(uses(Lane::Bulk), "no stream has broken yet");
    reconnect(Lane::Bulk);
    assert!(uses(Lane::Control));
    reconnect(Lane::Control);
    assert!(uses(Lane::Bulk), "the peer may have restarted");
}

fn batch(envelope: proto::Envelope) -> proto::Batch {
    proto::Batch { envelopes: vec![envelope], ..Default::default() }
}

#[tokio::test]
async fn rejects_invalid_messages_as_invalid_argument() {
    use crate::protocol::proto::envelope::Message::{Heartbeat, Vote};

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
    let append = proto::Append { payloads: vec![vec![0; 1 << 20].into()], ..Default::default() };
    let message = Some(proto::envelope::Message::Append(append));
    let status = send(vec![batch(proto::Envelope { group: 0, term: 1, message })]).await;
    assert_eq!(status.code(), Code::OutOfRange, "{status:?}");
}

#[tokio::test]
async fn accepts_a_stream_without_messages() {
    assert_eq!(send(Vec::<proto::Batch>::new()).await.code(), Code::Ok);
}
