//! A Raft group in memory: real cores on simulated disks, a simulated network and virtual time. One
//! seed always gives the same run.
//!
//! ```text
//!            ┌────────── scheduled: syncs, loads, applies ───────┐
//!            ▼                                                   │
//!   clock ─▶ step() ─▶ Raft::handle ─▶ oracles ─▶ effects ───────┤
//!            ▲                                                   │
//!            └────────── network: messages in flight ────────────┘
//! ```
//!
//! ```
//! use kontiki_testkit::internal::cluster::{CoreCluster, Options};
//! use std::time::Duration;
//!
//! let mut cluster = CoreCluster::new(Options::default());
//! cluster.run_for(Duration::from_secs(5));
//! let leader = cluster.leader().expect("three healthy nodes have a leader");
//! cluster.propose(leader, ["x"]);
//! cluster.run_for(Duration::from_secs(1));
//! assert!(cluster.members().all(|(_, member)| member.applied().0 == 2)); // "x" and a no-op
//! ```

pub(crate) mod ballots;
pub mod failovers;
pub mod faults;
mod member;
pub mod minorities;
mod network;
pub mod partitions;
mod perform;
mod requests;
mod restored;
mod snapshots;
mod store;
mod time;

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use kontiki_core::{
    Change, Config, Effect, Envelope, Event, HardState, Incarnation, Index, Instant, Membership,
    NodeId, Raft, RestoreError, RoleKind, Term, Ticket,
};
use kontiki_driver::trace::{RecordKind, Sink};

pub use crate::Dice;
pub use crate::conformance::writes::node;
pub use crate::oracles::{Ending, Ledger, Oracles};
pub use member::{DiskMode, Member};
pub use network::{Link, Network, Slot};
pub use store::{Image, SnapshotFile, Store};

use ballots::Ballot;
use snapshots::Transfer;

use crate::oracles::NodeView as _;
use crate::trace::recording::Recording;

/// Returns the identity of a node's disk.
pub(crate) fn disk_of(id: NodeId) -> Incarnation {
    Incarnation::new(id.get()).expect("an id is not zero")
}

/// The shortest and the longest duration of an operation.
pub type Span = (Duration, Duration);

/// The quality of the network and the disks.
#[derive(Clone, Debug)]
pub struct Conditions {
    /// The delivery time of a message.
    pub latency: Span,
    /// The number of messages lost, per thousand.
    pub lost: u64,
    /// The number of messages delivered twice, per thousand.
    pub repeated: u64,
    /// The duration of a sync.
    pub sync: Span,
    /// The duration of loading entries.
    pub load: Span,
    /// The number of loads, per thousand, that read the log when they complete instead of when they
    /// start.
    pub late: u64,
    /// The duration of taking a snapshot.
    pub build: Span,
    /// The duration of a snapshot transfer.
    pub transfer: Span,
    /// The number of failed snapshot transfers, per thousand.
    pub broken: u64,
    /// The delay until a node learns that entries were applied.
    pub apply: Span,
}

impl Default for Conditions {
    /// Returns a network with a latency of one millisecond, and disks without delay.
    fn default() -> Self {
        let (at_once, soon) = (Duration::ZERO, Duration::from_millis(1));
        Self {
            latency: (soon, soon),
            lost: 0,
            repeated: 0,
            sync: (at_once, at_once),
            load: (at_once, at_once),
            late: 0,
            build: (at_once, at_once),
            transfer: (soon, soon),
            broken: 0,
            apply: (at_once, at_once),
        }
    }
}

/// The first thing that a resumed node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// Handles the messages that arrived while it was paused.
    MessagesFirst,
    /// Checks its timer.
    TimerFirst,
}

/// The initial state of a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of nodes, which are named N1, N2 and so on.
    pub nodes: u64,
    /// The seed of all random choices.
    pub seed: u64,
    /// The configuration of every node, except for the ID.
    pub config: Config,
    /// The quality of the network and the disks.
    pub conditions: Conditions,
    /// The number of entries after which a node takes a snapshot. `None` disables automatic
    /// snapshots.
    pub snapshot_every: Option<u64>,
    /// Prints every step to standard error.
    pub trace: bool,
    /// Records every step, if set.
    pub sink: Option<Sink>,
}

