//! Machines that come and go while another change is pending. The group must heal without an operator.

use kontiki::kontiki_grpc::{Config, discover};
use kontiki::membership::{Change, MemberState, Membership};
use kontiki::{GroupId, StopReason};
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::{Episode, FAILOVER, advice, growth};
use crate::commands::engine::cluster::{OUTSIDE, host_of, retry, root, until, within};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::{Need, SECOND};
use crate::commands::engine::program::BACKUP;

/// Lets a new voter die while it catches up, and another member lose its disk afterwards.
pub(super) async fn lose_learner(episode: &Episode) {
    // A silent host leaves only while no group is lost.
    vacate(episode, &[&episode.machine]).await;
    let _load = episode.start_usual_load();
    let learner = episode.add_machine().await;
    let id = node_id(learner.id());
    interrupt(episode, &learner, |group| {
        group.member(id).is_some_and(|member| member.incarnation.is_some())
    })
    .await;
    sleep(FAILOVER).await;
    if episode.committed_hosts().await.is_voter(id) {
        return; // The next loss would be that of the majority.
    }
    episode.lose_disk(&episode.machine);
    regain(episode, &episode.machine).await;
    if episode.chance(500) {
        learner.uninstall();
        episode.change(Change::Remove(id)).await;
    }
}

/// Starts a member without its volume, which is mounted again during the replacement or after it.
pub(super) async fn return_volume(episode: &Episode) {
    let machine = &episode.machine;
    let _load = episode.start_usual_load();
    let before = episode.committed_hosts().await;
    machine.kill();
    let volume = machine.disk().files();
    episode.lose_disk(machine);
    if episode.chance(750) {
        interrupt(episode, machine, |group| {
            group.members().iter().any(|member| before.member(member.id).is_none())
        })
        .await;
    } else {
        regain(episode, machine).await;
    }
    machine.lose_disk();
    volume.iter().for_each(|(path, bytes)| machine.disk().put_file(path, bytes));
    episode.facts().deployment.lets_removed_return = true;
    regain(episode, machine).await;
    episode.facts().deployment.lets_removed_return = false;
}

/// Lets two of five voters lose their disks. The replacement of one must not wait for the other.
pub(super) async fn lose_two(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let [_, second, _, _, ..] = &others[..] else { return };
    vacate(episode, &[machine, second]).await;
    let _load = episode.start_usual_load();
    episode.lose_disk(machine);
    episode.lose_disk(second);
    drop(machine.start());
    episode.pause(4000).await;
    if episode.chance(500) {
        machine.cut_power();
    }
    regain(episode, second).await;
}

/// Lets a member lose its disk while another machine joins or leaves.
pub(super) async fn overlap(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let leaves = episode.chance(500);
    if leaves {
        episode.ensure_spare().await;
        vacate(episode, &[machine]).await;
    }
    let _load = episode.start_usual_load();
    let changing = async {
        episode.pause(3000).await;
        if leaves {
            growth::leave_root(episode, machine).await;
        } else {
            episode.add_machine().await;
        }
    };
    let losing = async {
        episode.pause(2000).await;
        episode.lose_disk(&others[0]);
        regain(episode, &others[0]).await;
    };
    tokio::join!(biased; changing, losing);
}

/// Lets a node leave before it has replaced its earlier generation. Both must go.
pub(super) async fn leave_early(episode: &Episode) {
    let machine = &episode.machine;
    episode.ensure_spare().await;
    vacate(episode, &[machine]).await;
    let _load = episode.start_usual_load();
    episode.lose_disk(machine);
    retry(async || machine.start().await.map_err(|end| end.to_string())).await;
    machine.delay_disk(SECOND / episode.pick([4, 1000]));
    let node = root(machine).expect("it runs");
    growth::leave_root(episode, machine).await;
    let end = node.status().stopped;
    assert!(
        !matches!(end, Some(StopReason::WrongDisk(_))),
        "a node that has left stops with {end:?}"
    );
}

/// Recovers the cluster from a member that loses its disk both before and after that.
pub(super) async fn lose_survivor(episode: &Episode) {
    let survivor = &episode.world.machines()[0];
    episode.lose_disk(survivor);
    episode.work().await;
    episode.recover().await;
    advice::lost_majority(episode).await;
    episode.lose_disk(survivor);
    episode.work().await;
}

/// Replaces all other members by new machines while one is unreachable.
pub(super) async fn exchange_others(episode: &Episode) {
    let Episode { machine: absent, others, .. } = episode;
    let _load = episode.start_usual_load();
    episode.world.network().isolate(absent.id());
    for old in others {
        regain(episode, &episode.add_machine().await).await;
        growth::leave_root(episode, old).await;
    }
}

/// Replaces the disk of each member in turn while the caller outside is unreachable.
pub(super) async fn pause_caller(episode: &Episode) {
    let load = episode.start_usual_load();
    episode.world.network().isolate(OUTSIDE);
    for machine in episode.world.machines() {
        episode.lose_disk(&machine);
        regain(episode, &machine).await;
    }
    drop(load);
    episode.finish_pending().await;
    episode.world.network().heal();
    // Without a secret or a cluster id, nothing tells the caller that this is its cluster.
    if !episode.plan.has_secret && episode.facts().deployment.is_first_cluster() {
        episode.connect_caller(&episode.machine).await;
    }
}

