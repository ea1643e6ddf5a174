//! Groups that share hosts. The trouble of one group or host must not spread to the others.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use kontiki::GroupId;
use kontiki::host::GroupStatus;
use kontiki::membership::{Change, ChangeMembershipError, ChangeSet, NewMember};
use kontiki_platform::JoinSet;
use kontiki_testkit::disk::{Fault, Operation};
use kontiki_testkit::world::Machine;
use tokio::time::{Instant, sleep, timeout};

use super::{Episode, FAILOVER, disks};
use crate::commands::engine::calls::Via;
use crate::commands::engine::checks::contents;
use crate::commands::engine::cluster::{
    Member, PATIENCE, host_of, hosts_of, is_shard, retry, root, within,
};
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::{Need, SECOND};
use crate::commands::engine::service::{Command, KIND, attempt, on};

const FILE: &str = "/raft/backup";
/// An id that no machine has.
const ABSENT: u64 = 102;
/// The time for a move between sound machines.
const MOVE_MAX: Duration = Duration::from_secs(4);
/// More small calls than one connection between hosts has room for.
const CROWD: usize = 4200;
/// The syncs of the batches for which a call waits: the leader and a follower each write its entry after
/// the batch that is in flight there.
const CALL_SYNCS: u32 = 4;
/// The further syncs with which a shared log starts a segment. Removing one takes one.
/// `raft-storage/tests/wal/syncs.rs` counts both.
const SEGMENT_START_SYNCS: u32 = 9;
/// The time of an election, in syncs. A leader may resign while it waits for a new segment.
const ELECTION_SYNCS: u32 = 6;

/// Restores a backup, or a salvaged replica, as a new group. Its state counts as a read of the old one.
pub(super) async fn copy(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let replica = episode.try_pick(episode.replicas_on(machine).await);
    let Some(GroupStatus { id: old, .. }) = replica else { return };
    drop(episode.execute(episode.any_way(), old, episode.append(0)).await);
    let read = episode.facts().ledger.begin_read(machine.id(), old, 0);
    let new = episode.next_group();
    let hosts = [machine, &others[0], &others[1]].map(host_of);
    let is_salvaged = episode.chance(500);
    let has_tables = episode.plan.has(Need::Tables);
    let restored = attempt!(machine, |server| {
        if is_salvaged {
            sleep(SECOND).await;
            server.salvage(old, Lists::new(has_tables), FILE).await?;
        } else {
            server.open(old).await?.backup(FILE).await?;
        }
        Ok::<_, kontiki::Error>(server.host().restore(new, hosts, KIND, FILE).await?)
    });
    restored.expect("there is no fault");
    let mut copy = contents(machine, new).await.expect("it has a replica").expect("it serves");
    episode.facts().ledger.end_read(read, copy.lists.remove(&0));
    episode.doom(new);
}

/// Salvages a replica that keeps compacting its log.
pub(super) async fn salvage(episode: &Episode) {
    let Some(group) = episode.try_pick(episode.shards()) else { return };
    let machine = episode.pick(episode.members(group).await).machine;
    let _load = episode.start(Load { mix: Mix::Appends, pause_ms: 1000, group: Some(group) });
    machine.delay_disk(SECOND / 30);
    for _ in 0..100 {
        let has_tables = episode.plan.has(Need::Tables);
        let salvaged =
            attempt!(machine, |server| server.salvage(group, Lists::new(has_tables), FILE).await);
        salvaged.expect("there is no fault");
    }
}

