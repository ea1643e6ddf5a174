//! Data loss detection: finds the groups that the *root* (the group of all hosts) has registered,
//! but of which no host has a replica.
//!
//! Only the leader of the root searches for lost groups, and only while all hosts reply, because a
//! silent host may have any group. A group that seems missing is searched for again, because it may
//! be new or have moved.
//!
//! `first_unknown` serves the check before a host is removed. Any host may call it.

use std::time::Duration;

use kontiki_core::{Founding, GroupId};
use kontiki_driver::protocol::{Registered, Registry};
use kontiki_driver::threshold::Threshold;
use tokio::time::timeout;

use super::search;
use crate::host::cluster::Cluster;
use crate::host::messages::{Refusal, Reply, Rpc};
use crate::host::replicas::LocalHost;

/// The maximum number of ids in one RPC.
pub(super) const IDS_MAX: Threshold = Threshold { usual: 10_000, shrunk: 2 };
/// The limits of a search: the number of lost groups, and the time.
const LOST_MAX: usize = 100;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first lost groups, with their kinds. Only the leader of the root searches, and only
/// while all hosts reply, because a silent host may have any group.
pub(in crate::host) async fn lost_groups(cluster: &Cluster) -> Vec<(GroupId, String)> {
    let mut lost = Vec::new();
    if cluster.root().link().fencing_token().is_some() {
        let _ = timeout(SEARCH_TIMEOUT, find_lost(cluster, &mut lost)).await;
    }
    lost
}

/// Returns the first registered group for which `is_known` is false.
pub(super) async fn first_unknown(
    cluster: &Cluster,
    is_known: impl Fn(GroupId) -> bool,
) -> Option<GroupId> {
    let mut after = GroupId::ROOT;
    loop {
        let groups = created_after(cluster, after).await;
        after = *groups.last()?;
        if let Some(group) = groups.into_iter().find(|group| !is_known(*group)) {
            return Some(group);
        }
    }
}

/// Returns the next registered groups, as many as fit into one RPC.
async fn created_after(cluster: &Cluster, after: GroupId) -> Vec<GroupId> {
    let next = |it: &Registry| {
        it.created_after(cluster.id, after.0).take(IDS_MAX.get()).map(GroupId).collect()
    };
    cluster.registry().look(next).await
}

async fn find_lost(cluster: &Cluster, lost: &mut Vec<(GroupId, String)>) -> Option<()> {
    let mut after = GroupId::ROOT;
    loop {
        let groups = created_after(cluster, after).await;
        after = *groups.last()?;
        for group in lacking_everywhere(cluster, groups).await? {
            // The group may be new, or have moved between two replies.
            let record = cluster.registry().look(|it| it.get(cluster.id, group.0)).await;
            if let Some(Registered::Created(founding)) = record
                && search::is_lost(cluster, group, &founding).await?
            {
                lost.push((group, Founding::decode(&founding)?.kind().to_owned()));
            }
            if lost.len() == LOST_MAX {
                return Some(());
            }
        }
    }
}

/// Returns the `groups` that no host has, or `None` if a host does not reply.
pub(super) async fn lacking_everywhere(
    cluster: &Cluster,
    mut groups: Vec<GroupId>,
) -> Option<Vec<GroupId>> {
    let hosts = cluster.hosts();
    for host in hosts.members().iter().map(|member| member.id) {
        if groups.is_empty() {
            break;
        }
        let asked = cluster.is_reachable(host).then(|| cluster.ask(host, Rpc::Lacking(groups)));
        let Ok(Reply::Lacking(lacking)) = asked?.await else { return None };
        groups = lacking;
    }
    Some(groups)
}

/// Replies with the `groups` of which this host has no replica.
pub(in crate::host) async fn lacking(
    local: &LocalHost,
    mut groups: Vec<GroupId>,
) -> Result<Reply, Refusal> {
    if groups.len() > IDS_MAX.get() {
        return Err(Refusal::TooManyIds(IDS_MAX.get()));
    }
    let lacking = local.call(move |it| {
        groups.retain(|group| it.host.replica(*group).is_none());
        Reply::Lacking(groups)
    });
    Ok(lacking.await?)
}
