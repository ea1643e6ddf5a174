//! Real networks: strangers, new addresses, late names, slow links and damaged bytes.

use std::time::Duration;

use kontiki::membership::Change;
use kontiki::{Builder, CallerLimits, GroupId, StartErrorKind};
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::{Episode, disks};
use crate::commands::engine::cluster::{OUTSIDE, host_of, retry, root, within};
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, Lists};

const MEGABIT: u64 = 125_000;
/// A machine that never becomes a member.
const OUTSIDER: u64 = 101;

/// Returns the id and the address of each member.
fn members(episode: &Episode) -> Vec<(u64, String)> {
    let machines = episode.world.machines();
    machines.iter().map(|machine| (host_of(machine), episode.address_of(machine))).collect()
}

/// Lets the node of another group take the address of a member. The others must report it, and serve.
pub(super) async fn stranger(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let id = host_of(machine);
    let other = host_of(&others[0]);
    let ours = members(episode);
    machine.kill();
    let node = |id| episode.plan.configure(machine.builder(id)).data_dir(format!("/stranger/{id}"));
    let theirs =
        [(id, 1), (other, 2)].map(|(id, port)| (id, format!("machine{}:{port}", machine.id())));
    let start =
        async |builder: Builder| builder.start(Lists::<1>::default()).await.expect("it starts");
    let first = start(node(id).members(theirs.clone())).await;
    let second = start(node(other).members(theirs)).await;
    first.execute(Command::Append(0, 0)).await.expect("its group serves");
    if episode.chance(500) {
        drop(first.change_membership(Change::Remove(node_id(other)).into()).await);
    }
    sleep(SECOND).await;
    tokio::join!(first.shutdown(), second.shutdown());

    episode.world.note(format_args!("a stranger has the address of machine {}", machine.id()));
    let _stranger = start(node(id).members(ours).serve_callers(CallerLimits::default())).await;
    sleep(3 * SECOND).await;
    for member in others {
        let called = episode.execute(member, GroupId::ROOT, Command::Read(0)).await;
        let conflicts = root(member).map(|node| node.status().conflicts.len());
        assert!(
            called.is_ok() && conflicts > Some(0),
            "beside a stranger, {member:?} answers {called:?}, with {conflicts:?} conflicts"
        );
    }
    machine.kill();
    disks::remove_files(machine, "/stranger");
}

/// Starts a founder with an empty directory, perhaps far away. It must not found a second group.
pub(super) async fn late_founder(episode: &Episode) {
    let outsider = episode.world.machine(OUTSIDER);
    let delay = Duration::from_millis(episode.below(900));
    for machine in episode.world.machines() {
        episode.world.network().delay(OUTSIDER, machine.id(), delay);
    }
    let mut list = episode.shuffled(members(episode));
    let (id, expected) = episode
        .pick([(OUTSIDER, StartErrorKind::NotMember), (list[0].0, StartErrorKind::DiskLost)]);
    list.retain(|(other, _)| *other != id);
    list.push((id, outsider.address()));
    let builder = episode.plan.configure(outsider.builder(id)).members(list);
    let error = builder.start(Lists::<1>::default()).await.err();
    assert_eq!(error.map(|error| error.kind()), Some(expected), "a founder meets the group");
}

/// Restarts some or all machines under new names, which are missing or wrong at first.
pub(super) async fn relocate(episode: &Episode) {
    let mut moving = episode.shuffled(episode.world.machines());
    moving.truncate(episode.pick([1, 2, usize::MAX]));
    let port = 10_000 + episode.below(50_000);
    let name = |machine: &Machine| format!("pod{}-{port}", machine.id());
    for machine in &moving {
        machine.kill();
        episode
            .facts()
            .deployment
            .addresses
            .insert(machine.id(), format!("{}:{port}", name(machine)));
        if episode.chance(500) {
            episode.world.network().set_name(&name(machine), episode.any_machine().id());
        }
    }
    let starts: Vec<_> = moving.iter().map(Machine::start).collect();
    for machine in &moving {
        episode.pause(1000).await;
        episode.world.network().set_name(&name(machine), machine.id());
    }
    for start in starts {
        start.await.expect("a late name fails no start");
    }
    episode.work().await;
    episode.world.heal().await;
    episode.finish_pending().await;
    retry(async || {
        episode.complete_root().await;
        let given = members(episode);
        let stored = episode.committed_hosts().await;
        let mut stored =
            stored.members().iter().map(|member| (member.id.get(), member.address.clone()));
        let stale = stored.find(|member| !given.contains(member));
        stale.map_or(Ok(()), |stale| Err(format!("the group keeps the address {stale:?}")))
    })
    .await;
    episode.connect_caller(&episode.machine).await;
}

