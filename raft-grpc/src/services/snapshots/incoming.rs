//! The receiving side of InstallSnapshot: passes the offer and the chunks of a connection to the
//! [`Receiver`], and sends its acknowledgements (*receipts*) back. A newer transfer replaces the
//! current one.
//!
//! A complete snapshot is reported to the engine before its
//! last receipt is sent. After a lost connection, the sender may resume the transfer.

use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use kontiki_core::transfer::{Extent, Handled, Incident, Receipt, Receiver};
use kontiki_core::{NodeId, SnapshotOffer, SnapshotStore};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedMutexGuard, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Snapshots, blocking};
use crate::config::TIMEOUT_FACTOR_MAX;
use crate::peers::event::PeerEvent;
use crate::peers::transfer::Progress;
use crate::protocol::offer::decode_offer;
use crate::protocol::proto::{self, snapshot_part::Part, snapshot_receipt::State};
use crate::stats::TransferStats;

/// The most receipts that wait to be sent.
const RECEIPTS_MAX: usize = 4;
/// The longest error message in a receipt.
const REASON_BYTES_MAX: usize = 512;

type Receipts = mpsc::Sender<Result<proto::SnapshotReceipt, Status>>;

/// The receiver of this node, and the connection that it serves.
#[derive(Debug, Default)]
pub(crate) struct Incoming {
    /// Locked while the disk works.
    slot: Arc<tokio::sync::Mutex<Slot>>,
    current: Mutex<Option<Current>>,
}

#[derive(Debug, Default)]
struct Slot {
    receiver: Receiver,
    /// The number of the last connection whose offer was accepted. Others have no effect.
    connection: u64,
}

#[derive(Debug)]
struct Current {
    from: NodeId,
    /// Ends the connection when dropped.
    _end: mpsc::Sender<Infallible>,
    progress: Weak<Progress>,
}

impl Incoming {
    /// Ends the current transfer, because this node stops.
    pub(crate) fn end(&self) {
        *self.current() = None;
    }

    pub(crate) fn stats(&self) -> Option<(NodeId, TransferStats)> {
        let current = self.current();
        let current = current.as_ref()?;
        Some((current.from, current.progress.upgrade()?.stats()))
    }

    fn current(&self) -> MutexGuard<'_, Option<Current>> {
        self.current.lock()
    }
}

impl Snapshots {
    /// Spawns a task that receives the snapshot in `parts`. Returns the stream of receipts.
    pub(crate) fn receive(
        self: &Arc<Self>,
        store: Arc<dyn SnapshotStore>,
        events: mpsc::Sender<PeerEvent>,
        from: NodeId,
        parts: Streaming<proto::SnapshotPart>,
    ) -> ReceiverStream<Result<proto::SnapshotReceipt, Status>> {
        let (receipts, stream) = mpsc::channel(RECEIPTS_MAX);
        let snapshots = Arc::clone(self);
        let connection = Connection { snapshots, store, events, parts, receipts, transfer: None };
        // A separate task completes the current write even if the connection is lost.
        kontiki_platform::spawn(connection.run(from));
        ReceiverStream::new(stream)
    }
}

struct Connection {
    snapshots: Arc<Snapshots>,
    store: Arc<dyn SnapshotStore>,
    events: mpsc::Sender<PeerEvent>,
    parts: Streaming<proto::SnapshotPart>,
    receipts: Receipts,
    /// Set once the offer is accepted.
    transfer: Option<Transfer>,
}

struct Transfer {
    offer: Arc<SnapshotOffer>,
    connection: u64,
    /// Closes when another connection replaces this one, or the node stops.
    ended: mpsc::Receiver<Infallible>,
}

impl Connection {
    async fn run(mut self, from: NodeId) {
        if let Err(status) = self.receive(from).await {
            tracing::debug!(from = %from.display(), %status, "snapshot not received");
            let max_wait = self.snapshots.handshaker.config().handshake_timeout;
            // Ignore the error: the stream ended.
            let _ = self.receipts.send_timeout(Err(status), max_wait).await;
        }
        if let Some(transfer) = self.transfer.take() {
            let snapshots = Arc::clone(&self.snapshots);
            drop(self);
            transfer.await_sender(&snapshots).await;
        }
    }

