//! Carries snapshots between replicas, in the packets of [`transfer`](crate::sim::transfer).

use kontiki_core::{NodeId, Term};
use kontiki_driver::{Input, StateMachine};

use super::Event;
use super::replica::{Job, Turn};
use crate::sim::dispatch::ACK_TIMEOUT;
use crate::sim::transfer::{Next, Outgoing, Packet, PacketBody};

impl<S: StateMachine> Turn<'_, S> {
    pub(super) fn begin_sending(&mut self, peer: NodeId, term: Term) {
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
            if let Some(outgoing) = outgoing.filter(|it| it.offer.transfer == transfer) {
                let next = outgoing.on_ack(transfer, state);
                self.continue_sending(from, next);
            }
            return;
        }
        let received = self.replica.incoming.take(packet, &*self.replica.snapshots);
        if let Some((term, snapshot)) = received.snapshot {
            self.publish(&snapshot);
            self.input(Input::SnapshotReceived { from, term, snapshot });
        }
        if let Some(state) = received.answer {
            self.send_packet(from, PacketBody::Ack { transfer, state });
        }
    }

    pub(super) fn on_ack_timeout(&mut self, peer: NodeId, transfer: u64, heard: u64) {
        let is_waiting = |it: &&mut Outgoing| it.offer.transfer == transfer && it.heard == heard;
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
        let Outgoing { offer, heard, .. } = &self.replica.outgoing[&peer];
        let timeout = Job::AckTimeout { peer, transfer: offer.transfer, heard: *heard };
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
