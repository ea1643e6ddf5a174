//! Simulates hosts with many groups. Each runs the real [`Host`], a driver for each replica, and
//! the shared log on a simulated disk. The root group is not simulated: the hosts are fixed.
//!
//! ```text
//!   network ─▶ inbox ─▶ ┌ pass ───────────────────────────────────────┐ ─▶ one send to each peer
//!   disk ──────▶        │ Host ─▶ a turn for each replica that is due │ ─▶ one batch for the log
//!   script ────▶        └──────────────────┬──────────────────────────┘
//!                                          └─▶ the monitor of the replica's group
//! ```
//!
//! A pass takes virtual time for each turn and message. Events wait in the inbox meanwhile, so
//! batches grow with the load, and a host can be overloaded.

mod faults;
mod links;
mod liveness;
mod process;
mod replica;
mod transfers;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::{
    Founding, GroupId, HostMessage, Instant, NodeId, Raft, ReplicaId, RoleKind, SavedReplica,
};
use kontiki_driver::StateMachine;
use kontiki_driver::host::{Host, HostLimits};

pub(crate) use faults::is_supported;

use super::monitor::Monitor;
use super::node::DiskState;
use super::transfer::Packet;
use super::{Ended, Settings, Submission};
use crate::Dice;
use crate::clock::Clock;
use crate::cluster::node;
use crate::disk::SimDisk;
use links::Links;
use process::Process;
use replica::{Job, Replica};

/// The work of a host since the start of the simulation, over all of its restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// The messages that it has sent for its groups.
    pub messages: u64,
    /// The pulses that it has sent: one to each other host in each heartbeat interval.
    pub pulses: u64,
    /// The batches that it has written to its log, each with one sync.
    pub syncs: u64,
    /// The turns of its replicas. A sleeping replica has none.
    pub turns: u64,
    /// The largest size of the entries that have waited for its disk at one time.
    pub unsynced_bytes_max: usize,
}

/// The choices of a script.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) hosts: u64,
    pub(crate) seed: u64,
    pub(crate) settings: Settings,
    pub(crate) limits: HostLimits,
    pub(crate) turn_time: Duration,
    pub(crate) call_timeout: Duration,
}

/// The number of a group in the simulation. Creations of one id with different founders are
/// different groups.
pub(crate) type GroupKey = usize;

pub(crate) struct HostCluster<S: StateMachine> {
    setup: Setup,
    /// Creates the state machine of a group on a host.
    make: Box<dyn FnMut(GroupKey, NodeId) -> S>,
    now: Instant,
    machines: BTreeMap<NodeId, Machine<S>>,
    groups: Vec<Group<S>>,
    keys: BTreeMap<(GroupId, u64), GroupKey>,
    /// The groups that have applied entries or ended calls since the script last looked.
    touched: BTreeSet<GroupKey>,
    links: Links,
    /// Each event with its host, and the run of that host unless it comes from the network.
    scheduled: BTreeMap<(Instant, u64), (NodeId, Option<u64>, Event)>,
    /// The next pass of each process, and outdated ones.
    passes: BTreeSet<(Instant, NodeId)>,
    last_number: u64,
    dice: Dice,
    /// The first violation. The oracles panic instead.
    violation: Option<String>,
}

/// A host, running or stopped.
struct Machine<S: StateMachine> {
    disk: SimDisk,
    disk_state: DiskState,
    is_damaged: bool,
    clock: Clock,
    counts: Counts,
    /// The replicas whose tombstones are durable.
    removed: BTreeSet<ReplicaId>,
    /// `None` also during a pass.
    process: Option<Box<Process<S>>>,
}

struct Group<S: StateMachine> {
    id: GroupId,
    monitor: Monitor,
    /// The hosts that have ever started a replica.
    hosts: BTreeSet<NodeId>,
    ended: Vec<Ended<S::Response>>,
    /// The script has removed a replica, which the group may still need.
    is_abandoned: bool,
}

enum Event {
    Messages(NodeId, Vec<HostMessage>),
    Packet(GroupKey, Packet),
    /// The process of this host has ended.
    Gone(NodeId),
    Written,
    Start(Box<SavedReplica>),
    Job(ReplicaId, Job),
}

