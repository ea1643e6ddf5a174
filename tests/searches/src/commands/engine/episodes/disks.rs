//! Disks that are slow, fail for a while, are damaged, go back in time, or are lost.

use std::path::PathBuf;
use std::time::Duration;

use kontiki::GroupId;
use kontiki_storage::Disk;
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::{Episode, FAILOVER, groups, placement};
use crate::commands::engine::cluster::{Member, PATIENCE, host_of, until, within};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::{Need, SECOND};
use crate::commands::engine::service::Command;

/// The greatest age of the log in [`forget`].
const LOG_AGE_MAX: Duration = Duration::from_secs(10);
/// The bound of a failover with one failed election: this many election timeouts, and this many syncs.
const FAILOVER_TIMEOUTS: u32 = 6;
const FAILOVER_SYNCS: u32 = 18;
/// The cost of each further failed election, and the most that may fail before the back-off begins.
const RETRY_TIMEOUTS: u32 = 2;
const RETRY_SYNCS: u32 = 6;
const RETRIES_MAX: u32 = 3;
/// The further syncs if the candidate and a voter both begin a segment of a host's log.
const SEGMENT_SYNCS: u32 = 24;

/// Lets the logs expire under faults. Then a command that the state does not keep must leave all disks.
pub(super) async fn forget(episode: &Episode) {
    const SECRET: &str = "correct horse";
    episode.facts().deployment.log_age_max = Some(LOG_AGE_MAX);
    episode.world.machines().iter().for_each(Machine::kill);
    episode.recover().await;
    episode.suffer().await;
    episode.recover().await;
    for group in episode.groups() {
        let leader = episode.members(group).await.remove(0).machine;
        let written = episode.execute(&leader, group, Command::Discard(SECRET.into())).await;
        written.expect("there is no fault");
    }
    sleep(LOG_AGE_MAX + 2 * SECOND).await;
    for machine in episode.world.machines() {
        for (path, bytes) in machine.disk().files() {
            let has_secret = String::from_utf8_lossy(&bytes).contains(SECRET);
            assert!(!has_secret, "on {machine:?}, {} has an expired entry", path.display());
        }
    }
    episode.world.machines().iter().for_each(Machine::cut_power);
    episode.recover().await;
}

/// Puts an image of a disk back, after its machine has worked for a while.
pub(super) async fn roll_back(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let id = node_id(host_of(machine));
    let image = machine.disk().image();
    episode.work().await;
    episode.facts().casualties.insert(machine.id());
    machine.restore_disk(image);
    episode.facts().traces.expect_restore(id);
    let load = episode.start_usual_load();
    sleep(episode.pick([0, 1]) * SECOND).await;
    // The machine may be back before all of its links are.
    if episode.chance(700) {
        episode.world.network().cut(machine.id(), others[0].id());
    }
    drop(machine.start());
    sleep(episode.pick([0, 1, 1]) * SECOND).await;
    drop(load);
    if episode.chance(500) {
        return episode.work().await;
    }
    episode.recover().await;
    for source in others {
        groups::move_away(episode, source, None).await;
    }
}

/// Damages some files of a running machine, and restarts it sooner or later.
pub(super) async fn damage(episode: &Episode) {
    let machine = &episode.machine;
    for group in episode.groups().into_iter().filter(|_| episode.chance(700)) {
        drop(episode.execute(machine, group, Command::ballast(5000)).await);
        episode.snapshot(machine, group).await;
    }
    let (extension, count) = episode.pick([("snap", 9), ("snap", 9), (log_extension(episode), 1)]);
    if extension == "seg" && episode.chance(500) {
        return damage_last_write(episode).await;
    }
    damage_files(episode, extension, count);
    if extension == "snap" && episode.chance(500) {
        groups::move_away(episode, machine, None).await;
    } else if episode.chance(500) {
        episode.work().await;
        episode.recover().await;
    }
    // A start without the cache finds all damage, so none is left for a later episode.
    episode.facts().casualties.insert(machine.id());
    machine.cut_power();
    drop(machine.start().await);
    episode.work().await;
}

/// Starts a host with a bad sector in a large entry that it has just written.
async fn damage_last_write(episode: &Episode) {
    const ENTRY_BYTES: u64 = 30_000;
    let machine = &episode.machine;
    let command = Command::Discard("x".repeat(ENTRY_BYTES as usize));
    drop(episode.execute(machine, GroupId::ROOT, command).await);
    machine.cut_power();
    let files = machine.disk().files().into_iter();
    let segments = files.filter(|(path, _)| path.extension().is_some_and(|end| end == "seg"));
    let Some((path, bytes)) = segments.max() else { return };
    let offset = last_used(&bytes).saturating_sub(episode.below(ENTRY_BYTES));
    episode.world.note(format_args!("{path:?} of {machine:?} fails at {offset}"));
    episode.facts().casualties.insert(machine.id());
    machine.disk().make_unreadable(&path, offset);
    machine.cut_power(); // Empties the cache.
    drop(machine.start().await);
    episode.work().await;
}

