//! Request forwarding for replica moves and leader preferences (*arrangements*): runs them on this
//! host, or on any other host that has a replica of the group.
//!
//! This host runs an arrangement if it has a replica. Otherwise it asks the reachable hosts in
//! turn, and repeats that for as long as one is busy or its connection fails. A retry is safe,
//! because arrangements are idempotent.

use std::sync::Arc;

use kontiki_core::{ChangeError, ChangeSet, GroupId};
use kontiki_driver::host::placement::{on_host, plan_priority};
use kontiki_driver::host::planner::CHOSEN_PRIORITY;

use super::moving;
use crate::error::ChangeMembershipError;
use crate::host::error::HostError;
use crate::host::messages::{Arrangement, Reply, Rpc};
use crate::host::replicas::LocalHost;

/// Performs an arrangement, without a timeout. Arrangements are idempotent, so after a failed
/// connection the next host is tried.
pub(in crate::host) async fn arrange(
    local: &LocalHost,
    group: GroupId,
    arrangement: Arrangement,
) -> Result<(), HostError> {
    let result = arrange_here(local, group, arrangement).await;
    let mut may_have_replica = lacks_replica(local, group, &result);
    while may_have_replica {
        may_have_replica = false;
        for host in local.cluster.reachable_hosts() {
            match local.cluster.ask(host, Rpc::Arrange(group, arrangement)).await {
                Ok(Reply::Done) => return Ok(()),
                Ok(Reply::NotArranged(error)) => return Err(error.into_error(group, host)),
                Ok(Reply::Busy) | Err(_) => may_have_replica = true,
                Ok(_) => {}
            }
        }
        local.cluster.pause().await;
    }
    result
}

pub(in crate::host) async fn answer(
    local: &LocalHost,
    group: GroupId,
    arrangement: Arrangement,
) -> Reply {
    let link = match local.started(group).await {
        Ok(replica) => replica.link.clone(),
        Err(error) => return Reply::Refused(error.to_string()),
    };
    if link.down().is_some() || link.leadership().current().leader.is_none() {
        link.requests.wake();
        return Reply::Busy;
    }
    match arrange_here(local, group, arrangement).await {
        result if lacks_replica(local, group, &result) => Reply::Busy,
        result => result.map_or_else(|error| Reply::NotArranged(error.into()), |()| Reply::Done),
    }
}

async fn arrange_here(
    local: &LocalHost,
    group: GroupId,
    arrangement: Arrangement,
) -> Result<(), HostError> {
    let cluster = &local.cluster;
    match arrangement {
        Arrangement::Move { from, to } => {
            let to = cluster.present_id(to);
            moving::move_replica(local, group, source(local, group, from, to).await, to).await
        }
        Arrangement::Leader(host) => prefer_leader(local, group, cluster.present_id(host)).await,
    }
}

/// Returns the generation of the host `from` that has a member of the group, or has had one last.
async fn source(local: &LocalHost, group: GroupId, from: u64, to: u64) -> u64 {
    let present = local.cluster.present_id(from);
    let Ok(replica) = local.started(group).await else { return present };
    let membership = Arc::clone(&replica.link.members.borrow().membership);
    let is_source = |host: &u64| {
        (from..=present).contains(host) && *host != to && local.cluster.present_id(*host) == present
    };
    let members = membership.members().iter().map(|member| member.id.host().get());
    let former = membership.removed().iter().map(|id| id.host().get());
    members.filter(is_source).min().or_else(|| former.filter(is_source).max()).unwrap_or(from)
}

fn lacks_replica(local: &LocalHost, group: GroupId, result: &Result<(), HostError>) -> bool {
    *result == Err(HostError::NoReplica { group, host: local.cluster.this_host.get() })
        && local.table.get(group).is_none()
}

async fn prefer_leader(local: &LocalHost, group: GroupId, host: u64) -> Result<(), HostError> {
    local.cluster.known_host(host)?;
    let link = local.started(group).await?.link.clone();
    let membership = link.newest_members().await?.membership;
    let preferred = on_host(&membership, host).ok_or(HostError::NoReplica { group, host })?.id;
    let priority = if local.cluster.has_placement { CHOSEN_PRIORITY } else { 1 };
    let changes = plan_priority(&membership, preferred, priority);
    match link.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await {
        Ok(_) | Err(ChangeMembershipError::Refused(ChangeError::NothingChanges)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
