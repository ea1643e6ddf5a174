//! Describes the groups of a host for the command line.

use kontiki_grpc::operator::{GroupState, HostState};

use crate::host::GroupStatus;

/// The maximum number of groups that are listed one by one.
const LISTED_MAX: usize = 1000;

pub(super) fn describe(groups: Vec<GroupStatus>) -> HostState {
    let mut listed: Vec<_> = groups.into_iter().map(state).collect();
    let count =
        |holds: fn(&GroupState) -> bool| listed.iter().filter(|it| holds(it)).count() as u64;
    let host = HostState {
        groups: listed.len() as u64,
        leading: count(|it| it.role == "leader"),
        asleep: count(|it| it.is_asleep),
        leaderless: count(|it| it.leader == 0 && it.failure.is_none()),
        failed: count(|it| it.failure.is_some()),
        ..HostState::default()
    };
    listed.sort_by_key(|it| (it.failure.is_none(), it.leader != 0));
    listed.truncate(LISTED_MAX);
    HostState { listed, ..host }
}

fn state(group: GroupStatus) -> GroupState {
    let GroupStatus { id, kind, is_asleep, status, failure } = group;
    let role = if failure.is_some() { "stopped" } else { "starting" }.to_owned();
    let idle = GroupState { id: id.0, kind, role, is_asleep, failure, ..GroupState::default() };
    let Some(status) = status.filter(|_| idle.failure.is_none()) else { return idle };
    GroupState {
        role: status.role_name().to_owned(),
        term: status.leadership.term.0,
        leader: status.leadership.leader.map_or(0, |leader| leader.host().get()),
        hosts: status.members.membership.members().iter().map(|it| it.id.host().get()).collect(),
        applied: status.applied.0,
        failure: status.app.and_then(|app| app.divergence),
        ..idle
    }
}
