//! Simulates a whole cluster in one thread: driver, applier, log and snapshot transfer run on
//! simulated disks, clocks and a simulated network. Time is virtual, and one seed always produces
//! the same run.
//!
//! ```text
//!   Plan ─▶ actions ──▶ ┌ Node ──────────────────────────────────┐ ◀─── clients ─▶ history
//!                       │ Driver(Raft) ─▶ Wal, Snapshots ─▶ disk │
//!   network ◀──────────▶│    └──▶ Applier ─▶ your state machine  │──▶ monitor: oracles, marks
//!                       └────────────────────────────────────────┘
//! ```
//!
//! During the fault phase the simulator applies the actions of the plan and checks safety only.
//! Then it repairs everything and also checks liveness: within a bounded time the cluster must
//! elect a leader, answer every call and reach equal states on all nodes.
//!
//! # Your own state
//!
//! [`simulation`](crate::simulation) scripts and searches your service on this simulator, and
//! explains and shrinks its failures. The constructors here make a single random run.
//! [`Cluster::for_app`] runs an [`App`](kontiki_driver::App).
//!
//! [`Cluster::new`] runs any [`StateMachine`] on three nodes under the faults of a seed. It
//! compares the bytes of [`snapshot`](StateMachine::snapshot) across nodes at equal applied index,
//! also after restarts and restored snapshots. The seed decides whether the state is kept in memory
//! or on a simulated disk of its own ([`StateMedium`]); the machine's own
//! [`durable`](StateMachine::durable) is ignored. The run fails if the machine is not
//! deterministic:
//!
//! ```
//! use std::io::{Cursor, Read};
//!
//! use kontiki_core::{Entry, Index, Payload};
//! use kontiki_driver::StateMachine;
//! use kontiki_testkit::sim::Cluster;
//!
//! /// Adds up the first byte of each command.
//! #[derive(Default)]
//! struct Sum(u64, Index);
//!
//! impl StateMachine for Sum {
//!     type Response = u64;
//!     type Error = std::io::Error;
//!
//!     fn applied(&self) -> Index {
//!         self.1
//!     }
//!
//!     fn apply(&mut self, entries: &[Entry], sums: &mut Vec<u64>) -> Result<(), Self::Error> {
//!         for entry in entries {
//!             self.1 = entry.index;
//!             if let Payload::Command(bytes) = &entry.payload {
//!                 self.0 += u64::from(bytes[0]);
//!                 sums.push(self.0);
//!             }
//!         }
//!         Ok(())
//!     }
//!
//!     fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
//!         Ok(Box::new(Cursor::new(self.0.to_le_bytes())))
//!     }
//!
//!     fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Self::Error> {
//!         let mut sum = [0; 8];
//!         state.read_exact(&mut sum)?;
//!         *self = Self(u64::from_le_bytes(sum), applied);
//!         Ok(())
//!     }
//! }
//!
//! let cluster = Cluster::new(1, Sum::default);
//! let report = cluster.with_commands(|dice| vec![dice.below(256) as u8].into()).run();
//! println!("{} states were equal", report.expect("Sum is deterministic").compared);
//! ```

mod action;
mod app;
mod callers;
mod complete;
mod disk_action;
mod dispatch;
pub(crate) mod hosts;
mod machine;
mod manual;
mod marks;
mod monitor;
mod node;
mod perform;
mod phases;
mod plan;
mod reports;
mod rewind;
mod run;
mod shadow;
mod shrink;
mod starting;
mod state_disk;
mod stepper;
mod swarm;
mod transfer;
mod workload;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kontiki_core::{Config, Envelope, Instant, Lease, Membership, NodeId};
use kontiki_driver::{SnapshotPolicy, StateMachine};

pub use action::{Action, NetworkFaults};
pub use disk_action::DiskAction;
pub use machine::Lists;
pub(crate) use manual::{Ended, Submission};
pub use marks::{Mark, Marks};
pub(crate) use perform::subject;
pub use plan::{Plan, Settings};
pub use run::{Report, Violation, run, run_recorded, run_with_timeline};
pub(crate) use shrink::remove_ranges;
pub use shrink::shrink;
pub use state_disk::StateMedium;
pub use stepper::Stepper;
pub(crate) use swarm::settings_of;
pub use swarm::{Fault, Faults, plan};
pub use workload::{CallOutcome, Request, Workload};

use crate::clock::Clock;
use crate::cluster::{Dice, Image, Network, node as id_of};
use callers::Caller;
use machine::StateHashes;
use monitor::Monitor;
use node::{Applying, Node};
use shadow::Shadow;
use state_disk::StateDisk;
use transfer::Packet;

