//! Machines that join, leave and replace each other.

use kontiki::membership::Change;
use kontiki::membership::ChangeMembershipError::{HostInUse, HostSilent};
use kontiki::{ExecuteError, GroupId, Node};
use kontiki_testkit::world::{Fault, Machine};
use tokio::time::sleep;

use super::{Episode, FAILOVER};
use crate::commands::engine::cluster::{host_of, retry, within};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::{Need, SECOND};
use crate::commands::engine::service::{Command, attempt, on};

pub(super) async fn grow(episode: &Episode) {
    episode.add_machine().await;
    episode.work().await;
}

/// Lets a machine leave by itself, while the network fails.
pub(super) async fn leave(episode: &Episode) {
    let machine = &episode.machine;
    episode.ensure_spare().await;
    if episode.plan.has(Need::Unplaced) {
        let own = host_of(machine);
        episode.evacuate(|host| host == own).await;
    }
    let _load = episode.start_usual_load();
    let faults = async {
        episode.world.faults(&[Fault::Partition, Fault::Delay, Fault::Reset], 4 * SECOND).await;
        episode.world.network().heal();
    };
    tokio::join!(biased; leave_root(episode, machine), faults);
}

/// Lets a node leave while its callers are busy. Without a fault, each must learn its outcome.
pub(super) async fn leave_under_load(episode: &Episode) {
    let machine = &episode.machine;
    episode.ensure_spare().await;
    // The callers outlive the process, which ends with the node.
    let world = episode.world.clone();
    let callers = on!(machine, |server| {
        let call = |node: Node<_>| async move {
            loop {
                if let Err(error) = node.execute(Command::Echo(0)).await {
                    return error;
                }
                sleep(SECOND / 1000).await;
            }
        };
        Vec::from_iter((0..10).map(|_| world.spawn(call(server.root.clone()))))
    });
    sleep(SECOND / 2).await;
    leave_root(episode, machine).await;
    for caller in callers.expect("there is no fault") {
        let error = caller.await.expect("it runs");
        assert_ne!(error, ExecuteError::Unknown, "a node that leaves loses an outcome");
    }
}

pub(super) async fn leave_root(episode: &Episode, machine: &Machine) {
    let has_hosts = episode.plan.has(Need::Hosts);
    retry(async || {
        let left = on!(machine, |server| if has_hosts {
            server.host().leave().await.map_err(|error| error.to_string())
        } else {
            server.root.leave().await.map_err(|error| error.to_string())
        });
        left.unwrap_or(Ok(())) // The end of the node is the end of its process.
    })
    .await;
    machine.uninstall();
}

/// Removes a healthy machine from the root, or replaces it by one that starts later.
pub(super) async fn replace(episode: &Episode) {
    let old = &episode.machine;
    let host = host_of(old);
    episode.facts().leaving = Some(old.id());
    let new = episode.new_machine();
    let both = [Change::Remove(node_id(host)), Change::AddVoter(episode.as_member(&new))];
    let caller = episode.any_machine();
    let request =
        |shrinks| episode.request(&caller, GroupId::ROOT, &both[..if shrinks { 1 } else { 2 }]);
    let may_shrink = episode.world.machines().len() > 3;
    let shrinks = may_shrink && episode.chance(600);
    let mut is_silent = caller.id() != old.id() && episode.chance(if shrinks { 900 } else { 300 });
    match episode.below(3) {
        _ if is_silent => {
            episode.world.network().isolate(old.id());
            sleep(FAILOVER).await;
        }
        0 => episode.restart(&caller).await,
        1 => episode.world.network().cut(caller.id(), old.id()),
        _ => {}
    }
    let mut changed = request(shrinks).await;
    if let Some(Err(HostInUse { .. } | HostSilent { .. })) = changed {
        is_silent = false;
        episode.world.heal().await;
        episode.evacuate(|other| other == host).await;
        changed = request(may_shrink && episode.chance(200)).await;
    }
    for group in episode.shards().into_iter().filter(|_| changed == Some(Ok(()))) {
        let stays =
            episode.replicas_of(group).await.iter().any(|(other, _)| other.id() != old.id());
        assert!(stays, "{old:?} leaves with the only replica of group {group}");
    }
    let is_leaving = !is_silent && changed == Some(Ok(()));
    // The new machine may be late, while the service keeps growing.
    if is_leaving && episode.plan.has(Need::Hosts) && episode.chance(800) {
        sleep(episode.plan.call_time()).await;
        episode.create_on(&caller, vec![host]).await;
    }
    let tasks = (episode.start_usual_load(), episode.start_operator());
    episode.pause(8000).await;
    drop(tasks);
    let taken = episode.replicas_on(old).await;
    assert!(!is_leaving || taken.is_empty(), "a host that is leaving has replicas: {taken:?}");
    episode.world.heal().await;
    if episode.committed_hosts().await.member(node_id(new.id())).is_some() {
        episode.install(&new, 2);
    }
}

/// Lets a new machine join and lead while a member is down. That member must then follow a leader of
/// which it has never heard.
pub(super) async fn unknown_leader(episode: &Episode) {
    let Episode { machine: absent, others, .. } = episode;
    absent.kill();
    sleep(FAILOVER).await;
    let new = Some(node_id(episode.add_machine().await.id()));
    retry(async || attempt!(others[0], |server| server.root.transfer_leadership(new).await)).await;
    absent.start().await.expect("there is no fault");
    let called = episode.execute(absent, GroupId::ROOT, Command::Read(0)).await;
    assert!(called.is_ok(), "under a leader that it did not know, {absent:?} answers {called:?}");
}

/// Lets three nodes remove themselves at the same time. Each must soon get its answer.
pub(super) async fn leave_at_once(episode: &Episode) {
    let spread_ms = episode.pick([1, 10, 30]);
    for member in episode.shuffled(episode.members(GroupId::ROOT).await).into_iter().take(3) {
        episode.begin(async move {
            let removal = member.node.change_membership(Change::Remove(member.id).into());
            drop(within(3 * SECOND, "the removal of a node by itself", removal).await);
        });
        sleep(SECOND / 1000 * episode.below(spread_ms) as u32).await;
    }
    episode.finish_pending().await;
}
