//! The search of hosts with placement. No operator moves a replica here: after each episode, the groups
//! must be complete, spread and balanced by themselves, and then stay where they are.

mod cluster;
mod load;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki::host::{HostError, HostState};
use kontiki::{GroupId, Index};
use kontiki_testkit::Dice;
use kontiki_testkit::history::{self, History, ListAppend};
use kontiki_testkit::world::{Failure, Fault, Machine, Run, World};
use tokio::time::sleep;

use super::runbook::retry;
use super::service::HAS_TABLES;
use super::site::pick_some;
use cluster::{BACKUP, Cluster, GONE_AFTER, REPLICAS};

const EPISODES: usize = 3;

pub(super) fn run_seed(seed: u64) -> Result<Run<History<ListAppend>>, Failure> {
    World::try_run(seed, async |world| {
        HAS_TABLES.set(seed % 2 == 1);
        let cluster = Cluster::found(world).await;
        let mut kinds = Dice::new(seed);
        let mut before = rest(&cluster).await;
        for _ in 0..EPISODES {
            let expected = play(&cluster, kinds.below(10)).await;
            let after = rest(&cluster).await;
            assert!(expected == Expected::Moves || before == after, "{before:?} became {after:?}");
            before = after;
            load::read_all(&cluster).await;
            check_history(&cluster);
        }
        mem::take(&mut cluster.facts().history)
    })
}

#[derive(PartialEq)]
enum Expected {
    Moves,
    NoMove,
}

async fn play(cluster: &Arc<Cluster>, kind: u64) -> Expected {
    let world = &cluster.world;
    let dice = &mut world.dice();
    let count = dice.pick(&[0, 1, 3, Fault::ALL.len()]);
    let kinds = pick_some(dice, Fault::ALL.iter().copied(), count);
    let faults = async || {
        world.faults(&kinds, Duration::from_secs(5)).await;
        world.heal().await;
    };
    let machines = pick_some(dice, world.machines(), usize::MAX);
    let machine = &machines[0];
    let host = cluster.host_id(machine);
    let has_spare = machines.len() > REPLICAS;
    let load = load::start(cluster, if kind >= 8 { 30 } else { 400 });
    world.note(format_args!("episode {kind}"));
    match kind {
        0 if has_spare => {
            machine.cut_power();
            machine.uninstall();
            sleep(GONE_AFTER).await;
            faults().await;
            drop(load);
            rest(cluster).await;
            cluster.remove(host).await;
        }
        1 if has_spare => {
            tokio::join!(drain(cluster, host), faults());
            let left = cluster.replicas_on(machine).await;
            assert!(left.is_empty(), "the drained {machine:?} has {left:?}");
            retry(async || cluster.call(async move |it| it.undrain(host).await).await).await;
        }
        0..=2 => {
            cluster.add_host().await;
            faults().await;
        }
        3 => {
            machine.lose_disk();
            drop(machine.start());
            faults().await;
        }
        4 => {
            world.network().isolate(machine.id());
            sleep(GONE_AFTER + Duration::from_millis(dice.below(5000))).await;
            faults().await;
        }
        5 => {
            // One host still hears this one.
            machines[2..].iter().for_each(|it| world.network().cut(machine.id(), it.id()));
            sleep(GONE_AFTER + Duration::from_secs(5)).await;
        }
        6 => restart_each(&machines).await,
        7 => faults().await,
        _ => {
            let (backup, ()) = tokio::join!(back_up(cluster, kinds.is_empty()), faults());
            drop(load);
            check_history(cluster);
            cluster.restore(&backup.file, dice).await;
            load::check_restored(cluster, backup.began).await;
        }
    }
    if (5..=7).contains(&kind) { Expected::NoMove } else { Expected::Moves }
}

async fn restart_each(machines: &[Machine]) {
    for machine in machines {
        machine.stop().await;
        sleep(Duration::from_secs(2)).await;
        machine.start().await.expect("there is no fault");
    }
}

async fn drain(cluster: &Cluster, host: u64) {
    retry(async || {
        cluster
            .call(async move |it| {
                let drained = it.drain(host).await;
                assert!(!matches!(drained, Err(HostError::CannotDrain { .. })), "{drained:?}");
                drained
            })
            .await
    })
    .await;
}

struct Backup {
    file: Vec<u8>,
    /// The event at which the call began.
    began: u64,
}

async fn back_up(cluster: &Cluster, must_succeed: bool) -> Backup {
    sleep(Duration::from_secs(2)).await;
    retry(async || {
        let machine = cluster.any_machine();
        let began = cluster.facts().events;
        let saved = cluster.call_on(&machine, async |it| it.backup(BACKUP).await).await;
        assert!(saved.is_ok() || !must_succeed, "without faults, {saved:?}");
        saved?;
        let file = machine.disk().files().into_iter().find(|(path, _)| path.as_os_str() == BACKUP);
        Ok(Backup { file: file.expect("a backup is durable").1, began })
    })
    .await
}

fn check_history(cluster: &Cluster) {
    history::check(&cluster.facts().history).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Waits until placement rests, and checks its result. Returns the configuration of each group.
async fn rest(cluster: &Cluster) -> BTreeMap<GroupId, Index> {
    cluster.world.settle().await;
    cluster.create_groups().await;
    let status = retry(async || {
        let status = cluster.call(async |it| it.placement().await).await?;
        if status.is_at_rest { Ok(status) } else { Err(format!("placement works: {status:?}")) }
    })
    .await;
    let endangered = [&status.at_risk, &status.unavailable, &status.lost];
    assert!(endangered.into_iter().flatten().all(|it| *it == GroupId::ROOT), "{status:?}");

    let up: Vec<_> = status.hosts.iter().filter(|it| it.state == HostState::Up).collect();
    for host in &up {
        let mut peers = up.iter().filter(|it| it.zone == host.zone);
        assert!(peers.all(|it| it.replicas <= host.replicas + 1), "unbalanced: {status:?}");
    }
    let zones: BTreeSet<_> = up.iter().map(|it| &it.zone).collect();
    let members = cluster.members().await;
    for (group, it) in &members {
        let hosts =
            up.iter().filter(|host| it.membership.voters().any(|id| id.host().get() == host.id));
        let used: BTreeSet<_> = hosts.clone().map(|host| &host.zone).collect();
        let found = (it.membership.members().len(), hosts.count(), used.len());
        assert_eq!(found, (REPLICAS, REPLICAS, zones.len().min(REPLICAS)), "group {group}: {it:?}");
    }
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.members().await, members, "placement does not rest");
    members.into_iter().map(|(group, it)| (group, it.index)).collect()
}
