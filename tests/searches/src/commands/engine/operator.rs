//! The operations on nodes and groups. Any of them may fail while there are faults.

use std::fmt::Display;

use kontiki::host::{HostError, PlacementStatus};
use kontiki::membership::{Change, ChangeMembershipError, ChangeSet, NewMember};
use kontiki::{ActivateError, GroupId, NodeId};
use kontiki_platform::JoinSet;
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::cluster::{Cluster, Group, hosts_of, is_shard, retry, root};
use super::plan::{Need, SECOND};
use super::service::{KIND, attempt, on};

const GROUPS_MAX: usize = 7;

impl Cluster {
    /// Begins a random operation now and then, until the result is dropped.
    pub(super) fn start_operator(&self) -> JoinSet<()> {
        let cluster = self.clone();
        JoinSet::from_iter([async move {
            loop {
                cluster.pause(600).await;
                cluster.begin(cluster.clone().operate());
            }
        }])
    }

    async fn operate(self) {
        let machine = &self.any_machine();
        let group = self.pick(self.groups());
        if self.chance(50) {
            self.restart(machine).await;
        }
        // Placement leaves a group alone once an operator has chosen its hosts.
        let kinds = if self.plan.has(Need::Placed) {
            5
        } else if is_shard(group) {
            20
        } else {
            8
        };
        let result = match self.below(kinds) {
            0 => return self.upgrade(machine).await,
            1 => {
                self.activate(machine, group).await;
                return;
            }
            2 => on!(machine, |server| text(
                server.open(group).await.ok()?.transfer_leadership(None).await
            )),
            3 | 4 => return self.snapshot(machine, group).await,
            5..8 => return self.create(machine).await,
            8 => on!(machine, |server| text(
                server.host().prefer_leader(group, server.host().id().get()).await
            )),
            9 => {
                self.remove(machine, group).await;
                // Another operator may not know of the removal yet.
                return self.move_any(&self.any_machine(), group).await.unwrap_or(());
            }
            _ => return self.move_any(machine, group).await.unwrap_or(()),
        };
        self.report(machine, format!("maintains group {group}"), result.flatten());
    }

    /// Restarts a machine, so that the next call meets a process without connections.
    pub(super) async fn restart(&self, machine: &Machine) {
        if self.facts().leaving != Some(machine.id()) {
            machine.kill();
            drop(machine.start().await);
        }
    }

    pub(super) async fn upgrade(&self, machine: &Machine) {
        if self.facts().leaving != Some(machine.id()) {
            self.world.note(format_args!("machine {} gets version 2", machine.id()));
            self.install(machine, 2);
            machine.stop().await;
            drop(machine.start().await);
        }
    }

    pub(super) async fn snapshot(&self, machine: &Machine, group: GroupId) {
        let taken = on!(machine, |server| text(server.open(group).await.ok()?.snapshot().await));
        self.report(machine, format!("takes a snapshot of group {group}"), taken.flatten());
    }

    /// Returns whether the group runs version 2 now.
    pub(super) async fn activate(&self, machine: &Machine, group: GroupId) -> bool {
        let activated =
            on!(machine, |server| Some(server.open(group).await.ok()?.activate_version(2).await));
        let Some(Some(activated)) = activated else { return false };
        let result = text(activated.as_ref().inspect_err(|error| check_names_hosts(error)));
        self.report(machine, format!("activates version 2 in group {group}"), result);
        activated.is_ok()
    }

    /// Notes the result of an operation, which must name hosts by the numbers that the operator knows.
    fn report(&self, machine: &Machine, action: String, result: Option<String>) {
        let Some(result) = result else { return };
        self.world.note(format_args!("machine {} {action}: {result}", machine.id()));
        for named in ["node ", "member "].into_iter().flat_map(|word| result.split(word).skip(1)) {
            let digits = named.chars().take_while(char::is_ascii_hexdigit).count();
            assert!(digits <= 12, "an error names a member as if it were a node: {result}");
        }
    }
}

/// Members.
impl Cluster {
    pub(super) async fn request(
        &self,
        machine: &Machine,
        group: GroupId,
        changes: &[Change],
    ) -> Option<Result<(), ChangeMembershipError>> {
        let set = ChangeSet { changes: changes.to_vec(), ..ChangeSet::default() };
        let changed = on!(machine, |server| Some(
            server.open(group).await.ok()?.change_membership(set).await
        ))??;
        self.report(
            machine,
            format!("requests {changes:?} in group {group}"),
            text(changed.clone()),
        );
        Some(changed.map(drop))
    }

    /// Repeats a change of the root until it succeeds.
    pub(super) async fn change(&self, change: Change) {
        let changes = [change];
        retry(async || match self.request(&self.any_machine(), GroupId::ROOT, &changes).await {
            Some(Ok(())) => Ok(()),
            failure => Err(format!("{changes:?} gets {failure:?}")),
        })
        .await;
    }

    /// Starts a new machine, and announces it unless it joins by itself.
    pub(super) async fn add_machine(&self) -> Machine {
        let machine = self.new_machine();
        if !self.plan.has(Need::AutoJoin) {
            let role =
                if self.plan.has(Need::Placed) { Change::AddLearner } else { Change::AddVoter };
            self.change(role(self.as_member(&machine))).await;
        }
        self.install(&machine, 2);
        drop(machine.start());
        machine
    }