/// A simulated cluster of whole nodes.
pub struct Cluster<S: StateMachine> {
    plan: Plan,
    make: Box<dyn Fn(NodeId) -> S>,
    workload: Box<dyn Workload<S>>,
    now: Instant,
    nodes: BTreeMap<NodeId, Node<S>>,
    network: Network,
    network_faults: NetworkFaults,
    /// Sees each message that is sent, and returns whether it is lost.
    loses: Box<dyn FnMut(&Envelope) -> bool>,
    /// The shortest delivery time of a message, if that is above a tenth of the longest.
    latency_min: Duration,
    /// The settings of all cores, in place of those of the plan.
    config: Option<Config>,
    /// The newest messages, each with the disk of its sender, kept for later duplicate delivery.
    archive: VecDeque<(Envelope, u64)>,
    scheduled: BTreeMap<(Instant, u64), (Scheduled<S>, Origin)>,
    last_number: u64,
    monitor: Monitor,
    hashes: StateHashes,
    callers: Vec<Caller>,
    /// Calls without an answer, each with the node and the run of that node that received it.
    open: BTreeMap<(u64, u64), (NodeId, u64)>,
    /// The requests of a script that have ended since it last looked.
    ended: Vec<Ended<S::Response>>,
    /// The time for which callers wait. With zero, a driver refuses requests while it has no leader.
    call_timeout: Duration,
    /// The core checks its own invariants after each event, which takes a tenth of the time.
    checks_core: bool,
    /// The newest snapshot packets, kept for later duplicate delivery.
    packets: VecDeque<Packet>,
    /// The nodes whose disks may be damaged or lost.
    minority: BTreeSet<NodeId>,
    dice: AllDice,
    is_draining: bool,
    has_lost_quorum: bool,
    recovery: Duration,
    client_summary: String,
    figures: Figures,
    /// The first violation found.
    violation: Option<String>,
}

/// Counters of one run.
#[derive(Clone, Debug, Default)]
struct Figures {
    steps: u64,
    actions: BTreeMap<&'static str, u64>,
    restarts: u64,
    answered: u64,
    reads: u64,
    messages: u64,
    lost: u64,
}

/// Random number generators, one per purpose, so that a change in one area of the simulation barely
/// affects the others.
struct AllDice {
    network: Dice,
    disk: Dice,
    clients: Dice,
    nodes: Dice,
    reports: Dice,
}

/// An event that is scheduled.
enum Scheduled<S: StateMachine> {
    Action(usize),
    Node(NodeId, NodeEvent<S>),
    Client(u64),
    CallTimeout(u64, u64),
}

/// The run of the node that scheduled the event. The event is dropped if that run has ended. `None`
/// keeps the event across restarts.
type Origin = Option<u64>;

/// An event at a node.
enum NodeEvent<S: StateMachine> {
    Message(Envelope, u64),
    Packet(Packet),
    Exchange(reports::Exchange),
    Written,
    Applied(Applying<S>),
    File(u64),
    AckTimeout {
        peer: NodeId,
        transfer: u64,
        heard: u64,
    },
    Request(u64, u64, Request),
    Admin(kontiki_core::AdminRequest),
    Manual(u64, Submission),
    Rejected(Rejection),
    /// The process of this peer has ended.
    PeerGone(NodeId),
}

/// The reason why the group rejects a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rejection {
    /// The group has removed the node.
    Removed,
    /// The group knows the node with another disk.
    WrongDisk,
}

impl<S: StateMachine> Cluster<S> {
    /// Creates a cluster of three nodes that run this machine under the faults of `seed`. It has no
    /// clients yet; see [`with_commands`](Self::with_commands).
    pub fn new(seed: u64, make: impl Fn() -> S + 'static) -> Self {
        let plan = plan(seed, &Faults::all(), Some(3));
        Self::with_plan(plan, make, |_| workload::nobody())
    }

    /// Adds four clients that propose the generated commands.
    #[must_use]
    pub fn with_commands(self, commands: impl FnMut(&mut Dice) -> bytes::Bytes + 'static) -> Self {
        let clients = workload::Proposers::new(4, Box::new(commands));
        self.with_clients(Box::new(clients))
    }

    /// Replaces the clients.
    #[must_use]
    pub fn with_clients(mut self, workload: Box<dyn Workload<S>>) -> Self {
        self.callers = (0..workload.clients()).map(|_| Caller::default()).collect();
        self.workload = workload;
        self
    }

    /// Creates a cluster that runs a given plan.
    pub fn with_plan(
        plan: Plan,
        make: impl Fn() -> S + 'static,
        workload: impl FnOnce(&Settings) -> Box<dyn Workload<S>>,
    ) -> Self {
        Self::build(plan, move |_| make(), workload, false).with_founders()
    }

