//! Status reports on the replicas of a host, for its application, its metrics and the command line.
//!
//! A member's host counts as *missing* if it is not live, or if the leader is awake and does not
//! hear from that member. A replica that knows neither members nor a leader is shown to operators
//! as failed. Placement (the automatic rebalancer) does not see that failure, because the leader
//! may only be restarting.

use kontiki_core::{GroupId, NodeId};
use kontiki_driver::host::ReplicaState;
use kontiki_driver::host::planner::ReplicaReport;

use super::recovery;
use crate::error::RESTART;
use crate::host::error::HostError;
use crate::host::replicas::LocalHost;
use crate::host::table::{Running, StartFailure};
use crate::status::Status;

/// The state of one replica of a host.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group.
    pub id: GroupId,
    /// The kind with which the group was created.
    pub kind: String,
    /// True if the replica is idle, and needs neither timers nor heartbeats.
    #[doc(alias("quiesced", "hibernated"))]
    pub is_asleep: bool,
    /// The status of the replica. `None` unless it has started.
    pub status: Option<Status>,
    /// The reason why the replica has stopped, could not start, or cannot serve.
    pub failure: Option<String>,
    /// The hosts of the members that take no part in the group: they are down, or have left the
    /// root. The leader also names those whose replica does not answer.
    pub missing_hosts: Vec<u64>,
    /// True if the replica is down, and [`Host::accept_loss`](crate::Host::accept_loss) lets it serve.
    pub can_accept_loss: bool,
}

/// The counts of a host's replicas, by state.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) groups: u64,
    pub(crate) leading: u64,
    pub(crate) asleep: u64,
    pub(crate) leaderless: u64,
    pub(crate) incomplete: u64,
    pub(crate) failed: u64,
}

impl Counts {
    pub(crate) fn of(groups: &[GroupStatus]) -> Self {
        let mut counts = Self::default();
        for group in groups {
            let is_sound = group.failure.is_none();
            let leadership = group.status.as_ref().filter(|_| is_sound).map(|it| it.leadership);
            counts.groups += 1;
            counts.leading += u64::from(leadership.is_some_and(|it| it.is_leader()));
            counts.asleep += u64::from(group.is_asleep);
            counts.leaderless +=
                u64::from(is_sound && leadership.is_none_or(|it| it.leader.is_none()));
            counts.incomplete += u64::from(!group.missing_hosts.is_empty());
            counts.failed += u64::from(!is_sound);
        }
        counts
    }
}

pub(in crate::host) async fn groups(local: &LocalHost) -> Result<Vec<GroupStatus>, HostError> {
    let (replicas, mut live) =
        local.call(|groups| (groups.list(), groups.host.live_hosts().collect::<Vec<_>>())).await?;
    live.push(local.cluster.this_host);
    let describe = |(id, kind, state): (GroupId, String, ReplicaState)| {
        let is_asleep = state == ReplicaState::Asleep;
        let mut can_accept_loss = false;
        let (status, failure) = match local.table.get(id) {
            Some(Ok(replica)) => {
                let status = replica.link.current_status();
                let failure = failure(&replica, &status);
                can_accept_loss =
                    replica.link.down().is_some_and(|it| recovery::can_accept_loss(&it, &status));
                (Some(status), failure)
            }
            Some(Err(StartFailure(reason))) => (None, Some(could_not_start(&reason))),
            None => (None, None),
        };
        let sound = status.iter().filter(|_| failure.is_none());
        let missing_hosts = sound.flat_map(|it| missing_hosts(it, is_asleep, &live)).collect();
        GroupStatus { id, kind, is_asleep, status, failure, missing_hosts, can_accept_loss }
    };
    Ok(replicas.into_iter().map(describe).collect())
}

/// Sets a failure for a replica that knows neither members nor a leader, because it can name no
/// missing host. Placement must not see this failure: the leader may only be restarting.
pub(in crate::host) fn explain_orphan(group: &mut GroupStatus) {
    let is_orphan =
        |it: &Status| it.members.membership.members().is_empty() && it.leadership.leader.is_none();
    if group.failure.is_none() && group.status.as_ref().is_some_and(is_orphan) {
        let reason = "it has not received the group's state, and knows no leader; start the group's \
                      other hosts, or if none has a replica, restore a backup under another id";
        group.failure = Some(reason.to_owned());
    }
}

/// Describes a replica for another host.
pub(in crate::host) fn report(
    group: GroupId,
    status: &Status,
    has_failed: bool,
    missing_hosts: Vec<u64>,
) -> ReplicaReport {
    let membership = &status.members.membership;
    ReplicaReport {
        group,
        member: status.id,
        is_sound: !has_failed && !status.is_in_doubt(),
        is_leader: !has_failed && status.leadership.is_leader(),
        term: status.leadership.term,
        index: status.members.index,
        membership: (!membership.members().is_empty()).then(|| membership.encode().into()),
        missing_hosts,
    }
}

fn missing_hosts(status: &Status, is_asleep: bool, live: &[NodeId]) -> impl Iterator<Item = u64> {
    let is_silent =
        move |id| !is_asleep && status.peers.iter().any(|it| it.id == id && !it.is_live);
    let members = status.members.membership.members().iter().map(|member| member.id);
    members.filter(move |id| !live.contains(&id.host()) || is_silent(*id)).map(|id| id.host().get())
}

pub(in crate::host) fn could_not_start(reason: &str) -> String {
    format!("it could not start: {reason}; {RESTART}")
}

fn failure(replica: &Running, status: &Status) -> Option<String> {
    let down = replica.link.down().map(|down| down.reason);
    down.or_else(|| status.app.as_ref()?.divergence.clone())
}
