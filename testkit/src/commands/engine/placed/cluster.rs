//! The machines of a run with placement, and the few things that their operator does.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kontiki::host::GroupStatus;
use kontiki::membership::{Change, Members, NewMember};
use kontiki::{Builder, Caller, CallerLimits, GroupId, Host, NodeId, Placement};
use kontiki_testkit::Dice;
use kontiki_testkit::history::{History, ListAppend};
use kontiki_testkit::world::{Machine, World};

use super::load::Append;
use crate::commands::engine::operator::KIND;
use crate::commands::engine::runbook::retry;
use crate::commands::engine::service::Lists;
use crate::commands::engine::site::pick;
use crate::commands::engine::traces::Traces;

pub(super) const GROUPS: u64 = 6;
pub(super) const REPLICAS: usize = 3;
pub(super) const GONE_AFTER: Duration = Duration::from_secs(15);
pub(super) const BACKUP: &str = "/backup";

/// The machine of the caller, which has no program.
pub(super) const OUTSIDE: u64 = 100;

pub(super) type Service = Lists<2>;

pub(super) struct Cluster {
    pub(super) world: World,
    zones: u64,
    moves_max: usize,
    snapshot_entries: u64,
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
    traces: Traces,
    last_machine: u64,
    has_backup: bool,
}

impl Cluster {
    pub(super) async fn found(world: World) -> Arc<Self> {
        let mut dice = world.dice();
        let cluster = Arc::new(Self {
            world,
            zones: dice.pick(&[1, 2, 3, 4]),
            moves_max: dice.pick(&[1, 32]),
            snapshot_entries: dice.pick(&[10, 100_000]),
            facts: Mutex::default(),
        });
        (1..=3).for_each(|id| cluster.install(id));
        cluster.connect().await;
        cluster.create_groups().await;
        for _ in 0..dice.pick(&[1, 1, 2]) {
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
            builder.start_host(Service::default(), move |group| {
                let sink = traces.sink(group.id());
                group.trace(sink).start(Service::default())
            })
        });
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
        let placement = Placement::new(REPLICAS).zone((id % self.zones).to_string());
        builder
            .placement(placement.gone_after(GONE_AFTER).moves_max(self.moves_max))
            .serve_callers(CallerLimits::default())
            .snapshot_entries(self.snapshot_entries)
            .log_retention(Duration::ZERO)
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

    async fn change(&self, change: Change) {
        retry(async || {
            let set = change.clone().into();
            self.call(async |it| it.root().change_membership(set).await).await
        })
        .await;
    }

    /// Returns the newest members of each group.
    pub(super) async fn members(&self) -> BTreeMap<GroupId, Members> {
        let mut all = Vec::new();
        for machine in self.world.machines() {
            let replicas = self.replicas_on(&machine).await.into_iter();
            all.extend(replicas.filter_map(|it| Some((it.id, it.status?.members))));
        }
        all.sort_by_key(|(_, members)| members.index);
        all.into_iter().collect()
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
