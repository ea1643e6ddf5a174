//! The loop of the simulator: virtual time, the scheduled events, and the view of its groups.
//!
//! ```text
//!   network ─▶ inbox ─▶ ┌ pass ──────────────────────────────┐ ─▶ messages
//!   disk ──────▶        │ a turn for each replica with input │ ─▶ one batch for the log
//!   callers ───▶        └─────────────────┬──────────────────┘
//!                                         └─▶ the monitor of the replica's group
//! ```
//!
//! A node has one replica, the *root*, and makes a pass for each event. A host has the replicas of
//! other groups, and its passes take time; see [`hosting`](super::hosting). The loop names no type
//! of the user, so it is compiled once.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::{
    Config, GroupId, Instant, Lease, Membership, NodeId, Raft, ReplicaId, RoleKind,
};
use kontiki_driver::ReadKind;
use kontiki_driver::host::HostLimits;
use kontiki_driver::trace::Sink;
use parking_lot::MutexGuard;

use super::checked::{AnyMachine, CheckedMachine, Reply, StateHashes};
use super::links::Links;
use super::monitor::{Monitor, MonitorState};
use super::node::Node;
use super::process::{Event, Process};
use super::replica::{Ended, Job, Replica, Submission, Waiter};
use super::{Mark, Settings};
use crate::Dice;
use crate::cluster::node;
use crate::trace::recording::Actions;

/// The number of a group in the simulation. Creations of one id with different founders are
/// different groups.
pub(crate) type GroupKey = usize;

/// The key of the root.
pub(crate) const ROOT: GroupKey = 0;

/// The replicas that the nodes run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Each node runs the root.
    Nodes,
    /// Each node is a host of other groups. The root does not run, so the hosts are fixed.
    Hosts,
}

/// The choices that hold for a whole run.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) layout: Layout,
    /// The number of founders.
    pub(crate) nodes: u64,
    pub(crate) seed: u64,
    pub(crate) settings: Settings,
    pub(crate) limits: HostLimits,
    /// The time that a host needs for one turn.
    pub(crate) turn_time: Duration,
    /// The time for which callers wait. With zero, a driver without a leader refuses requests.
    pub(crate) call_timeout: Duration,
    /// Callers learn at once that their node has crashed. Otherwise they need a timeout.
    pub(super) crash_ends_calls: bool,
    /// The settings of all cores, in place of those in `settings`.
    pub(super) config: Option<Config>,
    /// The core checks its own invariants after each event, which takes a tenth of the time.
    pub(super) checks_core: bool,
    /// The shortest delivery time of a message, if that is above a tenth of the longest.
    pub(super) latency_min: Duration,
    /// Compares the states of the root. `None` if the caller compares the states.
    pub(super) hashes: Option<StateHashes>,
}

pub(crate) struct Simulator {
    pub(super) setup: Setup,
    /// Creates the state machine of a group on a node.
    pub(super) make: Box<dyn FnMut(GroupKey, NodeId) -> AnyMachine>,
    pub(super) now: Instant,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) groups: Vec<Group>,
    /// The key of each group, by its id and the fingerprint of its founding.
    pub(super) keys: BTreeMap<(GroupId, u64), GroupKey>,
    /// The groups that have performed tasks or ended calls since the caller last looked.
    pub(super) touched: BTreeSet<GroupKey>,
    pub(super) links: Links,
    /// Each event with its node, and the run of that node unless it comes from the network.
    scheduled: BTreeMap<(Instant, u64), (NodeId, Option<u64>, Event)>,
    /// The timer of each process that has one.
    timers: BTreeSet<(Instant, NodeId)>,
    last_number: u64,
    /// The nodes whose disks may be damaged or lost.
    pub(super) expendable: BTreeSet<NodeId>,
    pub(super) dice: AllDice,
    pub(super) figures: Figures,
    /// The first violation. The oracles panic instead.
    pub(super) violation: Option<String>,
}

pub(super) struct Group {
    pub(super) id: GroupId,
    pub(super) monitor: Monitor,
    /// The nodes that have ever started a replica.
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) ended: Vec<Ended<Reply>>,
    /// The script has removed a replica, which the group may still need.
    pub(super) is_abandoned: bool,
}

/// Random number generators, one per purpose, so that a change in one area of the simulation barely
/// affects the others.
pub(super) struct AllDice {
    pub(super) network: Dice,
    pub(super) disk: Dice,
    pub(super) clients: Dice,
    pub(super) nodes: Dice,
    pub(super) reports: Dice,
}

/// Counters of one run.
#[derive(Default)]
pub(super) struct Figures {
    pub(super) steps: u64,
    pub(super) actions: BTreeMap<&'static str, u64>,
    pub(super) restarts: u64,
    pub(super) messages: u64,
}

