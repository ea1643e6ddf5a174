//! The checks of a cluster in which placement has nothing left to do.

use std::collections::BTreeSet;
use std::time::Duration;

use kontiki::GroupId;
use kontiki::host::{HostPlacement, HostState, PlacementStatus};
use kontiki::membership::Members;
use tokio::time::{Instant, sleep};

use crate::commands::engine::cluster::{Cluster, EVERYWHERE, retry};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::program::REPLICAS;

/// The time for which a group avoids the host of a cancelled move, in election timeouts.
const AVOIDED_TIMEOUTS: u32 = 60;

/// Waits until placement rests, and checks that the groups are complete, spread and balanced.
pub(crate) async fn check(cluster: &Cluster) {
    cluster.world.settle().await;
    // `retry` allows for that time only with the default timeout.
    let excess = cluster.plan.election_timeout.saturating_sub(SECOND) * AVOIDED_TIMEOUTS;
    let began = Instant::now();
    while began.elapsed() < excess && !cluster.placement().await.is_at_rest {
        sleep(SECOND / 2).await;
    }
    let status = retry(async || {
        let status = cluster.placement().await;
        if status.is_at_rest { Ok(status) } else { Err(format!("placement works: {status:?}")) }
    })
    .await;
    assert!(status.unavailable.is_empty() && status.lost.is_empty(), "{status:?}");
    let mut members = cluster.configurations().await;
    check_balance(&status);
    for (group, members) in &members {
        match *group {
            GroupId::ROOT => check_root(&status, members),
            EVERYWHERE => {}
            _ => check_group(cluster, &status, *group, members),
        }
    }
    let at_risk = members.iter().filter(|(_, members)| is_at_risk(&status, members));
    let at_risk: Vec<_> = at_risk.map(|(group, _)| *group).collect();
    assert_eq!(status.at_risk, at_risk, "the groups at risk are wrong in {status:?}");

    sleep(Duration::from_secs(3)).await;
    let mut later = cluster.configurations().await;
    // That group follows the hosts by itself.
    later.remove(&EVERYWHERE);
    members.remove(&EVERYWHERE);
    assert_eq!(later, members, "placement does not rest");
}

fn check_balance(status: &PlacementStatus) {
    for host in up(status) {
        let mut peers = up(status).filter(|peer| peer.zone == host.zone);
        assert!(peers.all(|peer| peer.replicas <= host.replicas + 1), "unbalanced: {status:?}");
    }
}

fn check_group(cluster: &Cluster, status: &PlacementStatus, group: GroupId, members: &Members) {
    let voters = working_voters(status, members);
    let found = (members.membership.members().len(), voters.len());
    assert_eq!(found, (REPLICAS, REPLICAS), "group {group}: {members:?}");
    // A group whose hosts the operator has named is pinned, and stays in their zones.
    if cluster.facts().groups.get(&group).is_none_or(|known| known.founders.is_empty()) {
        let zones: BTreeSet<_> = up(status).map(|host| &host.zone).collect();
        let used: BTreeSet<_> = voters.iter().map(|host| &host.zone).collect();
        assert_eq!(used.len(), zones.len().min(REPLICAS), "the zones of {group}: {members:?}");
    }
}

/// Checks that no learner could take a vote from a zone with at least two more.
fn check_root(status: &PlacementStatus, members: &Members) {
    let voters = working_voters(status, members);
    let votes =
        |host: &HostPlacement| voters.iter().filter(|voter| voter.zone == host.zone).count();
    let most = voters.iter().map(|voter| votes(voter)).max().unwrap_or(0);
    for learner in up(status).filter(|host| !voters.contains(host)) {
        let zones: Vec<_> = voters.iter().map(|voter| &voter.zone).collect();
        assert!(
            votes(learner) + 2 > most,
            "the root votes in the zones {zones:?}, although it has a learner in zone {}",
            learner.zone
        );
    }
}

/// Returns whether the failure of one host, or of one zone, would stop a group.
fn is_at_risk(status: &PlacementStatus, members: &Members) -> bool {
    let voters = working_voters(status, members);
    voters.iter().any(|failed| {
        let survives = |voter: &&&HostPlacement| {
            voter.id != failed.id && (voter.zone.is_empty() || voter.zone != failed.zone)
        };
        2 * voters.iter().filter(survives).count() <= members.membership.voters().len()
    })
}

fn working_voters<'a>(status: &'a PlacementStatus, members: &Members) -> Vec<&'a HostPlacement> {
    let votes = |host: &&HostPlacement| {
        members
            .membership
            .voters()
            .any(|voter| voter.host().get() == host.id + (u64::from(host.generation) << 32))
    };
    up(status).filter(votes).collect()
}

fn up(status: &PlacementStatus) -> impl Iterator<Item = &HostPlacement> {
    status.hosts.iter().filter(|host| host.state == HostState::Up)
}