impl Default for Options {
    /// Returns three healthy nodes with the default configuration.
    fn default() -> Self {
        Self {
            nodes: 3,
            seed: 1,
            config: Config::new(node(1)),
            conditions: Conditions::default(),
            snapshot_every: None,
            trace: false,
            sink: None,
        }
    }
}

/// A scheduled operation of a node.
#[derive(Clone, Debug)]
enum Task {
    Sync(Ticket),
    Event(Event),
    Load(Load),
    Build(SnapshotFile),
    Transfer(Transfer),
}

/// A request to load entries from storage.
#[derive(Clone, Copy, Debug)]
struct Load {
    peer: NodeId,
    first: Index,
    last: Index,
    bytes_max: usize,
}

/// A simulated group of bare cores. [`crate::sim::Cluster`] also runs the driver and the log.
#[derive(Clone, Debug)]
pub struct CoreCluster {
    clock: Instant,
    dice: Dice,
    founders: Membership,
    members: BTreeMap<NodeId, Member>,
    network: Network,
    /// The newest snapshot transfer on each link.
    transfers: BTreeMap<Link, u64>,
    /// The newest snapshots that were sent, kept for late delivery.
    sent: VecDeque<Transfer>,
    snapshot_every: Option<u64>,
    config: Config,
    /// The scheduled operations, each with its node and the run that started it.
    scheduled: BTreeMap<Slot, (NodeId, u64, Task)>,
    last_number: u64,
    conditions: Conditions,
    oracles: Oracles,
    /// Disks may go back in time; see [`Self::allow_restored_disks`].
    has_restored_disks: bool,
    news: Vec<(NodeId, Effect)>,
    /// The answers to requests for votes, if they are recorded.
    ballots: Option<Vec<Ballot>>,
    trace: bool,
    recording: Recording,
}

/// Construction and inspection.
impl CoreCluster {
    /// Creates a cluster and starts all its nodes. The first configuration names their disks, so the
    /// first election needs only a majority.
    ///
    /// # Panics
    /// Panics if the configuration is invalid or there are no nodes.
    pub fn new(options: Options) -> Self {
        let ids = || (1..=options.nodes).map(node);
        let founders = Membership::new(ids()).expect("a cluster has nodes");
        let disks: Vec<_> = ids().map(|id| Change::SetIncarnation(id, disk_of(id))).collect();
        let founders = founders.changed(&disks, |_| false).expect("all nodes are founders");
        let mut cluster = Self {
            clock: Instant(0),
            dice: Dice::new(options.seed),
            members: BTreeMap::new(),
            network: Network::default(),
            transfers: BTreeMap::new(),
            sent: VecDeque::new(),
            snapshot_every: options.snapshot_every,
            config: options.config,
            scheduled: BTreeMap::new(),
            last_number: 0,
            conditions: options.conditions,
            oracles: Oracles::new(founders.clone()),
            has_restored_disks: false,
            founders: founders.clone(),
            news: Vec::new(),
            ballots: None,
            trace: options.trace,
            recording: Recording::default(),
        };
        if let Some(sink) = options.sink {
            cluster.recording.begin(sink);
        }
        for id in ids() {
            cluster.insert_node(id, &founders);
        }
        cluster
    }

    fn insert_node(&mut self, id: NodeId, known: &Membership) {
        let config = Config { id, ..self.config.clone() };
        let image = Image::new(known.clone(), HardState::default(), Vec::new());
        let earlier = self.members.insert(id, Member::new(config, Store::new(image)));
        assert!(earlier.is_none(), "{id:?} exists already");
        self.restart(id);
    }

    /// Returns the founding members.
    pub fn founders(&self) -> &Membership {
        &self.founders
    }

    /// Returns the virtual time that has passed.
    pub fn clock(&self) -> Instant {
        self.clock
    }

    /// Returns the IDs of all nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// Returns a node.
    ///
    /// # Panics
    /// Panics if the node does not exist.
    pub fn member(&self, id: NodeId) -> &Member {
        &self.members[&id]
    }

