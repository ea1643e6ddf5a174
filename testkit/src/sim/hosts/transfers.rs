//! Carries snapshots between replicas, in the packets of [`transfer`](crate::sim::transfer).

use kontiki_core::{NodeId, ReplicaId, Term};
use kontiki_driver::host::transfers::{BUSY_PAUSE, Receiving, Sending};
use kontiki_driver::transfer::Receipt;
use kontiki_driver::{Input, StateMachine};

use super::Event;
use super::process::Process;
use super::replica::{Job, Turn};
use crate::sim::dispatch::ACK_TIMEOUT;
use crate::sim::transfer::{Next, Outgoing, Packet, PacketBody};

/// The places of a host for transfers.
#[derive(Default)]
pub(super) struct Places {
    sending: Sending<(ReplicaId, NodeId)>,
    /// The sender and the receiver of each transfer that has a place in `sending`.
    granted: Vec<(ReplicaId, NodeId)>,
    receiving: Receiving<()>,
}

impl<S: StateMachine> Process<S> {
    /// Frees the places of the transfers that have ended, and begins the next ones.
    pub(super) fn assign_places(&mut self) {
        loop {
            let has_ended = |(id, peer): &mut (ReplicaId, NodeId)| {
                self.replicas.get(&id.group).filter(|it| it.id == *id).is_none_or(|it| {
                    let begins =
                        it.jobs.iter().any(|job| matches!(job, Job::Send(to) if to == peer));
                    !begins && !it.outgoing.contains_key(peer)
                })
            };
            for (_, peer) in self.places.granted.extract_if(.., has_ended) {
                self.places.sending.release(peer.host());
            }
            let Some((_, (id, peer))) = self.places.sending.grant() else { return };
            self.places.granted.push((id, peer));
            self.add_job(id, Job::Send(peer));
        }
    }
}

impl<S: StateMachine> Turn<'_, S> {
    pub(super) fn request_place(&mut self, peer: NodeId, term: Term) {
        self.replica.outgoing.remove(&peer);
        if self.replica.unsent.insert(peer, term).is_none() {
            self.process.places.sending.request(peer.host(), (self.replica.id, peer));
        }
    }

    pub(super) fn begin_sending(&mut self, peer: NodeId) {
        let Some(term) = self.replica.unsent.remove(&peer) else { return };
        let Ok(Some(source)) = self.replica.snapshots.newest() else {
            return self.input(Input::SnapshotSent { peer, last: None });
        };
        let outgoing = Outgoing::new(self.replica.id.member, term, self.cluster.dice.any(), source);
        let offer = outgoing.offer();
        self.replica.outgoing.insert(peer, outgoing);
        self.continue_sending(peer, Next::Send(offer));
    }

    pub(super) fn on_packet(&mut self, packet: &Packet) {
        let (from, transfer) = (packet.from, packet.transfer());
        if let PacketBody::Ack { state, .. } = packet.body {
            let outgoing = self.replica.outgoing.get_mut(&from);
            if let Some(outgoing) = outgoing.filter(|it| it.transfer == transfer) {
                let next = outgoing.on_ack(transfer, state);
                if state == Receipt::Busy {
                    let retry = Job::AckTimeout { peer: from, transfer, heard: outgoing.heard };
                    return self.schedule(self.cluster.now + BUSY_PAUSE, retry);
                }
                self.continue_sending(from, next);
            }
            return;
        }
        let places = &mut self.process.places.receiving;
        if let PacketBody::Offer(offer) = &packet.body
            && places.admit(self.now, self.replica.id.group, offer, ()).is_none()
        {
            return self.send_packet(from, PacketBody::Ack { transfer, state: Receipt::Busy });
        }
        if places.on_chunk(self.now, from.host(), transfer).is_none() {
            return;
        }
        let received = packet.deliver(&mut self.replica.incoming, &*self.replica.snapshots);
        if received.receipt.is_some_and(|state| !matches!(state, Receipt::Received(_))) {
            places.release(from.host(), transfer);
        }
        if let Some((term, snapshot)) = received.published {
            self.publish(&snapshot);
            self.input(Input::SnapshotReceived { from, term, snapshot });
        }
        if let Some(state) = received.receipt {
            self.send_packet(from, PacketBody::Ack { transfer, state });
        }
    }

    pub(super) fn on_ack_timeout(&mut self, peer: NodeId, transfer: u64, heard: u64) {
        let is_waiting = |it: &&mut Outgoing| it.transfer == transfer && it.heard == heard;
        if let Some(outgoing) = self.replica.outgoing.get_mut(&peer).filter(is_waiting) {
            let next = outgoing.on_ack_timeout();
            self.continue_sending(peer, next);
        }
    }

    fn continue_sending(&mut self, peer: NodeId, next: Next) {
        match next {
            Next::Send(body) => self.send_packet(peer, body),
            Next::Nothing => {}
            Next::Ended(last) => {
                self.replica.outgoing.remove(&peer);
                return self.input(Input::SnapshotSent { peer, last });
            }
        }
        let Outgoing { transfer, heard, .. } = self.replica.outgoing[&peer];
        let timeout = Job::AckTimeout { peer, transfer, heard };
        self.schedule(self.cluster.now + ACK_TIMEOUT, timeout);
    }

    fn send_packet(&mut self, to: NodeId, body: PacketBody) {
        let (cluster, from) = (&mut *self.cluster, self.replica.id.member);
        cluster.machine(from.host()).counts.messages += 1;
        if !cluster.dice.chance(cluster.links.faults.lost) {
            let event = Event::Packet(self.replica.key, Packet { from, to, incarnation: 0, body });
            cluster.transmit((from.host(), to.host()), cluster.now, event);
        }
    }
}
