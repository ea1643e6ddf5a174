//! The kinds of episodes, and those in which hosts come and go.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kontiki::membership::{Change, ChangeMembershipError};
use kontiki::{GroupId, Host, NodeId};
use kontiki_testkit::Dice;
use kontiki_testkit::world::{Fault, Machine};
use tokio::time::{Instant, sleep};

use super::cluster::{
    Cluster, ELECTION_TIMEOUT, GONE_AFTER, GROUPS, OUTSIDE, REPLICAS, SNAPSHOT_BYTES_PER_SECOND,
    Service,
};
use super::rest::{check_snapshots, rest};
use super::{backup, calm, harm, load};
use crate::commands::engine::operator::KIND;
use crate::commands::engine::runbook::retry;
use crate::commands::engine::service::{Command, HAS_TABLES};
use crate::commands::engine::site::pick_some;

/// The time for which an episode causes its faults.
pub(super) const FAULTY_TIME: Duration = Duration::from_secs(5);
/// The time in which the groups of a failed host have other leaders, and callers have found them.
const FAILOVER: Duration = Duration::from_secs(5);
/// The default of the caller outside.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Faults,
    Restarts,
    AddHost,
    LoseHost,
    Drain,
    DrainLaggard,
    Isolate,
    HeardByOne,
    Firewall,
    LostAnswers,
    DarkZone,
    LoseDisks,
    LoseTables,
    FailTables,
    FailReplica,
    Backup,
    BusyRepair,
    BusyDrain,
    BusyBackup,
}

/// The random choices that most episodes need.
pub(super) struct Episode<'a> {
    pub(super) cluster: &'a Arc<Cluster>,
    pub(super) dice: Dice,
    pub(super) faults: Vec<Fault>,
    /// All machines, in a random order.
    pub(super) machines: Vec<Machine>,
    /// The first of them, and the id of its host.
    pub(super) machine: Machine,
    pub(super) host: u64,
}

impl Kind {
    /// Returns a kind that is possible in this cluster.
    pub(super) fn choose(cluster: &Cluster, plan: &mut Dice) -> Self {
        use Kind::*;
        let mut kinds = vec![Faults, Restarts, AddHost, Isolate, HeardByOne, Firewall, LoseDisks];
        kinds.extend([LostAnswers, Backup, Backup, Backup, BusyBackup]);
        if cluster.has_zones() {
            kinds.extend([DarkZone, DarkZone]);
        }
        if HAS_TABLES.get() {
            kinds.push(LoseTables);
        }
        if cluster.world.machines().len() > REPLICAS {
            kinds.extend([LoseHost, Drain, FailReplica, FailReplica, BusyRepair, BusyDrain]);
            if HAS_TABLES.get() {
                kinds.extend([FailTables, FailTables]);
            }
            if cluster.paces_snapshots() {
                kinds.extend([DrainLaggard, DrainLaggard]);
            }
        }
        plan.pick(&kinds)
    }

    pub(super) fn may_move(self) -> bool {
        !matches!(self, Self::Faults | Self::Restarts | Self::HeardByOne | Self::LostAnswers)
    }
}

pub(super) async fn play(cluster: &Arc<Cluster>, kind: Kind) {
    let mut dice = cluster.world.dice();
    let count = dice.pick(&[0, 1, 3, Fault::ALL.len()]);
    let faults = pick_some(&mut dice, Fault::ALL.iter().copied(), count);
    let machines = pick_some(&mut dice, cluster.world.machines(), usize::MAX);
    let machine = machines[0].clone();
    let host = cluster.host_id(&machine);
    let episode = &mut Episode { cluster, dice, faults, machines, machine, host };
    cluster.world.note(format_args!("episode {kind:?}"));
    match kind {
        Kind::Faults => under_load(cluster, episode.cause_faults()).await,
        Kind::Restarts => under_load(cluster, restart_each(episode)).await,
        Kind::AddHost => under_load(cluster, add_host(episode)).await,
        Kind::LoseHost => lose_host(episode).await,
        Kind::Drain => under_load(cluster, drain(episode)).await,
        Kind::DrainLaggard => drain_laggard(episode).await,
        Kind::Isolate => under_load(cluster, isolate(episode)).await,
        Kind::HeardByOne => under_load(cluster, leave_one_link(episode)).await,
        Kind::Firewall => under_load(cluster, remove_behind_firewall(episode)).await,
        Kind::LostAnswers => lose_answers(episode).await,
        Kind::DarkZone => under_load(cluster, darken_zone(episode)).await,
        Kind::LoseDisks => under_load(cluster, harm::lose_disks(episode)).await,
        Kind::LoseTables => under_load(cluster, harm::lose_tables(episode)).await,
        Kind::FailTables => under_load(cluster, harm::fail_tables(episode)).await,
        Kind::FailReplica => under_load(cluster, harm::fail_replica(episode)).await,
        Kind::Backup => backup::back_up_and_restore(episode).await,
        Kind::BusyRepair => calm::repair(episode).await,
        Kind::BusyDrain => calm::drain(episode).await,
        Kind::BusyBackup => calm::back_up(episode).await,
    }
}

impl Episode<'_> {
    /// Causes the faults of this episode, and heals the world.
    pub(super) async fn cause_faults(&self) {
        self.cluster.world.faults(&self.faults, FAULTY_TIME).await;
        self.cluster.world.heal().await;
    }
}

pub(super) async fn under_load(cluster: &Arc<Cluster>, episode: impl Future<Output = ()>) {
    let _load = load::start(cluster, 400);
    episode.await;
}

async fn restart_each(episode: &Episode<'_>) {
    for machine in &episode.machines {
        machine.stop().await;
        sleep(Duration::from_secs(2)).await;
        machine.start().await.expect("there is no fault");
    }
}

