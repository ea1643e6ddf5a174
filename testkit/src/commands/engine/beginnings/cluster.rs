//! The ways in which a cluster begins, and the start-up code that all of its machines keep.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kontiki::host::Remote;
use kontiki::membership::{Change, MemberState, NewMember};
use kontiki::tables::Import;
use kontiki::{Builder, Caller, CallerLimits, GroupId, Host, NodeId, Placement};
use kontiki_testkit::Dice;
use kontiki_testkit::history::{History, ListAppend};
use kontiki_testkit::world::{Machine, World};

use crate::commands::engine::operator::KIND;
use crate::commands::engine::runbook::retry;
use crate::commands::engine::service::Lists;
use crate::commands::engine::site::root;

/// The machine of the caller, which has no program.
pub(super) const OUTSIDE: u64 = 100;
const BACKUP: &str = "/backup";

pub(super) type Service = Lists<2>;

pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) has_hosts: bool,
    founders: u64,
    /// The voters of each group besides the root.
    replicas: usize,
    facts: Mutex<Facts>,
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) history: History<ListAppend>,
    /// The clock of the history.
    pub(super) events: u64,
    /// The number of calls that have succeeded.
    pub(super) answers: u64,
    /// False if the operator has removed `restore` from the settings.
    pub(super) has_backup_setting: bool,
    /// Set if the settings name only the first members, as those of the founders do after a growth.
    pub(super) listed: Option<u64>,
    backup: Option<Vec<u8>>,
    is_recovered: bool,
    caller: Option<Caller>,
}

impl Cluster {
    pub(super) async fn begin(world: World, dice: &mut Dice) -> Arc<Self> {
        let has_hosts = dice.chance(500);
        let cluster = Arc::new(Self {
            world,
            has_hosts,
            founders: if has_hosts { 5 } else { dice.pick(&[3, 5]) },
            replicas: dice.pick(&[1, 3]),
            facts: Mutex::default(),
        });
        (1..=cluster.founders).for_each(|id| cluster.install(id));
        cluster.heal().await;
        match dice.below(5) {
            0 => {}
            1 if !has_hosts => cluster.import().await,
            2 if !has_hosts => cluster.recover().await,
            _ => cluster.back_up_and_restore().await,
        }
        let connecting = Caller::connect([cluster.world.machine(1).address()]);
        let caller = cluster.world.machine(OUTSIDE).spawn(connecting).await.expect("it runs");
        cluster.facts().caller = Some(caller.expect("there is no fault"));
        cluster
    }

    /// Adds the settings, which are the same at each start of a machine.
    pub(super) fn configure(&self, builder: Builder) -> Builder {
        let facts = self.facts();
        let listed = 1..=facts.listed.unwrap_or(self.founders);
        let members = listed.map(|id| (id, self.world.machine(id).address()));
        let mut builder = builder.members(members).rejoin();
        if facts.backup.is_some() && facts.has_backup_setting {
            builder = builder.restore(BACKUP);
        }
        if facts.is_recovered {
            builder = builder.recover(1, 0);
        }
        builder
    }

    /// Empties the disk of a machine, except for the backup, which comes with its program.
    pub(super) fn lose_disk(&self, machine: &Machine) {
        machine.lose_disk();
        if let Some(backup) = &self.facts().backup {
            machine.disk().put_file(Path::new(BACKUP), backup);
        }
    }

    /// Moves all replicas off these hosts.
    pub(super) async fn drain(&self, machines: &[Machine]) {
        for machine in machines.iter().filter(|_| self.has_hosts) {
            let host = machine.service::<Host<Service>>().expect("the world has settled");
            retry(async || host.drain(host.id().get()).await.map_err(text)).await;
        }
    }

    /// Restarts the programs that end, until each machine is a voter, and all groups serve.
    pub(super) async fn heal(&self) {
        retry(async || {
            self.world.heal().await;
            (1..=self.founders).try_for_each(|id| self.check_member(id))
        })
        .await;
        for group in self.groups().skip(1) {
            let host = self.world.machine(1).service::<Host<Service>>().expect("it runs");
            retry(async || host.create(group, [], KIND).await.map_err(text)).await;
        }
        self.world.settle().await;
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..=if self.has_hosts { 6 } else { 0 }).map(GroupId)
    }

    pub(super) fn remote(&self, group: GroupId) -> Remote<Service> {
        self.facts().caller.as_ref().expect("the cluster has begun").remote(group)
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn install(self: &Arc<Self>, id: u64) {
        let this = Arc::clone(self);
        let machine = self.world.machine(id);
        let configure =
            move |builder| this.configure(builder).serve_callers(CallerLimits::default());
        if self.has_hosts {
            let placement = Placement::new(self.replicas);
            machine.install(move |builder| {
                let builder = configure(builder).placement(placement.clone());
                builder.start_host(Service::default(), |group| group.start(Service::default()))
            });
        } else {
            machine.install(move |builder| configure(builder).start(Service::default()));
        }
    }

    fn check_member(&self, id: u64) -> Result<(), String> {
        let machine = self.world.machine(id);
        let status = root(&machine).ok_or_else(|| format!("{machine:?} does not run"))?.status();
        let members = status.members.membership.members();
        let is_complete = members.len() as u64 == self.founders
            && status.leadership.leader.is_some()
            && status.members.index <= status.applied
            && members.iter().any(|member| member.id == status.id)
            && members.iter().all(|member| member.state == MemberState::VOTER)
            && members.iter().all(|member| member.incarnation.is_some());
        if is_complete { Ok(()) } else { Err(format!("{machine:?} has {status:?}")) }
    }

    async fn back_up_and_restore(&self) {
        let machine = self.world.machine(1);
        let host = machine.service::<Host<Service>>();
        let node = root(&machine).expect("it runs");
        let saving = machine.spawn(async move {
            match host {
                Some(host) => host.backup(BACKUP).await.map(drop).map_err(text),
                None => node.backup(BACKUP).await.map(drop).map_err(text),
            }
        });
        saving.await.expect("it runs").expect("there is no fault");
        self.restore().await;
    }

    async fn import(&self) {
        let importing = async { Import::begin(BACKUP, Service::default())?.finish() };
        self.world.machine(1).spawn(importing).await.expect("it runs").expect("there is no fault");
        self.restore().await;
    }

    /// Restores the file that the first machine has written.
    async fn restore(&self) {
        let mut files = self.world.machine(1).disk().files().into_iter();
        let (_, backup) = files.find(|(path, _)| path == Path::new(BACKUP)).expect("it is durable");
        self.facts().backup = Some(backup);
        self.facts().has_backup_setting = true;
        self.world.machines().iter().for_each(|machine| self.lose_disk(machine));
        self.heal().await;
    }

    /// Lets the first machine survive alone, and adds the others again.
    async fn recover(&self) {
        let machines = self.world.machines();
        let (survivor, others) = machines.split_first().expect("there are founders");
        survivor.kill();
        others.iter().for_each(Machine::lose_disk);
        self.facts().is_recovered = true;
        survivor.start().await.expect("there is no fault");
        let node = root(survivor).expect("it runs");
        for machine in others {
            let id = NodeId::new(machine.id()).expect("not zero");
            let change = Change::AddVoter(NewMember { id, address: machine.address() });
            retry(async || node.change_membership(change.clone().into()).await.map_err(text)).await;
            machine.start().await.expect("there is no fault");
        }
        self.heal().await;
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