impl Setup {
    /// Returns the setup of a script: nothing happens by itself but Raft, and no snapshot is taken
    /// unless the script asks for one.
    pub(crate) fn new(layout: Layout, nodes: u64, seed: u64, call_timeout: Duration) -> Self {
        Self {
            layout,
            nodes,
            seed,
            settings: Settings { snapshot_entries: u64::MAX, ..Settings::default() },
            limits: HostLimits::default(),
            turn_time: Duration::from_micros(10),
            call_timeout,
            crash_ends_calls: true,
            config: None,
            checks_core: false,
            latency_min: Duration::ZERO,
            hashes: None,
        }
    }

    /// Returns the kind of reads that the settings allow.
    pub(crate) fn reads(&self) -> ReadKind {
        if self.settings.lease { ReadKind::Leased } else { ReadKind::Confirmed }
    }

    pub(super) fn founders(&self) -> Membership {
        Membership::new((1..=self.nodes).map(node)).expect("a cluster has nodes")
    }

    /// Returns the settings for the cores of a node.
    pub(super) fn config_of(&self, id: NodeId) -> Config {
        let config = self.config.clone().unwrap_or_else(|| config(id, &self.settings));
        Config { id, check_invariants: self.checks_core, ..config }
    }
}

impl Group {
    pub(super) fn new(id: GroupId, founders: Membership) -> Self {
        Self {
            id,
            monitor: Monitor::new(founders),
            nodes: BTreeSet::new(),
            ended: Vec::new(),
            is_abandoned: false,
        }
    }
}

impl Simulator {
    /// Creates a simulator without nodes; see [`start_founders`](Self::start_founders).
    pub(crate) fn new(setup: Setup, make: Box<dyn FnMut(GroupKey, NodeId) -> AnyMachine>) -> Self {
        let dice = |salt: u64| Dice::new(setup.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ salt);
        let dice = AllDice {
            network: dice(1),
            disk: dice(2),
            clients: dice(3),
            nodes: dice(4),
            reports: dice(5),
        };
        Self {
            make,
            now: Instant(0),
            nodes: BTreeMap::new(),
            groups: vec![Group::new(GroupId::ROOT, setup.founders())],
            keys: BTreeMap::from([((GroupId::ROOT, 0), ROOT)]),
            touched: BTreeSet::new(),
            links: Links::new(&setup),
            scheduled: BTreeMap::new(),
            timers: BTreeSet::new(),
            last_number: 0,
            expendable: BTreeSet::new(),
            dice,
            figures: Figures::default(),
            violation: None,
            setup,
        }
    }

    /// Handles the next event or timer. If none is due by `limit`, advances the time to it and
    /// returns `false`.
    pub(crate) fn step(&mut self, limit: Instant) -> bool {
        let Some(next) = self.next_due().filter(|at| *at <= limit) else {
            self.advance(limit);
            return false;
        };
        self.advance(next);
        self.figures.steps += 1;
        if let Some(first) = self.scheduled.first_entry().filter(|first| first.key().0 == next) {
            let (id, run, event) = first.remove();
            // Drop the events of an earlier run of the node.
            if self.nodes.get(&id).is_some_and(|node| run.is_none_or(|run| run == node.run)) {
                self.arrive(id, event);
            }
        } else if let Some(&(_, id)) = self.timers.first() {
            self.on_timer(id);
        }
        true
    }

    /// Passes a request to a running replica. `number` identifies it in
    /// [`take_ended`](Self::take_ended).
    pub(crate) fn submit(&mut self, key: GroupKey, id: NodeId, number: u64, what: Submission) {
        let group = self.groups[key].id;
        let Some(process) = self.process_mut(id) else { return };
        let Some(replica) = process.replicas.get_mut(&group) else { return };
        replica.open.insert(number);
        let event = Event::Job(replica.id, Job::Submit(Waiter::Call(number), what));
        self.handle(id, event);
    }

    pub(crate) fn take_ended(&mut self, key: GroupKey) -> Vec<Ended<Reply>> {
        std::mem::take(&mut self.groups[key].ended)
    }

    /// Returns a group that has performed tasks or ended calls, once.
    pub(crate) fn next_touched(&mut self) -> Option<GroupKey> {
        self.touched.pop_first()
    }

    pub(crate) fn check_violation(&mut self) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Records the steps of the root from now on.
    pub(crate) fn record(&mut self, sink: Sink, actions: Option<Actions>) {
        let recording = &mut self.monitor(ROOT).recording;
        recording.actions = actions;
        recording.begin(sink);
        for raft in self.rafts(ROOT) {
            recording.on_start(raft.id(), self.now, raft);
        }
    }

