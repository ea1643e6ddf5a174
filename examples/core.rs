//! cargo run --example core
//!
//! The Raft core in an event loop of your own. `Node` is the smallest loop of one member, `Disk`
//! its storage, and `Group` the network and the clock. Three nodes commit a command, lose power, and
//! restart from their disks. docs/test/drive-the-core.md explains the loop.
//!
//! This loop has no snapshots, and its network refuses no node that has lost its disk.
//! examples/own-loop handles both.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{
    Config, Effect, Entries, Entry, Envelope, Event, HardState, Incarnation, Index, Instant,
    Knowledge, Membership, NodeId, Payload, Raft, RequestId, Requests, RestoreError, RoleKind,
    Saved, Write,
};

/// The data that survives a restart.
struct Disk {
    /// The identity of this disk. A real one draws it at random.
    incarnation: Incarnation,
    founders: Membership,
    hard_state: HardState,
    knowledge: Knowledge,
    log: Vec<Entry>,
}

impl Disk {
    fn empty(id: NodeId, founders: &Membership) -> Self {
        Self {
            incarnation: Incarnation::new(id.get()).expect("not zero"),
            founders: founders.clone(),
            hard_state: HardState::default(),
            knowledge: Knowledge::default(),
            log: Vec::new(),
        }
    }

    /// Performs a write. A real disk does that atomically, and syncs it.
    fn write(&mut self, write: &Write) {
        if let Some(last) = write.truncate {
            self.log.truncate(last.0 as usize);
        }
        self.log.extend(write.entries.iter().cloned());
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
        if let Some(knowledge) = &write.knowledge {
            self.knowledge.clone_from(knowledge);
        }
    }

    /// Returns the entries of `first..=last` that the log has.
    fn read(&self, first: Index, last: Index) -> impl Iterator<Item = &Entry> {
        self.log.iter().take(last.0 as usize).skip(first.0 as usize - 1)
    }

    /// Returns the entries for a peer: up to `bytes_max`, but at least one.
    fn load(&self, first: Index, last: Index, bytes_max: usize) -> Entries {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.size_bytes();
            entry.index == first || bytes <= bytes_max
        };
        self.read(first, last).take_while(fits).cloned().collect()
    }

    /// Describes the disk to a core that starts.
    fn saved(&self) -> Saved {
        let mut saved = Saved::first_start(self.founders.clone());
        saved.incarnation = Some(self.incarnation);
        saved.hard_state = self.hard_state;
        saved.knowledge = self.knowledge.clone();
        for entry in &self.log {
            saved.log.push(entry.index, entry.index, entry.term);
            if let Payload::Membership(membership) = &entry.payload {
                saved.memberships.push((entry.index, membership.clone()));
            }
        }
        saved
    }
}

/// A running member of the group.
struct Node {
    raft: Raft,
    disk: Disk,
    /// The state machine: the applied commands. A restart rebuilds it from the log.
    state: Vec<Bytes>,
}

impl Node {
    fn start(id: NodeId, disk: Disk, seed: u64, now: Instant) -> Result<Self, RestoreError> {
        let raft = Raft::restore(Config::new(id), disk.saved(), seed, now)?;
        Ok(Self { raft, disk, state: Vec::new() })
    }

    /// Handles an event, and all events that follow from it on this node.
    fn handle(&mut self, now: Instant, event: Event, network: &mut VecDeque<Envelope>) {
        let mut events = VecDeque::from([event]);
        let mut effects = Vec::new();
        while let Some(event) = events.pop_front() {
            self.raft.handle(now, event, &mut effects);
            events.extend(effects.drain(..).filter_map(|effect| self.perform(effect, network)));
        }
    }

    /// Performs an effect. Returns the event that reports its end.
    fn perform(&mut self, effect: Effect, network: &mut VecDeque<Envelope>) -> Option<Event> {
        match effect {
            Effect::Persist(write) => {
                self.disk.write(&write);
                Some(Event::Persisted(write.ticket))
            }
            Effect::Send(envelope) => {
                network.push_back(envelope);
                None
            }
            Effect::Load { peer, first, last, bytes_max } => {
                Some(Event::Loaded { peer, entries: self.disk.load(first, last, bytes_max) })
            }
            Effect::Apply { first, last } => {
                for entry in self.disk.read(first, last) {
                    if let Payload::Command(command) = &entry.payload {
                        self.state.push(command.clone());
                    }
                }
                Some(Event::Applied(last))
            }
            // The rest are results for callers, and news. Snapshots occur only after `SnapshotTaken`.
            other => {
                println!("{:?}: {other:?}", self.raft.id());
                None
            }
        }
    }
}

