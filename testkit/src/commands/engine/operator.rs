//! Performs random operations on nodes and groups. Any of them may fail while there are faults.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::{ActivateError, GroupId};
use kontiki_testkit::Dice;
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::service::on;
use super::site::{Group, Site, hosts_of, pause, pick, pick_some, root};

pub(super) const KIND: &str = "lists";
const GROUPS_MAX: usize = 7;

/// Begins an operation now and then, until the future is dropped.
pub(super) async fn run(site: Arc<Site>) {
    let mut dice = site.world.dice();
    loop {
        pause(&mut dice, 600).await;
        let operation = site.world.spawn(operate(Arc::clone(&site)));
        site.facts().operations.push(operation);
    }
}

async fn operate(site: Arc<Site>) {
    let dice = &mut site.world.dice();
    let machine = &site.any_machine(dice);
    let group = site.any_group(dice);
    if dice.chance(50) {
        restart(&site, machine).await;
    }
    let result = match dice.below(if group == GroupId::ROOT { 8 } else { 20 }) {
        0 => return upgrade(&site, machine).await,
        1 => on!(machine, |it| {
            let activated = it.open(group).await.ok()?.activate_version(2).await;
            text(activated.inspect_err(check_names_hosts))
        }),
        2 => on!(machine, |it| text(it.open(group).await.ok()?.transfer_leadership(None).await)),
        3 | 4 => on!(machine, |it| text(it.open(group).await.ok()?.snapshot().await)),
        5..8 => return create(&site, machine, dice).await,
        8 => on!(machine, |it| text(it.host().prefer_leader(group, it.host().id().get()).await)),
        9 => {
            remove(&site, machine, group).await;
            // Another operator may not know of the removal yet.
            return move_replica(&site, &site.any_machine(dice), group, dice).await.unwrap_or(());
        }
        _ => return move_replica(&site, machine, group, dice).await.unwrap_or(()),
    };
    report(&site, machine, format!("maintains group {group}"), result.flatten());
}

/// Restarts a machine, so that the next call meets a process without connections.
pub(super) async fn restart(site: &Site, machine: &Machine) {
    if site.facts().leaving != Some(machine.id()) {
        machine.kill();
        drop(machine.start().await);
    }
}

pub(super) async fn upgrade(site: &Arc<Site>, machine: &Machine) {
    if site.facts().leaving != Some(machine.id()) {
        site.world.note(format_args!("machine {} gets release 2", machine.id()));
        site.install(machine.id(), 2);
        machine.stop().await;
        drop(machine.start().await);
    }
}

pub(super) async fn create(site: &Site, machine: &Machine, dice: &mut Dice) {
    let has_room = site.has_hosts && site.groups().len() < GROUPS_MAX;
    let Some(root) = root(machine).filter(|_| has_room) else { return };
    let count = dice.pick(&[1, 3]);
    let founders = pick_some(dice, hosts_of(&root), count);
    create_on(site, machine, founders).await;
}

/// Asks a machine to create a new group on the hosts `founders`.
pub(super) async fn create_on(site: &Site, machine: &Machine, founders: Vec<u64>) -> GroupId {
    let group = next_group(site);
    site.facts().groups.insert(group, Group { founders, is_created: false });
    repeat_creation(site, machine, group).await;
    group
}

pub(super) fn next_group(site: &Site) -> GroupId {
    let mut facts = site.facts();
    facts.last_group += 1;
    GroupId(facts.last_group)
}

/// Creates a group with its first arguments, as the start-up code of a service does. Returns whether
/// the call has succeeded.
pub(super) async fn repeat_creation(site: &Site, machine: &Machine, group: GroupId) -> bool {
    let founders = site.facts().groups[&group].founders.clone();
    let action = format!("creates group {group} on {founders:?}");
    let created = on!(machine, |it| it.host().create(group, founders, KIND).await);
    if created == Some(Ok(())) {
        site.facts().groups.entry(group).and_modify(|it| it.is_created = true);
    }
    report(site, machine, action, created.clone().and_then(text));
    created == Some(Ok(()))
}

/// Begins or continues the deletion of a group.
pub(super) async fn remove(
    site: &Site,
    machine: &Machine,
    group: GroupId,
) -> Option<Result<(), HostError>> {
    site.doom(group);
    let removed = on!(machine, |it| it.host().remove(group).await);
    if removed == Some(Ok(())) {
        site.facts().removed.insert((group, machine.id()));
    }
    report(site, machine, format!("removes group {group}"), removed.clone().and_then(text));
    removed
}

/// Moves a random replica, and sometimes cancels that.
async fn move_replica(
    site: &Site,
    machine: &Machine,
    group: GroupId,
    dice: &mut Dice,
) -> Option<()> {
    let node = on!(machine, |it| it.open(group).await.map(|it| (*it).clone()))?.ok()?;
    let members = hosts_of(&node);
    let to = pick(dice, hosts_of(&root(machine)?).into_iter().filter(|it| !members.contains(it)))?;
    let from = pick(dice, members)?;
    let moving = move_between(site, machine, group, from, to);
    let cancelling = async {
        sleep(Duration::from_secs(2)).await;
        let is_pending = hosts_of(&node).contains(&from) && hosts_of(&node).contains(&to);
        let is_cancelled = is_pending && move_between(site, machine, group, to, from).await;
        // A frozen machine does not finish this pause, and neither does its move.
        let paused = timeout(Duration::from_secs(4), machine.spawn(sleep(Duration::from_secs(3))));
        is_cancelled && paused.await.is_ok() && !hosts_of(&node).contains(&to)
    };
    tokio::select! {
        biased;
        _ = moving => Some(()),
        true = cancelling => panic!("the move of group {group} from {from} to {to} still waits after its cancellation"),
    }
}

/// Returns whether the move has succeeded.
pub(super) async fn move_between(
    site: &Site,
    machine: &Machine,
    group: GroupId,
    from: u64,
    to: u64,
) -> bool {
    let action = format!("moves group {group} from {from} to {to}");
    site.world.note(format_args!("machine {} {action}", machine.id()));
    let moved = on!(machine, |it| it.host().move_replica(group, from, to).await);
    report(site, machine, action, moved.clone().and_then(text));
    moved == Some(Ok(()))
}

/// Checks the fields of an error, because its message shows a member like its host.
fn check_names_hosts(error: &ActivateError) {
    if let ActivateError::Behind { members, .. } = error {
        let is_right = members.iter().all(|(node, _)| *node == node.host());
        assert!(is_right, "an error names a member as if it were a node: {members:?}");
    }
}

pub(super) fn text<T>(result: Result<T, impl Display>) -> Option<String> {
    Some(result.map_or_else(|error| error.to_string(), |_| "done".to_owned()))
}

/// Notes the result of an operation, which must name hosts by the numbers that the operator knows.
pub(super) fn report(site: &Site, machine: &Machine, action: String, result: Option<String>) {
    let Some(result) = result else { return };
    site.world.note(format_args!("machine {} {action}: {result}", machine.id()));
    for named in ["node ", "member "].into_iter().flat_map(|word| result.split(word).skip(1)) {
        let digits = named.chars().take_while(char::is_ascii_hexdigit).count();
        assert!(digits <= 12, "an error names a member as if it were a node: {result}");
    }
}
