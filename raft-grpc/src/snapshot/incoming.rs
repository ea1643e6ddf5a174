//! Receives snapshots: one transfer at a time, from the leader with the newest term.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kontiki_core::{NodeId, SnapshotOffer, SnapshotSink, SnapshotStore, Term};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Progress, blocking, check, decode_offer};
use crate::config::PATIENCE_MAX;
use crate::event::PeerEvent;
use crate::proto::{self, snapshot_part::Part, snapshot_receipt::State};
use crate::service::Inbound;
use crate::shared::Shared;
use crate::stats::TransferStats;

/// The most receipts that wait to be sent.
const RECEIPTS_MAX: usize = 4;
/// The longest error message in a receipt.
const REASON_BYTES_MAX: usize = 512;

type Receipts = mpsc::Sender<Result<proto::SnapshotReceipt, Status>>;

/// The current transfer and the last one that was delivered.
#[derive(Debug, Default)]
pub(crate) struct Incoming {
    slot: Mutex<Slot>,
    /// Locked while a transfer has a sink. The next transfer waits until the sink is dropped.
    sink: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Slot {
    current: Option<Current>,
    /// The transfer that was last delivered.
    delivered: Option<TransferId>,
}

/// Invariant: `id.term` is the newest term in which a snapshot was offered.
#[derive(Debug)]
struct Current {
    id: TransferId,
    /// Ends the stream when dropped.
    end: oneshot::Sender<()>,
    progress: Arc<Progress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TransferId {
    term: Term,
    from: NodeId,
    transfer: u64,
}

/// The response to an offer.
enum OfferOutcome {
    /// The transfer may begin. The receiver resolves when the transfer must end.
    Begin(oneshot::Receiver<()>, Arc<Progress>),
    /// The snapshot was received before. Only the receipt was lost.
    Delivered,
    /// A leader of this newer term has offered a snapshot.
    Outdated(Term),
    /// Another node has offered a snapshot as leader of the same term.
    SecondLeader,
}

impl Incoming {
    fn offer(&self, offer: &SnapshotOffer) -> OfferOutcome {
        let SnapshotOffer { from, term, transfer, .. } = *offer;
        let id = TransferId { term, from, transfer };
        let mut slot = self.lock();
        match &slot.current {
            Some(current) if current.id.term > term => {
                return OfferOutcome::Outdated(current.id.term);
            }
            Some(current) if current.id.term == term && current.id.from != from => {
                return OfferOutcome::SecondLeader;
            }
            _ => {} // The offer replaces an older transfer, or one by the same leader.
        }
        if slot.delivered == Some(id) {
            return OfferOutcome::Delivered;
        }
        let (end, ended) = oneshot::channel();
        let progress = Progress::new(offer.snapshot.last, offer.len_bytes);
        slot.current = Some(Current { id, end, progress: Arc::clone(&progress) });
        OfferOutcome::Begin(ended, progress)
    }

    fn on_delivered(&self, offer: &SnapshotOffer) {
        let SnapshotOffer { from, term, transfer, .. } = *offer;
        self.lock().delivered = Some(TransferId { term, from, transfer });
    }

    /// Ends the current transfer, because this node stops.
    pub(crate) fn end(&self) {
        self.lock().current = None;
    }

    pub(crate) fn stats(&self) -> Option<(NodeId, TransferStats)> {
        let slot = self.lock();
        let current = slot.current.as_ref().filter(|it| !it.end.is_closed());
        current.map(|it| (it.id.from, it.progress.stats()))
    }