    /// Creates a cluster without nodes.
    fn build(
        plan: Plan,
        make: impl Fn(NodeId) -> S + 'static,
        workload: impl FnOnce(&Settings) -> Box<dyn Workload<S>>,
        with_timeline: bool,
    ) -> Self {
        let workload = workload(&plan.settings);
        let dice = |salt: u64| Dice::new(plan.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ salt);
        let dice = AllDice {
            network: dice(1),
            disk: dice(2),
            clients: dice(3),
            nodes: dice(4),
            reports: dice(5),
        };
        let latency_ms = plan.settings.latency_us.div_ceil(1000);
        Self {
            make: Box::new(make),
            callers: (0..workload.clients()).map(|_| Caller::default()).collect(),
            workload,
            now: Instant(0),
            nodes: BTreeMap::new(),
            network: Network::default(),
            archive: VecDeque::new(),
            network_faults: NetworkFaults { lost: 0, repeated: 0, latency_ms },
            loses: Box::new(|_| false),
            latency_min: Duration::ZERO,
            config: None,
            scheduled: BTreeMap::new(),
            last_number: 0,
            monitor: Monitor::new(founders(&plan), with_timeline),
            hashes: StateHashes::default(),
            open: BTreeMap::new(),
            ended: Vec::new(),
            call_timeout: Duration::ZERO,
            checks_core: true,
            packets: VecDeque::new(),
            minority: minority(&plan),
            dice,
            is_draining: false,
            has_lost_quorum: false,
            recovery: Duration::ZERO,
            client_summary: String::new(),
            figures: Figures::default(),
            violation: None,
            plan,
        }
    }

    fn with_founders(mut self) -> Self {
        for id in (1..=self.plan.nodes).map(id_of) {
            self.insert_node(id, founders(&self.plan));
        }
        self
    }

    fn insert_node(&mut self, id: NodeId, founders: Membership) {
        let settings = &self.plan.settings;
        let ppm = i64::from(settings.clock_error_ppm);
        let rate_ppm = self.dice.nodes.pick(&[-ppm, 0, ppm]);
        let clock = Clock { skew: Duration::ZERO, rate_ppm };
        let policy = SnapshotPolicy { entries: settings.snapshot_entries.max(1), bytes: 1 << 30 };
        let mut config = self.config.clone().unwrap_or_else(|| config(id, settings));
        config.id = id;
        config.check_invariants = self.checks_core;
        let mut node = Node::new(config, policy, founders.clone(), clock);
        node.segment_bytes = settings.segment_bytes.max(4096);
        if settings.lying_disk {
            node.disk.lie_about_syncs();
        }
        node.state_disk = StateDisk::new(settings.state, self.plan.seed ^ id.get());
        let image = Image::new(founders, Default::default(), Vec::new());
        let shadow = Shadow::new(image, clock, node.state_disk.clone());
        self.monitor.lock().shadows.insert(id, shadow);
        self.nodes.insert(id, node);
        self.start(id);
    }

    fn schedule(&mut self, after: Duration, due: Scheduled<S>, origin: Origin) {
        self.last_number += 1;
        self.scheduled.insert((self.now + after, self.last_number), (due, origin));
    }

    fn schedule_for_node(&mut self, id: NodeId, after: Duration, what: NodeEvent<S>) {
        let run = self.nodes[&id].run;
        self.schedule(after, Scheduled::Node(id, what), Some(run));
    }

    fn report_violation(&mut self, reason: String) {
        self.violation.get_or_insert(reason);
    }

    fn mark(&self, mark: Mark) {
        self.monitor.lock().mark(mark);
    }

    fn log_event(&self, what: impl FnOnce() -> String) {
        self.monitor.lock().log_event(what);
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node<S> {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    /// The leader of the newest term among the nodes that are up.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let rafts = self.nodes.values().filter(|node| node.is_up()).filter_map(Node::raft);
        let leaders = rafts.filter(|raft| raft.role() == kontiki_core::RoleKind::Leader);
        leaders.max_by_key(|raft| raft.term()).map(kontiki_core::Raft::id)
    }
}

fn founders(plan: &Plan) -> Membership {
    Membership::new((1..=plan.nodes).map(id_of)).expect("a cluster has nodes")
}

/// Returns the nodes whose disks may be damaged or lost: always fewer than half.
pub(crate) fn minority(plan: &Plan) -> BTreeSet<NodeId> {
    let most = (plan.nodes.saturating_sub(1)) / 2;
    let first = plan.seed % plan.nodes.max(1);
    (0..most).map(|number| id_of((first + number) % plan.nodes + 1)).collect()
}

fn config(id: NodeId, settings: &Settings) -> Config {
    let mut config = Config::new(id);
    config.pre_vote = settings.pre_vote;
    config.check_quorum = settings.check_quorum;
    config.forward_proposals = settings.forward;
    config.log_retention = Duration::from_millis(settings.retention_ms);
    config.log_retention_bytes = settings.retention_bytes;
    config.disk_stall_timeout = Duration::from_millis(settings.stall_ms);
    if settings.lease {
        let clock_error_ppm = settings.clock_error_ppm;
        config.lease = Some(Lease { clock_error_ppm, margin: Duration::ZERO });
    }
    if settings.tight {
        config.append_bytes_max = 150;
        config.inflight_appends_max = 2;
        config.inflight_bytes_max = 1000;
        config.uncommitted_bytes_max = 3000;
        config.recent_bytes_max = 500;
    }
    config
}
