//! The network between hosts. A link keeps the order of its messages unless it loses or repeats some.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use kontiki_core::{HostMessage, Instant, NodeId};
use kontiki_driver::StateMachine;
use kontiki_driver::host::is_pulse;

use super::{Event, HostCluster};
use crate::cluster::{Link, Network};
use crate::sim::dispatch::{ARCHIVE_MAX, HELD_LINK_POLL};
use crate::sim::{NetworkFaults, Settings};

pub(super) struct Links {
    /// Knows the links that are cut or held. The messages are scheduled events.
    pub(super) network: Network,
    pub(super) faults: NetworkFaults,
    /// The arrival of the last message on each link.
    arrivals: BTreeMap<Link, Instant>,
    /// The newest messages except pulses, kept for later duplicate delivery.
    archive: VecDeque<HostMessage>,
}

impl Links {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            network: Network::default(),
            faults: Self::without_faults(settings),
            arrivals: BTreeMap::new(),
            archive: VecDeque::new(),
        }
    }

    pub(super) fn without_faults(settings: &Settings) -> NetworkFaults {
        NetworkFaults { lost: 0, repeated: 0, latency_ms: settings.latency_us.div_ceil(1000) }
    }
}

impl<S: StateMachine> HostCluster<S> {
    /// Sends the messages of a pass that ends at `at`, together for each receiver.
    pub(super) fn send(&mut self, from: NodeId, at: Instant, messages: Vec<HostMessage>) {
        let mut batches = BTreeMap::<NodeId, Vec<HostMessage>>::new();
        for message in messages {
            if is_pulse(&message) {
                self.machine(from).counts.pulses += 1;
            } else {
                self.machine(from).counts.messages += 1;
                if self.links.archive.len() == ARCHIVE_MAX {
                    self.links.archive.pop_front();
                }
                self.links.archive.push_back(message.clone());
            }
            if self.dice.chance(self.links.faults.repeated) {
                let again = Event::Messages(from, vec![message.clone()]);
                self.transmit((from, message.to()), at, again);
            }
            if !self.dice.chance(self.links.faults.lost) {
                batches.entry(message.to()).or_default().push(message);
            }
        }
        for (to, batch) in batches {
            self.transmit((from, to), at, Event::Messages(from, batch));
        }
    }

    /// Delivers random old messages again.
    pub(super) fn repeat(&mut self, count: u64) {
        for _ in 0..count {
            let number = self.dice.below(self.links.archive.len() as u64) as usize;
            let Some(message) = self.links.archive.get(number).cloned() else { return };
            let link = (message.from(), message.to());
            self.transmit(link, self.now, Event::Messages(link.0, vec![message]));
        }
    }

    pub(super) fn transmit(&mut self, link: Link, sent_at: Instant, event: Event) {
        let NetworkFaults { lost, repeated, latency_ms } = self.links.faults;
        let most = Duration::from_millis(latency_ms);
        let mut at = sent_at + self.dice.within((most / 10, most));
        if lost == 0 && repeated == 0 {
            let last = self.links.arrivals.entry(link).or_default();
            at = at.max(*last);
            *last = at;
        }
        self.schedule(at, link.1, None, event);
    }

    /// Puts an event into the inbox of its host, delays it, or drops it.
    pub(super) fn arrive(&mut self, host: NodeId, run: Option<u64>, event: Event) {
        let from = match &event {
            Event::Messages(from, _) | Event::Gone(from) => Some(*from),
            Event::Packet(_, packet) => Some(packet.from.host()),
            Event::Written | Event::Start(_) | Event::Job(..) => None,
        };
        if from.is_some_and(|from| self.links.network.is_cut((from, host))) {
            return;
        }
        if from.is_some_and(|from| self.links.network.is_held((from, host))) {
            return self.schedule(self.now + HELD_LINK_POLL, host, run, event);
        }
        let is_current = |process_run| run.is_none_or(|run| run == process_run);
        if let Some(process) = self.process_mut(host).filter(|it| is_current(it.run)) {
            process.inbox.push(event);
            self.request_pass(host, self.now);
        }
    }
}
