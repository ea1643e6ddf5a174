//! Snapshot transfers in chunks over a network that may lose any of them.
//!
//! ```text
//!   sender                     receiver
//!     │ offer ──────────────────▶ │  begins, or resumes after the bytes it has
//!     │ ◀──────────── received: n │
//!     │ chunk at n ─────────────▶ │  written; the last one publishes it
//!     │ ◀──────────── received: m │
//!     │ ◀─────────────── delivered│  or corrupt, or outdated
//! ```
//!
//! After a loss, the sender repeats the offer of the same transfer.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{
    LogPosition, NodeId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore, Term,
};

use super::marks::Mark;

/// The size of a chunk, in bytes.
const CHUNK_BYTES: usize = 40_000;
/// The number of timeouts after which the sender gives up.
const TRIES_MAX: u32 = 8;
/// The number of times a corrupt snapshot is sent again.
const CORRUPT_MAX: u32 = 3;

/// A message of a snapshot transfer.
#[derive(Clone, Debug)]
pub(super) struct Packet {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// The incarnation of the sender's disk.
    pub(super) incarnation: u64,
    pub(super) body: PacketBody,
}

#[derive(Clone, Debug)]
pub(super) enum PacketBody {
    Offer(Arc<SnapshotOffer>),
    Chunk { transfer: u64, offset: u64, bytes: Bytes },
    Ack { transfer: u64, state: TransferState },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransferState {
    Received(u64),
    Delivered,
    Corrupt,
    Outdated,
    /// The host of the receiver has no free place.
    Busy,
}

/// A transfer to one peer.
pub(super) struct Outgoing {
    pub(super) offer: Arc<SnapshotOffer>,
    source: Arc<dyn SnapshotSource>,
    tries: u32,
    corrupt: u32,
    /// The number of acknowledgements. A timeout that was set before the last one is ignored.
    pub(super) heard: u64,
}

/// The next step of a sender.
pub(super) enum Next {
    Send(PacketBody),
    /// The transfer has ended. Contains the last entry of the snapshot if the peer has received it.
    Ended(Option<LogPosition>),
    Nothing,
}

impl Outgoing {
    pub(super) fn new(
        from: NodeId,
        term: Term,
        transfer: u64,
        source: Arc<dyn SnapshotSource>,
    ) -> Self {
        let snapshot = source.snapshot().clone();
        let (len_bytes, check) = (source.len_bytes(), source.check());
        let offer = SnapshotOffer { from, term, transfer, snapshot, len_bytes, check };
        Self { offer: Arc::new(offer), source, tries: 0, corrupt: 0, heard: 0 }
    }

    pub(super) fn offer(&self) -> PacketBody {
        PacketBody::Offer(Arc::clone(&self.offer))
    }

    pub(super) fn on_ack(&mut self, transfer: u64, state: TransferState) -> Next {
        if transfer != self.offer.transfer {
            return Next::Nothing;
        }
        self.heard += 1;
        self.tries = 0;
        match state {
            TransferState::Received(offset) if offset >= self.offer.len_bytes => Next::Nothing,
            TransferState::Received(offset) => {
                let mut bytes = vec![0; CHUNK_BYTES];
                match self.source.read_at(offset, &mut bytes) {
                    Ok(count) if count > 0 => {
                        bytes.truncate(count);
                        Next::Send(PacketBody::Chunk { transfer, offset, bytes: bytes.into() })
                    }
                    Ok(_) | Err(_) => Next::Ended(None),
                }
            }
            TransferState::Busy => Next::Nothing,
            TransferState::Delivered => Next::Ended(Some(self.offer.snapshot.last)),
            TransferState::Corrupt if self.corrupt < CORRUPT_MAX => {
                self.corrupt += 1;
                Next::Send(self.offer())
            }
            TransferState::Corrupt | TransferState::Outdated => Next::Ended(None),
        }
    }

