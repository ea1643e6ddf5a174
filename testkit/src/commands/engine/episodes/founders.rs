//! Founders that come late. Each episode gives the cluster up, and begins another one on its machines.

use std::time::Duration;

use kontiki::GroupId;
use kontiki_testkit::world::Machine;
use tokio::time::{advance, sleep};

use super::{Episode, FAILOVER};
use crate::commands::engine::cluster::{OUTSIDE, host_of, is_shard, retry, root};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::SECOND;

const HOUR: Duration = Duration::from_secs(3600);

/// Lets a founder go down before a late one first starts. That one then loses its disk, and returns with
/// the founder that has never heard of it.
pub(super) async fn lose_late_disk(episode: &Episode) {
    let machines = begin_again(episode, None);
    let (early, late) = machines.split_at(machines.len() / 2 + 1);
    let stale = &early[..late.len()];
    start_and_write(episode, early).await;
    let _load = episode.start_usual_load();
    episode.pause(2000).await;
    stale.iter().for_each(Machine::cut_power);
    run_and_try_writing(episode, late).await;
    machines.iter().for_each(Machine::cut_power);
    // A disk that was never recorded passes its id on, which the checker of traces cannot follow.
    episode.facts().traces.accept_loss(GroupId::ROOT);
    late.iter().for_each(|machine| episode.lose_disk(machine));
    run_and_try_writing(episode, &[stale, late].concat()).await;
    episode.complete_root().await;
    episode.facts().deployment.has_begun = true;
}

/// Lets a founder create its log and go down before the first election. It returns beside a member that
/// has lost its disk. The two form a majority, but their settings now forbid a new group.
pub(super) async fn miss_first_leader(episode: &Episode) {
    let machines = begin_again(episode, None);
    let (elected, unreached) = machines.split_at(machines.len() / 2 + 1);
    let lost = &elected[..1];
    for machine in unreached {
        machine.start().await.expect("there is no fault");
        machine.cut_power();
    }
    start_and_write(episode, elected).await;
    episode.facts().deployment.has_begun = true;
    machines.iter().for_each(Machine::cut_power);
    let volume = lost[0].disk().files();
    lost[0].lose_disk();
    run_and_try_writing(episode, unreached).await;
    run_and_try_writing(episode, lost).await;
    // The group needs this disk, because it has recorded no other beside those that are down.
    lost[0].lose_disk();
    volume.iter().for_each(|(path, bytes)| lost[0].disk().put_file(path, bytes));
    episode.complete_root().await;
}

/// Lets a founder restore the backup so late that its first term is far above that of the group. The
/// log of another must not pass for one that was only restored, even if a successor is announced.
pub(super) async fn restore_late(episode: &Episode) {
    let machines = restore_without_first(episode).await;
    let (late, early) = machines.split_at(1);
    run_and_try_writing(episode, &[late, &early[..1]].concat()).await;
    machines.iter().for_each(Machine::cut_power);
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

/// Lets such a founder join a group that serves. Its term must not make the clock jump, as a restore does.
pub(super) async fn restore_beside(episode: &Episode) {
    let machines = restore_without_first(episode).await;
    start_and_write(episode, &machines[1..]).await;
    episode.finish_beginning().await;
}

/// Restores a backup on all machines but the first, and keeps them down for 30 hours.
async fn restore_without_first(episode: &Episode) -> Vec<Machine> {
    let machines = begin_again(episode, None);
    episode.complete_root().await;
    let empty = retry(async || episode.back_up(&machines[0]).await).await;
    begin_again(episode, Some(empty));
    start_and_write(episode, &machines[1..]).await;
    machines[1..].iter().for_each(Machine::cut_power);
    episode.world.machine(OUTSIDE).kill();
    episode.world.set_time_limit(episode.world.elapsed() + 31 * HOUR);
    advance(30 * HOUR).await;
    machines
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

async fn start_and_write(episode: &Episode, majority: &[Machine]) {
    retry(async || {
        majority.iter().for_each(|machine| drop(machine.start()));
        let written = episode.execute(&majority[0], GroupId::ROOT, episode.append(0)).await;
        written.map_err(|error| format!("a majority of the founders does not serve: {error}"))
    })
    .await;
    episode.connect_caller(&majority[0]).await;
}

async fn run_and_try_writing(episode: &Episode, machines: &[Machine]) {
    machines.iter().for_each(|machine| drop(machine.start()));
    sleep(SECOND + 4 * episode.plan.election_timeout).await;
    drop(episode.execute(&machines[0], GroupId::ROOT, episode.append(0)).await);
}
