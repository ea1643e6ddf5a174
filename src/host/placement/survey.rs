//! The agent of the rebalancer on every host. It answers the *survey*, a poll for the host's
//! replicas and capacity, and proposes the planned membership changes (*steps*) in its groups.
//!
//! A survey wakes no idle group. A replica whose history contradicts its leader's is reported as
//! starting, because it may have the only copy of acknowledged commands. A step is refused as busy
//! while a backup of all groups holds commands back.

use kontiki_core::{ChangeSet, GroupId};
use kontiki_driver::host::planner::Survey;

use crate::host::backup::Backups;
use crate::host::error::HostError;
use crate::host::groups::status::{GroupStatus, groups, report};
use crate::host::messages::{Refusal, Reply};
use crate::host::replicas::LocalHost;

/// Reports the replicas and the capacity of this host. Wakes no group.
pub(in crate::host) async fn survey(
    local: &LocalHost,
    backups: &Backups,
) -> Result<Survey, HostError> {
    let groups = groups(local).await?;
    let has_room = local.call(|it| it.is_open && !it.host.is_full() && !it.host.lacks_groups());
    let is_starting = |it: &&GroupStatus| it.status.is_none() && it.failure.is_none();
    let report_of = |GroupStatus { id, status, failure, missing_hosts, .. }| {
        Some(report(id, &status?, failure.is_some(), missing_hosts))
    };
    // A contradicted replica may have the only copy of acknowledged commands.
    let contradicted = local.call(|groups| groups.contradicted.clone()).await?;
    Ok(Survey {
        has_room: has_room.await?,
        live: local.call(|it| it.host.live_hosts().collect()).await?,
        is_backing_up: backups.is_running(),
        stored: groups.len(),
        starting: groups.iter().filter(is_starting).map(|it| it.id).chain(contradicted).collect(),
        replicas: groups.into_iter().filter_map(report_of).collect(),
    })
}

pub(in crate::host) async fn take_step(
    local: &LocalHost,
    backups: &Backups,
    group: GroupId,
    set: ChangeSet,
) -> Result<Reply, Refusal> {
    if backups.is_holding() {
        return Ok(Reply::Busy);
    }
    let link = local.link_of(group).ok_or(Refusal::NotRunning)?;
    link.change_membership(set).await.map_err(HostError::from)?;
    Ok(Reply::Done)
}
