//! The machines of a run with placement, and the few things that their operator does.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kontiki::host::{GroupStatus, HostError, PlacementStatus};
use kontiki::membership::{Change, Members, NewMember};
use kontiki::status::Status;
use kontiki::{Builder, Caller, CallerLimits, GroupId, Host, NodeId, Placement, StartError};
use kontiki_testkit::Dice;
use kontiki_testkit::history::{History, ListAppend};
use kontiki_testkit::world::{Machine, World};

use super::load::Append;
use crate::commands::engine::operator::KIND;
use crate::commands::engine::runbook::retry;
use crate::commands::engine::service::{HAS_TABLES, Lists};
use crate::commands::engine::site::pick;
use crate::commands::engine::traces::Traces;

pub(super) const GROUPS: u64 = 6;
pub(super) const REPLICAS: usize = 3;
/// The default, which the hosts keep.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const GONE_AFTER: Duration = Duration::from_secs(15);
pub(super) const SNAPSHOT_BYTES_PER_SECOND: u64 = 20_000;
pub(super) const BACKUP: &str = "/backup";
const FEW_ENTRIES: u64 = 10;

/// The machine of the caller, which has no program.
pub(super) const OUTSIDE: u64 = 100;

pub(super) type Service = Lists<2>;

pub(super) struct Cluster {
    pub(super) world: World,
    /// With one, the hosts name no zone.
    zones: u64,
    moves_max: usize,
    snapshot_entries: u64,
    /// False if the root stays in memory, even though the other groups may have tables.
    may_root_have_tables: bool,
    facts: Mutex<Facts>,
}

/// A restore begins new facts.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) history: History<ListAppend>,
    /// The clock of the history.
    pub(super) events: u64,
    pub(super) appends: Vec<Append>,
    /// Set once the cluster is founded.
    pub(super) caller: Option<Caller>,
    /// A machine, and a group whose replica it fails to start.
    pub(super) unstartable: Option<(u64, GroupId)>,
    traces: Traces,
    last_machine: u64,
    has_backup: bool,
}

impl Cluster {
    pub(super) async fn found(world: World, dice: &mut Dice) -> Arc<Self> {
        let cluster = Arc::new(Self {
            world,
            zones: dice.pick(&[1, 2, 3, 3, 4]),
            moves_max: dice.pick(&[1, 32]),
            snapshot_entries: dice.pick(&[FEW_ENTRIES, FEW_ENTRIES, 100_000]),
            may_root_have_tables: dice.chance(500),
            facts: Mutex::default(),
        });
        (1..=3).for_each(|id| cluster.install(id));
        cluster.connect().await;
        cluster.create_groups().await;
        for _ in 0..dice.pick(&[1, 1, 2, 2]) {
            cluster.add_host().await;
        }
        cluster
    }

    /// Replaces all hosts by three or four that start from a backup. Some lose their power meanwhile.
    pub(super) async fn restore(self: &Arc<Self>, file: &[u8], dice: &mut Dice) {
        self.world.machines().iter().for_each(Machine::uninstall);
        let mut facts = Facts { has_backup: true, ..Facts::default() };
        facts.appends.append(&mut self.facts().appends);
        facts.last_machine = self.facts().last_machine;
        *self.facts() = facts;
        for id in dice.pick(&[1, 2])..=4 {
            let machine = self.world.machine(id);
            machine.lose_disk();
            machine.disk().put_file(Path::new(BACKUP), file);
            self.install(id);
        }
        for machine in self.world.machines() {
            machine.disk().cut_after(dice.below(150));
            drop(machine.start().await);
            machine.cut_power();
        }
        self.connect().await;
    }

    async fn connect(&self) {
        self.world.settle().await;
        let connecting = Caller::connect([self.any_machine().address()]);
        let caller = self.world.machine(OUTSIDE).spawn(connecting).await.expect("it runs");
        self.facts().caller = Some(caller.expect("there is no fault"));
    }

    fn install(self: &Arc<Self>, id: u64) {
        let last = self.facts().last_machine;
        self.facts().last_machine = last.max(id);
        let this = Arc::clone(self);
        self.world.machine(id).install(move |builder| {
            let traces = this.facts().traces.clone();
            let builder = this.configure(id, builder).trace(traces.sink(GroupId::ROOT));
            let cluster = Arc::clone(&this);
            builder.start_host(this.first_state_of_root(), move |group| {
                if cluster.facts().unstartable == Some((id, group.id())) {
                    return Err(StartError::Storage("its files are not mounted".into()));
                }
                let sink = traces.sink(group.id());
                group.trace(sink).start(Service::default())
            })
        });
    }

    fn first_state_of_root(&self) -> Service {
        let has_tables = HAS_TABLES.get();
        HAS_TABLES.set(has_tables && self.may_root_have_tables);
        let state = Service::default();
        HAS_TABLES.set(has_tables);
        state
    }

