//! Hosts and replicas that fail or are drained. No operator moves a replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kontiki::GroupId;
use kontiki::membership::{Change, Members};
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::{Episode, FAILOVER, tables};
use crate::commands::engine::checks::{self, check_snapshots};
use crate::commands::engine::cluster::{host_of, retry, until, within};
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::{CRAWLING, SECOND};
use crate::commands::engine::service::{Command, attempt};

/// The bound of a drain, and that of a repair after `gone_after`.
const MOVING_MAX: Duration = Duration::from_secs(15);
/// The time in which a host notices the loss of its tables, and stops.
const NOTICING_MAX: Duration = Duration::from_secs(12);

/// Causes short outages, or leaves a host with one link. Nothing may move.
pub(super) async fn stay(episode: &Episode) {
    let before = episode.configurations().await;
    let load = episode.start_usual_load();
    match episode.below(3) {
        0 => drop(episode.suffer().await),
        1 => {
            for machine in episode.world.machines() {
                machine.stop().await;
                sleep(2 * SECOND).await;
                machine.start().await.expect("there is no fault");
            }
        }
        _ => {
            for other in &episode.others[1..] {
                episode.world.network().cut(episode.machine.id(), other.id());
            }
            sleep(episode.plan.gone_after() + FAILOVER).await;
        }
    }
    drop(load);
    episode.recover().await;
    // The outage has changed the leaders, so a group may now prefer another one.
    let places = |members: &Members| {
        Vec::from_iter(members.membership.members().iter().map(|member| (member.id, member.state)))
    };
    for (group, after) in episode.configurations().await {
        let (before, after) = (places(&before[&group]), places(&after));
        assert_eq!(after, before, "a replica of group {group} has moved without need");
    }
}

/// Isolates a host until it is gone, and lets it return.
pub(super) async fn isolate(episode: &Episode) {
    let _load = episode.start_usual_load();
    episode.world.network().isolate(episode.machine.id());
    sleep(episode.plan.gone_after()).await;
    episode.pause(5000).await;
    episode.suffer().await;
}

/// Loses a host for good. Its replicas are rebuilt under faults, or in time under a steady load.
pub(super) async fn lose_host(episode: &Episode) {
    episode.ensure_spare().await;
    let host = host_of(&episode.machine);
    episode.machine.cut_power();
    episode.machine.uninstall();
    sleep(episode.plan.gone_after()).await;
    let is_repaired = |(group, members): (&GroupId, &Members)| {
        let all = members.membership.members();
        let mut voters = members.membership.voters();
        match *group {
            // The vote stays unless a learner can take it.
            GroupId::ROOT => voters.len() == all.len() || voters.all(|id| id.get() != host),
            _ => all.iter().all(|member| member.id.host().get() != host),
        }
    };
    if episode.chance(500) {
        episode.suffer().await;
    } else {
        let _load = episode.start_steady_load(episode.pick(episode.groups()));
        let repair = until(async || episode.configurations().await.iter().all(is_repaired));
        within(MOVING_MAX, "a repair under load", repair).await;
    }
    checks::placement::check(episode).await;
    episode.change(Change::Remove(node_id(host))).await;
}

/// Drains a host under faults, or in time under a steady load.
pub(super) async fn drain(episode: &Episode) {
    episode.ensure_spare().await;
    let draining = episode.drain(&episode.machine);
    let _supervisor = if episode.chance(500) {
        Some(tokio::join!(biased; draining, episode.suffer()).1)
    } else {
        let _load = episode.start_steady_load(episode.pick(episode.groups()));
        within(MOVING_MAX, "a drain under load", draining).await;
        None
    };
    episode.undrain(&episode.machine).await;
}

/// Drains a host that has fallen behind, while the snapshot of one large group keeps those of the
/// others waiting.
pub(super) async fn drain_laggard(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    episode.ensure_spare().await;
    let host = host_of(machine);
    let _load = episode.start(Load { mix: Mix::Appends, pause_ms: 60, group: None });
    machine.kill();
    sleep(4 * SECOND).await;
    let Some(large) = first_of_busiest_leader(episode, host).await else { return };
    let resize = |bytes| episode.execute(&others[0], large, Command::ballast(bytes));
    resize(12 * CRAWLING).await.expect("a majority runs");
    retry(async || attempt!(others[0], |server| server.host().pin(large).await)).await;
    sleep(3 * SECOND).await;
    machine.start().await.expect("there is no fault");
    sleep(SECOND / 2).await;
    // The drain fails when only the pinned group is left.
    drop(attempt!(others[0], |server| server.host().drain(host).await));
    for _ in 0..70 {
        check_snapshots(episode).await.expect("the disks are sound");
        sleep(SECOND / 5).await;
    }
    drop(resize(0).await);
    retry(async || attempt!(others[0], |server| server.host().unpin(large).await)).await;
    episode.undrain(machine).await;
}