    async fn receive(&mut self, from: NodeId) -> Result<(), Status> {
        let (offer, extent) = self.read_offer(from).await?;
        let progress = Progress::new(offer.snapshot.last, offer.len_bytes);
        let mut state = self.on_offer(&offer, extent, &progress).await?;
        while let State::Received(bytes) = state {
            progress.bytes.store(bytes, Relaxed);
            self.send_receipt(state).await?;
            let chunk = self.next_chunk(extent).await?;
            let end = chunk.offset.saturating_add(chunk.bytes.len() as u64);
            state = self.on_chunk(chunk).await?;
            if !matches!(state, State::Received(_)) {
                self.send_receipt(State::Received(end)).await?;
            }
        }
        self.send_receipt(state).await
    }

    async fn read_offer(&mut self, from: NodeId) -> Result<(Arc<SnapshotOffer>, Extent), Status> {
        let max_wait = self.snapshots.handshaker.config().handshake_timeout * TIMEOUT_FACTOR_MAX;
        let late = |_| Status::deadline_exceeded("no offer received in time");
        let first = timeout(max_wait, self.parts.message()).await.map_err(late)??;
        let (offer, extent) = match first.and_then(|first| first.part) {
            Some(Part::Offer(offer)) => (offer, Extent::File),
            Some(Part::StreamOffer(offer)) => (offer, Extent::Stream),
            Some(Part::Chunk(_)) | None => {
                return Err(Status::invalid_argument("expected an offer first"));
            }
        };
        Ok((Arc::new(decode_offer(&offer, from)?), extent))
    }

    async fn on_offer(
        &mut self,
        offer: &Arc<SnapshotOffer>,
        extent: Extent,
        progress: &Arc<Progress>,
    ) -> Result<State, Status> {
        let slot = Arc::clone(&self.snapshots.incoming.slot).lock_owned().await;
        let store = Arc::clone(&self.store);
        let offered = Arc::clone(offer);
        let step = move |receiver: &mut Receiver| receiver.on_offer(&offered, extent, &*store);
        let (mut slot, handled) = call(slot, step).await?;
        if let Some(Receipt::Received(bytes)) = handled.receipt {
            progress.resume(bytes);
            slot.connection += 1;
            let (_end, ended) = mpsc::channel(1);
            let progress = Arc::downgrade(progress);
            *self.snapshots.incoming.current() = Some(Current { from: offer.from, _end, progress });
            let offer = Arc::clone(offer);
            self.transfer = Some(Transfer { offer, connection: slot.connection, ended });
        }
        answer(&self.events, offer, slot, handled).await
    }

    async fn next_chunk(&mut self, extent: Extent) -> Result<proto::SnapshotChunk, Status> {
        let transfer = self.transfer.as_mut().expect("the offer was accepted");
        let part = tokio::select! {
            biased;
            _ = transfer.ended.recv() => return Err(replaced()),
            part = self.parts.message() => part?,
        };
        match part.ok_or_else(|| Status::cancelled("the sender closed the stream"))?.part {
            Some(Part::Chunk(chunk)) if chunk.bytes.is_empty() && extent == Extent::File => {
                Err(Status::invalid_argument("the chunk is empty"))
            }
            Some(Part::Chunk(chunk)) => Ok(chunk),
            _ => Err(Status::invalid_argument("expected a chunk")),
        }
    }

    async fn on_chunk(&mut self, chunk: proto::SnapshotChunk) -> Result<State, Status> {
        let transfer = self.transfer.as_ref().expect("the offer was accepted");
        let SnapshotOffer { from, transfer: number, .. } = *transfer.offer;
        let slot = transfer.lock(&self.snapshots).await.ok_or_else(replaced)?;
        let step = move |receiver: &mut Receiver| {
            receiver.on_chunk(from, number, chunk.offset, &chunk.bytes)
        };
        let (slot, handled) = call(slot, step).await?;
        answer(&self.events, &transfer.offer, slot, handled).await
    }