async fn add_host(episode: &Episode<'_>) {
    episode.cluster.add_host().await;
    episode.cause_faults().await;
}

async fn lose_host(episode: &Episode<'_>) {
    let Episode { cluster, machine, host, .. } = episode;
    let load = load::start(cluster, 400);
    machine.cut_power();
    machine.uninstall();
    sleep(GONE_AFTER).await;
    episode.cause_faults().await;
    drop(load);
    rest(cluster).await;
    cluster.remove(*host).await;
}

async fn drain(episode: &Episode<'_>) {
    tokio::join!(episode.cluster.drain(&episode.machine, episode.host), episode.cause_faults());
    episode.cluster.undrain(episode.host).await;
}

/// Drains a host that has fallen behind, while the snapshot of one large group keeps those of the
/// others waiting.
async fn drain_laggard(episode: &Episode<'_>) {
    let Episode { cluster, machine, host, .. } = episode;
    let host = *host;
    let _load = load::start(cluster, 150);
    machine.kill();
    sleep(Duration::from_secs(4)).await;
    let Some(large) = first_of_busiest_leader(cluster, host).await else { return };
    let resize = async |bytes| {
        let command = Command::ballast(bytes);
        cluster
            .call(async move |caller| caller.remote::<Service>(large, []).execute(command).await)
            .await
    };
    retry(async || resize(12 * SNAPSHOT_BYTES_PER_SECOND).await).await;
    retry(async || cluster.call(async move |caller| caller.pin(large).await).await).await;
    sleep(Duration::from_secs(3)).await;
    machine.start().await.expect("there is no fault");
    sleep(ELECTION_TIMEOUT / 2).await;
    // The drain fails when only the pinned group is left.
    drop(cluster.call(async move |caller| caller.drain(host).await).await);
    let end = Instant::now() + Duration::from_secs(14);
    while Instant::now() < end {
        check_snapshots(cluster)
            .await
            .unwrap_or_else(|failure| panic!("with sound disks, {failure}"));
        sleep(Duration::from_millis(200)).await;
    }
    retry(async || resize(0).await).await;
    retry(async || cluster.call(async move |caller| caller.unpin(large).await).await).await;
    cluster.undrain(host).await;
}

/// Returns the first group of the leader that leads the most replicas on this host.
async fn first_of_busiest_leader(cluster: &Cluster, host: u64) -> Option<GroupId> {
    let mut led: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (group, status) in cluster.statuses().await {
        if group != GroupId::ROOT && status.peers.iter().any(|peer| peer.id.host().get() == host) {
            led.entry(status.id.host()).or_default().push(group);
        }
    }
    led.into_values().max_by_key(Vec::len)?.into_iter().min()
}

async fn isolate(episode: &mut Episode<'_>) {
    episode.cluster.world.network().isolate(episode.machine.id());
    sleep(GONE_AFTER + Duration::from_millis(episode.dice.below(5000))).await;
    episode.cause_faults().await;
}

async fn leave_one_link(episode: &Episode<'_>) {
    for other in &episode.machines[2..] {
        episode.cluster.world.network().cut(episode.machine.id(), other.id());
    }
    sleep(GONE_AFTER + Duration::from_secs(5)).await;
}

/// Tries to remove a running host with the only replica of a group, while its port is refused.
async fn remove_behind_firewall(episode: &mut Episode<'_>) {
    let Episode { cluster, machine, machines, host, dice, .. } = episode;
    let host = *host;
    let group = GroupId(GROUPS + cluster.world.elapsed().as_secs());
    let created = cluster.call_on(machine, async move |own| own.create(group, [host], KIND).await);
    created.await.expect("there is no fault");
    let is_mutual = dice.chance(500);
    for other in &machines[1..] {
        cluster.world.network().refuse(other.id(), machine.id());
        if is_mutual {
            cluster.world.network().refuse(machine.id(), other.id());
        }
    }
    sleep(FAILOVER).await;
    let removal = Change::Remove(NodeId::new(host).expect("not zero"));
    let remove =
        async |caller: Host<Service>| caller.root().change_membership(removal.into()).await;
    let removed = cluster.call_on(&machines[1], remove).await;
    let silent = ChangeMembershipError::HostSilent { host, group };
    assert_eq!(removed.map(drop), Err(silent.to_string()), "{machine:?} is behind a firewall");
    cluster.world.heal().await;
    retry(async || cluster.call_on(machine, async move |own| own.remove(group).await).await).await;
}

/// Lets no answer reach the caller outside until its calls have timed out.
async fn lose_answers(episode: &Episode<'_>) {
    let _load = load::start(episode.cluster, 100);
    sleep(ELECTION_TIMEOUT).await;
    for machine in &episode.machines {
        episode.cluster.world.network().cut_one_way(machine.id(), OUTSIDE);
    }
    sleep(CALL_TIMEOUT + ELECTION_TIMEOUT).await;
}

/// Cuts the power of a zone until its hosts are gone. Only the groups at risk may stop.
async fn darken_zone(episode: &Episode<'_>) {
    let cluster = episode.cluster;
    let at_risk = cluster.placement().await.at_risk;
    cluster.zone_mates(&episode.machine).iter().for_each(Machine::cut_power);
    let serve = async {
        sleep(FAILOVER).await;
        for group in (0..=GROUPS).map(GroupId).filter(|group| !at_risk.contains(group)) {
            let mut machines = episode.machines.iter();
            let survivor = machines.find(|machine| machine.end().is_none()).expect("another zone");
            let read = load::read_on(cluster, survivor, group).await;
            assert!(read.is_ok(), "one zone stops group {group}, which was not at risk: {read:?}");
        }
    };
    tokio::join!(serve, sleep(GONE_AFTER + FAILOVER));
    episode.cause_faults().await;
}