/// Scales up by two, down, and up again with the same ids, as a StatefulSet does.
pub(super) async fn scale(episode: &Episode) {
    let pods = [episode.add_machine().await, episode.add_machine().await];
    episode.recover().await;
    let _load = episode.start_usual_load();
    for pod in pods.iter().rev() {
        growth::leave_root(episode, pod).await;
    }
    episode.install(&pods[0], 2);
    drop(pods[0].start().await);
    sleep(FAILOVER).await;
    assert!(pods[0].end().is_some(), "a removed volume returns without the setting");
    episode.facts().deployment.lets_removed_return = true;
    for pod in &pods {
        if episode.chance(500) {
            episode.lose_disk(pod);
        }
        episode.install(pod, 2);
    }
    tokio::join!(biased; regain(episode, &pods[0]), regain(episode, &pods[1]));
    episode.facts().deployment.lets_removed_return = false;
}

/// Loses one instance after the other, as an autoscaling group does. Each successor has a new id, a new
/// address, or both.
pub(super) async fn lose_instances(episode: &Episode) {
    episode.facts().deployment.replaces_after = Some(episode.pick([5, 20]) * SECOND);
    roll(episode).await;
    for old in &episode.others[..2] {
        // Only an operator may give up a host that has the only replica of a group.
        vacate(episode, &[old]).await;
        let load = episode.start_usual_load();
        old.cut_power();
        episode.lose_disk(old);
        episode.pause(8000).await;
        let new = if episode.chance(300) { old.clone() } else { episode.new_machine() };
        let mut address = format!("machine{}:{}", new.id(), 10_000 + episode.below(50_000));
        if new.id() != old.id() && episode.chance(500) {
            address = episode.address_of(old);
            let (name, _) = address.split_once(':').expect("it has a port");
            episode.world.network().set_name(name, new.id());
        }
        episode.facts().deployment.addresses.insert(new.id(), address);
        old.uninstall();
        episode.install(&new, 2);
        regain(episode, &new).await;
        drop(load);
        episode.recover().await;
    }
    episode.facts().deployment.replaces_after = None;
    roll(episode).await;
}

/// Starts a new machine with an address that leads nowhere, and corrects it.
pub(super) async fn correct_address(episode: &Episode) {
    let _load = episode.start_usual_load();
    let new = episode.new_machine();
    let wrong = episode.pick(["0.0.0.0:7000", "no port"]);
    episode.facts().deployment.addresses.insert(new.id(), wrong.to_owned());
    episode.install(&new, 2);
    new.start().await.expect_err("no member can reach it");
    // The deployment gives its backup to a machine that takes a founder's place in the list.
    let mut paths: Vec<_> = new.disk().files().into_iter().map(|(path, _)| path).collect();
    paths.retain(|path| path != BACKUP);
    assert!(paths.is_empty(), "a refused start has written {paths:?}");
    episode.facts().deployment.addresses.remove(&new.id());
    regain(episode, &new).await;
}

/// Introduces a secret in the manual's two steps. Without the feature `tls`, only the addresses change.
pub(super) async fn introduce_secret(episode: &Episode) {
    let machines = episode.world.machines();
    let before = episode.facts().deployment.addresses.clone();
    for machine in &machines {
        let open = format!("http://{}", episode.address_of(machine));
        if episode.chance(500) {
            episode.change(Change::SetAddress(node_id(machine.id()), open.clone())).await;
        }
        episode.facts().deployment.addresses.insert(machine.id(), open);
    }
    episode.facts().deployment.has_new_secret = true;
    roll(episode).await;
    episode.facts().deployment.addresses = before;
    episode.connect_caller(&episode.machine).await;
    roll(episode).await;
    for machine in &machines {
        let address = episode.address_of(machine);
        let asking = machine.spawn(async move { discover(&address, &Config::default()).await });
        let is_open = asking.await.expect("it runs").is_ok();
        assert_ne!(is_open, episode.facts().deployment.has_new_secret, "plaintext at {machine:?}");
    }
}

/// Restarts one machine after the other under load, so that all have the present settings.
pub(super) async fn roll(episode: &Episode) {
    let load = episode.start_usual_load();
    for machine in episode.world.machines() {
        machine.stop().await;
        regain(episode, &machine).await;
    }
    drop(load);
    episode.recover().await;
}

/// Moves the replicas of these machines to others, unless placement does that.
async fn vacate(episode: &Episode, machines: &[&Machine]) {
    if episode.plan.has(Need::Unplaced) {
        let hosts: Vec<_> = machines.iter().copied().map(host_of).collect();
        episode.evacuate(|host| hosts.contains(&host)).await;
    }
}

/// Runs a machine on slow links, and cuts its power once the members of the root satisfy `holds`.
async fn interrupt(episode: &Episode, machine: &Machine, holds: impl Fn(&Membership) -> bool) {
    let witness = root(&episode.others[0]).expect("it runs");
    for other in episode.world.machines() {
        episode.world.network().delay(other.id(), machine.id(), SECOND / 10);
    }
    let admitted = until(async || {
        drop(machine.start());
        holds(&witness.status().members.membership)
    });
    within(60 * SECOND, "the admission of a node", admitted).await;
    episode.pause(episode.pick([1, 1, 1500])).await;
    machine.cut_power();
}

/// Restarts a machine as a supervisor does, until it serves as the only generation of its id.
async fn regain(episode: &Episode, machine: &Machine) {
    retry(async || {
        machine.start().await.map_err(|end| format!("{machine:?} does not start: {end}"))?;
        episode.read(machine.into(), GroupId::ROOT, 0).await?;
        let status = root(machine).ok_or("it has stopped")?.status();
        let group = &status.members.membership;
        let members = group.members().iter();
        let mut own = members.filter(|member| status.given_id(member.id).id == machine.id());
        let is_settled = own.all(|member| {
            member.id == status.id
                && [MemberState::VOTER, MemberState::LEARNER].contains(&member.state)
        });
        if !is_settled || group.is_joint() || status.members.index > status.applied {
            return Err(format!("{machine:?} has no settled place in {group:#}"));
        }
        Ok(())
    })
    .await;
}
