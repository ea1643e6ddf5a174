//! Heals the world after an episode, repairs what the runbook leaves to an operator, and checks that
//! every group has the acknowledged state, or refuses and says why.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki::host::GroupStatus;
use kontiki::membership::{Change, ChangeSet, MemberState, Membership};
use kontiki::{ExecuteError, GroupId, NodeId, NotExecuted, StartErrorKind};
use kontiki_testkit::Dice;
use kontiki_testkit::history::list::{Input, Output};
use kontiki_testkit::world::{End, Machine};
use tokio::time::{Instant, sleep};

use super::callers::{self, KEYS};
use super::operator::{self, KIND};
use super::service::{Command, Contents, on};
use super::site::{Site, pick, pick_some, root};

/// The time that each step may take once all faults have ended.
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) async fn recover(site: &Arc<Site>) {
    site.world.heal().await;
    let operations = mem::take(&mut site.facts().operations);
    for operation in operations {
        operation.await.expect("a panic ends the run");
    }
    let hosts = retry(async || settled_hosts(site).await).await;
    finish_rollout(site).await;
    for group in site.groups() {
        retry(async || recover_group(site, group).await).await;
    }
    retry(async || delete_doomed(site).await).await;
    evacuate(site, |host| !hosts.contains(&host)).await;
    for group in site.groups() {
        retry(async || compare_replicas(site, group).await).await;
    }
    retry(async || check_logs(site).await).await;
    site.world.settle().await;
    site.facts().casualty = None;
    site.facts().leaving = None;
}

