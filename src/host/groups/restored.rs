//! Rollback protection for a host whose disk was restored from a copy. The host learns from the
//! root (the group of all hosts) what it may have forgotten: the groups that it has founded
//! (bootstrapped), those that it has removed, and all that it may have had.
//!
//! Invariant: a replica that this host may have forgotten starts as a restored replica, even after
//! a restart: it takes no part in the group until the other voters have reported their terms and
//! logs. The host therefore stores the groups that it may have had, until it knows their members.

use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki_core::{Founding, GroupId, ReplicaId};
use kontiki_driver::host::placement::on_host;
use kontiki_driver::protocol::{Registered, Registry};
use tokio::time::sleep;

use super::locating::Located;
use super::{lost, reclaiming};
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::replicas::LocalHost;

/// The longest backoff between two polls of the other hosts, in election timeouts.
const PAUSE_TIMEOUTS_MAX: u32 = 64;

/// The history of a host, according to the root.
#[derive(Default)]
struct History {
    registered: BTreeSet<GroupId>,
    founded: Vec<(GroupId, Founding)>,
    banned: Vec<GroupId>,
}

/// Learns the host's history from the root, and tracks the groups in doubt until none is left. Does
/// nothing unless the host was restored.
pub(in crate::host) async fn catch_up(local: Arc<LocalHost>) -> Result<(), HostError> {
    if local.call(|it| it.host.lacks_groups()).await? {
        learn_history(&local).await?;
    }
    let mut earlier = local.call(|groups| groups.host.earlier_groups().clone()).await?;
    let mut timeouts = 1;
    while !earlier.is_empty() {
        sleep(local.cluster.election_timeout * timeouts).await;
        timeouts = (2 * timeouts).min(PAUSE_TIMEOUTS_MAX);
        let left = still_in_doubt(&local, earlier.clone()).await?;
        if left != earlier {
            store(&local, &left).await?;
            earlier.clone_from(&left);
            local.change(|host| host.set_earlier_groups(left)).await?;
        }
    }
    Ok(())
}

async fn learn_history(local: &LocalHost) -> Result<(), HostError> {
    local.cluster.newest_record(GroupId::ROOT).await?;
    let History { registered, founded, banned } =
        local.cluster.registry().look(|it| history(&local.cluster, it)).await;
    store(local, &registered).await?;
    let caught_up = local.change(|host| {
        banned.into_iter().for_each(|group| host.ban(group));
        host.set_earlier_groups(registered);
        host.add_lost_groups(founded)
    });
    caught_up.await
}

/// Returns the groups that are still in doubt. A group is settled if no host has it, or if its
/// leader lists no member on this host that this host lacks.
async fn still_in_doubt(
    local: &LocalHost,
    mut groups: BTreeSet<GroupId>,
) -> Result<BTreeSet<GroupId>, HostError> {
    let cluster = &*local.cluster;
    let durable: BTreeSet<_> =
        local.change(|host| host.replicas().map(|(id, _)| id).collect()).await?;
    for (group, reports) in reclaiming::survey(cluster).await {
        if let Some(located) = Located::among(reports).filter(|located| located.report.is_leader)
            && on_host(&located.membership, cluster.this_host.get())
                .is_none_or(|own| durable.contains(&ReplicaId { group, member: own.id }))
        {
            groups.remove(&group);
        }
    }
    for some in Vec::from_iter(groups.clone()).chunks(lost::IDS_MAX.get()) {
        for group in lost::lacking_everywhere(cluster, some.to_vec()).await.unwrap_or_default() {
            groups.remove(&group);
        }
    }
    Ok(groups)
}

async fn store(local: &LocalHost, groups: &BTreeSet<GroupId>) -> Result<(), HostError> {
    while !local.has_stopped() {
        let files = Arc::clone(&local.files);
        let groups = groups.clone();
        let writing =
            kontiki_platform::spawn_blocking(move || files.states.write_earlier_groups(&groups));
        match writing.await.map_err(|_| HostError::Stopped)? {
            Ok(()) => return Ok(()),
            Err(error) => tracing::error!(%error, "cannot store the groups of a restored host"),
        }
        sleep(local.cluster.election_timeout).await;
    }
    Err(HostError::Stopped)
}

fn history(cluster: &Cluster, registry: &Registry) -> History {
    let mut history = History::default();
    for group in registry.ids(cluster.id).map(GroupId) {
        history.registered.insert(group);
        if registry.has_banned(cluster.id, cluster.this_host.get(), group.0) {
            history.banned.push(group);
        } else if let Some(Registered::Created(founding)) = registry.get(cluster.id, group.0)
            && !registry.is_restored(cluster.id, group.0)
            && let Some(founding) = Founding::decode(&founding)
            && founding.founders().contains(&cluster.this_host)
        {
            history.founded.push((group, founding));
        }
    }
    history
}