    fn lock(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Spawns a task that receives the snapshot in `parts`. Returns the stream of receipts.
pub(crate) fn receive(
    shared: Arc<Shared>,
    inbound: &Inbound,
    from: NodeId,
    parts: Streaming<proto::SnapshotPart>,
) -> Result<ReceiverStream<Result<proto::SnapshotReceipt, Status>>, Status> {
    let Some(store) = inbound.snapshots.clone() else {
        return Err(Status::unimplemented("this node does not accept snapshots"));
    };
    let (receipts, stream) = mpsc::channel(RECEIPTS_MAX);
    let receiver = Receiver { shared, store, events: inbound.events.clone(), parts, receipts };
    // A separate task completes the current write even if the connection is lost.
    kontiki_platform::spawn(receiver.run(from));
    Ok(ReceiverStream::new(stream))
}

struct Receiver {
    shared: Arc<Shared>,
    store: Arc<dyn SnapshotStore>,
    events: mpsc::Sender<PeerEvent>,
    parts: Streaming<proto::SnapshotPart>,
    receipts: Receipts,
}

impl Receiver {
    async fn run(mut self, from: NodeId) {
        if let Err(status) = self.receive(from).await {
            tracing::debug!(%from, %status, "snapshot not received");
            let _ = self.receipts.send(Err(status)).await; // Ignore the error: the stream ended.
        }
    }

    async fn receive(&mut self, from: NodeId) -> Result<(), Status> {
        let offer = self.read_offer(from).await?;
        let shared = Arc::clone(&self.shared);
        let (mut ended, progress) = match shared.incoming.offer(&offer) {
            OfferOutcome::Begin(ended, progress) => (ended, progress),
            OfferOutcome::Delivered => {
                return self.send_receipt(State::Delivered(proto::Delivered {})).await;
            }
            OfferOutcome::Outdated(term) => {
                return self.send_receipt(State::Outdated(term.0)).await;
            }
            OfferOutcome::SecondLeader => {
                return Err(Status::failed_precondition("another node is the leader of this term"));
            }
        };
        let _turn = tokio::select! {
            biased;
            _ = &mut ended => return Err(replaced()),
            turn = shared.incoming.sink.lock() => turn,
        };
        self.receive_chunks(&offer, &progress, &mut ended).await
    }

    async fn read_offer(&mut self, from: NodeId) -> Result<SnapshotOffer, Status> {
        let max_wait = self.shared.config.handshake_timeout * PATIENCE_MAX;
        let late = |_| Status::deadline_exceeded("no offer received in time");
        match timeout(max_wait, self.parts.message()).await.map_err(late)??.and_then(|it| it.part) {
            Some(Part::Offer(offer)) => Ok(decode_offer(&offer, from)?),
            Some(Part::Chunk(_)) | None => Err(Status::invalid_argument("expected an offer first")),
        }
    }
}

impl Receiver {
    async fn receive_chunks(
        &mut self,
        offer: &SnapshotOffer,
        progress: &Progress,
        ended: &mut oneshot::Receiver<()>,
    ) -> Result<(), Status> {
        let (store, offered) = (Arc::clone(&self.store), offer.clone());
        let mut sink = blocking(move || store.receive(&offered)).await?.map_err(disk)?;
        let mut have = sink.offset();
        progress.resume(have);
        self.send_receipt(State::Received(have)).await?;
        while have < offer.len_bytes {
            // Stop only between two writes, so that the next transfer does not use the disk at the
            // same time.
            let chunk = tokio::select! {
                biased;
                _ = &mut *ended => return Err(replaced()),
                chunk = self.next_chunk() => chunk?,
            };
            let end = chunk.offset.saturating_add(chunk.bytes.len() as u64);
            if end > have {
                check_offset(&chunk, have, offer)?;
                sink = write(sink, chunk.bytes).await?;
                have = end;
                progress.bytes.store(have, Relaxed);
            }
            self.send_receipt(State::Received(have)).await?;
        }
        match blocking(move || sink.publish()).await? {
            Ok(()) => self.on_published(offer).await,
            Err(error) => {
                let mut reason = error.to_string();
                tracing::warn!(from = %offer.from, reason, "snapshot not published");
                reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
                self.send_receipt(State::PublishFailed(reason)).await
            }
        }
    }

    async fn next_chunk(&mut self) -> Result<proto::SnapshotChunk, Status> {
        let Some(part) = self.parts.message().await? else {
            return Err(Status::cancelled("the sender closed the stream"));
        };
        match part.part {
            Some(Part::Chunk(chunk)) if chunk.bytes.is_empty() => {
                Err(Status::invalid_argument("the chunk is empty"))
            }
            Some(Part::Chunk(chunk)) if check(&chunk.bytes) != chunk.check => {
                let at = chunk.offset;
                Err(Status::data_loss(format!("the chunk at offset {at} has a wrong checksum")))
            }
            Some(Part::Chunk(chunk)) => Ok(chunk),
            Some(Part::Offer(_)) | None => Err(Status::invalid_argument("expected a chunk")),
        }
    }

    /// Reports the snapshot to the engine before the sender, which relies on the delivery.
    async fn on_published(&mut self, offer: &SnapshotOffer) -> Result<(), Status> {
        let (from, term, snapshot) = (offer.from, offer.term, offer.snapshot.clone());
        tracing::info!(%from, last = ?snapshot.last, "snapshot received");
        let event = PeerEvent::SnapshotReceived { from, term, snapshot };
        let reported = self.events.send(event).await;
        reported.map_err(|_| Status::unavailable("the node has stopped"))?;
        self.shared.incoming.on_delivered(offer);
        self.send_receipt(State::Delivered(proto::Delivered {})).await
    }

    async fn send_receipt(&self, state: State) -> Result<(), Status> {
        let receipt = proto::SnapshotReceipt { state: Some(state) };
        // A sender that does not read receipts must not block the next transfer.
        let max_wait = self.shared.config.handshake_timeout;
        let sent = self.receipts.send_timeout(Ok(receipt), max_wait).await;
        sent.map_err(|_| Status::cancelled("the sender does not read receipts"))
    }
}

/// Checks that the chunk begins at offset `have` and does not exceed the snapshot.
fn check_offset(
    chunk: &proto::SnapshotChunk,
    have: u64,
    offer: &SnapshotOffer,
) -> Result<(), Status> {
    let (offset, size) = (chunk.offset, chunk.bytes.len() as u64);
    if offset != have {
        return Err(Status::aborted(format!("expected the chunk at offset {have}, got {offset}")));
    }
    if size > offer.len_bytes - have {
        return Err(Status::invalid_argument("the chunks exceed the offered length"));
    }
    Ok(())
}

async fn write(
    mut sink: Box<dyn SnapshotSink>,
    bytes: bytes::Bytes,
) -> Result<Box<dyn SnapshotSink>, Status> {
    let written = blocking(move || sink.write(&bytes).map(|()| sink)).await?;
    written.map_err(disk)
}

fn disk(error: Box<dyn std::error::Error + Send + Sync>) -> Status {
    tracing::error!(%error, "cannot store snapshot");
    Status::internal(format!("the receiver cannot store the snapshot: {error}"))
}

fn replaced() -> Status {
    Status::aborted("replaced by a newer transfer")
}
