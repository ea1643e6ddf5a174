//! The busy calm: the faults are healed, and the load goes on. A repair, a drain and a backup of all
//! groups must then end within the bounds that `docs/learn/guarantees.md` states.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kontiki::GroupId;
use kontiki::membership::Members;
use kontiki_platform::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{BACKUP, Cluster, ELECTION_TIMEOUT, GONE_AFTER, GROUPS, Service};
use super::episodes::{Episode, under_load};
use super::load::remote;
use super::rest::rest;
use crate::commands::engine::runbook::retry;
use crate::commands::engine::service::Command;
use crate::commands::engine::site::pause;

/// The bounds, in election timeouts. That of a repair begins after `gone_after`.
pub(super) const REPAIR_TIMEOUTS: u32 = 15;
const DRAIN_TIMEOUTS: u32 = 15;
pub(super) const BACKUP_TIMEOUTS: u32 = 15;

const CALLERS: usize = 4;
/// A list that no command extends, so that its reads are cheap.
const EMPTY_LIST: u8 = 1;

/// The calls that go on. They change no list, so the history does without them.
#[derive(Clone, Copy, Debug)]
struct Load {
    writes_per_mille: u64,
    command_bytes: u64,
    /// The longest pause of a caller.
    pause_ms: u64,
    /// `None` for all groups.
    group: Option<GroupId>,
}

pub(super) async fn repair(episode: &mut Episode<'_>) {
    let calm = begin(episode).await;
    let Episode { cluster, machine, host, .. } = episode;
    machine.cut_power();
    machine.uninstall();
    let is_repaired = |(group, members): (&GroupId, &Members)| {
        let all = members.membership.members();
        let mut voters = members.membership.voters();
        match *group {
            // The vote stays unless a learner can take it.
            GroupId::ROOT => voters.len() == all.len() || voters.all(|id| id.get() != *host),
            _ => all.iter().all(|member| member.id.host().get() != *host),
        }
    };
    let repair = async {
        while !cluster.members().await.iter().all(is_repaired) {
            sleep(ELECTION_TIMEOUT / 4).await;
        }
    };
    within(cluster, "a repair", GONE_AFTER + ELECTION_TIMEOUT * REPAIR_TIMEOUTS, repair).await;
    drop(calm);
    rest(cluster).await;
    cluster.remove(*host).await;
}

pub(super) async fn drain(episode: &mut Episode<'_>) {
    let _calm = begin(episode).await;
    let Episode { cluster, machine, host, .. } = episode;
    let bound = ELECTION_TIMEOUT * DRAIN_TIMEOUTS;
    within(cluster, "a drain", bound, cluster.drain(machine, *host)).await;
    cluster.undrain(*host).await;
}

pub(super) async fn back_up(episode: &mut Episode<'_>) {
    let _calm = begin(episode).await;
    let cluster = episode.cluster;
    let backup = retry(async || cluster.call(async |host| host.backup(BACKUP).await).await);
    within(cluster, "a backup", ELECTION_TIMEOUT * BACKUP_TIMEOUTS, backup).await;
}

/// Fails the run unless the work ends in time.
pub(super) async fn within<T>(
    cluster: &Cluster,
    what: &str,
    bound: Duration,
    work: impl Future<Output = T>,
) -> T {
    let began = Instant::now();
    let Ok(result) = timeout(bound, work).await else {
        let status = cluster.call(async |host| host.placement().await).await;
        panic!("{what} does not end within {bound:?}: {status:?}");
    };
    cluster.world.note(format_args!("{what} has taken {:?}", began.elapsed()));
    result
}

/// Causes and heals the faults. The load then goes on until the result is dropped.
async fn begin(episode: &mut Episode<'_>) -> JoinSet<Infallible> {
    let Episode { cluster, dice, .. } = episode;
    let one_group = GroupId(dice.below(GROUPS + 1));
    let load = Load {
        writes_per_mille: dice.pick(&[0, 500, 1000]),
        command_bytes: dice.pick(&[16, 16, 4096]),
        pause_ms: dice.pick(&[10, 10, 100, 1000]),
        group: dice.pick(&[None, None, Some(one_group)]),
    };
    let cluster = Arc::clone(cluster);
    under_load(&cluster, episode.cause_faults()).await;
    cluster.world.note(format_args!("the calm begins, with {load:?}"));
    let mut tasks: JoinSet<_> = (0..CALLERS).map(|_| call(Arc::clone(&cluster), load)).collect();
    tasks.spawn(supervise(cluster));
    sleep(ELECTION_TIMEOUT).await;
    tasks
}

/// Restarts the programs that notice a fault only after its end.
async fn supervise(cluster: Arc<Cluster>) -> Infallible {
    loop {
        sleep(ELECTION_TIMEOUT / 4).await;
        cluster.world.machines().iter().for_each(|machine| drop(machine.start()));
    }
}

async fn call(cluster: Arc<Cluster>, load: Load) -> Infallible {
    let mut dice = cluster.world.dice();
    let remotes: Vec<_> = (0..=GROUPS).map(|group| remote(&cluster, GroupId(group))).collect();
    loop {
        pause(&mut dice, load.pause_ms).await;
        let group = load.group.map_or_else(|| dice.below(GROUPS + 1), |group| group.0);
        let remote = &remotes[group as usize];
        // A call may fail while its group has no leader.
        if dice.chance(load.writes_per_mille) {
            drop(remote.execute(Command::ballast(load.command_bytes)).await);
        } else {
            drop(remote.query(Service::LIST, EMPTY_LIST).await);
        }
    }
}