/// Damages the snapshot of a group's only replica. Unless it is the founder, it then knows no members.
pub(super) async fn strand(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let founder = episode.pick([machine, &others[0]]);
    let group = episode.create_on(founder, vec![host_of(founder)]).await;
    if founder.id() != machine.id() {
        episode.move_between(founder, group, host_of(founder), host_of(machine)).await;
        episode.recover().await;
    }
    episode.execute(machine, group, Command::ballast(10_000)).await.expect("there is no fault");
    episode.snapshot(machine, group).await;
    episode.machine.stop().await;
    disks::damage_files(episode, "snap", usize::MAX);
    episode.complete_root().await;
    retry(async || {
        let replicas = episode.replicas_of(group).await;
        let mut failures = replicas.iter().filter_map(|(_, replica)| replica.failure.as_ref());
        if failures.any(|failure| failure.contains("damage")) {
            return Ok(());
        }
        let served = episode.execute(&episode.machine, group, Command::Echo(0)).await;
        served
            .map(drop)
            .map_err(|error| format!("no replica names the damage: {error}: {replicas:?}"))
    })
    .await;
}

/// Damages the snapshot of a running leader, which must take another one for a new replica.
pub(super) async fn resend(episode: &Episode) {
    create_sole_replica(episode, 10_000).await;
    disks::damage_files(episode, "snap", usize::MAX);
    move_away(episode, &episode.machine, None).await;
    episode.machine.cut_power();
}

/// Lets a snapshot fail just before its group goes to sleep. It must be repeated.
pub(super) async fn fail_snapshot(episode: &Episode) {
    let machine = &episode.machine;
    let group = create_sole_replica(episode, 0).await;
    episode.execute(machine, group, episode.append(0)).await.expect("there is no fault");
    machine.disk().inject(Operation::Rename, 1, Fault::Error(Fault::IO));
    episode.snapshot(machine, group).await;
}

/// Replaces the disk of a host, which must get its replicas back without an operator.
pub(super) async fn reclaim(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let group =
        episode.create_on(machine, [machine, &others[0], &others[1]].map(host_of).into()).await;
    episode.recover().await;
    episode.lose_disk(machine);
    episode.suffer().await;
    episode.complete_root().await;
    retry(async || attempt!(machine, |server| server.open(group).await.map(drop))).await;
}

/// Removes a host that was announced and never came. Its silence must not use up a short call timeout.
pub(super) async fn dismiss(episode: &Episode) {
    let id = node_id(ABSENT);
    episode.change(Change::AddLearner(NewMember { id, address: "absent:7000".into() })).await;
    retry(async || {
        let changes = vec![Change::Remove(id)];
        let set = ChangeSet { changes, force: true, ..ChangeSet::default() };
        let removed = attempt!(episode.machine, |server| server.root.change_membership(set).await);
        let is_gone = episode.committed_hosts().await.was_removed(id);
        is_gone.then_some(()).ok_or(format!("the removal of an absent host gets {removed:?}"))
    })
    .await;
}

/// Begins moves that must not end: one is cancelled, and one leads to a host that has removed the group.
pub(super) async fn thwart_moves(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let group = create_sole_replica(episode, 500_000).await;
    move_and_return(episode, group, machine, &others[0]).await;
    for other in others {
        episode.world.network().throttle(machine.id(), other.id(), 125_000);
    }
    let falling_silent = async {
        sleep(SECOND).await;
        episode.world.network().isolate(machine.id());
    };
    let _ = tokio::join!(biased; timeout(2 * MOVE_MAX, episode.move_any(machine, group)), falling_silent);
    episode.world.network().heal();
    episode.remove(&others[0], group).await;
    let moving = episode.move_between(machine, group, machine.id(), others[0].id());
    drop(timeout(MOVE_MAX, moving).await);
}

/// Upgrades one host, after replicas have moved. No group with a member of release 1 may activate version 2.
pub(super) async fn activate_early(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let group = episode.create_on(machine, vec![host_of(machine), host_of(&others[0])]).await;
    move_and_return(episode, group, &others[0], &others[1]).await;
    episode.upgrade(machine).await;
    sleep(FAILOVER).await;
    let is_old = |member: &Member| episode.facts().deployment.releases[&member.machine.id()] == 1;
    for group in episode.groups() {
        let is_early = episode.members(group).await.iter().any(is_old);
        let is_active = episode.activate(machine, group).await;
        assert!(!(is_early && is_active), "group {group} activates a version that a member lacks");
    }
    episode.doom(group);
}

