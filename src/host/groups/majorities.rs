//! The quorum check before an unreachable (*silent*) host is removed.
//!
//! Invariant: every group keeps a reachable majority. A group without one blocks the removal even
//! if its reachable replicas do not list the host, because the group may have moved there without
//! their knowledge.
//!
//! Only healthy replicas count for that majority. There are two exceptions. A group that the
//! application has removed, and that has no healthy replica left, blocks nothing. And if the silent
//! host still waits for its promotion in the root (the group of all hosts), only groups that list
//! it can block its removal.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kontiki_core::{GroupId, MemberState, Membership, NodeId};
use kontiki_driver::host::placement::on_host;
use kontiki_driver::host::planner::ReplicaReport;
use kontiki_driver::protocol::Registered;

use super::locating::Located;
use super::lost;
use crate::host::cluster::{Cluster, is_leaving};
use crate::host::messages::{Reply, Rpc};

/// The replicas on the hosts that have replied.
#[derive(Default)]
struct Reports {
    /// The replicas that know their members.
    groups: BTreeMap<GroupId, Vec<ReplicaReport>>,
}

/// Returns the first group that may need the `silent` host, according to the `others`.
pub(super) async fn first_at_risk(
    cluster: &Cluster,
    root: &Membership,
    silent: NodeId,
    others: &BTreeSet<NodeId>,
) -> Option<GroupId> {
    let reports = Reports::gather(cluster, others).await;
    let is_known = |group| reports.groups.contains_key(&group);
    let unknown = lost::first_unknown(cluster, is_known).await;
    for (&group, replicas) in &reports.groups {
        if may_need(root, silent, replicas) && !is_given_up(cluster, group, replicas).await {
            return Some(unknown.map_or(group, |unknown| unknown.min(group)));
        }
    }
    unknown
}

impl Reports {
    async fn gather(cluster: &Cluster, hosts: &BTreeSet<NodeId>) -> Self {
        let replies = join_all(hosts.iter().map(|host| cluster.ask(*host, Rpc::Survey))).await;
        let mut reports = Self::default();
        for reply in replies {
            let Ok(Reply::Survey(survey)) = reply else { continue };
            for report in survey.replicas.into_iter().filter(|report| report.membership.is_some()) {
                reports.groups.entry(report.group).or_default().push(report);
            }
        }
        reports
    }
}

fn may_need(root: &Membership, silent: NodeId, replicas: &[ReplicaReport]) -> bool {
    let Some(Located { membership, .. }) = Located::among(replicas.to_vec()) else {
        return true;
    };
    let is_available =
        |voter: NodeId| replicas.iter().any(|replica| replica.member == voter && replica.is_sound);
    if on_host(&membership, silent.get()).is_some() {
        return !membership
            .has_quorum(|voter| is_available(voter) && !is_leaving(root, voter.host()));
    }
    // Removing a successor reinstates the voter that it was to replace, and the group may be
    // waiting for that.
    let state = root.member(silent).map(|member| member.state);
    state != Some(MemberState::Learner { promote: true }) && !membership.has_quorum(is_available)
}

/// Returns whether the application has removed a group, and left none of these replicas in service.
async fn is_given_up(cluster: &Cluster, group: GroupId, replicas: &[ReplicaReport]) -> bool {
    let record = cluster.registry().look(|registry| registry.get(cluster.id, group.0)).await;
    matches!(record, Some(Registered::Removed(_)))
        && !replicas.iter().any(|replica| replica.is_sound)
}
