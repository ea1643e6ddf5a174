//! The cluster topology for placement: the hosts and the groups, as the leader of the root (the
//! group of all hosts) sees them.
//!
//! The methods are the planner's conditions. A host takes replicas only if it is up, has capacity,
//! and is not being drained. A group is changed only if it has a leader and is not pinned. A failed
//! replica counts against its host only if its group has a leader.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use kontiki_core::{GroupId, Index, Member, MemberState, Membership, NodeId};
use serde::{Deserialize, Serialize};

/// The input of the planner.
#[derive(Clone, Debug)]
pub struct View {
    /// The members of the root, and former ones that groups still name, by ascending id.
    pub hosts: Vec<HostView>,
    /// The root.
    pub root: GroupView,
    /// The groups whose members a host has reported, by ascending id.
    pub groups: Vec<GroupView>,
    /// The other registered groups.
    pub missing: Vec<GroupId>,
    /// True if more than half of the hosts are up. Otherwise a partition may have made this view.
    pub has_majority: bool,
    /// True if all hosts that are not gone hear each other, and neither start nor take a backup.
    pub is_calm: bool,
    /// The hosts on which a new replica of a group has failed lately.
    pub avoided: BTreeSet<(GroupId, NodeId)>,
}

/// The state of a host, for placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HostState {
    /// The host answers.
    Up,
    /// The host does not answer the leader of the root. Its replicas stay.
    Silent,
    /// No other host has heard this one for too long, or it has left the root. Its replicas are rebuilt.
    Gone,
}

/// One host.
#[derive(Clone, Debug)]
pub struct HostView {
    /// The id.
    pub id: NodeId,
    /// The zone.
    pub zone: String,
    /// The state.
    pub state: HostState,
    /// True if the host is to be empty.
    pub is_draining: bool,
    /// True if the host would take another replica.
    pub has_room: bool,
    /// The number of replicas that it has reported, with those that it has yet to delete.
    pub stored: usize,
}

/// One group.
#[derive(Clone, Debug)]
pub struct GroupView {
    /// The id.
    pub id: GroupId,
    /// False if the group is pinned.
    pub is_movable: bool,
    /// The host of the leader.
    pub leader: Option<NodeId>,
    /// The index of the configuration.
    pub index: Index,
    /// The configuration.
    pub membership: Arc<Membership>,
    /// The members that are not known to work.
    pub failing: Vec<NodeId>,
    /// The voters among them whose hosts report that they cannot serve.
    pub down: Vec<NodeId>,
    /// A new member that has been failing for too long.
    pub stuck: Option<NodeId>,
    /// A voter that has not worked for as long as a host may be silent, although its host is up.
    pub broken: Option<NodeId>,
}

impl View {
    /// Returns the position of a member's host.
    pub(super) fn position(&self, member: NodeId) -> Option<usize> {
        self.hosts.binary_search_by_key(&member.host(), |it| it.id).ok()
    }

    /// Returns the hosts of the members that `failed` names in the groups that have a leader. The
    /// replicas on other hosts work, so the cause is probably the host's.
    pub(super) fn hosts_of<'a, M: IntoIterator<Item = &'a NodeId>>(
        &'a self,
        failed: impl Fn(&'a GroupView) -> M,
    ) -> BTreeSet<NodeId> {
        let led = self.groups.iter().filter(|group| group.leader.is_some());
        led.flat_map(failed).map(|member| member.host()).collect()
    }

    pub(super) fn staying_hosts(&self, group: &GroupView) -> Vec<usize> {
        let staying = group.membership.members().iter().filter(|it| !is_leaving(it));
        staying.filter_map(|it| self.position(it.id)).collect()
    }
}

impl HostView {
    pub(super) fn is_target(&self) -> bool {
        self.state == HostState::Up && self.has_room && !self.is_draining
    }
}

impl GroupView {
    pub(super) fn takes_steps(&self) -> bool {
        self.is_movable && self.leader.is_some()
    }

    pub(super) fn is_changing(&self) -> bool {
        self.membership.members().iter().any(|it| is_leaving(it) || is_coming(it))
    }

    /// Returns the voter that leads while all work.
    pub(super) fn preferred_leader(&self) -> Option<NodeId> {
        let voters = self.membership.members().iter().filter(|it| self.membership.is_voter(it.id));
        voters.max_by_key(|it| (it.priority, Some(it.id.host()) == self.leader)).map(|it| it.id)
    }

    /// Returns whether a majority works.
    pub(super) fn works(&self) -> bool {
        self.survives(|_| false)
    }

    /// Returns whether a majority works without the lost members.
    pub(super) fn survives(&self, is_lost: impl Fn(NodeId) -> bool) -> bool {
        self.membership.has_quorum(|id| !is_lost(id) && !self.failing.contains(&id))
    }
}

pub(super) fn is_leaving(member: &Member) -> bool {
    matches!(member.state, MemberState::Voter { retiring: Some(_) } | MemberState::Leaving(_))
}

pub(super) fn is_coming(member: &Member) -> bool {
    matches!(member.state, MemberState::Learner { promote: true } | MemberState::Joining)
}

impl fmt::Display for HostState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Up => "up",
            Self::Silent => "silent",
            Self::Gone => "gone",
        })
    }
}