impl<S: StateMachine> HostCluster<S> {
    /// Starts hosts without groups.
    pub(crate) fn new(setup: Setup, make: impl FnMut(GroupKey, NodeId) -> S + 'static) -> Self {
        let mut dice = Dice::new(setup.seed);
        let ppm = i64::from(setup.settings.clock_error_ppm);
        let mut machine = || Machine {
            disk: SimDisk::new(),
            disk_state: DiskState::default(),
            is_damaged: false,
            clock: Clock { skew: Duration::ZERO, rate_ppm: dice.pick(&[-ppm, 0, ppm]) },
            counts: Counts::default(),
            removed: BTreeSet::new(),
            process: None,
        };
        let mut cluster = Self {
            make: Box::new(make),
            now: Instant(0),
            machines: (1..=setup.hosts).map(|number| (node(number), machine())).collect(),
            groups: Vec::new(),
            keys: BTreeMap::new(),
            touched: BTreeSet::new(),
            links: Links::new(&setup.settings),
            scheduled: BTreeMap::new(),
            passes: BTreeSet::new(),
            last_number: 0,
            dice,
            violation: None,
            setup,
        };
        cluster.repair_all();
        cluster
    }

    /// Handles the next event or pass, unless it is later than `until`. Returns whether it did.
    pub(crate) fn step(&mut self, until: Instant) -> bool {
        let event_at = self.scheduled.first_key_value().map(|((at, _), _)| *at);
        let pass_at = self.passes.first().map(|(at, _)| *at);
        let next = event_at.into_iter().chain(pass_at).min().filter(|at| *at <= until);
        self.now = self.now.max(next.unwrap_or(until));
        if next.is_none() {
            return false;
        }
        if next == event_at
            && let Some((_, (host, run, event))) = self.scheduled.pop_first()
        {
            self.arrive(host, run, event);
        } else if let Some((at, host)) = self.passes.pop_first()
            && self.process(host).is_some_and(|it| it.pass_at == Some(at) && !it.is_paused)
        {
            self.pass(host);
        }
        true
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }

    pub(crate) fn counts(&self, host: NodeId) -> Counts {
        self.machines[&host].counts
    }

    pub(crate) fn take_violation(&mut self) -> Option<String> {
        self.violation.take()
    }

    pub(crate) fn take_touched(&mut self) -> BTreeSet<GroupKey> {
        std::mem::take(&mut self.touched)
    }

    pub(crate) fn take_ended(&mut self, key: GroupKey) -> Vec<Ended<S::Response>> {
        std::mem::take(&mut self.groups[key].ended)
    }

    /// Returns the logic of a host whose process exists.
    pub(crate) fn host(&self, host: NodeId) -> Option<&Host> {
        self.process(host).map(|process| &process.host)
    }

    /// Returns whether the host runs and is not paused.
    pub(crate) fn is_up(&self, host: NodeId) -> bool {
        self.process(host).is_some_and(|process| !process.is_paused)
    }

    pub(crate) fn log_bytes(&self, host: NodeId) -> Option<u64> {
        self.process(host).map(|process| process.files.live_bytes())
    }

    /// Calls the logic of a host that is up.
    pub(crate) fn call<T>(&mut self, host: NodeId, call: impl FnOnce(&mut Host) -> T) -> Option<T> {
        let result = call(&mut self.process_mut(host).filter(|it| !it.is_paused)?.host);
        self.request_pass(host, self.now);
        Some(result)
    }

    /// Removes a replica at the wish of the application. Returns `None` unless the host is up.
    pub(crate) fn remove(&mut self, group: GroupId, host: NodeId) -> Option<()> {
        self.call(host, |host| host.remove(group))?;
        for key in self.keys_of(group).collect::<Vec<_>>() {
            self.groups[key].is_abandoned = true;
        }
        Some(())
    }

    pub(crate) fn id_of(&self, key: GroupKey) -> GroupId {
        self.groups[key].id
    }

    /// Returns the groups with this id.
    pub(crate) fn keys_of(&self, id: GroupId) -> impl Iterator<Item = GroupKey> {
        self.keys.range((id, 0)..=(id, u64::MAX)).map(|(_, key)| *key)
    }

    /// Returns the group of a running replica.
    pub(crate) fn key_on(&self, group: GroupId, host: NodeId) -> Option<GroupKey> {
        Some(self.process(host)?.replicas.get(&group)?.key)
    }

