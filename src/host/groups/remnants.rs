//! Fences the orphaned replicas of removed groups, such as those on a host that was down during the
//! removal.
//!
//! Removing one replica does not end a group, but removing a majority of its voters does. The other
//! replicas are then *remnants*. They serve no calls, and creations, searches and backups ignore
//! them.
//!
//! A remnant is neither deleted nor stopped: the application may want to salvage it, and its list
//! of voters may be outdated. It serves again if a leader sends it other voters.

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{GroupId, Index, Membership, NodeId, ReplicaId};
use kontiki_driver::protocol::{Registered, Registry};
use tokio::time::sleep;

use super::search::ask_all;
use crate::error::ReplicaDown;
use crate::host::cluster::Cluster;
use crate::host::messages::{Presence, Rpc};
use crate::host::replicas::LocalHost;
use crate::host::table::Running;
use crate::status::Members;

/// Runs until the host stops.
pub(in crate::host) async fn run(local: Arc<LocalHost>) {
    let LocalHost { cluster, table, .. } = &*local;
    let mut seen = None;
    // The groups that were removed on any host, and the configuration that has made each replica a remnant.
    let mut affected = Vec::new();
    let mut remnants = BTreeMap::<ReplicaId, Index>::new();
    while !local.has_stopped() {
        sleep(cluster.election_timeout / 2).await;
        let update = |registry: &Registry| {
            let counts = (registry.removals(cluster.id), table.changes());
            if seen.replace(counts) != Some(counts) {
                let record = |group: &GroupId| registry.get(cluster.id, group.0);
                affected = table.groups();
                affected.retain(|group| matches!(record(group), Some(Registered::Removed(_))));
                remnants.retain(|id, _| table.running(id.group).is_some());
            }
        };
        cluster.registry().look(update).await;
        for replica in affected.iter().filter_map(|group| table.running(*group)) {
            let Members { index, membership } = replica.link.members.borrow().clone();
            if remnants.get(&replica.id) == Some(&index) {
                continue;
            }
            if is_remnant(cluster, &replica, &membership).await {
                let down = ReplicaDown::remnant(replica.id);
                tracing::warn!(group = %down.group, reason = down.reason, "a replica cannot serve");
                remnants.insert(replica.id, index);
                *replica.link.remnant.lock() = Some(down);
            } else if remnants.remove(&replica.id).is_some() {
                *replica.link.remnant.lock() = None;
            }
        }
    }
}

async fn is_remnant(cluster: &Cluster, replica: &Running, members: &Membership) -> bool {
    let group = replica.id.group;
    let banned = |registry: &Registry| {
        let hosts = members.members().iter().map(|member| member.id.host());
        Vec::from_iter(hosts.filter(|host| registry.has_banned(cluster.id, host.get(), group.0)))
    };
    let mut removed_on = cluster.registry().look(banned).await;
    let are_most = |hosts: &[NodeId]| members.has_quorum(|voter| hosts.contains(&voter.host()));
    // A new member first replays configurations from before its own.
    if members.member(replica.id.member).is_some() && are_most(&removed_on) {
        return true;
    }
    if replica.link.leadership().current().leader.is_some() {
        return false;
    }
    // The other replicas may have moved before their removal.
    let Some(former_hosts) = former_hosts(cluster, group).await else { return false };
    removed_on.extend(former_hosts);
    members.members().is_empty() || are_most(&removed_on)
}

/// Returns the hosts that have deleted a replica of a group, if all other hosts reply that they
/// have none.
async fn former_hosts(cluster: &Cluster, group: GroupId) -> Option<Vec<NodeId>> {
    let mut others: Vec<_> = cluster.hosts().members().iter().map(|member| member.id).collect();
    others.retain(|host| *host != cluster.this_host);
    if !others.iter().all(|host| cluster.is_reachable(*host)) {
        return None;
    }
    let replies = ask_all(cluster, &others, cluster.election_timeout, || Rpc::Find(group)).await;
    let mut former = Vec::new();
    for (host, presence) in &replies {
        let Presence::Absent { was_removed, .. } = presence else { return None };
        former.extend(was_removed.then_some(*host));
    }
    (replies.len() == others.len()).then_some(former)
}
