//! The checks of every run. This file has those of a cluster that has recovered from an episode.

pub(super) mod budgets;
mod ledger;
pub(super) mod placement;
mod traces;

use kontiki::{ExecuteError, GroupId, NotExecuted};
use kontiki_testkit::world::{Machine, World};

use super::calls::{Method, Via};
use super::cluster::{Cluster, EVERYWHERE, retry};
use super::plan::Need;
use super::service::{Command, Contents, attempt, on};
pub(super) use ledger::Ledger;
pub(super) use traces::Traces;

pub(super) async fn at_rest(cluster: &Cluster) {
    if cluster.plan.has(Need::Placed) {
        placement::check(cluster).await;
    }
    for group in cluster.groups() {
        retry(async || compare_replicas(cluster, group).await).await;
        retry(async || cluster.read(Via::Outside, group, 0).await).await;
        if cluster.plan.has(Need::Hosts) {
            retry(async || check_location(cluster, group).await).await;
        }
    }
    check_batch(cluster, cluster.pick(cluster.groups())).await;
    retry(async || check_logs(cluster).await).await;
    cluster.world.settle().await;
    retry(async || check_snapshots(cluster).await).await;
    cluster.facts().ledger.check();
}

/// Checks that the caller outside is served, and that a command which panics leaves the state as it is.
async fn check_batch(cluster: &Cluster, group: GroupId) {
    let machine = cluster.members(group).await.remove(0).machine;
    let before = contents(&machine, group).await;
    let commands = (0..20).map(Command::Echo).chain([Command::Panic(0)]).collect();
    let mut outcomes = cluster.execute_all(Via::Outside, group, Method::List, commands).await;
    match outcomes.pop() {
        Some(Err(ExecuteError::NotExecuted(NotExecuted::Rejected(_)))) => {}
        last => panic!("without faults, a command that panics gets {last:?}"),
    }
    assert!(outcomes.iter().all(Result::is_ok), "without faults, a batch gets {outcomes:?}");
    assert_eq!(contents(&machine, group).await, before, "a panic has changed the state");
}

/// Checks that all replicas serve the same state, in which each timer has fired once.
async fn compare_replicas(cluster: &Cluster, group: GroupId) -> Result<(), String> {
    let mut states = Vec::new();
    for machine in cluster.world.machines() {
        states.extend(contents(&machine, group).await.transpose()?);
    }
    if states.iter().any(|state| *state != states[0] || state.pending_timers != 0) {
        return Err(format!("the replicas of group {group} have the states {states:?}"));
    }
    Ok(())
}

/// Reads the state of a machine's replica, if it has one.
pub(super) async fn contents(
    machine: &Machine,
    group: GroupId,
) -> Option<Result<Contents, String>> {
    let read = on!(machine, |server| {
        let node = server.open(group).await.ok()?;
        let read = node.read(|lists| lists.contents()).await;
        Some(read.map_err(|error| format!("group {group} cannot be read: {error}: {node:?}")))
    });
    read.flatten()
}

/// Checks that a host finds a group by the given ids, and that each host that it names has a replica.
async fn check_location(cluster: &Cluster, group: GroupId) -> Result<(), String> {
    let place = attempt!(cluster.any_machine(), |server| server.host().locate(group).await)?;
    let members = cluster.members(group).await;
    for id in cluster.world.machines().iter().map(Machine::id) {
        let is_named = place.voters.contains(&id) || place.learners.contains(&id);
        let has_replica = members.iter().any(|member| member.machine.id() == id);
        if is_named != has_replica || (group == EVERYWHERE && !has_replica) {
            return Err(format!("group {group} is at {place:?}, which is wrong for host {id}"));
        }
    }
    Ok(())
}

/// Checks that the log of every host with groups is within its limit.
async fn check_logs(cluster: &Cluster) -> Result<(), String> {
    let mut hosts = cluster.replicas().await;
    hosts.dedup_by_key(|(machine, _)| machine.id());
    for (machine, _) in hosts {
        let page = attempt!(machine, |server| server.host().metrics([]).await)?;
        let bytes = page
            .lines()
            .find_map(|line| line.strip_prefix("kontiki_host_log_bytes ")?.parse().ok());
        if bytes.is_none_or(|bytes: u64| bytes > cluster.plan.limits.log_bytes) {
            return Err(format!("the log of {machine:?} exceeds its limit: {bytes:?} bytes"));
        }
    }
    Ok(())
}

/// Fails if a replica reports that its snapshots fail.
pub(super) async fn check_snapshots(cluster: &Cluster) -> Result<(), String> {
    for (group, status) in cluster.statuses().await {
        if let Some(failure) = status.snapshot_failure {
            return Err(format!("member {} of group {group} reports: {failure}", status.id));
        }
    }
    Ok(())
}

/// Checks that no log message has blamed a correct address, or has shown the inner id of a member.
pub(super) fn messages(world: &World, are_addresses_right: bool) {
    let is_inner =
        |word: &str| word.len() >= 9 && (word.contains("0000000") || word.starts_with("42949673"));
    for line in
        world.timeline().iter().filter(|line| line.contains(" WARN ") || line.contains(" INFO "))
    {
        let blames_address = line.contains("correct the peer address");
        assert!(!(blames_address && are_addresses_right), "all addresses are correct, but: {line}");
        // The name of a file, or the id of a restored cluster, is no member.
        let mut words = line.split([' ', '=', ',', ';', '"', '(', ')']);
        let inner = words.find(|word| {
            is_inner(word) && !word.contains(['/', '.']) && !word.ends_with("00000000")
        });
        // A stranger is given the inner ids of the members.
        assert!(
            inner.is_none() || line.contains("/stranger/"),
            "a message has the inner id of a member: {line}"
        );
    }
}
