//! Hosts that are down for a while, and return with intact disks. The cluster changes meanwhile.

use kontiki::host::HostError;
use kontiki::{Consistency, GroupId, Index};
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::{Episode, FAILOVER, life};
use crate::commands::engine::checks::contents;
use crate::commands::engine::cluster::{host_of, retry};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{KIND, attempt, on};

/// Starts new voters while the hosts of a group's majority are silent. The group must serve when they return.
pub(super) async fn replace_majority(episode: &Episode) {
    let [first, second, _, _, ..] = &episode.others[..] else { return };
    episode.facts().deployment.replaces_after = Some(5 * SECOND);
    life::roll(episode).await;
    let group = create_written(episode, [&episode.machine, first, second]).await;
    for silent in [first, second] {
        silent.cut_power();
    }
    for _ in 0..2 {
        episode.add_machine().await;
        sleep(3 * FAILOVER).await;
    }
    let hosts = episode.committed_hosts().await;
    for silent in [first, second] {
        drop(silent.start());
    }
    let read = async || episode.read((&episode.machine).into(), group, 0).await;
    retry(async || read().await.map_err(|error| format!("with the hosts {hosts:#}: {error}")))
        .await;
}

/// Removes a group on all hosts that run. The replica of the last host must not bring it back.
pub(super) async fn miss_removal(episode: &Episode) {
    let Episode { machine: absent, others, .. } = episode;
    let group = create_written(episode, [absent, &others[0], &others[1]]).await;
    let founders = episode.facts().groups[&group].founders.clone();
    absent.cut_power();
    sleep(FAILOVER).await;
    if let Some(spare) = others.get(2).filter(|_| episode.chance(500)) {
        episode.move_between(spare, group, host_of(&others[0]), host_of(spare)).await;
        sleep(FAILOVER).await;
    }
    for machine in others {
        assert!(episode.remove(machine, group).await, "the root has a majority");
    }
    episode.complete_root().await;
    sleep(FAILOVER).await;
    let stale = Consistency::Stale { at_least: Index::ZERO };
    let far =
        attempt!(others[0], |server| server.remote(group).query_with(stale, Lists::LIST, 0).await);
    let near = on!(absent, |server| {
        server.open(group).await.ok()?.read_with(stale, |lists| lists.list(0)).await.ok()
    });
    assert_eq!((far.ok(), near.flatten()), (None, None), "the removed group {group} serves");
    let created =
        on!(episode.any_machine(), |server| server.host().create(group, founders, KIND).await);
    assert!(
        matches!(created, Some(Err(HostError::Removed { .. }))),
        "its creation gets {created:?}"
    );
    retry(async || episode.back_up(&others[0]).await).await;
}

/// Creates a group on these machines, each of which has a snapshot with a command.
async fn create_written(episode: &Episode, machines: [&Machine; 3]) -> GroupId {
    let group = episode.create_on(machines[0], machines.map(host_of).into()).await;
    episode.execute(machines[0], group, episode.append(0)).await.expect("there is no fault");
    for machine in machines {
        retry(async || contents(machine, group).await.ok_or("a founder has no replica")?).await;
        episode.snapshot(machine, group).await;
    }
    group
}