/// Repeats a step until it succeeds. Panics with its last error if that takes too long.
pub(super) async fn retry<T>(mut step: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match step().await {
            Ok(result) => return result,
            Err(obstacle) => assert!(Instant::now() < deadline, "after all faults, {obstacle}"),
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the members of the root, after all changes that were requested so far.
pub(super) async fn committed_hosts(site: &Site) -> Arc<Membership> {
    retry(async || {
        let machine = site.any_machine(&mut site.world.dice());
        let called = callers::execute(site, &machine, GroupId::ROOT, Command::Read(0)).await;
        called.map_err(|error| format!("the root does not serve: {error}"))?;
        Ok(root(&machine).ok_or("a machine has stopped")?.status().members.membership)
    })
    .await
}

/// Restarts machines, and replaces a disk that is beyond repair. Returns the ids of the hosts once
/// all machines serve as voters of the root.
async fn settled_hosts(site: &Site) -> Result<Vec<u64>, String> {
    use StartErrorKind::{Damaged, StateLost, VoteLost};
    let machines = site.world.machines();
    for machine in &machines {
        if let Some(End::Refused(error)) = machine.end()
            && matches!(error.kind(), Damaged | StateLost | VoteLost)
        {
            assert_eq!(
                site.facts().casualty,
                Some(machine.id()),
                "a sound disk is refused: {error}"
            );
            machine.lose_disk();
        }
        drop(machine.start().await);
    }
    let mut hosts = Vec::new();
    for machine in &machines {
        let status = on!(machine, |it| it.root.read(|_| ()).await.map(|()| it.root.status()));
        let Some(Ok(status)) = status else {
            return Err(format!("{machine:?} does not serve: {status:?}"));
        };
        let members = status.members.membership.members();
        let is_settled = members.iter().all(|it| {
            it.state == MemberState::Voter { retiring: None } && it.incarnation.is_some()
        });
        if !is_settled || members.len() != machines.len() {
            return Err(format!("the members of the root are {members:?}"));
        }
        let repairs = status.app.map_or(0, |app| app.repairs);
        assert!(repairs == 0 || site.facts().has_glitched, "{machine:?} has diverged");
        hosts.push(status.id.get());
    }
    Ok(hosts)
}

/// Upgrades the remaining hosts once a group runs version 2, because it may have moved to them.
async fn finish_rollout(site: &Arc<Site>) {
    let mut apps = site.replicas().await.into_iter().filter_map(|(_, it)| it.status?.app);
    if apps.any(|app| app.active_version == 2) {
        for machine in site.world.machines() {
            if site.facts().releases[&machine.id()] == 1 {
                operator::upgrade(site, &machine).await;
            }
        }
        retry(async || settled_hosts(site).await).await;
    }
}

/// Reads all lists of a group. Only a group of one replica may refuse, after a disk was harmed.
async fn recover_group(site: &Site, group: GroupId) -> Result<(), String> {
    let machine = site.any_machine(&mut site.world.dice());
    let is_confirmed =
        group != GroupId::ROOT && operator::repeat_creation(site, &machine, group).await;
    let known = site.facts().groups[&group].clone();
    let may_be_lost = known.founders.len() == 1 && site.facts().casualty.is_some();
    for key in KEYS {
        let called = callers::execute(site, &machine, group, Command::Read(key)).await;
        let Err(error) = called else { continue };
        let replicas = site.replicas_of(group).await;
        let is_down = !replicas.is_empty() && replicas.iter().all(|(_, it)| it.failure.is_some());
        assert!(!(is_confirmed && is_down), "a creation has succeeded, but {error}");
        let says_why = |it: &GroupStatus| it.failure.is_some() || !it.missing_hosts.is_empty();
        let is_explained =
            error == NotExecuted::Lost(group).into() || replicas.iter().any(|(_, it)| says_why(it));
        if known.is_created && !(may_be_lost && is_explained) {
            return Err(format!("group {group} does not serve: {error}: {replicas:?}"));
        }
        site.doom(group);
        for (machine, replica) in replicas {
            if replica.can_accept_loss {
                site.traces.accept_loss(group);
                accept_loss(&machine, group).await;
            }
        }
        break;
    }
    Ok(())
}

/// Follows the advice of a restored replica, which must then serve.
async fn accept_loss(machine: &Machine, group: GroupId) {
    let accepted = on!(machine, |it| it.host().accept_loss(group).await);
    if accepted == Some(Ok(())) {
        retry(async || contents(machine, group).await.transpose()).await;
    }
}

async fn delete_doomed(site: &Site) -> Result<(), String> {
    for (machine, replica) in site.replicas().await {
        let facts = site.facts();
        let is_back = facts.removed.contains(&(replica.id, machine.id()))
            && facts.casualty != Some(machine.id());
        assert!(
            !is_back,
            "{machine:?} has a replica of group {}, which it has removed",
            replica.id
        );
    }
    let doomed = site.facts().doomed.clone();
    for group in doomed {
        for machine in site.world.machines() {
            // A power cut within a write may end a machine just after the world was healed.
            drop(machine.start().await);
            let removed = operator::remove(site, &machine, group).await;
            if removed != Some(Ok(())) {
                return Err(format!("{machine:?} cannot remove group {group}: {removed:?}"));
            }
        }
        let machine = site.any_machine(&mut site.world.dice());
        let called = callers::execute(site, &machine, group, Command::Novelty).await;
        assert_eq!(called, Err(ExecuteError::from(NotExecuted::NoGroup(group))));
        site.facts().doomed.remove(&group);
    }
    Ok(())
}

/// Moves the replicas of some hosts to others, as far as there are any.
pub(super) async fn evacuate(site: &Site, is_leaving: impl Fn(u64) -> bool) {
    let hosts = committed_hosts(site).await;
    retry(async || {
        let mut result = Ok(());
        for (machine, replica) in site.replicas().await {
            let Some(status) = replica.status else { continue };
            if status.leadership.leader.is_none() {
                result =
                    Err(format!("a replica of group {} has no leader: {status:?}", replica.id));
            }
            let mut awaited = status.awaited_voters.iter().flatten();
            if let Some(&gone) = awaited.find(|it| hosts.member(it.host()).is_none()) {
                remove_awaited(site, replica.id, gone, status.id).await;
            }
            let members = status.members.membership.members();
            let used = || members.iter().map(|it| it.id.host().get());
            let mut dice = site.world.dice();
            let from = pick(&mut dice, used().filter(|it| is_leaving(*it)));
            let free = hosts
                .members()
                .iter()
                .map(|it| it.id.get())
                .filter(|it| !used().any(|used| used == *it));
            // A move back to a retiring voter cancels the pending one.
            let retiring = members
                .iter()
                .filter(|it| matches!(it.state, MemberState::Voter { retiring: Some(_) }));
            let to = pick(
                &mut dice,
                free.chain(retiring.map(|it| it.id.host().get())).filter(|it| !is_leaving(*it)),
            );
            if let Some((from, to)) = from.zip(to).filter(|_| status.leadership.is_leader()) {
                operator::move_between(site, &machine, replica.id, from, to).await;
                result =
                    Err(format!("group {} does not leave host {from}: {status:?}", replica.id));
            }
        }
        result
    })
    .await;
}

/// Removes a voter that is gone for good, because its successor on a restored host waits for it.
async fn remove_awaited(site: &Site, group: GroupId, gone: NodeId, successor: NodeId) {
    for change in [Change::Cancel, Change::Remove(gone), Change::Promote(successor)] {
        for (machine, _) in site.replicas_of(group).await {
            let set = ChangeSet::from(change.clone());
            let changed = on!(machine, |it| operator::text(
                it.open(group).await.ok()?.change_membership(set).await
            ));
            operator::report(
                site,
                &machine,
                format!("replaces a voter of group {group}"),
                changed.flatten(),
            );
        }
        sleep(Duration::from_secs(5)).await;
    }
}

/// Checks that the log of every host with groups is within its limit.
async fn check_logs(site: &Site) -> Result<(), String> {
    let mut hosts = site.replicas().await;
    hosts.dedup_by_key(|(machine, _)| machine.id());
    for (machine, _) in hosts {
        let page =
            on!(machine, |it| it.host().metrics([]).await.ok()).flatten().unwrap_or_default();
        let bytes =
            page.lines().find_map(|it| it.strip_prefix("kontiki_host_log_bytes ")?.parse().ok());
        if bytes.is_none_or(|bytes: u64| bytes > site.limits.log_bytes) {
            return Err(format!("the log of {machine:?} exceeds its limit: {bytes:?} bytes"));
        }
    }
    Ok(())
}

/// Checks that all replicas serve the same state, in which each timer has fired once.
async fn compare_replicas(site: &Site, group: GroupId) -> Result<(), String> {
    let mut states = Vec::new();
    for machine in site.world.machines() {
        states.extend(contents(&machine, group).await.transpose()?);
    }
    match states.iter().all(|it| *it == states[0] && it.pending_timers == 0) {
        true => Ok(()),
        false => Err(format!("the replicas of group {group} have the states {states:?}")),
    }
}

async fn contents(machine: &Machine, group: GroupId) -> Option<Result<Contents, String>> {
    let read = on!(machine, |it| {
        let node = it.open(group).await.ok()?;
        let read = node.read(|lists| lists.contents()).await;
        Some(read.map_err(|error| format!("group {group} cannot be read: {error}: {node:?}")))
    });
    read.flatten()
}

/// Restores a backup, or a salvaged replica, as a new group. Its state counts as a read of the old one.
pub(super) async fn copy_group(site: &Site, dice: &mut Dice) {
    const FILE: &str = "/raft/backup";
    let Some((machine, GroupStatus { id: old, .. })) = pick(dice, site.replicas().await) else {
        return;
    };
    let elsewhere = site.any_machine(dice);
    drop(
        callers::execute(site, &elsewhere, old, Command::Append(0, 1 + dice.below(1 << 48))).await,
    );
    let read = callers::begin(site, &machine, old, 0, Input::Read);
    let new = operator::next_group(site);
    let is_salvaged = dice.chance(500);
    let others = site.world.machines().into_iter().filter(|it| it.id() != machine.id());
    let founders = pick_some(dice, others, 2).into_iter().chain([machine.clone()]);
    let hosts: Vec<u64> = founders.filter_map(|it| Some(root(&it)?.status().id.get())).collect();
    let restored = on!(machine, |it| {
        if is_salvaged {
            sleep(Duration::from_secs(1)).await;
            it.salvage(old, FILE).await?;
        } else {
            it.open(old).await?.backup(FILE).await?;
        }
        Ok::<_, kontiki::Error>(it.host().restore(new, hosts, KIND, FILE).await?)
    });
    restored.expect("the machine runs").expect("there is no fault");
    let copy = contents(&machine, new).await.expect("it has a replica").expect("the copy serves");
    callers::end(site, read, Output::List(copy.lists.get(&0).cloned().unwrap_or_default()));
    site.doom(new);
}