/// Sends a large command of the root to a follower behind a slow link, which may restart meanwhile.
pub(super) async fn catch_up(episode: &Episode) {
    let members = episode.members(GroupId::ROOT).await;
    let leader = &members[0].machine;
    let far = &members[1].machine;
    let network = episode.world.network();
    network.throttle(leader.id(), far.id(), MEGABIT);
    network.delay(leader.id(), far.id(), Duration::from_millis(episode.below(300)));
    far.set_sync_time(episode.pick([0, 20]) * SECOND / 1000);
    if episode.chance(700) {
        far.kill();
    }
    let sent = network.bytes_sent(leader.id(), far.id());
    let execute = |bytes| episode.execute(leader, GroupId::ROOT, Command::ballast(bytes));
    let small = || episode.execute(leader, GroupId::ROOT, Command::Discard("x".repeat(1000)));
    for call in [small(), execute(6 * MEGABIT), small(), small(), small(), small()] {
        call.await.expect("a majority is near");
    }
    let index = members[0].node.status().committed;
    far.start().await.expect("there is no fault");
    let node = root(far).expect("it runs");
    within(5 * SECOND, "a connection on a slow link", node.leader()).await;
    let mut applied = node.applied();
    within(10 * SECOND, "a large entry on a slow link", applied.at_least(index)).await;
    sleep(3 * SECOND).await; // A second copy would follow the first.
    let sent = network.bytes_sent(leader.id(), far.id()) - sent;
    assert!(sent < 8 * MEGABIT, "{far:?} was sent {sent} bytes");
    episode.reset_sync_time(far);
    drop(execute(0).await); // A large state would slow the rest of the run down.
}

/// Sends a command that takes up to four seconds on the links of its caller.
pub(super) async fn slow_caller(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let here = episode.replicas_on(machine).await;
    let mut elsewhere = episode.shards();
    elsewhere.retain(|group| here.iter().all(|replica| replica.id != *group));
    let Some(group) = episode.try_pick(elsewhere) else { return };
    for other in others {
        episode.world.network().throttle(machine.id(), other.id(), MEGABIT);
    }
    for bytes in [MEGABIT * episode.pick([1, 3, 4]), 0] {
        let result = episode.execute(machine, group, Command::ballast(bytes)).await;
        assert!(result.is_ok(), "group {group} answers {result:?} over a slow link");
    }
}

/// Changes bits on all links, also on those of the caller outside, while a machine catches up.
pub(super) async fn flip_bits(episode: &Episode) {
    let network = episode.world.network();
    let ids = Vec::from_iter(episode.world.machines().iter().map(Machine::id).chain([OUTSIDE]));
    let links = || ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to)));
    let per_mille = episode.pick([5, 20, 60]);
    for (from, to) in links().filter(|(from, to)| from != to) {
        network.flip_bits(from, to, per_mille);
    }
    let appends = episode.start(Load { mix: Mix::Appends, pause_ms: 60, group: None });
    episode.machine.kill();
    episode.pause(2000).await;
    drop(episode.machine.start());
    episode.work().await;
    drop(appends);
    network.heal();
    // A connection whose framing is damaged may stall for two minutes, and only after further traffic.
    links().filter(|(from, to)| from < to).for_each(|(from, to)| network.reset(from, to));
}