/// The running nodes, with a network that delivers at once, and a clock that never waits.
#[derive(Default)]
struct Group {
    nodes: BTreeMap<NodeId, Node>,
    now: Instant,
    starts: u64,
    requests: u64,
}

impl Group {
    fn start(&mut self, id: NodeId, disk: Disk) -> Result<(), RestoreError> {
        self.starts += 1; // Each start needs a new seed. In production, use a random one.
        self.nodes.insert(id, Node::start(id, disk, self.starts, self.now)?);
        // The nodes tell each other their disks, as in the handshake of a transport.
        let disks: Vec<_> =
            self.nodes.iter().map(|(id, node)| (*id, node.disk.incarnation)).collect();
        for &(node, _) in &disks {
            for &(peer, incarnation) in disks.iter().filter(|(peer, _)| *peer != node) {
                self.handle(node, Event::Identified { peer, incarnation });
            }
        }
        Ok(())
    }

    /// Stops a node. Only its disk remains.
    fn crash(&mut self, id: NodeId) -> Disk {
        self.nodes.remove(&id).expect("the node runs").disk
    }

    /// Gives an event to a node, and delivers all messages that follow.
    fn handle(&mut self, id: NodeId, event: Event) {
        let mut network = VecDeque::new();
        self.nodes.get_mut(&id).expect("the node runs").handle(self.now, event, &mut network);
        while let Some(envelope) = network.pop_front() {
            if let Some(node) = self.nodes.get_mut(&envelope.to) {
                node.handle(self.now, Event::Receive(envelope), &mut network);
            }
        }
    }

    /// Advances the time from deadline to deadline.
    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some((due, id)) = self.next_timer().filter(|(due, _)| *due <= end) {
            self.now = self.now.max(due);
            self.handle(id, Event::Timer);
        }
        self.now = end;
    }

    fn next_timer(&self) -> Option<(Instant, NodeId)> {
        self.nodes.iter().filter_map(|(id, node)| Some((node.raft.deadline()?, *id))).min()
    }

    fn propose(&mut self, command: &'static str) {
        let leader = self.nodes.values().find(|node| node.raft.role() == RoleKind::Leader);
        let leader = leader.expect("a leader is elected").raft.id();
        self.requests += 1;
        let requests = Requests::one(RequestId(self.requests));
        let entries = Entries::proposal([Bytes::from(command)]);
        self.handle(leader, Event::Propose { requests, entries });
    }
}

fn main() -> Result<(), RestoreError> {
    let ids = [1, 2, 3].map(|id| NodeId::new(id).expect("not zero"));
    let founders = Membership::new(ids).expect("three voters");
    let mut group = Group::default();

    println!("-- three nodes elect a leader; one crashes, and the others commit a command");
    for id in ids {
        group.start(id, Disk::empty(id, &founders))?;
    }
    group.run_for(Duration::from_secs(5));
    let third = group.crash(ids[2]);
    group.run_for(Duration::from_secs(5));
    group.propose("x = 1");

    println!("-- both lose power, and restart from their disks");
    for id in [ids[0], ids[1]] {
        let disk = group.crash(id);
        group.start(id, disk)?;
    }
    group.run_for(Duration::from_secs(5));
    group.propose("y = 2");

    println!("-- the third node returns, and the leader loads the old entries for it");
    group.start(ids[2], third)?;
    group.run_for(Duration::from_secs(1));
    for (id, node) in &group.nodes {
        println!("{id:?} has applied {:?}", node.state);
        assert_eq!(node.state, ["x = 1", "y = 2"]);
    }
    Ok(())
}

#[test]
fn the_commands_survive_a_restart_and_reach_a_late_node() -> Result<(), RestoreError> {
    main()
}