    /// Returns all nodes.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().map(|(&id, member)| (id, member))
    }

    /// Returns the network, so that a test can cut and repair links.
    pub fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    /// Returns the network for reading.
    pub(crate) fn links(&self) -> &Network {
        &self.network
    }

    /// Returns the oracles.
    pub fn oracles(&self) -> &Oracles {
        &self.oracles
    }

    /// Returns the random number generator, so that the choices of a test depend on the same seed.
    pub fn dice(&mut self) -> &mut Dice {
        &mut self.dice
    }

    /// Returns the leader of the newest term among the running nodes.
    pub fn leader(&self) -> Option<NodeId> {
        let rafts = self.members.values().filter(|member| member.is_up());
        let leaders = rafts.filter_map(Member::raft).filter(|raft| raft.role() == RoleKind::Leader);
        leaders.max_by_key(|raft| raft.term()).map(Raft::id)
    }

    /// Returns the newest term known to any node.
    pub fn term(&self) -> Term {
        let terms = self.members.values().filter_map(Member::raft).map(Raft::term);
        terms.max().unwrap_or_default()
    }

    pub(crate) fn record_ballots(&mut self) {
        self.ballots.get_or_insert_default();
    }

    pub(crate) fn ballots(&self) -> &[Ballot] {
        self.ballots.as_deref().unwrap_or_default()
    }

    /// Returns the role changes and request outcomes since the last call.
    pub fn take_news(&mut self) -> Vec<(NodeId, Effect)> {
        std::mem::take(&mut self.news)
    }
}

/// Faults and operations.
impl CoreCluster {
    /// Changes the quality of the network and the disks.
    pub fn set_conditions(&mut self, conditions: Conditions) {
        self.conditions = conditions;
    }

    /// Changes the configuration of a node, effective from its next start.
    pub fn configure(&mut self, id: NodeId, change: impl FnOnce(&mut Config)) {
        change(&mut self.member_mut(id).config);
    }

    /// Stops a node immediately. The `kept` oldest of its unsynced writes survive.
    pub fn crash(&mut self, id: NodeId, kept: usize) {
        let member = self.member_mut(id);
        if member.raft.take().is_some() {
            member.store.crash(kept);
            member.backlog.clear();
            (member.paused, member.is_building) = (false, false);
            self.cancel_snapshots(id);
            self.oracles.on_crash(id);
            self.recording.on_end(id, self.clock, RecordKind::Crash);
            self.log(id, || "crashes".into());
        }
    }

    /// Starts a node from its durable image. Its state machine keeps the applied entries. A node that has
    /// stopped on a contradiction stays down.
    ///
    /// # Panics
    /// Panics if the core rejects the image for another reason.
    pub fn restart(&mut self, id: NodeId) {
        let (seed, clock) = (self.dice.any(), self.clock);
        let member = self.member_mut(id);
        if member.raft.is_some() {
            return;
        }
        member.run += 1;
        member.next_request = 1; // Request IDs restart with each run.
        let now = member.local(clock);
        member.raft = match Raft::restore(member.config.clone(), member.saved(), seed, now) {
            Err(RestoreError::Contradiction(_)) => return,
            restored => Some(restored.expect("the image is valid")),
        };
        let member = &self.members[&id];
        let raft = member.raft().expect("the node runs");
        if !self.has_restored_disks {
            self.oracles.on_start(id, raft, member);
        }
        self.recording.on_launch(id, member.run, member.disks);
        self.recording.on_start(id, clock, raft);
        self.log(id, || "starts".into());
    }

    /// Resets the state machine of a stopped node to its first `kept` entries, like a state machine
    /// that saves its state only now and then.
    pub fn forget_applied(&mut self, id: NodeId, kept: usize) {
        let member = self.member_mut(id);
        assert!(member.raft.is_none(), "the node is stopped");
        member.machine.truncate(kept);
    }

    /// Replaces the disk of a stopped node and resets its state machine.
    pub fn replace_disk(&mut self, id: NodeId, image: Image) {
        self.oracles.on_image(id, image.log());
        let member = self.member_mut(id);
        assert!(member.raft.is_none(), "the node is stopped");
        member.store = Store::new(image);
        member.disks += 1;
        member.machine.clear();
    }