/// Gives each of up to `count` files with this extension a flipped bit, or a bad sector.
pub(super) fn damage_files(episode: &Episode, extension: &str, count: usize) {
    let machine = &episode.machine;
    episode.facts().casualties.insert(machine.id());
    for (path, offset) in used_bytes(episode, machine, extension).into_iter().take(count) {
        episode.world.note(format_args!("damage {path:?} of machine {} at {offset}", machine.id()));
        if count == 1 && episode.chance(500) {
            machine.disk().make_unreadable(&path, offset);
        } else {
            machine.disk().corrupt(&path, offset, |byte| byte ^ 1);
        }
    }
}

/// Returns the offset of a byte in each file with this extension, in a random order.
fn used_bytes(episode: &Episode, machine: &Machine, extension: &str) -> Vec<(PathBuf, u64)> {
    let mut files = episode.shuffled(machine.disk().files());
    files.retain(|(path, _)| path.extension().is_some_and(|end| end == extension));
    files.into_iter().map(|(path, bytes)| (path, episode.below(last_used(&bytes)))).collect()
}

/// Returns the offset of the last byte that is not zero.
fn last_used(bytes: &[u8]) -> u64 {
    bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64
}

fn log_extension(episode: &Episode) -> &'static str {
    if episode.plan.has(Need::Hosts) { "seg" } else { "wal" }
}

/// Replaces the disk of one machine, or those of a whole zone if all groups can do without it.
pub(super) async fn lose_disks(episode: &Episode) {
    let mut victims = vec![episode.machine.clone()];
    if episode.plan.has(Need::Zones) && episode.placement().await.at_risk.is_empty() {
        victims = placement::zone_mates(episode);
    }
    for machine in &victims {
        episode.lose_disk(machine);
        drop(machine.start());
    }
    episode.work().await;
}

/// Removes the files of a running machine, which must stop.
pub(super) async fn remove_directory(episode: &Episode) {
    let machine = &episode.machine;
    let write = async |bytes| {
        drop(episode.execute(machine, GroupId::ROOT, Command::Discard("x".repeat(bytes))).await);
    };
    write(0).await; // Opens the session.
    episode.pause(1000).await;
    remove_files(machine, "/raft");
    if episode.chance(500) {
        write(100_000).await; // Needs a new segment.
    }
    sleep(3 * episode.plan.election_timeout.max(SECOND)).await;
    assert!(machine.end().is_some(), "{machine:?} runs without its directory");
    episode.lose_disk(machine);
}

pub(super) fn remove_files(machine: &Machine, dir: &str) {
    let disk = machine.disk();
    for (path, _) in disk.files().iter().filter(|(path, _)| path.starts_with(dir)) {
        disk.remove(path).expect("there is no fault");
        disk.sync_dir(path.parent().unwrap_or(path)).expect("there is no fault");
    }
}

/// Lets the same reads fail on one machine or on all, at a start or later. The data stays intact, so a
/// restart after the errors must bring all of it back.
pub(super) async fn fail_reads(episode: &Episode) {
    episode.suffer().await;
    episode.complete_root().await;
    let _load = episode.start_usual_load();
    let machines = episode.pick([
        vec![episode.machine.clone()],
        episode.world.machines(),
        episode.world.machines(),
    ]);
    let set_aside = || {
        let files = machines.iter().flat_map(|machine| machine.disk().files());
        files.filter(|(path, _)| path.extension().is_some_and(|end| end == "damaged")).count()
    };
    let before = set_aside();
    for _ in 0..3 {
        let after = episode.below(episode.pick([15, 60]));
        let count = episode.pick([1, 2, 3, 8, u64::MAX]);
        episode.world.note(format_args!("{count} reads fail after {after}, on {machines:?}"));
        if episode.chance(800) {
            machines.iter().for_each(Machine::kill);
        }
        for machine in &machines {
            machine.disk().fail_reads(after, count);
            drop(machine.start());
        }
        episode.pause(5000).await;
    }
    machines.iter().for_each(Machine::kill);
    assert!(set_aside() <= before, "an outage of a disk has set a file aside");
}

/// Lets pages of the same file fail on all machines, for some starts. No copy is readable then, but
/// all are intact afterwards.
pub(super) async fn fail_pages(episode: &Episode) {
    episode.suffer().await;
    episode.recover().await;
    let state = if episode.plan.has(Need::Tables) { "db" } else { "snap" };
    let extension = episode.pick([state, log_extension(episode)]);
    let machines = episode.world.machines();
    for machine in &machines {
        machine.cut_power();
        // Most pages of the tables are free.
        for _ in 0..if extension == "db" { 12 } else { 1 } {
            let Some((path, offset)) = used_bytes(episode, machine, extension).pop() else { break };
            episode.world.note(format_args!("{path:?} of {machine:?} fails at {offset}"));
            machine.disk().make_unreadable(&path, offset);
        }
        machine.cut_power(); // Empties the cache.
    }
    for _ in 0..episode.pick([1, 2]) {
        episode.world.heal().await;
        episode.pause(4000).await;
        machines.iter().for_each(Machine::kill);
    }
    machines.iter().for_each(|machine| machine.disk().make_readable());
}

