//! The machines of a run, and the facts against which they are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kontiki::host::GroupStatus;
use kontiki::internal::bytes_handle;
use kontiki::machine::Handle;
use kontiki::membership::Members;
use kontiki::sessions::Answer;
use kontiki::status::Status;
use kontiki::{Caller, GroupId};
use kontiki_testkit::world::{Machine, World};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::checks::{Ledger, Traces};
use super::plan::{Need, Plan, SECOND};
use super::program::Deployment;
use super::service::{Lists, Server, on};

/// The machine of the caller that is no member. It has no program, so no random fault ends it.
pub(super) const OUTSIDE: u64 = 100;
/// The group with a replica on every host, if the plan has one.
pub(super) const EVERYWHERE: GroupId = GroupId(1000);
/// The pause between two looks at a condition.
pub(super) const POLL: Duration = Duration::from_millis(20);
/// The time that each step may take once all faults have ended.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// Clones share the machines and the facts.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(super) world: World,
    pub(super) plan: Arc<Plan>,
    facts: Arc<Mutex<Facts>>,
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) deployment: Deployment,
    pub(super) ledger: Ledger,
    pub(super) traces: Traces,
    pub(super) caller: Option<Caller>,
    /// The groups in use, including the root.
    pub(super) groups: BTreeMap<GroupId, Group>,
    pub(super) last_group: u64,
    /// The groups that must be deleted from all hosts.
    pub(super) doomed: BTreeSet<GroupId>,
    /// The machines on which the removal of a group has succeeded.
    pub(super) removed: BTreeSet<(GroupId, u64)>,
    /// The machines whose disks were damaged or replaced in this episode.
    pub(super) casualties: BTreeSet<u64>,
    /// The machine that is leaving in this episode. The operator does not restart it.
    pub(super) leaving: Option<u64>,
    pub(super) has_glitched: bool,
    /// The size that commands have added with `Fill`.
    pub(super) filled_bytes: u64,
    /// The time that the commands of this episode take, if the replicas can measure it.
    pub(super) command_time: Option<Duration>,
    /// True if all commands of this episode pass the window of one replica.
    pub(super) has_one_proposer: bool,
    /// The calls and operations that have begun in this episode.
    pending: Vec<JoinHandle<()>>,
}

#[derive(Clone, Default)]
pub(super) struct Group {
    /// Empty unless the operator has chosen the hosts.
    pub(super) founders: Vec<u64>,
    pub(super) is_created: bool,
}

/// A running replica of a group of lists.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) id: kontiki::NodeId,
    pub(super) machine: Machine,
    pub(super) node: Handle<Answer>,
}

impl Cluster {
    pub(super) fn new(world: World, plan: Plan) -> Self {
        Self { world, plan: Arc::new(plan), facts: Arc::default() }
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock()
    }

    /// Begins work that must end before the checks of this episode.
    pub(super) fn begin(&self, work: impl Future<Output = ()> + Send + 'static) {
        let task = self.world.spawn(work);
        self.facts().pending.push(task);
    }

