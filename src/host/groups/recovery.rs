//! Recovery of replicas that may lack entries: damaged replicas, replicas from a restored disk
//! (rollback protection), and replicas that were being removed when their host stopped.
//!
//! Such a replica may know only an outdated membership, because its group may have grown or moved
//! since. Its host therefore asks all other hosts for their members of the group, while the replica
//! knows no leader. Every host must reply, and two rounds must agree, because a replica may move
//! between two replies. If no voter is left that could bring the replica up to date, the replica is
//! marked as down. An operator can let a restored sole voter continue with `accept_loss`.

use std::sync::Arc;

use kontiki_core::{GroupId, NodeId};
use tokio::time::{sleep, timeout};

use crate::engine::completion::Completion;
use crate::error::ReplicaDown;
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::messages::{Reply, Rpc};
use crate::host::replicas::LocalHost;
use crate::host::table::Running;
use crate::status::Status;

/// The first and the longest backoff between two searches for one replica, in election timeouts.
/// The members that a replica knows usually repair it within the first.
const PAUSE_TIMEOUTS: (u32, u32) = (3, 24);

/// The searches of one host.
pub(in crate::host) struct Recovery {
    local: Arc<LocalHost>,
    /// Held during a search, so that only one waits for silent hosts.
    searching: tokio::sync::Mutex<()>,
}

impl Recovery {
    pub(in crate::host) fn new(local: Arc<LocalHost>) -> Arc<Self> {
        Arc::new(Self { local, searching: tokio::sync::Mutex::default() })
    }
}

/// Monitors a replica that has just started, for as long as it may lack entries.
pub(in crate::host) fn watch(recovery: &Arc<Recovery>, replica: &Arc<Running>) {
    let status = replica.link.current_status();
    if !status.is_in_doubt() {
        return;
    }
    let is_alone = match status.members.membership.members() {
        [] => replica.founding.founders() == [status.id],
        members => members.iter().all(|member| member.id == status.id),
    };
    if is_alone && status.repair_target.is_some() {
        mark_down_if_stranded(replica, &[]);
    }
    let recovery = Arc::clone(recovery);
    let replica = Arc::clone(replica);
    kontiki_platform::spawn(async move {
        tokio::select! {
            biased;
            _ = replica.link.stopped() => {}
            () = search_until_recovered(&recovery, &replica) => {}
        }
    });
}

/// Lets a restored sole voter resume, and waits until that is durable.
pub(in crate::host) async fn accept_loss(
    local: &LocalHost,
    group: GroupId,
) -> Result<(), HostError> {
    local.wait_for_lost_groups().await?;
    loop {
        // The replica is deleted if its group has moved away.
        let replica = local.started(group).await?;
        let status = replica.link.current_status();
        if !status.is_in_doubt() {
            return local.change(|_| ()).await;
        }
        if let Some(down) = replica.link.down().filter(|it| !can_accept_loss(it, &status)) {
            return Err(HostError::ReplicaDown(down));
        }
        replica.completions.send(Completion::LossAccepted);
        local.cluster.pause().await;
    }
}

/// Returns whether [`accept_loss`] would return this replica, which is down, to service.
pub(super) fn can_accept_loss(down: &ReplicaDown, status: &Status) -> bool {
    down.awaits_repair && is_sole_voter(status) && status.repair_target.is_none()
}

async fn search_until_recovered(recovery: &Recovery, replica: &Running) {
    let Recovery { local, searching } = recovery;
    // The root may know that this replica was removed.
    let Ok(()) = local.wait_for_lost_groups().await else { return };
    let status = || replica.link.current_status();
    let mut timeouts = if is_sole_voter(&status()) { 0 } else { PAUSE_TIMEOUTS.0 };
    while status().is_in_doubt() {
        sleep(local.cluster.election_timeout * timeouts).await;
        timeouts = (2 * timeouts).clamp(PAUSE_TIMEOUTS.0, PAUSE_TIMEOUTS.1);
        let turn = searching.lock().await;
        if status().is_unaided() {
            let members = members_elsewhere(&local.cluster, replica.id.group).await;
            drop(turn);
            replica.completions.send(Completion::AwaitedMembers(members.clone()));
            local.cluster.pause().await;
            mark_down_if_stranded(replica, &members);
        }
    }
}

/// Marks a replica as down if none of the members on other hosts can repair it.
fn mark_down_if_stranded(replica: &Running, elsewhere: &[NodeId]) {
    let status = replica.link.current_status();
    let is_sole_voter = is_sole_voter(&status);
    let has_all_reports = status.awaited_voters.as_ref().is_none_or(Vec::is_empty);
    let is_stranded = elsewhere.is_empty() || (is_sole_voter && has_all_reports);
    let verdict = match status.repair_target {
        Some(target) => ReplicaDown::damaged(replica.id, target.last.index, status.last),
        None if status.awaited_voters.is_some() => ReplicaDown::restored(replica.id, is_sole_voter),
        None => ReplicaDown::left_behind(replica.id),
    };
    let mut down = replica.link.down.lock();
    if is_stranded && status.is_unaided() && down.is_none() {
        tracing::error!(group = %verdict.group, reason = verdict.reason, "a replica cannot serve");
        *down = Some(verdict);
    }
}

fn is_sole_voter(status: &Status) -> bool {
    let group = &status.members.membership;
    !group.is_joint() && group.voters().eq([status.id])
}

/// Returns the group's members on the other hosts, once all of those hosts have replied.
async fn members_elsewhere(cluster: &Cluster, group: GroupId) -> Vec<NodeId> {
    let mut earlier = None;
    let mut logged = None;
    loop {
        match ask_for_members(cluster, group).await {
            // A replica may move between two replies, so two rounds must agree.
            Ok(members) if earlier.as_ref() == Some(&members) => return members,
            Ok(members) => earlier = Some(members),
            Err(reason) => {
                if logged.as_ref() != Some(&reason) {
                    tracing::warn!(%group, %reason,
                        "a restored or damaged replica waits until all other hosts have answered");
                }
                logged = Some(reason);
                sleep(cluster.election_timeout).await;
            }
        }
    }
}

/// The reason why the members on other hosts are unknown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Unanswered {
    #[error("the root group has no leader")]
    Root,
    #[error("host {0:#} does not answer")]
    Host(NodeId),
}

async fn ask_for_members(cluster: &Cluster, group: GroupId) -> Result<Vec<NodeId>, Unanswered> {
    let hosts = cluster.root().link().newest_members().await.map_err(|_| Unanswered::Root)?;
    let mut members = Vec::new();
    for host in
        hosts.membership.members().iter().map(|it| it.id).filter(|id| *id != cluster.this_host)
    {
        match timeout(cluster.election_timeout, cluster.ask(host, Rpc::Member(group))).await {
            Ok(Ok(Reply::Member(member))) => members.extend(member),
            _ => return Err(Unanswered::Host(host)),
        }
    }
    Ok(members)
}
