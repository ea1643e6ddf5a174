//! Tests the receiving side against senders that make mistakes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crc_fast::crc32_iscsi as check;
use kontiki_core::{
    Incarnation, Index, LogPosition, Membership, NodeId, Snapshot, SnapshotOffer, SnapshotSink,
    SnapshotSource, SnapshotStore, Term,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Streaming};

use crate::config::{ClusterId, Config, Identity};
use crate::net::checked::Checked;
use crate::peers::event::PeerEvent;
use crate::protocol::hello::{ConnectReason, Hello, StreamKind};
use crate::protocol::offer::encode_offer;
use crate::protocol::proto::{
    self, peer_client::PeerClient, snapshot_part::Part, snapshot_receipt::State,
};
use crate::services::messages::Inbound;
use crate::transport::GrpcTransport;

type Failed = Box<dyn std::error::Error + Send + Sync>;

type Partial = Option<(SnapshotOffer, Vec<u8>)>;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Keeps the bytes of the unfinished transfer and of the published snapshots.
#[derive(Clone, Default)]
struct Store {
    partial: Arc<Mutex<Partial>>,
    published: Arc<Mutex<Vec<Vec<u8>>>>,
}

struct Sink(Store, SnapshotOffer, Vec<u8>);

impl SnapshotStore for Store {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, Failed> {
        Ok(None)
    }

    fn build(&self, _: &Snapshot) -> Result<Box<dyn SnapshotSink>, Failed> {
        Err("this store does not build snapshots".into())
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, Failed> {
        let kept = self.partial.lock().expect("no panic").take();
        let bytes = kept.filter(|(of, _)| of == offer).map_or(Vec::new(), |(_, bytes)| bytes);
        Ok(Box::new(Sink(self.clone(), offer.clone(), bytes)))
    }

    fn retain(&self, _: LogPosition) -> Result<(), Failed> {
        Ok(())
    }
}

impl SnapshotSink for Sink {
    fn offset(&self) -> u64 {
        self.2.len() as u64
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failed> {
        self.2.extend(bytes);
        *self.0.partial.lock().expect("no panic") = Some((self.1.clone(), self.2.clone()));
        Ok(())
    }

    fn publish(self: Box<Self>) -> Result<(), Failed> {
        if self.2.len() as u64 != self.1.len_bytes || check(&self.2) != self.1.check {
            return Err("wrong checksum".into());
        }
        self.0.published.lock().expect("no panic").push(self.2);
        Ok(())
    }
}

/// Node 2, which accepts snapshots from nodes 1 and 3.
struct Receiver {
    store: Store,
    events: mpsc::Receiver<PeerEvent>,
    address: String,
    _transport: GrpcTransport,
}

fn identity(node: u64) -> Identity {
    let node = NodeId::new(node).expect("not zero");
    let incarnation = Incarnation::new(9).expect("not zero");
    Identity { cluster: ClusterId(7), node, incarnation }
}

impl Receiver {
    async fn start() -> Self {
        let (control, _) = mpsc::channel(8);
        let (bulk, _) = mpsc::channel(8);
        let (events_in, events) = mpsc::channel(64);
        let store = Store::default();
        let snapshots = Some(Arc::new(store.clone()) as Arc<dyn SnapshotStore>);
        let inbound = Inbound { control, bulk, events: events_in, snapshots };
        let closed = "127.0.0.1:1".to_owned();
        let peers =
            BTreeMap::from([(identity(1).node, closed.clone()), (identity(3).node, closed)]);
        let transport =
            GrpcTransport::start(identity(2), Config::default(), &peers, inbound).expect("valid");
        for peer in transport.handshaker.peers.all() {
            peer.on_confirmed(1, http::Uri::from_static("http://nowhere:1"));
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
        let address = format!("http://{}", listener.local_addr().expect("bound"));
        tokio::spawn(transport.serve(listener, std::future::pending()));
        Self { store, events, address, _transport: transport }
    }

    /// Opens a stream as node `from` and sends an offer.
    async fn offer(&self, from: u64, offer: proto::SnapshotOffer) -> Sender {
        let mut sender = self.connect(from).await;
        sender.send(Part::Offer(offer)).await;
        sender
    }

    async fn connect(&self, from: u64) -> Sender {
        let (parts, outgoing) = mpsc::channel(8);
        let mut request = Request::new(ReceiverStream::new(outgoing));
        let hello = Hello {
            from: identity(from),
            to: identity(2).node,
            stream: StreamKind::Snapshot,
            session: 1,
            reason: ConnectReason::Peer,
            is_host: false,
            claim: Default::default(),
        };
        hello.write(request.metadata_mut());
        let endpoint = tonic::transport::Endpoint::new(self.address.clone()).expect("an address");
        let channel = endpoint.connect().await.expect("the server listens");
        let response =
            PeerClient::new(Checked::new(channel)).ship(request).await.expect("accepted");
        Sender { parts, receipts: response.into_inner() }
    }

    fn published(&self) -> Vec<Vec<u8>> {
        self.store.published.lock().expect("no panic").clone()
    }

    fn reported_snapshots(&mut self) -> usize {
        let events = std::iter::from_fn(|| self.events.try_recv().ok());
        events.filter(|it| matches!(it, PeerEvent::SnapshotReceived { .. })).count()
    }
}

struct Sender {
    parts: mpsc::Sender<proto::SnapshotPart>,
    receipts: Streaming<proto::SnapshotReceipt>,
}

impl Sender {
    async fn send(&mut self, part: Part) {
        self.parts.send(proto::SnapshotPart { part: Some(part) }).await.expect("open");
    }

