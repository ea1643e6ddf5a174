//! A copy of a data directory that runs beside its original.

use kontiki::internal::bytes_handle;
use kontiki::machine::Handle;
use kontiki::sessions::Answer;
use kontiki::{Builder, GroupId, StopReason};
use kontiki_testkit::trace::Sink;
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::{Episode, FAILOVER};
use crate::commands::engine::cluster::{Cluster, retry};
use crate::commands::engine::plan::{Need, SECOND};
use crate::commands::engine::service::Command;

/// The machine of the copy. It has no program, so the world neither restarts nor checks it.
const SECOND_MACHINE: u64 = 102;

/// Starts a copy of a running machine. The original must keep its place, and the copy must never stand in
/// for it with the commands that it lacks.
pub(super) async fn run_copy(episode: &Episode) {
    let Episode { machine, .. } = episode;
    let copy = episode.world.machine(SECOND_MACHINE);
    copy.copy_disk(machine.disk().image());
    let load = episode.start_usual_load();
    episode.pause(2000).await;
    let refused = start_copy(episode, &copy).await;
    sleep(2 * SECOND).await;
    drop(load);
    if let Some((root, _)) = &refused {
        let stopped = root.status().stopped;
        assert!(matches!(stopped, Some(StopReason::RunsTwice(_))), "the copy shows {stopped:?}");
    }
    assert!(machine.end().is_none(), "a copy has stopped its original: {machine:?}");
    if episode.chance(700) {
        lose_majority(episode, &copy).await;
    } else {
        machine.kill();
        sleep(FAILOVER).await;
        machine.start().await.expect("there is no fault");
        append(episode, GroupId::ROOT).await;
    }
    copy.kill();
}

/// Leaves the copy alone with the members that lack the last commands, after a supervisor has restarted it.
async fn lose_majority(episode: &Episode, copy: &Machine) {
    let (stale, current) = episode.others.split_at(episode.others.len() / 2);
    stale.iter().for_each(Machine::kill);
    sleep(FAILOVER).await;
    for group in episode.groups() {
        drop(episode.execute(&episode.machine, group, episode.append(0)).await);
    }
    current.iter().chain([&episode.machine]).for_each(Machine::kill);
    copy.cut_power();
    let _waiting = start_copy(episode, copy).await;
    stale.iter().for_each(|machine| drop(machine.start()));
    sleep(FAILOVER).await;
    for (machine, group) in stale.iter().cycle().zip(episode.groups()) {
        drop(episode.execute(machine, group, Command::Read(0)).await);
    }
}

/// Waits until the original has a command executed.
async fn append(episode: &Episode, group: GroupId) {
    retry(async || {
        let outcome = episode.execute(&episode.machine, group, episode.append(0)).await;
        outcome.map(drop).map_err(|error| format!("the original does not serve: {error}"))
    })
    .await;
}

/// Starts the program of the episode's machine on `copy`. Returns its root, unless the start fails.
async fn start_copy(episode: &Episode, copy: &Machine) -> Option<Running> {
    let id = episode.machine.id();
    let builder = episode.builder(id, copy.builder(id));
    // The traces have one history for each member.
    let builder = builder.address(copy.address()).trace(Sink::new(drop));
    let cluster = episode.cluster.clone();
    let release = episode.facts().deployment.releases[&id];
    let starting = copy.spawn(async move {
        match release {
            1 => start::<1>(cluster, builder).await,
            2 => start::<2>(cluster, builder).await,
            _ => start::<3>(cluster, builder).await,
        }
    });
    starting.await.expect("it runs")
}

/// The root of a copy, and the node or the host that keeps it running.
type Running = (Handle<Answer>, Box<dyn Send>);

async fn start<const RELEASE: u32>(cluster: Cluster, builder: Builder) -> Option<Running> {
    let root = cluster.first_state::<RELEASE>(GroupId::ROOT);
    if cluster.plan.has(Need::Nodes) {
        let node = builder.start(root).await.ok()?;
        return Some((bytes_handle(&node), Box::new(node)));
    }
    let starting = builder.start_host(root, move |group| {
        let lists = cluster.first_state::<RELEASE>(group.id());
        group.start(lists)
    });
    let host = starting.await.ok()?;
    Some((bytes_handle(host.root()), Box::new(host)))
}
