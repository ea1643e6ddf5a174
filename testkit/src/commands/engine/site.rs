//! The machines of a run, their settings, and the facts against which they are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kontiki::host::{GroupStatus, HostLimits};
use kontiki::machine::Handle;
use kontiki::sessions::Answer;
use kontiki::{Builder, CallerLimits, GroupId};
use kontiki_testkit::Dice;
use kontiki_testkit::history::{History, ListAppend};
use kontiki_testkit::world::{Machine, World};

use super::calm::{WORKER_KIND, Worker};
use super::service::{GLITCH, Lists, Server, on};
use super::traces::Traces;
use super::{operator, runbook};

pub(super) struct Site {
    pub(super) world: World,
    pub(super) has_hosts: bool,
    pub(super) call_timeout: Duration,
    founders: u64,
    snapshot_entries: u64,
    has_leases: bool,
    facts: Mutex<Facts>,
    pub(super) limits: HostLimits,
    pub(super) traces: Traces,
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) history: History<ListAppend>,
    /// The groups in use, including the root.
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The groups that must be deleted from all hosts.
    pub(super) doomed: BTreeSet<GroupId>,
    /// The machines on which the removal of a group has succeeded.
    pub(super) removed: BTreeSet<(GroupId, u64)>,
    /// The addresses of the machines that have moved.
    pub(super) addresses: BTreeMap<u64, String>,
    /// The release of each machine.
    pub(super) releases: BTreeMap<u64, u32>,
    /// The machine whose disk was damaged or replaced in this episode.
    pub(super) casualty: Option<u64>,
    /// The machine that is leaving in this episode. It suffers no faults.
    pub(super) leaving: Option<u64>,
    /// The operations that have begun in this episode.
    pub(super) operations: Vec<tokio::task::JoinHandle<()>>,
    pub(super) has_glitched: bool,
    pub(super) last_group: u64,
    /// The number of events in the history, which serves as its clock.
    pub(super) events: u64,
    is_founded: bool,
}

#[derive(Clone, Default)]
pub(super) struct Group {
    pub(super) founders: Vec<u64>,
    pub(super) is_created: bool,
}

impl Site {
    pub(super) async fn found(world: World) -> Arc<Self> {
        GLITCH.set(false);
        let mut dice = world.dice();
        let mut limits = HostLimits::default();
        limits.log_bytes = dice.pick(&[16 << 10, limits.log_bytes]);
        world.network().set_buffer_bytes(dice.pick(&[64 << 10, 64 << 10, 256 << 10, 4 << 20]));
        let site = Arc::new(Self {
            world,
            has_hosts: dice.chance(750),
            call_timeout: Duration::from_secs(dice.pick(&[7, 7, 30])),
            founders: dice.pick(&[3, 4, 4, 5]),
            snapshot_entries: dice.pick(&[5, 20, 100_000]),
            has_leases: dice.chance(500),
            facts: Mutex::default(),
            limits,
            traces: Traces::default(),
        });
        let founders: Vec<u64> = (1..=site.founders).collect();
        founders.iter().for_each(|id| site.install(*id, 1));
        site.facts().groups.insert(GroupId::ROOT, Group { founders, is_created: true });
        runbook::recover(&site).await;
        site.facts().is_founded = true;
        for _ in 0..if site.has_hosts { 3 } else { 0 } {
            operator::create(&site, &site.any_machine(&mut dice), &mut dice).await;
        }
        runbook::recover(&site).await;
        site
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the release of a machine's next start.
    pub(super) fn install(self: &Arc<Self>, id: u64, release: u32) {
        self.facts().releases.insert(id, release);
        if release == 1 { self.install_release::<1>(id) } else { self.install_release::<2>(id) }
    }

    fn install_release<const RELEASE: u32>(self: &Arc<Self>, id: u64) {
        let site = Arc::clone(self);
        let app = Lists::<RELEASE>::default;
        let machine = self.world.machine(id);
        if self.has_hosts {
            machine.install(move |it| {
                let traces = site.traces.clone();
                site.configure(id, it).host_limits(site.limits).start_host(app(), move |group| {
                    let sink = traces.sink(group.id());
                    let group = group.trace(sink);
                    match group.kind() {
                        WORKER_KIND => group.start(Worker::default()),
                        _ => group.start(app()),
                    }
                })
            });
        } else {
            machine.install(move |it| site.configure(id, it).start(app()));
        }
    }

    fn configure(self: &Arc<Self>, id: u64, mut builder: Builder) -> Builder {
        let machines = self.world.machines().into_iter();
        let is_founded = self.facts().is_founded;
        builder = match is_founded {
            true => builder
                .join(machines.filter(|it| it.id() != id).map(|it| self.address_of(&it)))
                .address(self.address_of(&self.world.machine(id))),
            false => builder.members(machines.map(|it| (it.id(), it.address()))),
        };
        if id.is_multiple_of(2) {
            builder = builder.remote_callers();
        }
        if self.has_leases {
            builder = builder.lease_reads(20_000, Duration::from_millis(5));
        }
        builder
            .rejoin()
            .serve_callers(CallerLimits::default())
            .call_timeout(self.call_timeout)
            .snapshot_entries(self.snapshot_entries)
            .log_retention(Duration::ZERO)
            .trace(self.traces.sink(GroupId::ROOT))
    }

    pub(super) fn address_of(&self, machine: &Machine) -> String {
        self.facts().addresses.get(&machine.id()).cloned().unwrap_or_else(|| machine.address())
    }

    pub(super) fn any_machine(&self, dice: &mut Dice) -> Machine {
        pick(dice, self.world.machines()).expect("machines are left")
    }

    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.facts().groups.keys().copied().collect()
    }