/// Stops two machines while a crowd calls one group. Groups with a majority must stay quick, and an
/// operation that needs the root must change nothing without it.
pub(super) async fn outage(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    others[..2].iter().for_each(Machine::cut_power);
    sleep(FAILOVER).await;
    let mut healthy = Vec::new();
    let mut crowd = None;
    for group in episode.shuffled(episode.shards()) {
        if episode.members(group).await.iter().any(Member::leads) {
            healthy.push(group);
        } else if crowd.is_none() {
            crowd = on!(machine, |server| {
                let remotes = (0..CROWD).map(|_| server.remote(group));
                JoinSet::from_iter(
                    remotes.map(async |remote| remote.execute(Command::Echo(0)).await),
                )
            });
            sleep(SECOND / 10).await;
        }
    }
    for group in healthy {
        let call = episode.execute(Via::Remote(machine.clone()), group, Command::Read(0));
        within(SECOND / 2, "a call beside a crowd", call).await.expect("its group is healthy");
    }
    drop(crowd);
    let shards = episode.replicas_on(machine).await.into_iter().map(|replica| replica.id);
    if let Some(group) = episode.try_pick(shards.filter(|group| is_shard(*group))) {
        let is_removed = episode.remove(machine, group).await;
        let is_left = episode.replicas_on(machine).await.iter().any(|replica| replica.id == group);
        assert_ne!(is_removed, is_left, "the result of a removal contradicts its effect");
    }
}

/// Separates all hosts until their groups sleep without a leader. They must elect one without a caller.
pub(super) async fn reunite(episode: &Episode) {
    let network = episode.world.network();
    episode.world.machines().iter().for_each(|machine| network.isolate(machine.id()));
    // By then, the replicas rarely wake to ask whether they were removed.
    sleep(50 * SECOND).await;
    episode.world.heal().await;
    sleep(2 * FAILOVER).await;
    for group in episode.shards() {
        let has_leader = episode.members(group).await.iter().any(Member::leads);
        assert!(has_leader, "group {group} sleeps without a leader");
    }
}

/// Gives a host further groups, and moves all of them away, perhaps while another host is slow.
pub(super) async fn empty_host(episode: &Episode) {
    let mut further = Vec::new();
    for _ in 0..episode.below(7) {
        further.push(create_sole_replica(episode, episode.below(100_000)).await);
    }
    let slow = episode.others.first().filter(|_| episode.chance(700));
    slow.iter().for_each(|machine| machine.delay_disk(2 * SECOND));
    move_away(episode, &episode.machine, slow.map(host_of)).await;
    further.into_iter().for_each(|group| episode.doom(group));
}

/// Moves the replicas of a host to random others, and lets the moves overlap. Each must succeed at its
/// first attempt, unless it needs the slow host.
pub(super) async fn move_away(episode: &Episode, source: &Machine, slow: Option<u64>) {
    let Some(root) = root(source).filter(|_| episode.plan.has(Need::Unplaced)) else { return };
    let hosts = hosts_of(&root);
    let from = root.status().id.get();
    for group in episode.shards() {
        let members =
            attempt!(source, |server| server.open(group).await.map(|node| hosts_of(&node)));
        let Ok(members) = members else { continue };
        let free = hosts.iter().filter(|host| !members.contains(host));
        let Some(&to) = episode.try_pick(free) else { continue };
        // A member whose host has left stays if no host was free.
        let is_sound = |host: &u64| slow != Some(*host) && hosts.contains(host);
        let is_bounded = members.iter().chain([&to]).all(is_sound)
            && episode.plan.has(Need::Usual)
            && episode.plan.has(Need::Unpaced);
        let cluster = episode.cluster.clone();
        let source = source.clone();
        episode.begin(async move {
            let deadline = Instant::now() + MOVE_MAX;
            let has_moved = cluster.move_between(&source, group, from, to).await;
            let is_in_time = has_moved && Instant::now() < deadline;
            assert!(is_in_time || !is_bounded, "the move of group {group} to host {to} is late");
        });
        episode.pause(if slow.is_some() { 4000 } else { 100 }).await;
    }
    episode.finish_pending().await;
}