/// Kills a leader while syncs are slow. A successor must commit an entry within the manual's bound.
pub(super) async fn slow_election(episode: &Episode) {
    let timeout = episode.plan.election_timeout;
    let shortest = episode.plan.shortest_timeout();
    let slowest = shortest * if episode.plan.has(Need::Nodes) { 10 } else { 2 };
    let sync_time = episode.pick([shortest / 4, shortest, 2 * shortest, slowest]);
    let group = episode.pick(episode.groups());
    let members = episode.members(group).await;
    let slow = if episode.chance(750) { &members[..] } else { &members[members.len() - 1..] };
    slow.iter().for_each(|member| member.machine.set_sync_time(sync_time));
    let before = members[0].node.status().last;
    let first_term = members[0].node.status().leadership.term.0;
    members[0].machine.kill();
    if members.len() < 3 {
        members[0].machine.start().await.expect("its disk is only slow");
    }
    let commits = |member: &Member| member.leads() && member.node.status().committed > before;
    let electing = until(async || episode.members(group).await.iter().any(commits));
    let syncs = FAILOVER_SYNCS + if episode.plan.has(Need::Nodes) { 0 } else { SEGMENT_SYNCS };
    let bound = FAILOVER_TIMEOUTS * timeout + syncs * sync_time;
    let retry_time = RETRY_TIMEOUTS * timeout + RETRY_SYNCS * sync_time;
    let began = episode.world.elapsed();
    within(bound + RETRIES_MAX * retry_time, "an election on slow disks", electing).await;
    let took = episode.world.elapsed() - began;
    let terms = episode.members(group).await[0].node.status().leadership.term.0 - first_term;
    let bound = bound + terms.saturating_sub(2) as u32 * retry_time;
    assert!(took <= bound, "{terms} elections on slow disks take {took:?}");
    slow.iter().for_each(|member| episode.reset_sync_time(&member.machine));
    // A write that has begun keeps its slow syncs, and one that begins a segment has many.
    let is_stalled = |member: &Member| member.node.status().is_storage_stalled;
    let writing = until(async || !episode.members(group).await.iter().any(is_stalled));
    within(SEGMENT_SYNCS * sync_time, "the last slow write", writing).await;
}

/// Makes all disks slower than the stall timeout. No other member is better, so the leader must stay.
pub(super) async fn slow_write(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let machines = episode.world.machines();
    let write = async || episode.execute(&episode.machine, group, episode.append(0)).await;
    let term = write().await.expect("there is no fault").term;
    sleep(5 * episode.plan.election_timeout).await;
    let sync_time = 4 * episode.plan.election_timeout;
    machines.iter().for_each(|machine| machine.set_sync_time(sync_time));
    drop(tokio::join!(biased; write(), sleep(sync_time + SECOND)));
    let status = episode.members(group).await[0].node.status();
    let stays = status.leadership.is_leader() && status.leadership.term.0 == term;
    assert!(stays, "the leader of term {term} resigns, although all disks are slow: {status:?}");
    machines.iter().for_each(|machine| episode.reset_sync_time(machine));
    // A simulated job that has begun pays the long time for all its syncs. With a new segment, it has a dozen.
    sleep(12 * sync_time).await;
}

/// Deposes a leader while it reads entries for a peer, which its successor replaces. The read then fails,
/// although the disk is only slow.
pub(super) async fn truncate_during_read(episode: &Episode) {
    let members = episode.members(GroupId::ROOT).await;
    let [leader, peer, majority @ ..] = &members[..] else { return };
    let status = leader.node.status();
    if !leader.leads() || status.members.membership.voters().len() != 5 || majority.len() != 3 {
        return;
    }
    let network = episode.world.network();
    let partition = || {
        for other in majority {
            network.cut(leader.machine.id(), other.machine.id());
            network.cut(peer.machine.id(), other.machine.id());
        }
    };
    // These entries are never committed, so their content does not matter.
    let append = async |count| {
        for _ in 0..count {
            drop(timeout(SECOND / 100, leader.node.propose("lost".into())).await);
        }
    };
    partition();
    append(8).await;
    // The peer misses two entries, which the leader may then have only on its disk.
    network.cut(leader.machine.id(), peer.machine.id());
    append(2).await;
    // This write waits for the disk before the read does, and takes the truncation along.
    leader.machine.delay_disk(2 * FAILOVER);
    append(1).await;
    members[1..].iter().for_each(|other| network.reset(leader.machine.id(), other.machine.id()));
    network.heal();
    partition();
    append(1).await;
    let has_replaced = |member: &Member| {
        let status = member.node.status();
        member.leads() && status.committed == status.last
    };
    within(PATIENCE, "an election", until(async || majority.iter().any(has_replaced))).await;
    network.heal();
    sleep(3 * FAILOVER).await;
    leader.machine.heal();
    sleep(SECOND).await;
    assert_eq!(leader.node.status().stopped, None, "a former leader stops on a sound disk");
}
