//! Carries the [transfers of the core](kontiki_driver::transfer) in packets, one at a time, over a
//! network that may lose any of them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{
    LogPosition, NodeId, ReplicaId, SnapshotOffer, SnapshotSource, SnapshotStore, Term,
};
use kontiki_driver::Input;
use kontiki_driver::host::transfers::BUSY_PAUSE;
use kontiki_driver::transfer::{Extent, Handled, Incident, Receipt, Receiver, Sender, SenderTask};

use super::marks::Mark;
use super::replica::{FileJob, Job, Replica, Turn};

/// The time a snapshot sender waits for an acknowledgement.
const ACK_TIMEOUT: Duration = Duration::from_millis(400);
/// The size of a chunk, in bytes.
const CHUNK_BYTES: usize = 40_000;
/// The number of timeouts without progress that ends a transfer.
const TIMEOUTS_MAX: u32 = 9;

/// A message of a snapshot transfer.
#[derive(Clone, Debug)]
pub(super) struct Packet {
    pub(super) from: NodeId,
    pub(super) to: ReplicaId,
    body: PacketBody,
}

#[derive(Clone, Debug)]
enum PacketBody {
    Offer(Arc<SnapshotOffer>),
    Chunk { transfer: u64, offset: u64, bytes: Bytes },
    Ack { transfer: u64, state: Receipt },
}

/// A transfer to one peer.
pub(super) struct Outgoing {
    transfer: u64,
    sender: Sender,
    /// The sum of the timeouts, which is the sender's clock.
    waited: Duration,
    /// The number of acknowledgements. A timeout that was set before the last one is ignored.
    heard: u64,
}

/// The next action of a sender.
enum Next {
    Send(PacketBody),
    /// The transfer has ended. Contains the last entry of the snapshot if the peer has received it.
    Ended(Option<LogPosition>),
    Nothing,
}

impl Turn<'_> {
    /// Begins a transfer to a peer. On a host it has to wait for a slot.
    pub(super) fn request_transfer(&mut self, peer: NodeId, term: Term) {
        let id = self.member();
        self.monitor().log_event(|| format!("{id:?} sends {peer:?} a snapshot"));
        self.monitor().requested_snapshots.remove(&(id, peer));
        let Some(hosting) = &mut self.process.hosting else {
            return self.begin_file(FileJob::Open { peer, term });
        };
        self.replica.outgoing.remove(&peer);
        if self.replica.unsent.insert(peer, term).is_none() {
            hosting.sending.request(peer.host(), (self.replica.id, peer));
        }
    }

    pub(super) fn begin_sending(&mut self, peer: NodeId, term: Term) {
        let Ok(Some(source)) = self.replica.snapshots.newest() else {
            return self.input(Input::SnapshotSent { peer, last: None });
        };
        let outgoing = Outgoing::new(self.member(), term, self.simulator.dice.nodes.any(), source);
        let offer = outgoing.offer();
        self.replica.outgoing.insert(peer, outgoing);
        self.continue_sending(peer, Next::Send(offer));
    }

    pub(super) fn on_packet(&mut self, packet: Packet) {
        let PacketBody::Ack { transfer, state } = packet.body else {
            return self.begin_file(FileJob::Receive(packet));
        };
        let peer = packet.from;
        let outgoing = self.replica.outgoing.get_mut(&peer);
        let Some(outgoing) = outgoing.filter(|outgoing| outgoing.transfer == transfer) else {
            return;
        };
        let next = outgoing.on_ack(state);
        if state == Receipt::Busy {
            self.await_ack(peer, BUSY_PAUSE);
        } else {
            self.continue_sending(peer, next);
        }
    }

    pub(super) fn on_ack_timeout(&mut self, peer: NodeId, transfer: u64, heard: u64) {
        if let Some(outgoing) = self.replica.outgoing.get_mut(&peer)
            && (outgoing.transfer, outgoing.heard) == (transfer, heard)
        {
            let next = outgoing.on_ack_timeout();
            self.continue_sending(peer, next);
        }
    }

    /// Writes an offer or a chunk, and acknowledges it. On a host the transfer needs a slot.
    pub(super) fn receive(&mut self, packet: &Packet) {
        let (id, from, transfer) = (self.member(), packet.from, packet.transfer());
        if let Some(hosting) = &mut self.process.hosting {
            if let PacketBody::Offer(offer) = &packet.body
                && hosting.receiving.admit(self.now, self.replica.id.group, offer, ()).is_none()
            {
                return self.send_packet(from, PacketBody::Ack { transfer, state: Receipt::Busy });
            }
            if hosting.receiving.on_chunk(self.now, from.host(), transfer).is_none() {
                return;
            }
        }
        let received = packet.deliver(&mut self.replica.incoming, &*self.replica.snapshots);
        if let Some(hosting) = &mut self.process.hosting
            && received.receipt.is_some_and(|state| !matches!(state, Receipt::Received(_)))
        {
            hosting.receiving.release(from.host(), transfer);
        }
        if let Some(mark) = received.incident.and_then(mark_of) {
            self.monitor().mark(mark);
        }
        if let Some((term, snapshot)) = received.published {
            if self.simulator.links.network.is_any_cut() {
                self.monitor().mark(Mark::SnapshotDuringPartition);
            }
            let last = snapshot.last;
            self.monitor().log_event(|| format!("{id:?} has received a snapshot of {last:?}"));
            self.monitor().shadow(id).publish(snapshot.clone());
            self.input(Input::SnapshotReceived { from, term, snapshot });
        }
        if let Some(state) = received.receipt {
            self.send_packet(from, PacketBody::Ack { transfer, state });
        }
    }

    fn continue_sending(&mut self, peer: NodeId, next: Next) {
        match next {
            Next::Send(body) => self.send_packet(peer, body),
            Next::Nothing => {}
            Next::Ended(last) => {
                if last.is_none() {
                    self.monitor().mark(Mark::SnapshotTransferFailed);
                }
                self.replica.outgoing.remove(&peer);
                return self.input(Input::SnapshotSent { peer, last });
            }
        }
        self.await_ack(peer, ACK_TIMEOUT);
    }

    fn await_ack(&mut self, peer: NodeId, timeout: Duration) {
        let Outgoing { transfer, heard, .. } = self.replica.outgoing[&peer];
        self.schedule(timeout, Job::AckTimeout { peer, transfer, heard });
    }

    fn send_packet(&mut self, member: NodeId, body: PacketBody) {
        let to = ReplicaId { member, ..self.replica.id };
        self.simulator.send_packet(self.replica.key, Packet { from: self.member(), to, body });
    }
}