    /// Handles a timeout.
    pub(super) fn on_ack_timeout(&mut self) -> Next {
        self.tries += 1;
        if self.tries > TRIES_MAX { Next::Ended(None) } else { Next::Send(self.offer()) }
    }
}

/// The transfer that a node receives now, and the last one that it completed.
#[derive(Default)]
pub(super) struct Incoming {
    current: Option<Current>,
    delivered: Option<TransferId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TransferId {
    term: Term,
    from: NodeId,
    transfer: u64,
}

struct Current {
    id: TransferId,
    offer: Arc<SnapshotOffer>,
    /// `None` after the snapshot was published or a write failed.
    sink: Option<Box<dyn SnapshotSink>>,
    have: u64,
}

/// The result of handling a packet.
#[derive(Default)]
pub(super) struct Received {
    pub(super) answer: Option<TransferState>,
    pub(super) snapshot: Option<(Term, Snapshot)>,
    pub(super) mark: Option<Mark>,
}

impl Received {
    fn answer(state: TransferState) -> Self {
        Self { answer: Some(state), ..Self::default() }
    }

    fn marked(mark: Mark) -> Self {
        Self { mark: Some(mark), ..Self::default() }
    }
}

impl Packet {
    pub(super) fn transfer(&self) -> u64 {
        match &self.body {
            PacketBody::Offer(offer) => offer.transfer,
            PacketBody::Chunk { transfer, .. } | PacketBody::Ack { transfer, .. } => *transfer,
        }
    }
}

impl Incoming {
    /// Handles a packet.
    pub(super) fn take(&mut self, packet: &Packet, store: &dyn SnapshotStore) -> Received {
        match &packet.body {
            PacketBody::Offer(offer) => self.on_offer(offer, store),
            PacketBody::Chunk { transfer, offset, bytes } => {
                self.on_chunk(packet.from, *transfer, *offset, bytes)
            }
            PacketBody::Ack { .. } => Received::default(),
        }
    }

    fn on_offer(&mut self, offer: &Arc<SnapshotOffer>, store: &dyn SnapshotStore) -> Received {
        let id = TransferId { term: offer.term, from: offer.from, transfer: offer.transfer };
        match &self.current {
            Some(current) if current.id.term > id.term => {
                return Received::answer(TransferState::Outdated);
            }
            Some(current) if current.id.term == id.term && current.id.from != id.from => {
                return Received::default(); // An oracle reports two leaders.
            }
            Some(_) | None => {}
        }
        if self.delivered == Some(id) {
            return Received::answer(TransferState::Delivered);
        }
        self.current = None; // Close the old file before the store opens a new one.
        let Ok(sink) = store.receive(offer) else { return Received::default() };
        let have = sink.offset();
        self.current = Some(Current { id, offer: Arc::clone(offer), sink: Some(sink), have });
        let mut received = self.advance();
        received.mark = (have > 0).then_some(Mark::SnapshotResumed);
        received
    }

    fn on_chunk(&mut self, from: NodeId, transfer: u64, offset: u64, bytes: &Bytes) -> Received {
        let current = self.current.as_mut();
        let current = current.filter(|it| it.id.from == from && it.id.transfer == transfer);
        let Some(current) = current else { return Received::marked(Mark::SnapshotStaleChunk) };
        let Some(sink) = &mut current.sink else { return Received::default() };
        if offset < current.have {
            return Received::marked(Mark::SnapshotDuplicateChunk);
        }
        if offset > current.have || offset + bytes.len() as u64 > current.offer.len_bytes {
            return Received::default();
        }
        if sink.write(bytes).is_err() {
            current.sink = None;
            return Received::default();
        }
        current.have += bytes.len() as u64;
        self.advance()
    }

    /// Publishes the snapshot if it is complete, and asks for the next chunk otherwise.
    fn advance(&mut self) -> Received {
        let Some(current) = &mut self.current else { return Received::default() };
        if current.have < current.offer.len_bytes {
            return Received::answer(TransferState::Received(current.have));
        }
        let Some(sink) = current.sink.take() else { return Received::default() };
        if sink.publish().is_err() {
            return Received::answer(TransferState::Corrupt);
        }
        self.delivered = Some(current.id);
        let snapshot = Some((current.offer.term, current.offer.snapshot.clone()));
        Received { answer: Some(TransferState::Delivered), snapshot, mark: None }
    }
}
