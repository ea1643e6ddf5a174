//! The start-up code of the machines, and the settings that their operator changes during a run.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::{
    App, Builder, Caller, CallerLimits, GroupId, Host, JoinAs, Placement, StartError,
    StartErrorKind,
};
use kontiki_testkit::world::Machine;

use super::cluster::{Cluster, EVERYWHERE, OUTSIDE};
use super::plan::{Arrangement, Need, Plan, Startup, Tables};
use super::service::feed;
use super::service::machine::{IN_FILE, IN_MEMORY, ListMachine};
use super::service::worker::WorkerMachine;
use super::service::{KIND, Lists, worker};

pub(super) const BACKUP: &str = "/backup";
/// The number of voters that placement gives each group.
pub(super) const REPLICAS: usize = 3;
/// The id of the first machine. All ids differ from their hexadecimal forms.
const FIRST_ID: u64 = 11;

/// The settings that each machine gets at its next start.
#[derive(Default)]
pub(super) struct Deployment {
    pub(super) has_begun: bool,
    /// The number of machines in `members`, which lists the oldest ones.
    pub(super) listed: usize,
    pub(super) releases: BTreeMap<u64, u32>,
    /// The addresses of the machines that have moved.
    pub(super) addresses: BTreeMap<u64, String>,
    /// The file from which the cluster was restored. It comes with the program.
    pub(super) backup: Option<Vec<u8>>,
    pub(super) omits_backup: bool,
    /// The member from which the cluster was recovered.
    pub(super) survivor: Option<u64>,
    /// Set if only one machine has `auto_join` and `rejoin`.
    pub(super) only_applicant: Option<u64>,
    pub(super) lets_removed_return: bool,
    /// The silence after which a new voter takes the place of another.
    pub(super) replaces_after: Option<Duration>,
    /// True if the running cluster was given a secret.
    pub(super) has_new_secret: bool,
    /// The timeout of calls, if it is not that of the plan.
    pub(super) call_timeout: Option<Duration>,
    /// The greatest age of the log, which then has no retention.
    pub(super) log_age_max: Option<Duration>,
    /// A machine, and a group whose replica it fails to start.
    pub(super) unstartable: Option<(u64, GroupId)>,
}

impl Deployment {
    /// Returns whether the cluster still has the id zero.
    pub(super) fn is_first_cluster(&self) -> bool {
        self.backup.is_none() && self.survivor.is_none()
    }
}

impl Cluster {
    /// Returns a machine that has never had a program.
    pub(super) fn new_machine(&self) -> Machine {
        let machine = self.world.machine(FIRST_ID + self.facts().deployment.releases.len() as u64);
        self.reset_sync_time(&machine);
        machine
    }

    pub(super) fn reset_sync_time(&self, machine: &Machine) {
        let is_slow = machine.id().is_multiple_of(self.plan.slow_disk_step);
        machine.set_sync_time(self.plan.sync_time * u32::from(is_slow));
    }

    /// Gives a machine's next start a release of this version.
    pub(super) fn install(&self, machine: &Machine, version: u32) {
        let release = if version == 1 { 1 } else { *self.pick(self.plan.new_releases) };
        self.facts().deployment.releases.insert(machine.id(), release);
        match release {
            1 => self.install_release::<1>(machine),
            2 => self.install_release::<2>(machine),
            _ => self.install_release::<3>(machine),
        }
    }

    pub(super) fn lose_disk(&self, machine: &Machine) {
        machine.lose_disk();
        self.facts().casualties.insert(machine.id());
    }

    pub(super) fn address_of(&self, machine: &Machine) -> String {
        let moved = self.facts().deployment.addresses.get(&machine.id()).cloned();
        moved.unwrap_or_else(|| machine.address())
    }

    /// Restarts the caller outside, which learns of the cluster from this machine.
    pub(super) async fn connect_caller(&self, first: &Machine) {
        self.connect_caller_with(first, self.current_plan().call_time()).await;
    }

    /// Does the same as [`connect_caller`](Self::connect_caller), with this timeout for calls.
    pub(super) async fn connect_caller_with(&self, first: &Machine, call_timeout: Duration) {
        let outside = self.world.machine(OUTSIDE);
        outside.kill();
        let address = self.address_of(first);
        let plan = self.current_plan();
        let connecting = outside.spawn(async move {
            let builder = Caller::builder([address]).election_timeout(plan.election_timeout);
            let builder =
                if plan.has_secret { builder.secret(&super::plan::secret()) } else { builder };
            builder.call_timeout(call_timeout).connect().await
        });
        let caller = connecting.await.expect("it runs").expect("there is no fault");
        self.facts().caller = Some(caller);
    }

    pub(super) fn first_state<const RELEASE: u32>(&self, group: GroupId) -> Lists<RELEASE> {
        let is_excepted = self.plan.tables == Tables::ExceptInRoot && group == GroupId::ROOT;
        let mut state = Lists::new(self.plan.has(Need::Tables) && !is_excepted);
        state.offers_copy = self.plan.offers_copy;
        state
    }