    pub(super) async fn finish_pending(&self) {
        let pending = std::mem::take(&mut self.facts().pending);
        for task in pending {
            task.await.expect("a panic ends the run");
        }
    }

    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.facts().groups.keys().copied().collect()
    }

    /// Returns the groups that have replicas on some of the hosts only.
    pub(super) fn shards(&self) -> Vec<GroupId> {
        self.groups().into_iter().filter(|group| is_shard(*group)).collect()
    }

    /// Gives a group up. Its history so far is still checked.
    pub(super) fn doom(&self, group: GroupId) {
        self.facts().groups.remove(&group);
        self.facts().doomed.insert(group);
    }

    /// Returns the replicas of a running host. It waits for a frozen one.
    pub(super) async fn replicas_on(&self, machine: &Machine) -> Vec<GroupStatus> {
        if self.plan.has(Need::Nodes) {
            return Vec::new();
        }
        on!(machine, |server| server.host().groups().await.ok()).flatten().unwrap_or_default()
    }

    pub(super) async fn replicas(&self) -> Vec<(Machine, GroupStatus)> {
        let mut all = Vec::new();
        for machine in self.world.machines() {
            let replicas = self.replicas_on(&machine).await;
            all.extend(replicas.into_iter().map(|replica| (machine.clone(), replica)));
        }
        all
    }

    pub(super) async fn replicas_of(&self, group: GroupId) -> Vec<(Machine, GroupStatus)> {
        self.replicas().await.into_iter().filter(|(_, replica)| replica.id == group).collect()
    }

    /// Returns the status of each replica that has started, including those of the root.
    pub(super) async fn statuses(&self) -> Vec<(GroupId, Status)> {
        let replicas = self.replicas().await.into_iter();
        let others = replicas.filter_map(|(_, replica)| Some((replica.id, replica.status?)));
        let roots = self.world.machines().into_iter().filter_map(|machine| root(&machine));
        roots.map(|node| (GroupId::ROOT, node.status())).chain(others).collect()
    }

    /// Returns the newest configuration of each group.
    pub(super) async fn configurations(&self) -> BTreeMap<GroupId, Members> {
        let mut all = self.statuses().await;
        all.sort_by_key(|(_, status)| status.members.index);
        all.into_iter().map(|(group, status)| (group, status.members)).collect()
    }

    /// Returns the running replicas of a group: a leader first, and the others in a random order.
    pub(super) async fn members(&self, group: GroupId) -> Vec<Member> {
        let mut members = Vec::new();
        for machine in self.shuffled(self.world.machines()) {
            let node = on!(machine, |server| Some(bytes_handle(&server.open(group).await.ok()?)));
            members.extend(node.flatten().map(|node| Member {
                id: node.status().id,
                machine,
                node,
            }));
        }
        members.sort_by_key(|member| !member.leads());
        members
    }
}

/// Random choices.
impl Cluster {
    pub(super) fn below(&self, end: u64) -> u64 {
        self.world.dice().below(end)
    }

    pub(super) fn chance(&self, per_mille: u64) -> bool {
        self.world.dice().chance(per_mille)
    }

    pub(super) fn shuffled<T>(&self, choices: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut dice = self.world.dice();
        let mut choices = Vec::from_iter(choices);
        choices.sort_by_cached_key(|_| dice.any());
        choices
    }

    pub(super) fn try_pick<T>(&self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        self.shuffled(choices).pop()
    }

    #[track_caller]
    pub(super) fn pick<T>(&self, choices: impl IntoIterator<Item = T>) -> T {
        self.try_pick(choices).expect("there is a choice")
    }

    pub(super) fn any_machine(&self) -> Machine {
        self.pick(self.world.machines())
    }

    pub(super) async fn pause(&self, ms_max: u64) {
        sleep(Duration::from_millis(1 + self.below(ms_max))).await;
    }
}

impl Member {
    pub(super) fn votes(&self) -> bool {
        self.node.status().members.membership.is_voter(self.id)
    }

    pub(super) fn leads(&self) -> bool {
        self.node.fencing_token().is_some()
    }
}

pub(super) fn is_shard(group: GroupId) -> bool {
    group != GroupId::ROOT && group != EVERYWHERE
}

/// Returns the root of a machine that serves.
pub(super) fn root(machine: &Machine) -> Option<Handle<Answer>> {
    fn of<const RELEASE: u32>(machine: &Machine) -> Option<Handle<Answer>> {
        Server::<Lists<RELEASE>>::on(machine).map(|server| bytes_handle(&server.root))
    }
    of::<1>(machine).or_else(|| of::<2>(machine)).or_else(|| of::<3>(machine))
}

/// Returns the id that a running machine has in the root.
#[track_caller]
pub(super) fn host_of(machine: &Machine) -> u64 {
    root(machine).expect("it runs").status().id.get()
}

/// Returns the hosts of a group's members.
pub(super) fn hosts_of<C>(node: &Handle<Answer, C>) -> Vec<u64> {
    node.status().members.membership.members().iter().map(|member| member.id.host().get()).collect()
}

/// Repeats a step until it succeeds. Panics with its last error if that takes too long.
pub(super) async fn retry<T>(mut step: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match step().await {
            Ok(result) => return result,
            Err(obstacle) => assert!(Instant::now() < deadline, "after all faults, {obstacle}"),
        }
        sleep(SECOND / 2).await;
    }
}

/// Fails the run unless `pending` ends in time.
pub(super) async fn within<T>(bound: Duration, what: &str, pending: impl Future<Output = T>) -> T {
    timeout(bound, pending).await.unwrap_or_else(|_| panic!("{what} takes over {bound:?}"))
}

pub(super) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        sleep(POLL).await;
    }
}
