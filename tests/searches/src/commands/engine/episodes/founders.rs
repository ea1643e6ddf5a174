//! Founders that come late. Each episode gives the cluster up, and begins another one on its machines.

use std::time::Duration;

use kontiki::{GroupId, StartErrorKind};
use kontiki_testkit::world::Machine;
use tokio::time::{advance, sleep};

use super::{Episode, FAILOVER};
use crate::commands::engine::cluster::{OUTSIDE, host_of, is_shard, retry, root, until, within};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::{Need, SECOND};
use crate::commands::engine::service::Lists;

const HOUR: Duration = Duration::from_secs(3600);
/// The machine of a node that runs alone.
const LONER: u64 = 103;

/// Starts all founders but one. They must wait for it and say so, and the group must begin when it starts,
/// even if one of them has lost its disk meanwhile.
pub(super) async fn await_founder(episode: &Episode) {
    let machines = begin_again(episode, None);
    let (late, early) = machines.split_at(1);
    assert!(!run_and_try_writing(episode, early).await, "a group begins without {late:?}");
    for machine in early {
        let status = root(machine).expect("it runs").status();
        assert_eq!(status.awaited_founders, [node_id(late[0].id())]);
    }
    if episode.chance(500) {
        episode.lose_disk(&early[0]);
        episode.facts().traces.expect_first_disk(early[0].id());
        run_and_try_writing(episode, early).await;
    }
    episode.finish_beginning().await;
}

/// Lets founders go down during the first election, before they have an entry. They return beside members
/// that have lost their disks, and must not begin a second group with them.
pub(super) async fn miss_first_leader(episode: &Episode) {
    let machines = begin_again(episode, None);
    let (elected, unreached) = machines.split_at(machines.len() / 2 + 1);
    for (from, to) in elected.iter().flat_map(|from| unreached.iter().map(move |to| (from, to))) {
        episode.world.network().delay(from.id(), to.id(), episode.plan.shortest_timeout() / 10);
    }
    machines.iter().for_each(|machine| drop(machine.start()));
    let has_term = |machine| root(machine).is_some_and(|node| node.status().leadership.term.0 > 0);
    within(60 * SECOND, "the first election", until(async || machines.iter().any(has_term))).await;
    unreached.iter().for_each(Machine::cut_power);
    episode.world.network().heal();
    if !run_and_try_writing(episode, elected).await {
        return episode.finish_beginning().await; // The election has failed.
    }
    episode.connect_caller(&elected[0]).await;
    episode.facts().deployment.has_begun = true;
    machines.iter().for_each(Machine::cut_power);
    // Excuse: empty founders. If all listed founders are empty, only a setting prevents a second group.
    let lost = &elected[usize::from(episode.plan.has(Need::Founding))..];
    let volumes: Vec<_> = lost.iter().map(|machine| machine.disk().files()).collect();
    lost.iter().for_each(Machine::lose_disk);
    run_and_try_writing(episode, unreached).await;
    let is_served = run_and_try_writing(episode, &[lost, unreached].concat()).await;
    assert!(!is_served, "empty founders have begun a second group");
    // The group needs these disks.
    machines.iter().for_each(Machine::cut_power);
    for (machine, volume) in lost.iter().zip(volumes) {
        machine.lose_disk();
        volume.iter().for_each(|(path, bytes)| machine.disk().put_file(path, bytes));
    }
    episode.complete_root().await;
}

/// Lets a founder restore the backup so late that its first term is far above that of the others. The
/// log of another must not pass for one that was only restored, even if a successor is announced.
pub(super) async fn restore_late(episode: &Episode) {
    let machines = begin_again(episode, None);
    episode.complete_root().await;
    let empty = retry(async || episode.back_up(&machines[0]).await).await;
    begin_again(episode, Some(empty));
    let (late, early) = machines.split_at(1);
    assert!(!run_and_try_writing(episode, early).await, "a restore ends without {late:?}");
    early.iter().for_each(Machine::cut_power);
    episode.world.machine(OUTSIDE).kill();
    episode.world.set_time_limit(episode.world.elapsed() + 31 * HOUR);
    advance(30 * HOUR).await;
    episode.finish_beginning().await;
    let _load = episode.start_usual_load();
    let kept = &early[0];
    kept.kill();
    sleep(FAILOVER).await;
    let member = root(&late[0]).expect("it runs");
    drop(member.replace_member(node_id(kept.id())).await);
    kept.start().await.expect("there is no fault");
    assert_eq!(host_of(kept), kept.id(), "a log with acknowledged writes was given up");
}

/// Tells a node that has run alone to join the cluster. It must not go on as a group of its own.
pub(super) async fn join_other_group(episode: &Episode) {
    let loner = episode.world.machine(LONER);
    let builder = episode.plan.configure(loner.builder(LONER)).address(loner.address());
    let node = builder.clone().start(Lists::<1>::default()).await.expect("there is no fault");
    node.read(|_| ()).await.expect("it is its own majority");
    node.shutdown().await;
    let joining = builder.join([episode.address_of(&episode.machine)]);
    let error = joining.start(Lists::<1>::default()).await.err();
    assert_eq!(error.map(|error| error.kind()), Some(StartErrorKind::WrongOwner));
    loner.lose_disk();
}

/// Empties all disks, and returns the machines in a random order.
fn begin_again(episode: &Episode, backup: Option<Vec<u8>>) -> Vec<Machine> {
    let machines = episode.shuffled(episode.world.machines());
    machines.iter().for_each(Machine::lose_disk);
    episode.end_cluster();
    // A new group has the version of its first leader, so no founder may be older.
    let releases = episode.facts().deployment.releases.clone();
    let newest = machines.iter().map(|machine| releases[&machine.id()]).max().unwrap_or(1).min(2);
    for machine in machines.iter().filter(|machine| releases[&machine.id()] < newest) {
        episode.install(machine, newest);
    }
    let mut facts = episode.facts();
    std::mem::take(&mut facts.ledger).check();
    facts.deployment.backup = backup;
    facts.groups.retain(|group, _| !is_shard(*group));
    machines
}

/// Starts the machines, and returns whether the first one executes a command.
async fn run_and_try_writing(episode: &Episode, machines: &[Machine]) -> bool {
    machines.iter().for_each(|machine| drop(machine.start()));
    sleep(SECOND + 4 * episode.plan.election_timeout).await;
    episode.execute(&machines[0], GroupId::ROOT, episode.append(0)).await.is_ok()
}
