//! Heals the world after an episode, and repairs what the runbook leaves to an operator. Every group
//! must then have its acknowledged state. Only a group whose last copy was harmed may refuse instead.

use std::sync::Arc;

use kontiki::host::GroupStatus;
use kontiki::membership::{Change, Member, MemberState, Membership};
use kontiki::status::Status;
use kontiki::{ExecuteError, GroupId, NodeId, NotExecuted, StartErrorKind};
use kontiki_platform::JoinSet;
use kontiki_testkit::world::{End, Machine};
use tokio::time::{sleep, timeout};

use super::checks;
use super::cluster::{Cluster, is_shard, retry, root};
use super::plan::{Need, SECOND};
use super::service::{Command, KEYS, PANICKED, attempt, on};

impl Cluster {
    pub(super) async fn recover(&self) {
        self.world.heal().await;
        let _supervisor = self.start_supervisor();
        sleep(SECOND / 5).await;
        self.finish_pending().await;
        let hosts = self.complete_root().await;
        self.finish_rollout().await;
        for group in self.groups() {
            retry(async || self.recover_group(group).await).await;
        }
        retry(async || self.delete_doomed().await).await;
        if self.plan.has(Need::Unplaced) {
            self.evacuate(|host| !hosts.contains(&host)).await;
        }
        checks::at_rest(self).await;
        let mut facts = self.facts();
        facts.casualties.clear();
        facts.command_time = None;
        facts.has_one_proposer = false;
        facts.leaving = None;
    }

    /// Waits until all machines serve as members of the root, and returns their ids in it.
    pub(super) async fn complete_root(&self) -> Vec<u64> {
        retry(async || {
            let machines = self.world.machines();
            machines.iter().for_each(|machine| self.replace_refused_disk(machine));
            self.world.heal().await;
            let mut hosts = Vec::new();
            for machine in &machines {
                let status = attempt!(machine, |server| server
                    .root
                    .read(|_| server.root.clone())
                    .await
                    .map(|node| node.status()))?;
                assert_eq!(status.given.id, machine.id());
                self.check_root(&status)?;
                hosts.push(status.id.get());
            }
            Ok(hosts)
        })
        .await
    }

    /// Returns the members of the root, after all changes that were requested so far.
    pub(super) async fn committed_hosts(&self) -> Arc<Membership> {
        retry(async || {
            let machine = self.any_machine();
            let called = self.execute(&machine, GroupId::ROOT, Command::Echo(0)).await;
            called.map_err(|error| format!("the root does not serve: {error}"))?;
            Ok(root(&machine).ok_or("a machine has stopped")?.status().members.membership)
        })
        .await
    }

    /// Restarts the programs that notice a fault only after its end, until the result is dropped.
    pub(super) fn start_supervisor(&self) -> JoinSet<()> {
        JoinSet::from_iter([self.clone().supervise()])
    }

    async fn supervise(self) {
        loop {
            sleep(SECOND).await;
            for machine in self.world.machines() {
                self.replace_refused_disk(&machine);
                drop(machine.start());
            }
        }
    }

    /// Forces the state of a group that has stopped at a command which panics in every release. Only the restart of
    /// too many voters between that command and its rejection may cause this.
    pub(super) async fn resolve_doubts(self) {
        loop {
            sleep(SECOND / 2).await;
            // A frozen host does not answer.
            let statuses = timeout(SECOND / 10, self.statuses()).await.unwrap_or_default();
            let doubt = |status: &Status| status.app.as_ref()?.doubted_entry;
            // Excuse: doubted panic.
            let is_poison = |entry| PANICKED.with_borrow(|entries| entries.contains(&entry));
            for (group, status) in
                statuses.iter().filter(|(_, it)| doubt(it).is_some_and(is_poison))
            {
                let may_consent = |voter| {
                    let is_own =
                        |(other, it): &&(GroupId, Status)| other == group && it.id == voter;
                    statuses.iter().find(is_own).is_some_and(|(_, it)| doubt(it).is_none())
                };
                if status.leadership.leader.is_some()
                    && !status.members.membership.has_quorum(may_consent)
                {
                    let machine = self.world.machine(status.given.id);
                    let group = *group;
                    self.world.note(format_args!(
                        "the operator forces the state of {machine:?} in group {group}"
                    ));
                    self.facts().has_glitched = true; // The others have to fetch that state.
                    let forcing = async {
                        on!(machine, |server| server
                            .open(group)
                            .await
                            .ok()?
                            .force_state()
                            .await
                            .ok())
                    };
                    drop(timeout(5 * SECOND, forcing).await);
                    break;
                }
            }
        }
    }