    pub(super) fn as_member(&self, machine: &Machine) -> NewMember {
        NewMember { id: node_id(machine.id()), address: self.address_of(machine) }
    }

    /// Waits until a host is empty.
    pub(super) async fn drain(&self, machine: &Machine) {
        let host = machine.id();
        retry(async || {
            attempt!(self.any_machine(), |server| {
                let drained = server.host().drain(host).await;
                assert!(!matches!(drained, Err(HostError::CannotDrain { .. })), "{drained:?}");
                drained
            })
        })
        .await;
        let left = self.replicas_on(machine).await;
        assert!(left.is_empty(), "the drained {machine:?} has {left:?}");
    }

    pub(super) async fn undrain(&self, machine: &Machine) {
        let host = machine.id();
        retry(async || attempt!(self.any_machine(), |server| server.host().undrain(host).await))
            .await;
    }

    pub(super) async fn placement(&self) -> PlacementStatus {
        retry(async || attempt!(self.any_machine(), |server| server.host().placement().await)).await
    }
}

/// Groups.
impl Cluster {
    pub(super) async fn create(&self, machine: &Machine) {
        let has_room = self.plan.has(Need::Hosts) && self.groups().len() < GROUPS_MAX;
        let Some(root) = root(machine).filter(|_| has_room) else { return };
        let mut founders = self.shuffled(hosts_of(&root));
        founders.truncate(if self.plan.has(Need::Placed) { 0 } else { self.pick([1, 3]) });
        self.create_on(machine, founders).await;
    }

    /// Asks a machine to create a new group on the hosts `founders`.
    pub(super) async fn create_on(&self, machine: &Machine, founders: Vec<u64>) -> GroupId {
        let group = self.next_group();
        // With placement, all hosts run the same start-up code.
        let other = self.any_machine();
        let rival = founders.is_empty().then_some(other);
        self.facts().groups.insert(group, Group { founders, is_created: false });
        let rivalling = async { Some(self.repeat_creation(&rival?, group).await) };
        tokio::join!(biased; self.repeat_creation(machine, group), rivalling);
        group
    }

    pub(super) fn next_group(&self) -> GroupId {
        let mut facts = self.facts();
        facts.last_group += 1;
        GroupId(facts.last_group)
    }

    /// Creates a group with its first arguments, as the start-up code of a service does. Returns whether
    /// the call has succeeded.
    pub(super) async fn repeat_creation(&self, machine: &Machine, group: GroupId) -> bool {
        let founders = self.facts().groups[&group].founders.clone();
        let action = format!("creates group {group} on {founders:?}");
        let created = attempt!(machine, |server| server.host().create(group, founders, KIND).await);
        self.facts().groups.entry(group).and_modify(|known| known.is_created |= created.is_ok());
        self.report(machine, action, text(created.clone()));
        created.is_ok()
    }

    /// Begins or continues the deletion of a group. Returns whether the call has succeeded.
    pub(super) async fn remove(&self, machine: &Machine, group: GroupId) -> bool {
        self.doom(group);
        let removed = attempt!(machine, |server| server.host().remove(group).await);
        if removed.is_ok() {
            self.facts().removed.insert((group, machine.id()));
        }
        self.report(machine, format!("removes group {group}"), text(removed.clone()));
        removed.is_ok()
    }

    /// Moves a random replica, and sometimes cancels that.
    pub(super) async fn move_any(&self, machine: &Machine, group: GroupId) -> Option<()> {
        let node =
            on!(machine, |server| server.open(group).await.map(|node| (*node).clone()))?.ok()?;
        let has = |host: &u64| hosts_of(&node).contains(host);
        let to = self.try_pick(hosts_of(&root(machine)?).into_iter().filter(|host| !has(host)))?;
        let from = self.try_pick(hosts_of(&node))?;
        let moving = self.move_between(machine, group, from, to);
        let cancelling = async {
            sleep(2 * SECOND).await;
            let is_cancelled =
                has(&from) && has(&to) && self.move_between(machine, group, to, from).await;
            // A frozen machine does not finish this pause, and neither does its move.
            let pause = 3 * self.plan.election_timeout.max(SECOND);
            let paused = timeout(pause + SECOND, machine.spawn(sleep(pause)));
            is_cancelled && paused.await.is_ok() && !has(&to)
        };
        tokio::select! {
            biased;
            _ = moving => Some(()),
            true = cancelling => panic!("the cancelled move of group {group} to {to} still waits"),
        }
    }

    /// Returns whether the move has succeeded.
    pub(super) async fn move_between(
        &self,
        machine: &Machine,
        group: GroupId,
        from: u64,
        to: u64,
    ) -> bool {
        let action = format!("moves group {group} from {from} to {to}");
        self.world.note(format_args!("machine {} {action}", machine.id()));
        let moved = attempt!(machine, |server| server.host().move_replica(group, from, to).await);
        self.report(machine, action, text(moved.clone()));
        moved.is_ok()
    }
}

pub(super) fn node_id(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

/// Checks the fields of an error, because its message shows a member like its host.
fn check_names_hosts(error: &ActivateError) {
    if let ActivateError::Behind { members, .. } = error {
        let is_right = members.iter().all(|(node, _)| *node == node.host());
        assert!(is_right, "an error names a member as if it were a node: {members:?}");
    }
}

fn text<T>(result: Result<T, impl Display>) -> Option<String> {
    Some(result.map_or_else(|error| error.to_string(), |_| "done".to_owned()))
}