/// Returns the first group of the leader that leads the most replicas on this host.
async fn first_of_busiest_leader(episode: &Episode, host: u64) -> Option<GroupId> {
    let mut led: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (group, status) in episode.statuses().await {
        if group != GroupId::ROOT && status.peers.iter().any(|peer| peer.id.host().get() == host) {
            led.entry(status.id.host()).or_default().push(group);
        }
    }
    led.into_values().max_by_key(Vec::len)?.into_iter().min()
}

/// Cuts the power of a zone until its hosts are gone. Only the groups at risk may stop.
pub(super) async fn darken_zone(episode: &Episode) {
    let _load = episode.start_usual_load();
    let at_risk = episode.placement().await.at_risk;
    zone_mates(episode).iter().for_each(Machine::cut_power);
    sleep(FAILOVER).await;
    for group in episode.groups().into_iter().filter(|group| !at_risk.contains(group)) {
        let survivor = episode.pick(episode.others.iter().filter(|other| other.end().is_none()));
        let read = episode.read(survivor.into(), group, 0).await;
        assert!(read.is_ok(), "one zone stops group {group}, which was not at risk: {read:?}");
    }
    sleep(episode.plan.gone_after()).await;
    episode.suffer().await;
}

/// Returns all machines in the zone of the episode's machine.
pub(super) fn zone_mates(episode: &Episode) -> Vec<Machine> {
    let zone = episode.plan.zone_of(episode.machine.id());
    let machines = episode.world.machines().into_iter();
    machines.filter(|machine| episode.plan.zone_of(machine.id()) == zone).collect()
}

/// Deletes the tables of a running host, and drains another host.
pub(super) async fn fail_tables(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    episode.ensure_spare().await;
    let host = host_of(machine);
    let _load = episode.start(Load { mix: Mix::Appends, pause_ms: 150, group: None });
    sleep(3 * SECOND).await;
    let before = votes_on(episode, host).await;
    if !tables::delete(episode, machine) {
        return;
    }
    let drain = async {
        sleep(episode.pick([0, 0, 2]) * SECOND).await;
        episode.drain(&others[0]).await;
    };
    let supervise = async {
        let stopping = until(async || machine.end().is_some());
        within(NOTICING_MAX, "the stop of a host without its tables", stopping).await;
        let after = votes_on(episode, host).await;
        assert!(after.is_subset(&before), "{machine:?} has no tables, but gets votes");
        machine.start().await.expect("other hosts have its states");
    };
    tokio::join!(biased; drain, supervise);
    episode.undrain(&others[0]).await;
}

/// Lets one replica stay down on a running host, and drains another host meanwhile. The replica must be
/// rebuilt elsewhere.
pub(super) async fn fail_replica(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    episode.ensure_spare().await;
    let host = host_of(machine);
    let before = votes_on(episode, host).await;
    let Some(&group) = episode.try_pick(&before) else { return };
    let mut members = episode.members(group).await.into_iter();
    let member = members.find(|member| member.machine.id() == machine.id()).expect("it votes");
    let _load = episode.start_usual_load();
    let repair = async {
        if episode.chance(300) {
            episode.facts().deployment.unstartable = Some((machine.id(), group));
            episode.restart(machine).await;
        } else {
            member.node.shutdown().await;
            sleep(3 * SECOND).await;
            let drained = others[0].id();
            let drain = async { attempt!(others[0], |server| server.host().drain(drained).await) };
            drop(timeout(3 * SECOND, drain).await);
            episode.undrain(&others[0]).await;
            let after = votes_on(episode, host).await;
            assert!(after.is_subset(&before), "{machine:?} has a failed replica, but gets votes");
        }
        until(async || !episode.configurations().await[&group].membership.is_voter(member.id))
            .await;
    };
    within(episode.plan.gone_after() + MOVING_MAX, "the repair of a failed replica", repair).await;
    episode.facts().deployment.unstartable = None;
}

/// Returns the groups in which a host votes, except for the root.
async fn votes_on(episode: &Episode, host: u64) -> BTreeSet<GroupId> {
    let mut groups = episode.configurations().await;
    groups.remove(&GroupId::ROOT);
    groups.retain(|_, members| members.membership.voters().any(|id| id.host().get() == host));
    groups.into_keys().collect()
}