    fn replace_refused_disk(&self, machine: &Machine) {
        use StartErrorKind::{Damaged, StateLost, VoteLost};
        if let Some(End::Refused(error)) = machine.end()
            && matches!(error.kind(), Damaged | StateLost | VoteLost)
        {
            // Excuse: harmed disk.
            let is_harmed = self.facts().casualties.contains(&machine.id());
            assert!(is_harmed, "a sound disk is refused: {error}");
            machine.lose_disk();
        }
    }

    fn check_root(&self, status: &Status) -> Result<(), String> {
        let repairs = status.app.as_ref().map_or(0, |app| app.repairs);
        // Excuse: repair.
        assert!(repairs == 0 || self.facts().has_glitched, "{} has diverged", status.given);
        let is_settled = |member: &Member| {
            let may_learn = self.plan.has(Need::Placed) && member.state == MemberState::LEARNER;
            member.incarnation.is_some() && (member.state == MemberState::VOTER || may_learn)
        };
        let page = serde_json::to_value(status).expect("a status can be serialized");
        let shown = page["members"].as_array().expect("a list").iter();
        let mut shown: Vec<_> = shown.filter_map(|member| member["id"].as_u64()).collect();
        shown.sort_unstable();
        let members = status.members.membership.members();
        if !members.iter().all(is_settled)
            || !self.world.machines().iter().map(Machine::id).eq(shown)
        {
            return Err(format!("the members of the root are {members:?}"));
        }
        Ok(())
    }

    /// Upgrades the remaining hosts once a group runs version 2, because it may have moved to them.
    async fn finish_rollout(&self) {
        let mut apps = self.statuses().await.into_iter().filter_map(|(_, status)| status.app);
        if apps.any(|app| app.active_version == 2) {
            for machine in self.world.machines() {
                if self.facts().deployment.releases[&machine.id()] == 1 {
                    self.upgrade(&machine).await;
                }
            }
            self.complete_root().await;
        }
    }

    /// Reads all lists of a group. Only a group of one replica may refuse, after a disk was harmed.
    async fn recover_group(&self, group: GroupId) -> Result<(), String> {
        let machine = &self.any_machine();
        let is_confirmed = is_shard(group) && self.repeat_creation(machine, group).await;
        let known = self.facts().groups[&group].clone();
        // Excuse: only replica.
        let may_be_lost = known.founders.len() == 1 && !self.facts().casualties.is_empty();
        for key in KEYS {
            let Err(error) = self.execute(machine, group, Command::Read(key)).await else {
                continue;
            };
            let (machines, replicas): (Vec<_>, Vec<_>) =
                self.replicas_of(group).await.into_iter().unzip();
            let is_down = |replica: &GroupStatus| replica.failure.is_some();
            // A replica that waits for a state reports a failure too, but `create` accepts it.
            let is_empty = |it: &GroupStatus| it.status.as_ref().is_some_and(|it| it.last.0 == 0);
            let lacks_state = matches!(error, ExecuteError::NotExecuted(NotExecuted::Diverged(_)))
                || replicas.iter().any(is_empty);
            let are_all_down = !lacks_state && !replicas.is_empty() && replicas.iter().all(is_down);
            assert!(!(is_confirmed && are_all_down), "a creation has succeeded, but {error}");
            let says_why = |replica| is_down(replica) || !replica.missing_hosts.is_empty();
            let is_explained =
                error == NotExecuted::Lost(group).into() || replicas.iter().any(says_why);
            if known.is_created && !(may_be_lost && is_explained) {
                return Err(format!("group {group} does not serve: {error}: {replicas:?}"));
            }
            self.doom(group);
            for (machine, replica) in machines.iter().zip(&replicas) {
                if replica.can_accept_loss {
                    self.accept_loss(machine, group).await;
                }
            }
            break;
        }
        Ok(())
    }

