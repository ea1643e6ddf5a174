//! The episodes in which disks, tables and replicas fail. Each group keeps a replica with its state.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::kontiki_storage::Disk;
use kontiki::{GroupId, Host};
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::calm::{REPAIR_TIMEOUTS, within};
use super::cluster::{Cluster, ELECTION_TIMEOUT, GONE_AFTER, GROUPS, REPLICAS, Service};
use super::episodes::Episode;
use crate::commands::engine::runbook::retry;
use crate::commands::engine::site::pick;

const TABLES: &str = "/raft/tables.db";
/// The time in which a host notices the loss of its tables, and stops.
const NOTICING_MAX: Duration = Duration::from_secs(12);

/// Replaces the disk of one machine, or those of a whole zone if all groups can do without it.
pub(super) async fn lose_disks(episode: &Episode<'_>) {
    let Episode { cluster, machine, .. } = episode;
    let is_survivable = cluster.has_zones() && cluster.placement().await.at_risk.is_empty();
    for machine in if is_survivable { cluster.zone_mates(machine) } else { vec![machine.clone()] } {
        machine.lose_disk();
        drop(machine.start());
    }
    episode.cause_faults().await;
}

/// Restarts two machines without their tables. They keep their logs and their votes.
pub(super) async fn lose_tables(episode: &Episode<'_>) {
    sleep(Duration::from_secs(4)).await;
    for machine in &episode.machines[..REPLICAS - 1] {
        machine.kill();
        delete_tables(episode.cluster, machine);
        drop(machine.start());
    }
    episode.cause_faults().await;
}

/// Deletes the tables of a running host, and drains another host.
pub(super) async fn fail_tables(episode: &mut Episode<'_>) {
    let Episode { cluster, machine, machines, host, dice, .. } = episode;
    sleep(Duration::from_secs(3)).await;
    let before = groups_with_voter(cluster, *host).await;
    if !delete_tables(cluster, machine) {
        return;
    }
    let drained = cluster.host_id(&machines[1]);
    let delay = Duration::from_millis(dice.pick(&[0, 0, 2000]));
    let drain = async {
        sleep(delay).await;
        cluster.drain(&machines[1], drained).await;
    };
    let supervise = async {
        let stopping = async {
            while machine.end().is_none() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let has_stopped = timeout(NOTICING_MAX, stopping).await.is_ok();
        let after = groups_with_voter(cluster, *host).await;
        let gained: Vec<_> = after.difference(&before).collect();
        assert!(gained.is_empty(), "{machine:?} has no tables, but gets votes in {gained:?}");
        let replicas = cluster.replicas_on(machine).await;
        let failure = replicas.into_iter().find_map(|replica| replica.failure);
        assert!(has_stopped, "{machine:?} runs without its tables: {failure:?}");
        machine.start().await.expect("other hosts have its states");
    };
    tokio::join!(drain, supervise);
    cluster.undrain(drained).await;
}

/// Lets one replica stay down on a running host, and drains another host meanwhile. The replica must be
/// rebuilt elsewhere.
pub(super) async fn fail_replica(episode: &mut Episode<'_>) {
    let Episode { cluster, machine, machines, host, dice, .. } = episode;
    let before = groups_with_voter(cluster, *host).await;
    let Some(group) = pick(dice, before.iter().copied()) else { return };
    let voters = async || cluster.members().await[&group].membership.voters().collect::<Vec<_>>();
    // The group may soon return to this host, with another member.
    let member = voters().await.into_iter().find(|id| id.host().get() == *host).expect("it votes");
    if dice.chance(300) {
        cluster.facts().unstartable = Some((machine.id(), group));
        machine.kill();
        machine.start().await.expect("only a replica fails");
    } else {
        let stop = async move |own: Host<Service>| {
            Ok::<_, HostError>(own.open::<Service>(group).await?.shutdown().await)
        };
        cluster.call_on(machine, stop).await.expect("there is no fault");
    }
    let has_started = cluster.facts().unstartable.is_none();
    let repair = async {
        if has_started {
            sleep(3 * ELECTION_TIMEOUT).await;
            let drained = cluster.host_id(&machines[1]);
            let drain = cluster.call(async move |caller| caller.drain(drained).await);
            drop(timeout(3 * ELECTION_TIMEOUT, drain).await);
            cluster.undrain(drained).await;
            let after = groups_with_voter(cluster, *host).await;
            assert!(
                after.is_subset(&before),
                "a replica is down on {machine:?}, but it gets votes"
            );
        }
        while voters().await.contains(&member) {
            sleep(ELECTION_TIMEOUT / 4).await;
        }
    };
    let bound = GONE_AFTER + ELECTION_TIMEOUT * REPAIR_TIMEOUTS;
    within(cluster, "the repair of a replica that is down", bound, repair).await;
    cluster.facts().unstartable = None;
    retry(async || {
        let failure =
            cluster.replicas_on(machine).await.into_iter().find_map(|replica| replica.failure);
        failure.map_or(Ok(()), |failure| Err(format!("a removed replica stays: {failure}")))
    })
    .await;
}

/// Returns whether the machine had tables.
fn delete_tables(cluster: &Cluster, machine: &Machine) -> bool {
    cluster.world.note(format_args!("delete the tables of machine {}", machine.id()));
    machine.disk().remove(Path::new(TABLES)).is_ok()
}

async fn groups_with_voter(cluster: &Cluster, host: u64) -> BTreeSet<GroupId> {
    let members = cluster.members().await;
    let has_voter =
        |group: &GroupId| members[group].membership.voters().any(|id| id.host().get() == host);
    (1..=GROUPS).map(GroupId).filter(has_voter).collect()
}
