//! The server for Raft messages and snapshots: performs the handshake on each stream, and passes
//! its messages to the engine with backpressure.
//!
//! The response stream reads the request stream, so a stream of messages needs no task of its own
//! and ends with its connection. When an inbound channel is full, reading stops and HTTP/2 flow
//! control stops the sender. This affects one *lane* only (urgent messages, or entries), because
//! each has its own channel and connection. A full channel for the other groups of a host never
//! stops reading; see [`Backlog`].

mod backlog;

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

use self::backlog::Backlog;
pub use self::backlog::HostInbound;
use super::snapshots::Snapshots;
use crate::handshake::Handshaker;
use crate::net::liveness::{Ticks, drain};
use crate::peers::event::PeerEvent;
use crate::peers::inbound::Received;
use crate::peers::peer::Peer;
use crate::peers::route::Route;
use crate::protocol::hello::StreamKind;
use crate::protocol::{decode, hosts, proto};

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

/// The other ends of the channels of an [`Inbound`].
#[derive(Debug)]
pub struct Receivers {
    /// See [`Inbound::control`].
    pub control: mpsc::Receiver<Vec<Envelope>>,
    /// See [`Inbound::bulk`].
    pub bulk: mpsc::Receiver<Vec<Envelope>>,
    /// See [`Inbound::events`].
    pub events: mpsc::Receiver<PeerEvent>,
}

impl Inbound {
    /// Creates channels for 256 batches of votes and heartbeats, 64 batches of entries, and 256 events.
    pub fn channels(snapshots: Arc<dyn SnapshotStore>) -> (Self, Receivers) {
        let (control, received_control) = mpsc::channel(256);
        let (bulk, received_bulk) = mpsc::channel(64);
        let (events, received_events) = mpsc::channel(256);
        let receivers =
            Receivers { control: received_control, bulk: received_bulk, events: received_events };
        (Self { control, bulk, events, snapshots: Some(snapshots) }, receivers)
    }
}

impl fmt::Debug for Inbound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbound").finish_non_exhaustive()
    }
}

/// The gRPC service for peers.
#[derive(Debug)]
pub(crate) struct PeerService {
    pub(crate) handshaker: Arc<Handshaker>,
    pub(crate) inbound: Inbound,
    /// `None`: this node is not a host.
    pub(crate) groups: Option<HostInbound>,
    pub(crate) snapshots: Arc<Snapshots>,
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
        let closing = self.handshaker.peers.closing();
        self.handshaker.check_open()?;
        let ticks = Ticks::until(self.handshaker.config(), async {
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
        let (hello, peer) = self.handshaker.accept(&request).await?;
        let StreamKind::Messages(lane) = hello.stream else {
            return Err(Status::invalid_argument("this method transfers messages, not snapshots"));
        };
        let open = peer.inbound.open(lane, hello.session).ok_or_else(closed)?;
        peer.has_called.of(lane).notify_one();
        let groups = self.groups.as_ref().filter(|_| hello.is_host);
        let backlog = groups.map(|it| Backlog::new(peer.id, lane, it, self.handshaker.config()));
        let reader = Reader {
            ended: open.ended,
            peer: Arc::clone(&peer),
            node: self.handshaker.identity.node,
            lane,
            session: hello.session,
            batches: request.into_inner(),
            inbound: match lane {
                Lane::Control => self.inbound.control.clone(),
                Lane::Bulk => self.inbound.bulk.clone(),
            },
        };
        let reading = TalkResponse { reader: Box::pin(reader.run(backlog)), probes: open.probes };
        Ok(self.handshaker.response(&peer, hello.stream, reading))
    }

    async fn ship(
        &self,
        request: Request<Streaming<proto::SnapshotPart>>,
    ) -> Result<Response<Self::ShipStream>, Status> {
        let (hello, peer) = self.handshaker.accept(&request).await?;
        if hello.stream != StreamKind::Snapshot {
            return Err(Status::invalid_argument("this method transfers snapshots, not messages"));
        }
        let Some(store) = self.inbound.snapshots.clone() else {
            return Err(Status::unimplemented("this node does not accept snapshots"));
        };
        let events = self.inbound.events.clone();
        let receipts = self.snapshots.receive(store, events, peer.id, request.into_inner());
        Ok(self.handshaker.response(&peer, hello.stream, receipts))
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
        // One future for the whole stream, so that it keeps its position in the channel's queue.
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
        let from_host = hosts::decode(&mut batch, self.peer.id, self.node)?;
        if backlog.is_some() {
            // The root's entries arrive in the same buffers as those of the groups.
            batch.envelopes.iter_mut().for_each(hosts::copy_small_payloads);
        }
        let envelopes = decode::batch(batch, self.peer.id, self.node)?;
        if envelopes.iter().any(|envelope| !Route::of(&envelope.message).allows(self.lane))
            || from_host.iter().any(|message| !Route::of_host(message).allows(self.lane))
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