    /// Adds the settings with which a machine finds its group.
    pub(super) fn configure(&self, machine: &Machine, mut builder: Builder) -> Builder {
        let id = machine.id();
        let machines = self.world.machines().into_iter();
        let all: Vec<_> = machines.map(|other| (other.id(), self.address_of(&other))).collect();
        builder = builder.address(self.address_of(machine));
        let deployment = &self.facts().deployment;
        let listed = &all[..deployment.listed.min(all.len())];
        let is_listed = listed.iter().any(|(other, _)| *other == id);
        let may_apply = deployment.only_applicant.is_none_or(|only| only == id);
        if may_apply {
            builder = builder.rejoin();
        }
        let joins_by_itself = may_apply && self.plan.has(Need::AutoJoin);
        if joins_by_itself {
            let is_placed = self.plan.has(Need::Placed);
            builder = builder.auto_join(if is_placed { JoinAs::Learner } else { JoinAs::Voter });
        }
        if let Some(age) = deployment.log_age_max {
            builder = builder.log_retention(Duration::ZERO).log_age_max(age);
        }
        if deployment.lets_removed_return {
            builder = builder.return_after_removal();
        }
        if let Some(silence) = deployment.replaces_after {
            builder = builder.replace_silent_voters(silence);
        }
        let has_joined =
            deployment.has_begun && self.plan.startup == Startup::Join && all.len() > 1;
        if has_joined || !(is_listed || joins_by_itself) {
            let others = all.iter().filter(|(other, _)| *other != id);
            return builder.join(others.map(|(_, address)| address));
        }
        builder = builder.members(listed.to_vec());
        if deployment.has_begun && self.plan.never_founds {
            return builder.never_found();
        }
        if let Some(survivor) = deployment.survivor {
            return builder.recover(survivor, 0);
        }
        match &deployment.backup {
            Some(backup) if is_listed && !deployment.omits_backup => {
                machine.disk().put_file(Path::new(BACKUP), backup);
                builder.found_from_backup(BACKUP)
            }
            _ => builder,
        }
    }

    fn install_release<const RELEASE: u32>(&self, machine: &Machine) {
        let cluster = self.clone();
        let id = machine.id();
        if self.plan.has(Need::Hosts) {
            machine.install(move |builder| cluster.clone().start_host::<RELEASE>(id, builder));
        } else {
            machine.install(move |builder| {
                let builder = cluster.builder(id, builder).serve_callers(CallerLimits::default());
                builder.start(cluster.first_state::<RELEASE>(GroupId::ROOT))
            });
        }
    }

    fn current_plan(&self) -> Plan {
        let mut plan = *self.plan;
        let deployment = &self.facts().deployment;
        plan.has_secret |= deployment.has_new_secret;
        plan.call_timeout = deployment.call_timeout.or(plan.call_timeout);
        plan
    }

    /// Adds all settings for one start of a machine.
    pub(super) fn builder(&self, id: u64, builder: Builder) -> Builder {
        let machine = self.world.machine(id);
        machine.preempt_threads(self.plan.preemption);
        let plan = self.current_plan().vary(&mut self.world.dice());
        self.world.note(format_args!("machine {id} has {}", plan.describe_timing()));
        let mut builder = self.configure(&machine, plan.configure(builder));
        if plan.has(Need::Hosts) {
            builder = builder.host_limits(plan.limits);
        }
        builder.trace(self.facts().traces.sink(GroupId::ROOT))
    }

    async fn start_host<const RELEASE: u32>(
        self,
        id: u64,
        builder: Builder,
    ) -> Result<Host<Lists<RELEASE>>, StartError> {
        let plan = *self.plan;
        let mut builder = self.builder(id, builder).serve_callers(CallerLimits::default());
        if let Arrangement::Placed { moves_max, .. } = plan.arrangement {
            let placement = Placement::new(REPLICAS).zone(plan.zone_of(id)).moves_max(moves_max);
            builder = builder.placement(placement.gone_after(plan.gone_after()));
        }
        let starting = builder.start_host(self.first_state(GroupId::ROOT), move |group| {
            if self.facts().deployment.unstartable == Some((id, group.id())) {
                return Err(StartError::new(StartErrorKind::Storage, "its files are not mounted"));
            }
            let sink = self.facts().traces.sink(group.id());
            let lists = self.first_state::<RELEASE>(group.id());
            match group.kind() {
                feed::KIND => group.trace(sink).start(feed::Feed::new()),
                worker::KIND => group.trace(sink).start(worker::Worker::on(id)),
                worker::MACHINE_KIND => {
                    group.trace(sink).start_machine(|_| io::Result::Ok(WorkerMachine::default()))
                }
                IN_FILE => group.trace(sink).start_machine(|dir| ListMachine::open(IN_FILE, dir)),
                IN_MEMORY => {
                    group.trace(sink).start_machine(|dir| ListMachine::open(IN_MEMORY, dir))
                }
                _ => group.trace(sink).start(lists),
            }
        });
        let host = starting.await?;
        if plan.has_group_everywhere {
            kontiki_platform::spawn(ensure_everywhere(host.clone()));
        }
        Ok(host)
    }
}

async fn ensure_everywhere(host: Host<impl App>) {
    match host.ensure_everywhere(EVERYWHERE, KIND).await {
        Ok(()) | Err(HostError::Stopped) => {}
        Err(error) => assert!(host.root().status().stopped.is_some(), "at its start, {error}"),
    }
}
