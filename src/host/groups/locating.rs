//! Group lookup by scatter-gather: finds the members and the leader of a group, from any host.
//!
//! Of the replicas that reply, the one with the highest term counts. A tie goes to the leader, and
//! then to the newest membership.

use futures_util::future::join_all;
use kontiki_core::{Change, ChangeSet, GroupId, Membership, NodeId};
use kontiki_driver::host::planner::ReplicaReport;
use tokio::time::timeout;

use super::status::report;
use crate::host::cluster::Cluster;
use crate::host::messages::{Reply, Rpc};
use crate::host::replicas::LocalHost;

/// The hosts of a group, by the ids that they were given; see [`Host::locate`](crate::Host::locate).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct GroupLocation {
    /// The host of the leader, if it has answered.
    pub leader: Option<u64>,
    /// The hosts of the voters, in ascending order.
    pub voters: Vec<u64>,
    /// The hosts of the other members, including those that are still catching up.
    pub learners: Vec<u64>,
}

/// A group, according to its most up-to-date replica.
pub(in crate::host) struct Located {
    pub(in crate::host) report: ReplicaReport,
    pub(super) membership: Membership,
}

impl Located {
    /// Picks the most up-to-date of the reports of one group. Returns `None` if no replica knows
    /// its members.
    pub(super) fn among(reports: impl IntoIterator<Item = ReplicaReport>) -> Option<Self> {
        let informed = reports.into_iter().filter(|report| report.membership.is_some());
        let report = informed.max_by_key(|report| (report.term, report.is_leader, report.index))?;
        Some(Self { membership: Membership::decode(report.membership.as_ref()?).ok()?, report })
    }

    pub(in crate::host) fn describe(&self, cluster: &Cluster) -> GroupLocation {
        let given = |member: NodeId| cluster.given_id(member.host().get()).id;
        let hosts = |is_voter| {
            let members = self.membership.members().iter().map(|member| member.id);
            let mut hosts: Vec<_> =
                members.filter(|id| self.membership.is_voter(*id) == is_voter).map(given).collect();
            hosts.sort_unstable();
            hosts.dedup();
            hosts
        };
        let leader = self.report.is_leader.then(|| given(self.report.member));
        GroupLocation { leader, voters: hosts(true), learners: hosts(false) }
    }

    /// Asks the leader for changes, on the condition that the membership has not changed since.
    /// Failures are only logged, because the caller checks again later.
    pub(super) async fn change(&self, cluster: &Cluster, changes: Vec<Change>) {
        let ReplicaReport { group, member, index, is_leader, .. } = self.report;
        if is_leader && !changes.is_empty() {
            let set = ChangeSet { changes, expected: Some(index), force: false };
            let asking = cluster.ask(member.host(), Rpc::Step(group, set));
            let reply = timeout(2 * cluster.election_timeout, asking).await;
            tracing::debug!(%group, ?reply, "asked a group to change its members");
        }
    }
}

/// Asks all reachable hosts. Returns `None` if none of them has a replica that knows its members.
pub(in crate::host) async fn locate(cluster: &Cluster, group: GroupId) -> Option<Located> {
    let ask = |host| async move {
        match timeout(cluster.election_timeout, cluster.ask(host, Rpc::Locate(group))).await {
            Ok(Ok(Reply::Located(report))) => report,
            _ => None,
        }
    };
    Located::among(
        join_all(cluster.reachable_hosts().into_iter().map(ask)).await.into_iter().flatten(),
    )
}

/// Returns the state of this host's replica, without waking it.
pub(in crate::host) fn own_report(local: &LocalHost, group: GroupId) -> Option<ReplicaReport> {
    let link = local.link_of(group).filter(|_| !local.table.is_remnant(group))?;
    let status = link.current_status();
    Some(report(group, &status, link.down().is_some() || status.stopped.is_some(), Vec::new()))
}
