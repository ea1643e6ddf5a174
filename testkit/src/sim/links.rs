//! The network. It loses, repeats, delays and reorders messages. A link between two hosts keeps the
//! order of its messages unless it loses or repeats some.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use kontiki_core::{Envelope, HostMessage, Instant, NodeId};
use kontiki_driver::host::is_pulse;

use super::NetworkFaults;
use super::process::Event;
use super::root::Exchange;
use super::simulator::{GroupKey, Layout, Setup, Simulator};
use super::transfer::Packet;
use crate::cluster::{Link, Network};

/// The number of messages kept for duplicate delivery.
const ARCHIVE_MAX: usize = 300;
/// The number of snapshot packets kept for duplicate delivery.
const PACKETS_MAX: usize = 40;
/// The interval at which a message on a held link checks whether the link was released.
const HELD_LINK_POLL: Duration = Duration::from_millis(10);

pub(super) struct Links {
    /// Knows the links that are cut or held. The messages are scheduled events.
    pub(super) network: Network,
    pub(super) faults: NetworkFaults,
    /// Sees each message of the root that is sent, and returns whether it is lost.
    pub(super) loses: Box<dyn FnMut(&Envelope) -> bool>,
    /// The arrival of the last message on each link that keeps their order.
    arrivals: BTreeMap<Link, Instant>,
    /// The newest messages except pulses, kept for later duplicate delivery.
    archive: VecDeque<Message>,
    /// The same for the packets of snapshots.
    packets: VecDeque<Message>,
}

#[derive(Clone)]
pub(super) struct Message {
    pub(super) link: Link,
    /// The incarnation of the sender's disk.
    pub(super) disk: u64,
    pub(super) body: Body,
}

#[derive(Clone)]
pub(super) enum Body {
    Raft(Envelope),
    Exchange(Box<Exchange>),
    Hosts(Vec<HostMessage>),
    Packet(GroupKey, Packet),
    /// The process of the sender has ended.
    Gone,
}

impl Links {
    pub(super) fn new(setup: &Setup) -> Self {
        let latency_ms = setup.settings.latency_us.div_ceil(1000);
        Self {
            network: Network::default(),
            faults: NetworkFaults { lost: 0, repeated: 0, latency_ms },
            loses: Box::new(|_| false),
            arrivals: BTreeMap::new(),
            archive: VecDeque::new(),
            packets: VecDeque::new(),
        }
    }

    /// Cuts all links between two sets of nodes.
    pub(super) fn split(&mut self, left: &[NodeId], right: &[NodeId]) {
        for &one in left {
            for &other in right {
                self.network.cut((one, other));
                self.network.cut((other, one));
            }
        }
    }
}

impl Simulator {
    pub(super) fn send_envelope(&mut self, envelope: Envelope) {
        let is_chosen = (self.links.loses)(&envelope);
        let message = self.message((envelope.from, envelope.to), Body::Raft(envelope));
        keep(&mut self.links.archive, message.clone(), ARCHIVE_MAX);
        if !self.survives(self.now, &message) {
            return;
        }
        if is_chosen {
            self.latency(); // The other messages keep their random times.
        } else {
            self.transmit(self.now, message);
        }
    }

    /// Sends the messages of a pass that ends at `at`, together for each receiver.
    pub(super) fn send_for_host(&mut self, from: NodeId, at: Instant, messages: Vec<HostMessage>) {
        let mut batches = BTreeMap::<NodeId, Vec<HostMessage>>::new();
        for message in messages {
            let alone = self.message((from, message.to()), Body::Hosts(vec![message.clone()]));
            let survives = self.survives(at, &alone);
            if is_pulse(&message) {
                self.node_mut(from).counts.pulses += 1;
            } else {
                self.node_mut(from).counts.messages += 1;
                keep(&mut self.links.archive, alone, ARCHIVE_MAX);
            }
            if survives {
                batches.entry(message.to()).or_default().push(message);
            }
        }
        for (to, batch) in batches {
            self.transmit(at, self.message((from, to), Body::Hosts(batch)));
        }
    }

    pub(super) fn send_packet(&mut self, key: GroupKey, packet: Packet) {
        let from = packet.from.host();
        self.node_mut(from).counts.messages += 1;
        let message = self.message((from, packet.to.member.host()), Body::Packet(key, packet));
        keep(&mut self.links.packets, message.clone(), PACKETS_MAX);
        if !self.dice.network.chance(self.links.faults.lost) {
            self.transmit(self.now, message);
        }
    }

    pub(super) fn send_exchange(&mut self, link: Link, exchange: Exchange) {
        let at = self.now + self.dice.reports.within(self.latencies());
        if !self.dice.reports.chance(self.links.faults.lost) {
            let message = self.message(link, Body::Exchange(Box::new(exchange)));
            self.schedule(at, link.1, None, Event::Message(message));
        }
    }

    /// Tells the other nodes that the connections of a killed process have closed.
    pub(super) fn close_connections(&mut self, id: NodeId) {
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.transmit(self.now, self.message((id, other), Body::Gone));
        }
    }

    /// Delivers random old messages and snapshot packets again.
    pub(super) fn repeat(&mut self, count: u64) {
        let archives: [fn(&Links) -> &VecDeque<Message>; 2] =
            [|links| &links.archive, |links| &links.packets];
        for archive in (0..count).flat_map(|_| archives) {
            let messages = archive(&self.links);
            let number = self.dice.network.below(messages.len() as u64) as usize;
            if let Some(message) = messages.get(number).cloned() {
                self.transmit(self.now, message);
            }
        }
    }

    /// Handles an event that is due. At the end of its link, a message may be delayed or dropped.
    pub(super) fn arrive(&mut self, id: NodeId, event: Event) {
        match &event {
            Event::Message(message) if self.links.network.is_cut(message.link) => {}
            Event::Message(message) if self.links.network.is_held(message.link) => {
                self.schedule(self.now + HELD_LINK_POLL, id, None, event);
            }
            _ => self.handle(id, event),
        }
    }

    fn message(&self, link: Link, body: Body) -> Message {
        Message { link, disk: self.nodes[&link.0].incarnation, body }
    }

    /// Returns whether a message escapes loss. If it does, a duplicate may be sent too.
    fn survives(&mut self, sent_at: Instant, message: &Message) -> bool {
        if self.dice.network.chance(self.links.faults.lost) {
            return false;
        }
        if self.dice.network.chance(self.links.faults.repeated) {
            self.transmit(sent_at, message.clone());
        }
        true
    }

    fn transmit(&mut self, sent_at: Instant, message: Message) {
        let mut at = sent_at + self.latency();
        let NetworkFaults { lost, repeated, .. } = self.links.faults;
        if self.setup.layout == Layout::Hosts && lost == 0 && repeated == 0 {
            let last = self.links.arrivals.entry(message.link).or_default();
            at = at.max(*last);
            *last = at;
        }
        self.schedule(at, message.link.1, None, Event::Message(message));
    }

    fn latency(&mut self) -> Duration {
        self.dice.network.within(self.latencies())
    }

    /// Returns the shortest and the longest delivery time.
    fn latencies(&self) -> (Duration, Duration) {
        let most = Duration::from_millis(self.links.faults.latency_ms);
        ((most / 10).max(self.setup.latency_min), most)
    }
}

fn keep(archive: &mut VecDeque<Message>, message: Message, len_max: usize) {
    if archive.len() == len_max {
        archive.pop_front();
    }
    archive.push_back(message);
}