    async fn send_receipt(&mut self, state: State) -> Result<(), Status> {
        let receipt = proto::SnapshotReceipt { state: Some(state) };
        // A sender that does not read receipts must not keep its transfer open.
        let max_wait = self.snapshots.handshaker.config().handshake_timeout;
        let sent = self.receipts.send_timeout(Ok(receipt), max_wait).await;
        sent.map_err(|_| Status::cancelled("the sender does not read receipts"))
    }
}

impl Transfer {
    /// Returns the slot, unless another connection has taken it.
    async fn lock(&self, snapshots: &Snapshots) -> Option<OwnedMutexGuard<Slot>> {
        let slot = Arc::clone(&snapshots.incoming.slot).lock_owned().await;
        (slot.connection == self.connection).then_some(slot)
    }

    /// Keeps an incomplete stream for as long as its sender may resume it.
    async fn await_sender(mut self, snapshots: &Snapshots) -> Option<()> {
        let offer = Arc::clone(&self.offer);
        let interrupt = move |receiver: &mut Receiver| {
            receiver.interrupt(&offer);
            receiver.received(&offer)
        };
        call(self.lock(snapshots).await?, interrupt).await.ok()?.1?;
        // Either outcome ends the wait.
        let _ =
            timeout(snapshots.handshaker.config().snapshot_stall_timeout, self.ended.recv()).await;
        let slot = self.lock(snapshots).await?;
        call(slot, move |receiver| receiver.abandon(&self.offer)).await.ok().map(drop)
    }
}

/// Calls the receiver on a blocking thread.
async fn call<T: Send + 'static>(
    mut slot: OwnedMutexGuard<Slot>,
    step: impl FnOnce(&mut Receiver) -> T + Send + 'static,
) -> Result<(OwnedMutexGuard<Slot>, T), Status> {
    blocking(move || {
        let result = step(&mut slot.receiver);
        (slot, result)
    })
    .await
}

/// Returns the receipt. Reports a new snapshot to the engine first, because the sender relies on that.
async fn answer(
    events: &mpsc::Sender<PeerEvent>,
    offer: &SnapshotOffer,
    slot: OwnedMutexGuard<Slot>,
    Handled { receipt, published, incident }: Handled,
) -> Result<State, Status> {
    let from = offer.from;
    if let Some((term, snapshot)) = published {
        tracing::info!(from = %from.display(), last = ?snapshot.last, "snapshot received");
        let reported = events.send(PeerEvent::SnapshotReceived { from, term, snapshot }).await;
        reported.map_err(|_| Status::unavailable("the node has stopped"))?;
    }
    match (receipt, incident.unwrap_or(Incident::Ended)) {
        (Some(Receipt::Received(bytes)), _) => Ok(State::Received(bytes)),
        (Some(Receipt::Delivered), _) => Ok(State::Delivered(proto::Delivered {})),
        (Some(Receipt::Failed), incident) => {
            let mut reason = incident.to_string();
            tracing::warn!(from = %from.display(), reason, "snapshot not published");
            reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
            Ok(State::PublishFailed(reason))
        }
        (_, Incident::NewerLeader(term)) => Ok(State::Outdated(term.0)),
        (_, Incident::NeedsFile) => Ok(State::NeedsFile(proto::NeedsFile {})),
        (_, Incident::DuplicateChunk) => {
            slot.receiver.received(offer).map(State::Received).ok_or_else(replaced)
        }
        (_, Incident::Storage(error)) => {
            tracing::error!(%error, "cannot store snapshot");
            Err(Status::internal(format!("the receiver cannot store the snapshot: {error}")))
        }
        (_, second @ Incident::SecondLeader) => {
            Err(Status::failed_precondition(second.to_string()))
        }
        (_, excess @ Incident::ExcessChunk) => Err(Status::invalid_argument(excess.to_string())),
        (_, other) => Err(Status::aborted(other.to_string())),
    }
}

fn replaced() -> Status {
    Status::aborted("replaced by a newer transfer")
}
