//! The [`Pump`] of Kontiki. Reuses its event queue and effect buffer, as a driver does.

use std::mem;

use kontiki_core::{
    Config, Effect, Entries, Event, Incarnation, Index, Instant, Membership, NodeId, Payload, Raft,
    RequestId, Requests, RoleKind, Saved,
};

use crate::{Applied, Payloads, Pump, Shape};

/// Three Kontiki cores; the first one is the leader.
#[derive(Debug)]
pub struct Cores {
    shape: Shape,
    payloads: Payloads,
    nodes: Vec<Raft>,
    now: Instant,
    requests: RequestId,
    /// The effects of each node that are not performed yet.
    effects: [Vec<Effect>; 3],
    performing: Vec<Effect>,
}

impl Cores {
    /// Creates three cores and elects the first one.
    pub fn new(shape: Shape) -> Self {
        let ids = [1, 2, 3].map(|id| NodeId::new(id).expect("not zero"));
        let membership = Membership::new(ids).expect("not empty");
        let nodes = ids.map(|id| {
            let mut config = Config::new(id);
            let entry_bytes = shape.bytes + kontiki_core::Entry::OVERHEAD_BYTES;
            config.recent_bytes_max = shape.kept_entries() * entry_bytes;
            let incarnation = Incarnation::new(id.get());
            let saved = Saved { incarnation, ..Saved::first_start(membership.clone()) };
            Raft::restore(config, saved, id.get(), Instant(0)).expect("the configuration is valid")
        });
        let mut cores = Self {
            shape,
            payloads: Payloads::new(shape),
            nodes: nodes.into(),
            now: Instant(0),
            requests: RequestId(1),
            effects: Default::default(),
            performing: Vec::new(),
        };
        for peer in &ids[1..] {
            let incarnation = Incarnation::new(peer.get()).expect("not zero");
            let identified = Event::Identified { peer: *peer, incarnation };
            cores.nodes[0].handle(cores.now, identified, &mut cores.effects[0]);
        }
        cores.now = cores.nodes[0].deadline().expect("a follower has an election deadline");
        cores.nodes[0].handle(cores.now, Event::Timer, &mut cores.effects[0]);
        cores.run();
        assert_eq!(cores.nodes[0].role(), RoleKind::Leader, "node 1 wins the election");
        cores
    }

    /// Performs all effects, and those that follow from them.
    fn run(&mut self) {
        let Self { payloads, nodes, now, effects, performing, .. } = self;
        while effects.iter().any(|effects| !effects.is_empty()) {
            for at in 0..3 {
                if effects[at].is_empty() {
                    continue;
                }
                mem::swap(&mut effects[at], performing);
                for effect in performing.drain(..) {
                    match effect {
                        Effect::Persist(write) => {
                            let ticket = write.ticket;
                            nodes[at].handle(*now, Event::Persisted(ticket), &mut effects[at]);
                        }
                        Effect::Send(envelope) => {
                            let to = envelope.to.get() as usize - 1;
                            nodes[to].handle(*now, Event::Receive(envelope), &mut effects[to]);
                        }
                        Effect::Apply { first, last } => {
                            apply(&nodes[at], first, last, payloads);
                            nodes[at].handle(*now, Event::Applied(last), &mut effects[at]);
                        }
                        Effect::Resolve { .. }
                        | Effect::RoleChanged(_)
                        | Effect::MembershipChanged { .. }
                        | Effect::MembershipCommitted { .. } => {}
                        other => panic!("unexpected effect in a steady state: {other:?}"),
                    }
                }
            }
        }
    }
}

fn apply(node: &Raft, mut first: Index, last: Index, payloads: &mut Payloads) {
    while first <= last {
        let entries =
            node.recent_entries(first, last, usize::MAX).expect("recent entries are in memory");
        for entry in entries.iter() {
            if let Payload::Command(bytes) = &entry.payload {
                payloads.apply(bytes);
            }
        }
        first = entries[entries.len() - 1].index.next();
    }
}

impl Pump for Cores {
    fn pump(&mut self) {
        let requests = Requests { first: self.requests, count: self.shape.entries as u64 };
        self.requests = requests.end();
        let payloads = &self.payloads;
        let entries = Entries::proposal((0..self.shape.entries).map(|_| payloads.next()));
        let event = Event::Propose { requests, entries };
        self.nodes[0].handle(self.now, event, &mut self.effects[0]);
        self.run();
        let last = self.nodes[0].last().index;
        let applied = |node: &Raft| node.applied_index() == last;
        assert!(self.nodes.iter().all(applied), "all three nodes have applied all entries");
    }

    fn applied(&self) -> Applied {
        self.payloads.applied()
    }
}