/// Tries to remove a running host with the only replica of a group, while its port is refused.
pub(super) async fn firewall(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let group = create_sole_replica(episode, 0).await;
    let is_mutual = episode.chance(500);
    for other in others {
        episode.world.network().refuse(other.id(), machine.id());
        if is_mutual {
            episode.world.network().refuse(machine.id(), other.id());
        }
    }
    sleep(FAILOVER).await;
    let removal = [Change::Remove(node_id(host_of(machine)))];
    let removed = episode.request(&others[0], GroupId::ROOT, &removal).await;
    let is_refused = matches!(removed, Some(Err(ChangeMembershipError::HostSilent { .. })));
    assert!(is_refused, "the removal of a host behind a firewall gets {removed:?}");
    episode.doom(group);
}

/// Makes each sync slower than two election timeouts. Remote calls must succeed, and may take only the
/// time of the syncs for which they can wait.
pub(super) async fn slow_remote(episode: &Episode) {
    const SYNC_TIME: Duration = Duration::from_millis(2100);
    let Some(group) = episode.try_pick(episode.shards()) else { return };
    let call = async || episode.execute(Via::Outside, group, Command::Read(0)).await;
    episode.connect_caller_with(&episode.machine, PATIENCE).await;
    call().await.expect("there is no fault");
    let machines = episode.world.machines();
    machines.iter().for_each(|machine| machine.set_sync_time(SYNC_TIME));
    // The syncs add up over the calls, because a call may wait for a write of the one before it.
    let mut syncs = 0;
    let mut before = segments(episode);
    let began = Instant::now();
    for _ in 0..episode.pick([1, 12]) {
        let result = call().await;
        let after = segments(episode);
        let started = after.difference(&before).count() as u32;
        let removed = before.difference(&after).count() as u32;
        before = after;
        syncs += CALL_SYNCS + started * (SEGMENT_START_SYNCS + ELECTION_SYNCS) + removed;
        let took = began.elapsed();
        assert!(
            result.is_ok() && took <= syncs * SYNC_TIME + SECOND,
            "the slow group {group} answers {result:?} after {took:?}, and may wait for {syncs} syncs"
        );
    }
    machines.iter().for_each(|machine| episode.reset_sync_time(machine));
    episode.connect_caller(&episode.machine).await;
}

/// Returns the segments of the shared logs of all hosts.
fn segments(episode: &Episode) -> BTreeSet<(u64, PathBuf)> {
    let mut segments = BTreeSet::new();
    for machine in episode.world.machines() {
        let paths = machine.disk().files().into_iter().map(|(path, _)| (machine.id(), path));
        segments.extend(paths.filter(|(_, path)| path.extension() == Some("seg".as_ref())));
    }
    segments
}

/// Moves a replica away and back. Later members on both hosts have other ids than their hosts.
async fn move_and_return(episode: &Episode, group: GroupId, home: &Machine, away: &Machine) {
    for (from, to) in [(home, away), (away, home)] {
        episode.move_between(from, group, from.id(), to.id()).await;
        sleep(SECOND).await;
    }
}

/// Creates a group on one host, with a snapshot of this size.
async fn create_sole_replica(episode: &Episode, bytes: u64) -> GroupId {
    let machine = &episode.machine;
    let group = episode.create_on(machine, vec![host_of(machine)]).await;
    episode.execute(machine, group, Command::ballast(bytes)).await.expect("there is no fault");
    episode.snapshot(machine, group).await;
    group
}
