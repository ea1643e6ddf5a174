//! Carries the [transfers of the core](kontiki_driver::transfer) in packets, one at a time, over a
//! network that may lose any of them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{LogPosition, NodeId, SnapshotOffer, SnapshotSource, SnapshotStore, Term};
use kontiki_driver::transfer::{Extent, Handled, Incident, Receipt, Receiver, Sender, Step};

use super::dispatch::ACK_TIMEOUT;
use super::marks::Mark;

/// The size of a chunk, in bytes.
const CHUNK_BYTES: usize = 40_000;
/// The number of timeouts without progress that ends a transfer.
const TIMEOUTS_MAX: u32 = 9;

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
    Ack { transfer: u64, state: Receipt },
}

/// A transfer to one peer.
pub(super) struct Outgoing {
    pub(super) transfer: u64,
    sender: Sender,
    /// The sum of the timeouts, which is the sender's clock.
    waited: Duration,
    /// The number of acknowledgements. A timeout that was set before the last one is ignored.
    pub(super) heard: u64,
}

/// The next action of a sender.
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
        let sender = Sender::new(from, term, transfer, source, ACK_TIMEOUT * TIMEOUTS_MAX);
        Self { transfer, sender, waited: Duration::ZERO, heard: 0 }
    }

    pub(super) fn offer(&self) -> PacketBody {
        PacketBody::Offer(Arc::clone(self.sender.offer()))
    }

    pub(super) fn on_ack(&mut self, transfer: u64, receipt: Receipt) -> Next {
        if transfer != self.transfer {
            return Next::Nothing;
        }
        self.heard += 1;
        let step = self.sender.on_receipt(self.waited, receipt);
        self.perform(step)
    }

    pub(super) fn on_ack_timeout(&mut self) -> Next {
        self.waited += ACK_TIMEOUT;
        let step = self.sender.on_loss(self.waited);
        self.perform(step)
    }

    fn perform(&self, step: Step) -> Next {
        match step {
            Step::Offer => Next::Send(self.offer()),
            Step::Wait => Next::Nothing,
            Step::Continue(offset) => match self.sender.read(offset, CHUNK_BYTES) {
                Ok(bytes) => {
                    Next::Send(PacketBody::Chunk { transfer: self.transfer, offset, bytes })
                }
                Err(_) => Next::Ended(None),
            },
            Step::End(last) => Next::Ended(last),
        }
    }
}

impl Packet {
    pub(super) fn transfer(&self) -> u64 {
        match &self.body {
            PacketBody::Offer(offer) => offer.transfer,
            PacketBody::Chunk { transfer, .. } | PacketBody::Ack { transfer, .. } => *transfer,
        }
    }

    pub(super) fn deliver(&self, receiver: &mut Receiver, store: &dyn SnapshotStore) -> Handled {
        match &self.body {
            PacketBody::Offer(offer) => receiver.on_offer(offer, Extent::File, store),
            PacketBody::Chunk { transfer, offset, bytes } => {
                receiver.on_chunk(self.from, *transfer, *offset, bytes)
            }
            PacketBody::Ack { .. } => Handled::default(),
        }
    }
}

pub(super) fn mark_of(incident: Incident) -> Option<Mark> {
    match incident {
        Incident::Resumed => Some(Mark::SnapshotResumed),
        Incident::StaleChunk => Some(Mark::SnapshotStaleChunk),
        Incident::DuplicateChunk => Some(Mark::SnapshotDuplicateChunk),
        _ => None,
    }
}