    async fn chunk(&mut self, offset: u64, bytes: &[u8]) {
        let bytes = bytes.to_vec().into();
        self.send(Part::Chunk(proto::SnapshotChunk { offset, bytes })).await;
    }

    async fn next_receipt(&mut self) -> Result<State, Code> {
        let receipt = timeout(TIMEOUT, self.receipts.message()).await.expect("in time");
        receipt.map_err(|status| status.code())?.and_then(|it| it.state).ok_or(Code::Ok)
    }
}

const DELIVERED: Result<State, Code> = Ok(State::Delivered(proto::Delivered {}));

fn received(bytes: u64) -> Result<State, Code> {
    Ok(State::Received(bytes))
}

/// Returns the offer to transfer `bytes` in `term`.
fn offer(term: u64, transfer: u64, bytes: &[u8]) -> proto::SnapshotOffer {
    let membership = Arc::new(Membership::new([identity(1).node]).expect("a voter"));
    let last = LogPosition { term: Term(2), index: Index(40) };
    encode_offer(&SnapshotOffer {
        from: identity(1).node,
        term: Term(term),
        transfer,
        snapshot: Snapshot { last, membership, membership_index: Index(1) },
        len_bytes: bytes.len() as u64,
        check: check(bytes),
    })
}

#[tokio::test]
async fn resumes_after_the_chunks_before_a_gap() {
    let receiver = Receiver::start().await;
    let mut sender = receiver.offer(1, offer(4, 9, b"one two three")).await;
    assert_eq!(sender.next_receipt().await, received(0));
    sender.chunk(0, b"one ").await;
    assert_eq!(sender.next_receipt().await, received(4));
    sender.chunk(8, b"three").await;
    assert_eq!(sender.next_receipt().await, Err(Code::Aborted));

    let mut sender = receiver.offer(1, offer(4, 9, b"one two three")).await;
    assert_eq!(sender.next_receipt().await, received(4), "the bytes before the gap are kept");
    sender.chunk(4, b"two three").await;
    assert_eq!(sender.next_receipt().await, received(13));
    assert_eq!(sender.next_receipt().await, DELIVERED);
    assert_eq!(receiver.published(), [b"one two three"]);
}

#[tokio::test]
async fn ignores_a_repeated_chunk() {
    let receiver = Receiver::start().await;
    let mut sender = receiver.offer(1, offer(4, 9, b"one two")).await;
    assert_eq!(sender.next_receipt().await, received(0));
    for _ in 0..3 {
        sender.chunk(0, b"one").await;
        assert_eq!(sender.next_receipt().await, received(3));
    }
    sender.chunk(3, b" two").await;
    assert_eq!(sender.next_receipt().await, received(7));
    assert_eq!(sender.next_receipt().await, DELIVERED);
    assert_eq!(receiver.published(), [b"one two"]);
}

#[tokio::test]
async fn never_mixes_chunks_of_two_transfers() {
    let receiver = Receiver::start().await;
    let mut first = receiver.offer(1, offer(4, 8, b"aaaaaa")).await;
    assert_eq!(first.next_receipt().await, received(0));
    first.chunk(0, b"aaa").await;
    assert_eq!(first.next_receipt().await, received(3));
    // Another transfer of the same length begins at offset 0.
    let mut second = receiver.offer(1, offer(4, 9, b"bbbbbb")).await;
    assert_eq!(second.next_receipt().await, received(0));
    assert_eq!(first.next_receipt().await, Err(Code::Aborted), "the earlier stream ends");
    second.chunk(0, b"bbb").await;
    assert_eq!(second.next_receipt().await, received(3));
    second.chunk(3, b"bbb").await;
    assert_eq!(second.next_receipt().await, received(6));
    assert_eq!(second.next_receipt().await, DELIVERED);
    assert_eq!(receiver.published(), [b"bbbbbb"]);
}

#[tokio::test]
async fn rejects_the_leader_of_an_older_term() {
    let receiver = Receiver::start().await;
    let mut old = receiver.offer(1, offer(4, 8, b"aaaaaa")).await;
    assert_eq!(old.next_receipt().await, received(0));
    let mut new = receiver.offer(3, offer(5, 9, b"bbbbbb")).await;
    assert_eq!(new.next_receipt().await, received(0));
    assert_eq!(old.next_receipt().await, Err(Code::Aborted));

    let mut again = receiver.offer(1, offer(4, 8, b"aaaaaa")).await;
    assert_eq!(again.next_receipt().await, Ok(State::Outdated(5)));
    let mut second = receiver.offer(1, offer(5, 10, b"aaaaaa")).await;
    assert_eq!(second.next_receipt().await, Err(Code::FailedPrecondition), "one leader per term");
    new.chunk(0, b"bbbbbb").await;
    assert_eq!(new.next_receipt().await, received(6), "the transfer continues");
    assert_eq!(new.next_receipt().await, DELIVERED);
}

/// The sender repeats the transfer if the last receipt is lost.
#[tokio::test]
async fn acknowledges_a_delivered_snapshot_without_receiving_it_again() {
    let mut receiver = Receiver::start().await;
    let mut sender = receiver.offer(1, offer(4, 9, b"one")).await;
    assert_eq!(sender.next_receipt().await, received(0));
    sender.chunk(0, b"one").await;
    assert_eq!(sender.next_receipt().await, received(3));
    assert_eq!(sender.next_receipt().await, DELIVERED);
    let mut again = receiver.offer(1, offer(4, 9, b"one")).await;
    assert_eq!(again.next_receipt().await, DELIVERED);
    assert_eq!((receiver.published().len(), receiver.reported_snapshots()), (1, 1));
}

#[tokio::test]
async fn does_not_publish_a_snapshot_with_a_wrong_checksum() {
    let mut receiver = Receiver::start().await;
    let wrong = proto::SnapshotOffer { check: 1, ..offer(4, 9, b"one") };
    let mut sender = receiver.offer(1, wrong).await;
    assert_eq!(sender.next_receipt().await, received(0));
    sender.chunk(0, b"one").await;
    assert_eq!(sender.next_receipt().await, received(3));
    assert_eq!(sender.next_receipt().await, Ok(State::PublishFailed("wrong checksum".to_owned())));
    assert_eq!((receiver.published().len(), receiver.reported_snapshots()), (0, 0));
}

#[tokio::test]
async fn rejects_invalid_parts() {
    let receiver = Receiver::start().await;
    let mut sender = receiver.connect(1).await;
    sender.chunk(0, b"one").await;
    assert_eq!(sender.next_receipt().await, Err(Code::InvalidArgument), "no offer");

    let damaged = proto::SnapshotOffer { membership: "??".into(), ..offer(4, 9, b"one") };
    let mut sender = receiver.offer(1, damaged).await;
    assert_eq!(sender.next_receipt().await, Err(Code::InvalidArgument), "invalid membership");

    let mut sender = receiver.offer(1, offer(4, 9, b"one")).await;
    assert_eq!(sender.next_receipt().await, received(0));
    sender.chunk(0, b"one and more").await;
    assert_eq!(sender.next_receipt().await, Err(Code::InvalidArgument), "too many bytes");

    for part in [Part::Offer(offer(4, 9, b"one")), Part::Chunk(proto::SnapshotChunk::default())] {
        let mut sender = receiver.offer(1, offer(4, 9, b"one")).await;
        assert_eq!(sender.next_receipt().await, received(0));
        sender.send(part).await;
        assert_eq!(sender.next_receipt().await, Err(Code::InvalidArgument));
    }
    assert!(receiver.published().is_empty());
}
