//! Admin service: converts the status of a multi-Raft host's groups for the command line.
//!
//! The counts cover all replicas, but at most 1,000 groups are listed. The worst come first, so
//! that the limit hides healthy groups: failed and lost ones, then those without a leader, then
//! those that miss a host. A *lost* group is registered, but has no replica on any host.

use kontiki_core::GroupId;
use kontiki_grpc::internal::operator::{GroupState, HostState, PlacementState};

use crate::host::{Counts, GroupStatus};

/// The maximum number of groups that are listed one by one.
pub(super) const LISTED_MAX: usize = 1000;

pub(super) fn describe(
    replicas: Vec<GroupStatus>,
    lost: Vec<(GroupId, String)>,
    placement: Option<PlacementState>,
) -> HostState {
    let Counts { groups, leading, asleep, leaderless, incomplete, failed } = Counts::of(&replicas);
    let mut listed: Vec<_> =
        lost.into_iter().map(lost_state).chain(replicas.into_iter().map(state)).collect();
    listed.sort_by_key(|it| (it.failure.is_none(), it.leader != 0, it.missing_hosts.is_empty()));
    listed.truncate(LISTED_MAX);
    HostState { groups, leading, asleep, leaderless, incomplete, failed, listed, placement }
}

fn lost_state((id, kind): (GroupId, String)) -> GroupState {
    let failure = "no host has a replica; restore a backup under another id, and remove this group with \
         Host::remove";
    let (role, failure) = ("lost".to_owned(), Some(failure.to_owned()));
    GroupState { id: id.0, kind, role, failure, ..GroupState::default() }
}

fn state(group: GroupStatus) -> GroupState {
    let GroupStatus { id, kind, is_asleep, status, failure, missing_hosts, .. } = group;
    let role = if failure.is_some() { "failed" } else { "starting" }.to_owned();
    let idle = GroupState { id: id.0, kind, role, is_asleep, failure, ..GroupState::default() };
    let Some(status) = status else { return idle };
    let is_sound = idle.failure.is_none();
    let leader = status.leadership.leader.filter(|_| is_sound);
    GroupState {
        role: if is_sound { status.role_name().to_owned() } else { idle.role },
        term: status.leadership.term.0,
        leader: leader.map_or(0, |leader| status.given_id(leader).id),
        hosts: status
            .members
            .membership
            .members()
            .iter()
            .map(|member| status.given_id(member.id).id)
            .collect(),
        applied: status.applied.0,
        missing_hosts,
        ..idle
    }
}