impl Replica {
    pub(super) fn is_sending(&self, to: NodeId) -> bool {
        let opens = |job: &FileJob| matches!(job, FileJob::Open { peer, .. } if *peer == to);
        self.outgoing.contains_key(&to) || self.files.values().any(opens)
    }

    pub(super) fn cancel_transfers(&mut self) {
        self.outgoing.clear();
        self.unsent.clear();
        self.files.retain(|_, job| !matches!(job, FileJob::Open { .. }));
    }
}

impl Outgoing {
    fn new(from: NodeId, term: Term, transfer: u64, source: Arc<dyn SnapshotSource>) -> Self {
        let sender = Sender::new(from, term, transfer, source, ACK_TIMEOUT * TIMEOUTS_MAX);
        Self { transfer, sender, waited: Duration::ZERO, heard: 0 }
    }

    fn offer(&self) -> PacketBody {
        PacketBody::Offer(Arc::clone(self.sender.offer()))
    }

    fn on_ack(&mut self, receipt: Receipt) -> Next {
        self.heard += 1;
        let step = self.sender.on_receipt(self.waited, receipt);
        self.perform(step)
    }

    fn on_ack_timeout(&mut self) -> Next {
        self.waited += ACK_TIMEOUT;
        let step = self.sender.on_loss(self.waited);
        self.perform(step)
    }

    fn perform(&self, step: SenderTask) -> Next {
        match step {
            SenderTask::Offer => Next::Send(self.offer()),
            SenderTask::Wait => Next::Nothing,
            SenderTask::Continue(offset) => match self.sender.read(offset, CHUNK_BYTES) {
                Ok(bytes) => {
                    Next::Send(PacketBody::Chunk { transfer: self.transfer, offset, bytes })
                }
                Err(_) => Next::Ended(None),
            },
            SenderTask::End(last) => Next::Ended(last),
        }
    }
}

impl Packet {
    fn transfer(&self) -> u64 {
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

fn mark_of(incident: Incident) -> Option<Mark> {
    match incident {
        Incident::Resumed => Some(Mark::SnapshotResumed),
        Incident::StaleChunk => Some(Mark::SnapshotStaleChunk),
        Incident::DuplicateChunk => Some(Mark::SnapshotDuplicateChunk),
        _ => None,
    }
}