    /// Returns the number of a running replica, and the time on the clock of its host.
    pub(crate) fn run(&self, key: GroupKey, host: NodeId) -> Option<(u64, Instant)> {
        Some((self.replica(key, host)?.run, self.machines[&host].clock.local(self.now)))
    }

    pub(crate) fn raft(&self, key: GroupKey, host: NodeId) -> Option<&Raft> {
        self.replica(key, host).map(|replica| replica.driver.raft())
    }

    /// Returns the cores of all running replicas.
    pub(crate) fn rafts(&self, key: GroupKey) -> impl Iterator<Item = &Raft> {
        self.groups[key].hosts.iter().filter_map(move |host| self.raft(key, *host))
    }

    /// Returns the leader of the newest term among the hosts that are up.
    pub(crate) fn leader(&self, key: GroupKey) -> Option<&Raft> {
        let leads = |raft: &&Raft| raft.role() == RoleKind::Leader && self.is_up(raft.id().host());
        self.rafts(key).filter(leads).max_by_key(|raft| raft.term())
    }

    pub(crate) fn look<T>(
        &self,
        key: GroupKey,
        host: NodeId,
        look: impl FnOnce(&S) -> T,
    ) -> Option<T> {
        Some(self.replica(key, host)?.applier.look(look))
    }

    /// Passes a request to a running replica.
    pub(crate) fn submit(&mut self, key: GroupKey, host: NodeId, number: u64, what: Submission) {
        let group = self.groups[key].id;
        let Some(process) = self.process_mut(host) else { return };
        let Some(replica) = process.replicas.get_mut(&group) else { return };
        replica.open.insert(number);
        process.inbox.push(Event::Job(replica.id, Job::Submit(number, what)));
        self.request_pass(host, self.now);
    }

    /// Returns the key of a group, which is new when its first replica starts.
    fn key_for(&mut self, id: GroupId, founding: &Founding) -> GroupKey {
        *self.keys.entry((id, founding.fingerprint())).or_insert_with(|| {
            let founder = ReplicaId { group: id, member: founding.founders()[0] };
            self.groups.push(Group {
                id,
                monitor: Monitor::new(founding.first_membership(founder), false),
                hosts: BTreeSet::new(),
                ended: Vec::new(),
                is_abandoned: false,
            });
            self.groups.len() - 1
        })
    }

    fn machine(&mut self, host: NodeId) -> &mut Machine<S> {
        self.machines.get_mut(&host).expect("the host exists")
    }

    fn process(&self, host: NodeId) -> Option<&Process<S>> {
        self.machines.get(&host)?.process.as_deref()
    }

    fn process_mut(&mut self, host: NodeId) -> Option<&mut Process<S>> {
        self.machines.get_mut(&host)?.process.as_deref_mut()
    }

    fn replica(&self, key: GroupKey, host: NodeId) -> Option<&Replica<S>> {
        let replica = self.process(host)?.replicas.get(&self.groups[key].id)?;
        (replica.key == key).then_some(replica)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn schedule(&mut self, at: Instant, host: NodeId, run: Option<u64>, event: Event) {
        let number = self.next_number();
        self.scheduled.insert((at, number), (host, run, event));
    }

    /// Lets the host make a pass at this time, or as soon as it is not busy.
    fn request_pass(&mut self, host: NodeId, at: Instant) {
        let Some(process) = self.process_mut(host).filter(|it| !it.is_paused) else { return };
        let at = at.max(process.busy_until);
        if process.pass_at.is_none_or(|planned| at < planned) {
            process.pass_at = Some(at);
            self.passes.insert((at, host));
        }
    }

    fn disk_time(&mut self, host: NodeId) -> Duration {
        let most = Duration::from_micros(self.setup.settings.sync_us);
        let slow = Duration::from_millis(self.machines[&host].disk_state.slow_ms);
        slow + self.dice.within((most / 10, most))
    }

    fn task_time(&mut self) -> Duration {
        self.dice.within((Duration::ZERO, Duration::from_micros(self.setup.settings.apply_us)))
    }

    fn report_violation(&mut self, group: GroupId, reason: &str) {
        self.violation.get_or_insert_with(|| format!("group {group}: {reason}"));
    }
}
