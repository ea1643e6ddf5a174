//! The receiving side of InstallSnapshot: passes the offers and chunks of other hosts to the
//! [`Receiver`] of each replica. The host's [slots](transfers) limit the concurrent transfers.
//!
//! An offer from an earlier term is refused, and one that gets no slot is answered as busy. Chunks
//! may arrive in any order, and each waits for those before it. The replica learns of a snapshot
//! only once that is durable. The partial data of a *stream*, a state that is sent while it is
//! read, is deleted once the transfer has stalled.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::FutureExt;
use kontiki_core::{Membership, NodeId, Snapshot, SnapshotOffer};
use kontiki_driver::host::transfers;
use kontiki_driver::transfer::{Extent, Handled, Incident, PATIENCE, Receipt, Receiver};
use kontiki_platform::spawn_blocking;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::clock::Clock;
use crate::engine::completion::Completion;
use crate::host::messages::{Offer, Refusal, Reply};
use crate::host::table::Running;
use crate::peers::Notice;
use crate::peers::transfer::Sequence;

/// The snapshots that a host is receiving.
pub(in crate::host) struct Receiving {
    clock: Clock,
    slots: Mutex<transfers::Receiving<Arc<Incoming>>>,
}

struct Incoming {
    replica: Arc<Running>,
    offer: Arc<SnapshotOffer>,
    extent: Extent,
    sequence: Sequence,
}

impl Default for Receiving {
    fn default() -> Self {
        Self { clock: Clock::start(), slots: Mutex::default() }
    }
}

impl Receiving {
    pub(in crate::host) async fn on_offer(
        &self,
        replica: Arc<Running>,
        from: NodeId,
        offer: Offer,
        extent: Extent,
    ) -> Result<Reply, Refusal> {
        let Offer { transfer, term, last, membership, membership_index, len_bytes, check } = offer;
        let membership = Membership::decode(&membership)?;
        if term < replica.link.leadership().current().term || membership.voters().len() == 0 {
            return Err(Refusal::InvalidOffer);
        }
        let snapshot = Snapshot { last, membership: Arc::new(membership), membership_index };
        let offer = Arc::new(SnapshotOffer { from, term, transfer, snapshot, len_bytes, check });
        let group = replica.id.group;
        let incoming = Arc::new(Incoming { replica, offer, extent, sequence: Sequence::default() });
        let now = self.clock.now();
        let admitted = self.slots.lock().admit(now, group, &incoming.offer, Arc::clone(&incoming));
        let Some(replaced) = admitted else { return Ok(Reply::Busy) };
        if extent == Extent::Stream {
            let replica = Arc::downgrade(&incoming.replica);
            kontiki_platform::spawn(expire(replica, Arc::clone(&incoming.offer)));
        }
        let accepted = spawn_blocking(move || {
            let Incoming { replica, offer, .. } = &*incoming;
            for old in replaced.iter().filter(|old| old.offer != *offer) {
                old.replica.receiver.lock().interrupt(&old.offer);
            }
            incoming.handle(|receiver| receiver.on_offer(offer, extent, &*replica.link.snapshots))
        });
        let accepted = accepted.await.unwrap_or_else(|error| Err(Refusal::Failed(error.into())));
        if !matches!(accepted, Ok(Reply::Received(_))) {
            self.slots.lock().release(from.host(), transfer);
        }
        accepted
    }

    pub(in crate::host) async fn on_chunk(
        &self,
        host: NodeId,
        transfer: u64,
        offset: u64,
        bytes: Bytes,
    ) -> Result<Reply, Refusal> {
        let find = || {
            let incoming = self.slots.lock().on_chunk(self.clock.now(), host, transfer).cloned();
            incoming.ok_or(Refusal::Transfer(Incident::Ended))
        };
        let turn = find()?.sequence.turn_of(offset);
        turn.await;
        let incoming = find()?;
        let from = incoming.offer.from;
        let len_bytes = (incoming.extent == Extent::File).then_some(incoming.offer.len_bytes);
        let written = spawn_blocking(move || {
            incoming.handle(|it| it.on_chunk(from, transfer, offset, &bytes))
        });
        let received = written.await.unwrap_or_else(|error| Err(Refusal::Failed(error.into())));
        let is_incomplete = |bytes| len_bytes.is_none_or(|len| bytes < len);
        if !matches!(received, Ok(Reply::Received(bytes)) if is_incomplete(bytes)) {
            self.slots.lock().release(host, transfer);
        }
        received
    }
}

impl Incoming {
    /// Calls the receiver, which blocks.
    fn handle(&self, step: impl FnOnce(&mut Receiver) -> Handled) -> Result<Reply, Refusal> {
        let mut receiver = self.replica.receiver.lock();
        // The replica may have been removed, and nothing would delete its new state.
        if self.replica.link.stopped().now_or_never().is_some() {
            receiver.abandon(&self.offer);
            return Err(Refusal::Transfer(Incident::Ended));
        }
        let Handled { receipt, published, incident } = step(&mut receiver);
        if let Some((term, snapshot)) = published {
            let notice = Notice::SnapshotReceived { from: self.offer.from, term, snapshot };
            self.replica.completions.send(Completion::Notice(notice));
        }
        let received = match receipt {
            Some(Receipt::Received(bytes)) => bytes,
            Some(Receipt::Delivered) if self.extent == Extent::Stream => return Ok(Reply::Done),
            Some(Receipt::Delivered) => self.offer.len_bytes,
            _ => {
                receiver.interrupt(&self.offer);
                return Err(Refusal::Transfer(incident.unwrap_or(Incident::Ended)));
            }
        };
        self.sequence.advance_to(received);
        Ok(Reply::Received(received))
    }
}

/// Deletes the partial data of a stream once it has stalled for so long that its sender has given
/// up.
async fn expire(replica: Weak<Running>, offer: Arc<SnapshotOffer>) -> Option<()> {
    let mut seen = None;
    loop {
        sleep(PATIENCE).await;
        let replica = replica.upgrade()?;
        let offer = Arc::clone(&offer);
        let checking = spawn_blocking(move || {
            let mut receiver = replica.receiver.lock();
            if receiver.received(&offer) == seen {
                receiver.abandon(&offer);
            }
            receiver.received(&offer)
        });
        seen = Some(checking.await.ok()??);
    }
}