    fn configure(&self, id: u64, builder: Builder) -> Builder {
        let members = self.world.machines().into_iter().map(|it| (it.id(), it.address()));
        let builder = match &*self.facts() {
            Facts { caller: Some(_), .. } => {
                builder.join(members.filter(|it| it.0 != id).map(|it| it.1))
            }
            Facts { has_backup: true, .. } => builder.members(members).restore(BACKUP),
            _ => builder.members(members),
        };
        let builder = if self.paces_snapshots() {
            builder.snapshot_bytes_per_second(SNAPSHOT_BYTES_PER_SECOND)
        } else {
            builder
        };
        // Tables let their log go at each saving. Some keep it, so that new replicas also begin from entries.
        let keeps_log = HAS_TABLES.get() && !self.paces_snapshots();
        let placement = Placement::new(REPLICAS).zone(self.zone_of(id));
        builder
            .placement(placement.gone_after(GONE_AFTER).moves_max(self.moves_max))
            .serve_callers(CallerLimits::default())
            .snapshot_entries(self.snapshot_entries)
            .log_retention(if keeps_log { Duration::from_secs(60) } else { Duration::ZERO })
    }

    /// Returns whether replicas with tables soon need snapshots, which are then sent slowly.
    pub(super) fn paces_snapshots(&self) -> bool {
        HAS_TABLES.get() && self.snapshot_entries == FEW_ENTRIES
    }

    pub(super) fn has_zones(&self) -> bool {
        self.zones > 1
    }

    fn zone_of(&self, machine: u64) -> String {
        if self.has_zones() { (machine % self.zones).to_string() } else { String::new() }
    }

    /// Returns all machines in the zone of this one.
    pub(super) fn zone_mates(&self, machine: &Machine) -> Vec<Machine> {
        let mut machines = self.world.machines();
        machines.retain(|other| self.zone_of(other.id()) == self.zone_of(machine.id()));
        machines
    }

    /// Runs the start-up code of the service, on two hosts at once.
    pub(super) async fn create_groups(&self) {
        for group in (1..=GROUPS).map(GroupId) {
            let create = async || self.call(async move |it| it.create(group, [], KIND).await).await;
            let created = tokio::join!(create(), create());
            assert_eq!(created, (Ok(()), Ok(())), "without faults");
        }
    }

    pub(super) async fn add_host(self: &Arc<Self>) {
        let machine = self.world.machine(self.facts().last_machine + 1);
        let id = NodeId::new(machine.id()).expect("not zero");
        self.change(Change::AddLearner(NewMember { id, address: machine.address() })).await;
        self.install(machine.id());
        machine.start().await.expect("there is no fault");
    }

    pub(super) async fn remove(&self, host: u64) {
        self.change(Change::Remove(NodeId::new(host).expect("not zero"))).await;
    }

    /// Waits until a host is empty.
    pub(super) async fn drain(&self, machine: &Machine, host: u64) {
        let drain = async move |caller: Host<Service>| {
            let drained = caller.drain(host).await;
            assert!(!matches!(drained, Err(HostError::CannotDrain { .. })), "{drained:?}");
            drained
        };
        retry(async || self.call(drain).await).await;
        let left = self.replicas_on(machine).await;
        assert!(left.is_empty(), "the drained {machine:?} has {left:?}");
    }

    pub(super) async fn undrain(&self, host: u64) {
        retry(async || self.call(async move |caller| caller.undrain(host).await).await).await;
    }

    pub(super) async fn placement(&self) -> PlacementStatus {
        retry(async || self.call(async |host| host.placement().await).await).await
    }

    async fn change(&self, change: Change) {
        retry(async || {
            let set = change.clone().into();
            self.call(async |it| it.root().change_membership(set).await).await
        })
        .await;
    }

    /// Returns the newest members of the root and of each other group.
    pub(super) async fn members(&self) -> BTreeMap<GroupId, Members> {
        let mut all = self.statuses().await;
        all.sort_by_key(|(_, status)| status.members.index);
        all.into_iter().map(|(group, status)| (group, status.members)).collect()
    }

    /// Returns the status of each replica that has started, with its group.
    pub(super) async fn statuses(&self) -> Vec<(GroupId, Status)> {
        let mut all = Vec::new();
        for machine in self.world.machines() {
            let host = machine.service::<Host<Service>>();
            all.extend(host.map(|host| (GroupId::ROOT, host.root().status())));
            let replicas = self.replicas_on(&machine).await.into_iter();
            all.extend(replicas.filter_map(|replica| Some((replica.id, replica.status?))));
        }
        all
    }

    pub(super) async fn replicas_on(&self, machine: &Machine) -> Vec<GroupStatus> {
        self.call_on(machine, async |it| it.groups().await).await.unwrap_or_default()
    }

    pub(super) fn host_id(&self, machine: &Machine) -> u64 {
        machine.service::<Host<Service>>().expect("the world has settled").id().get()
    }

    pub(super) fn any_machine(&self) -> Machine {
        pick(&mut self.world.dice(), self.world.machines()).expect("machines are left")
    }

    pub(super) async fn call<T, E, F>(
        &self,
        call: impl FnOnce(Host<Service>) -> F,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        E: Display + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.call_on(&self.any_machine(), call).await
    }

    /// Makes a call in the process of a machine.
    pub(super) async fn call_on<T, E, F>(
        &self,
        machine: &Machine,
        call: impl FnOnce(Host<Service>) -> F,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        E: Display + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let ended = || format!("{machine:?} does not run");
        let result = machine.spawn(call(machine.service().ok_or_else(ended)?)).await;
        result.map_err(|_| ended())?.map_err(|error| error.to_string())
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
