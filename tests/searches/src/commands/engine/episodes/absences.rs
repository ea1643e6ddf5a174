//! Machines that are down, for a while or for good. The cluster changes meanwhile.

use kontiki::host::HostError;
use kontiki::membership::Change;
use kontiki::{Consistency, GroupId, Index};
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::{Episode, FAILOVER, life};
use crate::commands::engine::checks::contents;
use crate::commands::engine::cluster::{host_of, retry, root};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, KIND, attempt, on};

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

/// Activates a version while a node is down. The node may return with a release that lacks the old code, so it
/// must get a snapshot instead of the entries before the activation.
pub(super) async fn miss_activation(episode: &Episode) {
    let Episode { machine: absent, others, .. } = episode;
    for machine in episode.world.machines() {
        episode.upgrade(&machine).await;
    }
    episode.recover().await;
    sleep(2 * FAILOVER).await; // All nodes report their versions.
    absent.cut_power();
    sleep(FAILOVER).await;
    let missed = episode.execute(&others[0], GroupId::ROOT, Command::Echo(0)).await;
    let missed = Index(missed.expect("a majority runs").index);
    let app = root(&others[0]).and_then(|node| node.status().app).expect("it runs an App");
    if app.active_version == 2 {
        return;
    }
    assert!(episode.activate(&others[0], GroupId::ROOT).await, "all nodes have version 2");
    sleep(2 * FAILOVER).await;
    episode.recover().await;
    let base = root(absent).expect("it runs").status().base;
    assert!(base >= missed, "{absent:?} has got the entry {missed} from before the activation");
}

/// Removes a host that has no replicas and is silent. The other hosts differ in their election timeouts.
pub(super) async fn remove_silent(episode: &Episode) {
    let silent = episode.add_machine().await;
    episode.recover().await;
    let removal = [Change::Remove(node_id(host_of(&silent)))];
    silent.cut_power();
    sleep(3 * FAILOVER).await;
    retry(async || match episode.request(&episode.machine, GroupId::ROOT, &removal).await {
        Some(Ok(())) => Ok(()),
        failure => Err(format!("the removal of {silent:?} gets {failure:?}")),
    })
    .await;
}

/// Moves the replica of a lost host to one that was restored from a copy, and has not restarted since.
pub(super) async fn move_to_restored(episode: &Episode) {
    let Episode { machine: restored, others, .. } = episode;
    let [first, second, lost, ..] = &others[..] else { return };
    let group = create_written(episode, [first, second, lost]).await;
    let id = node_id(host_of(restored));
    episode.facts().casualties.insert(restored.id());
    restored.restore_disk(restored.disk().image());
    episode.facts().traces.expect_restore(id);
    episode.recover().await;
    sleep(2 * FAILOVER).await;
    let from = host_of(lost);
    lost.cut_power();
    retry(async || {
        let has_moved = episode.move_between(first, group, from, host_of(restored)).await;
        has_moved.then_some(()).ok_or(format!("group {group} does not move to {restored:?}"))
    })
    .await;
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
