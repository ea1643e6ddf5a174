//! Re-replication after a disk loss: rebuilds the replicas of a host, if there is no placement (the
//! automatic rebalancer) to do that.
//!
//! The host is a new member of the root (the group of all hosts), but its groups still list its
//! former id. It polls the other hosts for their replicas, and asks the leader of each such group
//! to move that member here.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kontiki_core::{Change, GroupId};
use kontiki_driver::host::placement::{member_for, overlaps, plan_move};
use kontiki_driver::host::planner::ReplicaReport;
use kontiki_driver::life::successor;
use kontiki_driver::threshold::Threshold;
use tokio::time::{sleep, timeout_at};

use super::locating::Located;
use crate::host::cluster::Cluster;
use crate::host::messages::{Reply, Rpc};
use crate::host::replicas::LocalHost;
use crate::status::ids::ID_STEP;

/// The most requests to leaders in flight.
const REQUESTS_MAX: Threshold = Threshold { usual: 32, shrunk: 2 };
/// The longest backoff between two polls, in election timeouts. Polling never ends, because a
/// silent host may return with a group that no other host knows.
const PAUSE_TIMEOUTS_MAX: u32 = 64;

/// Runs until the host stops.
pub(in crate::host) async fn run(local: Arc<LocalHost>) {
    let cluster = &*local.cluster;
    let mut timeouts = 1;
    while cluster.this_host.get() > ID_STEP {
        sleep(cluster.election_timeout * timeouts).await;
        // Wait for this host's promotion in the root. Until then, it is withdrawn with all its
        // replicas if its former disk returns.
        let hosts = cluster.hosts();
        if hosts
            .members()
            .iter()
            .any(|old| successor(&hosts, old.id).is_some_and(|new| new.id == cluster.this_host))
        {
            continue;
        }
        let Ok(is_full) = local.call(|groups| groups.host.is_full()).await else { return };
        let groups = survey(cluster).await.into_values().filter_map(Located::among);
        let moves = groups.filter_map(|group| Some((plan(cluster, &group)?, group)));
        let moves: Vec<_> = moves.filter(|_| !is_full).collect();
        let leading = moves.iter().filter(|(_, group)| group.report.is_leader).count();
        if leading > 0 {
            tracing::info!(groups = leading, "getting replicas back after the loss of the disk");
        }
        timeouts = if leading > 0 { 1 } else { (2 * timeouts).min(PAUSE_TIMEOUTS_MAX) };
        let request =
            |(changes, group): (_, Located)| async move { group.change(cluster, changes).await };
        stream::iter(moves).for_each_concurrent(REQUESTS_MAX.get(), request).await;
    }
}

/// Returns the changes that move a member from a former id of this host, if any are due.
fn plan(cluster: &Cluster, group: &Located) -> Option<Vec<Change>> {
    let own = cluster.this_host;
    let hosts = group.membership.members().iter().map(|member| member.id.host().get());
    let former =
        hosts.filter(|host| *host != own.get() && cluster.present_id(*host) == own.get()).max()?;
    let new = member_for(&group.membership, own);
    let changes = plan_move(&group.membership, former, new).ok()?;
    (!changes.is_empty() && !overlaps(&group.membership, former, new)).then_some(changes)
}

pub(super) async fn survey(cluster: &Cluster) -> BTreeMap<GroupId, Vec<ReplicaReport>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for host in cluster.reachable_hosts() {
        let asking = timeout_at(cluster.root().link().deadline(), cluster.ask(host, Rpc::Survey));
        if let Ok(Ok(Reply::Survey(survey))) = asking.await {
            survey
                .replicas
                .into_iter()
                .for_each(|report| groups.entry(report.group).or_default().push(report));
        }
    }
    groups
}