    /// Follows the advice of a restored replica, which must then serve.
    async fn accept_loss(&self, machine: &Machine, group: GroupId) {
        // Excuse: accepted loss.
        self.facts().traces.accept_loss(group);
        if attempt!(machine, |server| server.host().accept_loss(group).await).is_ok() {
            retry(async || checks::contents(machine, group).await.transpose()).await;
        }
    }

    async fn delete_doomed(&self) -> Result<(), String> {
        for (machine, GroupStatus { id: group, .. }) in self.replicas().await {
            let facts = self.facts();
            let is_back = facts.removed.contains(&(group, machine.id()))
                && !facts.casualties.contains(&machine.id());
            assert!(!is_back, "{machine:?} has a replica of group {group}, which it has removed");
        }
        let doomed = self.facts().doomed.clone();
        for group in doomed {
            for machine in self.world.machines() {
                if !self.remove(&machine, group).await {
                    return Err(format!("{machine:?} cannot remove group {group}"));
                }
            }
            let called = self.execute(&self.any_machine(), group, Command::Novelty).await;
            assert_eq!(called, Err(NotExecuted::NoGroup(group).into()));
            self.facts().doomed.remove(&group);
        }
        Ok(())
    }

    /// Moves the replicas of some hosts to others, as far as there are any.
    pub(super) async fn evacuate(&self, is_leaving: impl Fn(u64) -> bool) {
        let hosts = self.committed_hosts().await;
        let host_of = |member: &Member| member.id.host().get();
        let retires =
            |member: &&Member| matches!(member.state, MemberState::Voter { retiring: Some(_) });
        retry(async || {
            let mut result = Ok(());
            for (machine, GroupStatus { id: group, status, .. }) in self.replicas().await {
                let Some(status) = status.filter(|_| is_shard(group)) else { continue };
                if status.leadership.leader.is_none() {
                    result = Err(format!("a replica of group {group} has no leader: {status:?}"));
                }
                let mut awaited = status.awaited_voters.iter().flatten();
                if let Some(&gone) = awaited.find(|voter| hosts.member(voter.host()).is_none()) {
                    self.remove_awaited(group, gone, status.id).await;
                }
                let members = status.members.membership.members();
                let used: Vec<_> = members.iter().map(host_of).collect();
                let from = self.try_pick(used.iter().filter(|host| is_leaving(**host)));
                let free = hosts.members().iter().map(host_of).filter(|host| !used.contains(host));
                // A move back to a retiring voter cancels the pending one.
                let targets = free.chain(members.iter().filter(retires).map(host_of));
                let to = self.try_pick(targets.filter(|host| !is_leaving(*host)));
                if let Some((from, to)) = from.zip(to).filter(|_| status.leadership.is_leader()) {
                    self.move_between(&machine, group, *from, to).await;
                    result = Err(format!("group {group} does not leave host {from}: {status:?}"));
                }
            }
            result
        })
        .await;
    }

    /// Removes a voter that is gone for good, because its successor on a restored host waits for it.
    async fn remove_awaited(&self, group: GroupId, gone: NodeId, successor: NodeId) {
        for changes in [[Change::Cancel], [Change::Remove(gone)], [Change::Promote(successor)]] {
            for machine in self.world.machines() {
                self.request(&machine, group, &changes).await;
            }
            sleep(5 * SECOND).await;
        }
    }
}