    /// Damages the log of a stopped node after `last`. The node knows how many entries it has lost.
    pub fn damage(&mut self, id: NodeId, last: Index) {
        let member = self.member_mut(id);
        assert!(member.raft.is_none(), "the node is stopped");
        member.store.damage(last);
        self.log(id, || format!("has a damaged log after {last}"));
    }

    /// Starts an empty node that waits to be added to the group.
    pub fn add_node(&mut self, id: NodeId) {
        self.insert_node(id, &Membership::unknown());
    }

    /// Tells the node `at` which disk `peer` has.
    pub fn identify(&mut self, at: NodeId, peer: NodeId, incarnation: Incarnation) {
        self.handle_event(at, Event::Identified { peer, incarnation });
    }

    /// Tells the node `at` that the process of `peer` has ended.
    pub fn report_gone(&mut self, at: NodeId, peer: NodeId) {
        self.handle_event(at, Event::PeerGone(peer));
    }

    /// Pauses a node. Its disk continues to work, but the node learns of the results only when it
    /// resumes.
    pub fn pause(&mut self, id: NodeId) {
        self.member_mut(id).paused = true;
        self.log(id, || "pauses".into());
    }

    /// Resumes a paused node. `wake` decides whether it handles the missed events or its timer
    /// first.
    pub fn resume(&mut self, id: NodeId, wake: Wake) {
        let member = self.member_mut(id);
        member.paused = false;
        let backlog = std::mem::take(&mut member.backlog);
        self.log(id, || "resumes".into());
        let is_due = self.members[&id].timer().is_some_and(|due| due <= self.clock);
        if wake == Wake::TimerFirst && is_due {
            self.fire_timer(id);
        }
        for event in backlog {
            self.handle_event(id, event);
        }
    }

    /// Moves a node's clock ahead.
    pub fn skip_clock(&mut self, id: NodeId, by: Duration) {
        self.member_mut(id).clock.skew += by;
    }

    /// Sets the rate error of a node's clock, in parts per million.
    ///
    /// # Panics
    /// Panics if time has passed already.
    pub fn set_clock_rate(&mut self, id: NodeId, ppm: i64) {
        assert_eq!(self.clock, Instant(0), "the rate is set before the simulation starts");
        self.member_mut(id).clock.rate_ppm = ppm;
    }

    /// Lets a node take this much longer to apply each batch of entries.
    pub fn delay_applying(&mut self, id: NodeId, delay: Duration) {
        self.member_mut(id).apply_delay = delay;
    }

    /// Moves a node's clock ahead until it starts an election.
    pub fn campaign(&mut self, id: NodeId) {
        let state = |cluster: &Self| cluster.members[&id].raft().map(|it| (it.role(), it.term()));
        let before = state(self);
        for _ in 0..time::TIMERS_MAX {
            let Some(due) = self.members[&id].timer() else { return };
            let early = due.since(self.clock);
            self.skip_clock(id, early);
            self.handle_event(id, Event::Timer);
            if state(self) != before {
                return;
            }
        }
    }

    /// Stalls or repairs a node's disk. A repaired disk completes all pending syncs.
    pub fn set_disk(&mut self, id: NodeId, mode: DiskMode) {
        let member = self.member_mut(id);
        let was = std::mem::replace(&mut member.disk, mode);
        let newest = member.newest_pending();
        if let (DiskMode::Stalled, DiskMode::Working, Some(ticket)) = (was, mode, newest) {
            self.schedule_sync(id, ticket);
        }
    }

    /// Completes the oldest sync of a stalled disk. Returns `false` if there is none.
    pub fn sync_one(&mut self, id: NodeId) -> bool {
        let oldest = self.members[&id].store.pending().next();
        if let Some(ticket) = oldest {
            self.end_sync(id, ticket);
        }
        oldest.is_some()
    }

    /// Fails the storage of a node permanently.
    pub fn fail_storage(&mut self, id: NodeId) {
        self.handle_event(id, Event::StorageFailed);
    }

    /// Delivers a message, which may be a duplicate or made up by the test.
    pub fn deliver(&mut self, envelope: Envelope) {
        self.handle_event(envelope.to, Event::Receive(envelope));
    }
}
