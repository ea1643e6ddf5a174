//! The parts that a user can replace.

use std::collections::BTreeMap;
use std::mem;
use std::path::Path;
use std::sync::Arc;

use kontiki::host::HostedMachine;
use kontiki::machine::Handle;
use kontiki::sessions::{Answer, Session};
use kontiki::{Consistency, ExecuteError, GroupId, StartError, StartErrorKind};
use kontiki_platform::JoinSet;
use kontiki_testkit::world::Machine;
use parking_lot::Mutex;

use super::{Episode, FAULTY_TIME, disks};
use crate::commands::engine::cluster::{Cluster, OUTSIDE, host_of, retry};
use crate::commands::engine::service::machine::{
    IN_FILE, IN_MEMORY, ListMachine, Reader, decode, encode,
};
use crate::commands::engine::service::{KEYS, attempt, on, run_on};

/// A group that runs a [`ListMachine`]. Its calls go into the ledger.
#[derive(Clone)]
struct MachineGroup {
    cluster: Cluster,
    id: GroupId,
    /// The last node of each machine, unless the group is hosted.
    nodes: Arc<Mutex<BTreeMap<u64, Node>>>,
}

#[derive(Clone)]
struct Node {
    handle: Handle<Answer>,
    session: Session,
    reader: Reader,
}

/// Lets a log of the user's go back in time, or get lost.
pub(super) async fn own_log(episode: &Episode) {
    if episode.chance(500) {
        disks::roll_back(episode).await;
    } else {
        disks::lose_disks(episode).await;
    }
}

/// Founds the cluster again with a `StateMachine`, and calls it under faults.
pub(super) async fn own_machine(episode: &Episode) {
    let machines = episode.world.machines();
    episode.world.machine(OUTSIDE).kill();
    machines.iter().for_each(Machine::lose_disk);
    episode.end_cluster();
    episode.facts().deployment.backup = None;
    mem::take(&mut episode.facts().ledger).check();
    let group = MachineGroup::new(episode, GroupId::ROOT);
    let kind = episode.pick([IN_FILE, IN_MEMORY]);
    machines.iter().for_each(|machine| group.install(machine, kind));
    episode.world.settle().await;
    group.suffer(episode, &machines).await;
    episode.world.settle().await;
}

/// Creates a group with a `StateMachine` beside the others, and calls it under faults.
pub(super) async fn hosted_machine(episode: &Episode) {
    let id = episode.next_group();
    episode.doom(id);
    let machines = &episode.shuffled(episode.world.machines())[..3];
    let hosts: Vec<_> = machines.iter().map(host_of).collect();
    let kind = episode.pick([IN_FILE, IN_MEMORY]);
    let created = attempt!(machines[0], |server| server.host().create(id, hosts, kind).await);
    created.expect("there is no fault");
    let _load = episode.start_usual_load();
    MachineGroup::new(episode, id).suffer(episode, machines).await;
}

impl MachineGroup {
    fn new(cluster: &Cluster, id: GroupId) -> Self {
        Self { cluster: cluster.clone(), id, nodes: Arc::default() }
    }

    fn install(&self, machine: &Machine, kind: &'static str) {
        let group = self.clone();
        let id = machine.id();
        machine.install(move |builder| {
            let Self { cluster, nodes, .. } = group.clone();
            async move {
                let lists = ListMachine::open(kind, Path::new("/state"))
                    .map_err(|error| StartError::new(StartErrorKind::Storage, error.to_string()))?;
                let reader = lists.reader();
                let handle = cluster.builder(id, builder).start_machine(lists).await?;
                let node = Node { session: Session::new(&handle), handle: handle.clone(), reader };
                nodes.lock().insert(id, node);
                Ok(handle)
            }
        });
    }

    /// Causes faults under load, after an outage of one member. Then each member must serve all lists.
    async fn suffer(&self, episode: &Episode, members: &[Machine]) {
        let load = JoinSet::from_iter([(); 4].map(|()| self.clone().keep_calling()));
        episode.pause(2000).await;
        episode.pick(members).cut_power();
        episode.disturb(3 * FAULTY_TIME).await;
        drop(load);
        for machine in members {
            for key in KEYS {
                retry(async || {
                    episode.world.heal().await;
                    self.restart_after_disk_errors().await;
                    let served = self.append(machine, key).await.and(self.read(machine, key).await);
                    served.ok_or_else(|| format!("the state machine of {machine:?} does not serve"))
                })
                .await;
            }
        }
    }

    /// Follows the runbook for the hosted replicas that could not write their files.
    async fn restart_after_disk_errors(&self) {
        for (machine, replica) in self.cluster.replicas_of(self.id).await {
            if replica.failure.is_some_and(|failure| failure.contains("os error")) {
                self.cluster.restart(&machine).await;
            }
        }
    }

    async fn keep_calling(self) {
        loop {
            self.cluster.pause(300).await;
            let key = self.cluster.pick(KEYS);
            self.append(&self.cluster.any_machine(), key).await;
            self.read(&self.cluster.any_machine(), key).await;
        }
    }

    /// Returns `None` if the call fails.
    async fn append(&self, machine: &Machine, key: u8) -> Option<()> {
        if machine.end().is_some() {
            return None;
        }
        let id = self.id;
        let command = self.cluster.append(key);
        let call = self.cluster.facts().ledger.begin(machine.id(), id, &command);
        let bytes = encode(&command);
        let outcome = match self.node_on(machine) {
            Some(node) => {
                run_on(machine, Box::pin(async move { node.session.execute(bytes).await })).await
            }
            None => on!(machine, |server| {
                server.host().remote_machine::<ListMachine>(id, []).execute(bytes).await
            }),
        };
        let outcome = outcome.unwrap_or(Err(ExecuteError::Unknown)).map(|bytes| decode(&bytes));
        self.cluster.facts().ledger.end(call, &outcome);
        outcome.ok().map(drop)
    }

    /// Returns `None` if the read fails.
    async fn read(&self, machine: &Machine, key: u8) -> Option<()> {
        let id = self.id;
        let consistency = self.cluster.pick([Consistency::Linearizable, Consistency::Lease]);
        let call = self.cluster.facts().ledger.begin_read(machine.id(), id, key);
        let list = match self.node_on(machine) {
            Some(Node { handle, reader, .. }) => {
                let reading =
                    async move { handle.read_with(consistency, || reader.list(key)).await.ok() };
                run_on(machine, Box::pin(reading)).await
            }
            None => on!(machine, |server| {
                let node = server.host().open_machine::<ListMachine>(id).await.ok()?;
                Some(node.reader(consistency).await.ok()?.list(key))
            }),
        };
        let list = list.flatten();
        self.cluster.facts().ledger.end_read(call, list.clone());
        list.map(drop)
    }

    fn node_on(&self, machine: &Machine) -> Option<Node> {
        machine.service::<Handle<Answer>>()?;
        self.nodes.lock().get(&machine.id()).cloned()
    }
}