    pub(crate) fn setup(&self) -> &Setup {
        &self.setup
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Returns whether the process of a node exists.
    pub(crate) fn is_running(&self, id: NodeId) -> bool {
        self.process(id).is_some()
    }

    /// Returns whether the node runs and is not paused.
    pub(crate) fn is_up(&self, id: NodeId) -> bool {
        self.process(id).is_some_and(|process| !process.is_paused)
    }

    /// Returns whether the node is up, and has a write to its log in flight that will complete.
    pub(crate) fn is_writing(&self, id: NodeId) -> bool {
        let is_writing = self.process(id).is_some_and(Process::is_writing);
        is_writing && self.is_up(id) && !self.nodes[&id].disk_state.stalled
    }

    pub(crate) fn id_of(&self, key: GroupKey) -> GroupId {
        self.groups[key].id
    }

    /// Returns the groups with this id.
    pub(crate) fn keys_of(&self, id: GroupId) -> impl Iterator<Item = GroupKey> {
        self.keys.range((id, 0)..=(id, u64::MAX)).map(|(_, key)| *key)
    }

    /// Returns the group of a running replica.
    pub(crate) fn key_on(&self, group: GroupId, id: NodeId) -> Option<GroupKey> {
        Some(self.process(id)?.replicas.get(&group)?.key)
    }

    /// Returns the run of a running replica, and the time on the clock of its node.
    pub(crate) fn run(&self, key: GroupKey, id: NodeId) -> Option<(u64, Instant)> {
        Some((self.replica(key, id)?.run, self.nodes[&id].clock.local(self.now)))
    }

    pub(crate) fn raft(&self, key: GroupKey, id: NodeId) -> Option<&Raft> {
        self.replica(key, id).map(|replica| replica.driver.raft())
    }

    /// Returns the cores of all running replicas.
    pub(crate) fn rafts(&self, key: GroupKey) -> impl Iterator<Item = &Raft> {
        self.groups[key].nodes.iter().filter_map(move |id| self.raft(key, *id))
    }

    /// Returns the leader of the newest term among the nodes that are up.
    pub(crate) fn leader(&self, key: GroupKey) -> Option<&Raft> {
        let leads = |raft: &&Raft| raft.role() == RoleKind::Leader && self.is_up(raft.id().host());
        self.rafts(key).filter(leads).max_by_key(|raft| raft.term())
    }

    /// Looks at the state machine of a running replica.
    pub(crate) fn look<T>(
        &self,
        key: GroupKey,
        id: NodeId,
        look: impl FnOnce(&CheckedMachine) -> T,
    ) -> Option<T> {
        Some(self.replica(key, id)?.applier.look(look))
    }

    /// Returns the time of the next event or timer.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let event_at = self.scheduled.first_key_value().map(|((at, _), _)| *at);
        let timer_at = self.timers.first().map(|(at, _)| *at);
        event_at.into_iter().chain(timer_at).min()
    }

    pub(super) fn advance(&mut self, until: Instant) {
        self.now = self.now.max(until);
        self.monitor(ROOT).now = self.now;
    }

    pub(super) fn schedule(&mut self, at: Instant, id: NodeId, run: Option<u64>, event: Event) {
        let number = self.next_number();
        self.scheduled.insert((at, number), (id, run, event));
    }

    /// Updates the timer of a node.
    pub(super) fn set_timer(&mut self, id: NodeId) {
        let now = self.now;
        let node = self.node_mut(id);
        let due = node.process.as_ref().and_then(|process| process.deadline(node.clock, now));
        let old = std::mem::replace(&mut node.due, due);
        if old != due {
            if let Some(old) = old {
                self.timers.remove(&(old, id));
            }
            self.timers.extend(due.map(|due| (due, id)));
        }
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    pub(super) fn process(&self, id: NodeId) -> Option<&Process> {
        self.nodes.get(&id)?.process.as_deref()
    }

    pub(super) fn process_mut(&mut self, id: NodeId) -> Option<&mut Process> {
        self.nodes.get_mut(&id)?.process.as_deref_mut()
    }

    pub(super) fn replica(&self, key: GroupKey, id: NodeId) -> Option<&Replica> {
        let replica = self.process(id)?.replicas.get(&self.groups[key].id)?;
        (replica.key == key).then_some(replica)
    }

    pub(super) fn monitor(&self, key: GroupKey) -> MutexGuard<'_, MonitorState> {
        self.groups[key].monitor.lock()
    }

    pub(super) fn mark(&self, mark: Mark) {
        self.monitor(ROOT).mark(mark);
    }

    pub(super) fn log_event(&self, what: impl FnOnce() -> String) {
        self.monitor(ROOT).log_event(what);
    }

    pub(super) fn report_violation(&mut self, key: GroupKey, reason: String) {
        let reason = self.in_group(key, reason);
        self.violation.get_or_insert(reason);
    }

    /// Adds the id of a group to a text about it, unless the group is the root.
    pub(crate) fn in_group(&self, key: GroupKey, text: String) -> String {
        if key == ROOT { text } else { format!("group {}: {text}", self.id_of(key)) }
    }
}

pub(super) fn root_on(id: NodeId) -> ReplicaId {
    ReplicaId { group: GroupId::ROOT, member: id }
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