    pub(super) fn any_group(&self, dice: &mut Dice) -> GroupId {
        dice.pick(&self.groups())
    }

    /// Gives a group up. Its history so far is still checked.
    pub(super) fn doom(&self, group: GroupId) {
        self.facts().groups.remove(&group);
        self.facts().doomed.insert(group);
    }

    /// Returns the replicas of all hosts that run. It waits for frozen ones.
    pub(super) async fn replicas(&self) -> Vec<(Machine, GroupStatus)> {
        let mut replicas = Vec::new();
        for machine in self.world.machines().into_iter().filter(|_| self.has_hosts) {
            let groups = on!(machine, |it| it.host().groups().await.unwrap_or_default());
            replicas.extend(groups.into_iter().flatten().map(|it| (machine.clone(), it)));
        }
        replicas
    }

    pub(super) async fn replicas_of(&self, group: GroupId) -> Vec<(Machine, GroupStatus)> {
        self.replicas().await.into_iter().filter(|(_, it)| it.id == group).collect()
    }
}

/// Returns the root of a machine that serves.
pub(super) fn root(machine: &Machine) -> Option<Handle<Answer>> {
    let first = Server::<Lists<1>>::on(machine).map(|it| Handle::clone(&it.root));
    first.or_else(|| Server::<Lists<2>>::on(machine).map(|it| Handle::clone(&it.root)))
}

/// Returns the hosts of a group's members.
pub(super) fn hosts_of(node: &Handle<Answer>) -> Vec<u64> {
    node.status().members.membership.members().iter().map(|it| it.id.host().get()).collect()
}

pub(super) fn pick<T>(dice: &mut Dice, choices: impl IntoIterator<Item = T>) -> Option<T> {
    pick_some(dice, choices, 1).pop()
}

/// Returns up to `count` different choices.
pub(super) fn pick_some<T>(
    dice: &mut Dice,
    choices: impl IntoIterator<Item = T>,
    count: usize,
) -> Vec<T> {
    let mut choices: Vec<T> = choices.into_iter().collect();
    choices.sort_by_cached_key(|_| dice.any());
    choices.truncate(count);
    choices
}

pub(super) async fn pause(dice: &mut Dice, ms_max: u64) {
    tokio::time::sleep(Duration::from_millis(1 + dice.below(ms_max))).await;
}
