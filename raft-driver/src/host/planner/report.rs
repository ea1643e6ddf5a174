//! The status report of placement: describes the planner's view of the cluster, and its next steps,
//! for the application and its operators. The *root* is the group of all hosts.
//!
//! Moves are not recorded anywhere, so the report derives them from the members of each group, and
//! infers their reasons in this order: repair, drain, zones, request, and then balance or growth.
//!
//! A host is *drained* only when it has no replica and no vote to pass on, no group that has left it
//! has a voter down, and no change of the root is due. A silent host is never drained. The obstacle
//! of a host is a pause, or a reason for an operator to act that is given only when none of its
//! groups can proceed.

use std::collections::BTreeSet;
use std::fmt;

use kontiki_core::{GroupId, MemberState, Membership, NodeId};
use serde::{Deserialize, Serialize};

use super::PlannedChange;
use super::root::has_vote_to_pass;
use super::view::{GroupView, HostState, HostView, View, is_coming, is_leaving};
use crate::host::placement::on_host;

const PAUSED: &str = "placement is paused; resume it";

/// The state of placement, as the leader of the root sees it.
// Hosts exchange it in MessagePack, so a new field needs a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(alias = "rebalancing")]
pub struct PlacementStatus {
    /// True if no move may begin.
    pub is_paused: bool,
    /// True if nothing moves, and placement waits neither for a host nor for a replica.
    pub is_at_rest: bool,
    /// The reason why some or all moves wait, besides a pause.
    pub obstacle: Option<String>,
    /// The hosts, by ascending id.
    pub hosts: Vec<HostPlacement>,
    /// The moves in flight.
    pub moves: Vec<Move>,
    /// The groups that the failure of one more voter, or of one zone, would stop. The root may be
    /// among them. Zones count once a host names one.
    pub at_risk: Vec<GroupId>,
    /// The groups without a majority of working voters, unless they are lost.
    pub unavailable: Vec<GroupId>,
    /// The groups without a replica on any host that is not gone.
    pub lost: Vec<GroupId>,
    /// The groups that placement leaves alone.
    pub pinned: Vec<GroupId>,
}

/// One host in a [`PlacementStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostPlacement {
    /// The id that the host was given.
    pub id: u64,
    /// The number of disks that the host has lost. An earlier generation is listed too, for as long as
    /// groups have members on it.
    #[serde(default)]
    pub generation: u32,
    /// The zone, or an empty text.
    pub zone: String,
    /// The state of the host.
    pub state: HostState,
    /// True if the host is to be empty.
    pub is_draining: bool,
    /// True if the host is to be empty, and has neither a replica nor a vote to pass on.
    pub is_drained: bool,
    /// The number of groups with a member on this host, without the root. A group of which no replica
    /// answers counts for no host.
    pub replicas: u64,
    /// The number of them that it leads.
    pub leaders: u64,
    /// The reason why a host that is gone or being drained cannot give up its replicas or its vote.
    pub obstacle: Option<String>,
}

/// A move of a replica, or of a vote in the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Move {
    /// The group.
    pub group: GroupId,
    /// The host that loses its voter. `None` if the group grows.
    pub from: Option<u64>,
    /// The host that gets a voter.
    pub to: u64,
    /// The reason.
    pub reason: MoveReason,
}

/// The reason for a [`Move`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MoveReason {
    /// The old host is gone, or its replica stays down.
    Repair,
    /// The old host is being drained.
    #[doc(alias = "decommission")]
    Drain,
    /// The group has too few replicas.
    Growth,
    /// The new zone has fewer replicas of the group.
    Zones,
    /// The new host has fewer replicas.
    Balance,
    /// The application has asked for it.
    Request,
}

impl View {
    /// Describes this view, with the steps that are due. Missing groups count as unavailable.
    pub fn status(&self, steps: &[PlannedChange], is_paused: bool) -> PlacementStatus {
        let groups = || [&self.root].into_iter().chain(&self.groups);
        let mut moves: Vec<_> =
            groups().filter_map(|it| self.move_of(it, &it.membership)).collect();
        let begun = steps.iter().filter(|_| self.has_majority && !is_paused);
        moves.extend(begun.filter_map(|step| self.move_in(step)));

        let has_zones = self.hosts.iter().any(|host| !host.zone.is_empty());
        let zone = |member| self.position(member).map(|at| &self.hosts[at].zone);
        let fail_together = |one, other| one == other || has_zones && zone(one) == zone(other);
        let is_at_risk = |group: &&GroupView| {
            let stops_it = |failed| !group.survives(|voter| fail_together(failed, voter));
            group.works() && group.membership.members().iter().map(|member| member.id).any(stops_it)
        };
        let stopped = groups().filter(|group| !group.works()).map(|group| group.id);
        let is_root_due = !is_paused && steps.iter().any(|it| it.group.id == GroupId::ROOT);
        PlacementStatus {
            is_paused,
            is_at_rest: steps.is_empty()
                && self.is_calm
                && self.avoided.is_empty()
                && groups().all(|it| self.is_settled(it)),
            obstacle: self.obstacle(),
            hosts: self.describe_hosts(is_paused, is_root_due),
            moves,
            at_risk: groups().filter(is_at_risk).map(|it| it.id).collect(),
            unavailable: stopped.chain(self.missing.iter().copied()).collect(),
            lost: Vec::new(),
            pinned: self.groups.iter().filter(|it| !it.is_movable).map(|it| it.id).collect(),
        }
    }

    /// Adds the missing groups that have turned out to be lost, by ascending id.
    pub fn add_lost(&self, status: &mut PlacementStatus, lost: Vec<GroupId>) {
        let Some(first) = lost.first() else { return };
        for (host, described) in self.hosts.iter().zip(&mut status.hosts) {
            if host.state == HostState::Gone && self.root.membership.member(host.id).is_some() {
                described.obstacle =
                    Some(format!("the host may have the only replica of group {first}; start it"));
            }
        }
        status.unavailable.retain(|group| lost.binary_search(group).is_err());
        status.lost = lost;
    }

    /// Returns the move that a step begins.
    pub fn move_in(&self, PlannedChange { group, changes }: &PlannedChange) -> Option<Move> {
        self.move_of(group, &group.membership.changed(changes, |_| true).ok()?)
    }

    fn move_of(&self, group: &GroupView, membership: &Membership) -> Option<Move> {
        let members = || membership.members().iter();
        let host = |id| self.position(id).map(|at| &self.hosts[at]);
        let to = host(members().find(|it| is_coming(it))?.id)?;
        let from = members().find(|it| is_leaving(it)).and_then(|it| host(it.id));
        // The learners of the root are all other hosts.
        let in_zone = |zone: &str| {
            let counted = members().filter(|member| member.state != MemberState::LEARNER);
            counted.filter_map(|member| host(member.id)).filter(|host| host.zone == zone).count()
        };
        let is_spread = from.is_some_and(|from| in_zone(&to.zone) < in_zone(&from.zone));
        let reason = match from {
            Some(from) if from.state == HostState::Gone => MoveReason::Repair,
            Some(from) if group.broken.map(NodeId::host) == Some(from.id) => MoveReason::Repair,
            Some(from) if from.is_draining => MoveReason::Drain,
            _ if is_spread && (group.is_movable || group.id == GroupId::ROOT) => MoveReason::Zones,
            _ if !group.is_movable => MoveReason::Request,
            Some(_) => MoveReason::Balance,
            None => MoveReason::Growth,
        };
        Some(Move { group: group.id, from: from.map(|it| it.id.get()), to: to.id.get(), reason })
    }

    fn is_settled(&self, group: &GroupView) -> bool {
        let mut failing = group.failing.iter().filter_map(|id| self.position(*id));
        let is_steady = !group.works() || group.leader.is_some() && !group.is_changing();
        is_steady && failing.all(|at| self.hosts[at].state == HostState::Gone)
    }

    fn obstacle(&self) -> Option<String> {
        if !self.has_majority {
            return Some(
                "nothing moves, because the leader of the root reaches at most half of the hosts; \
                 check the network, and remove the hosts that are gone for good"
                    .to_owned(),
            );
        }
        let silent = self.hosts.iter().filter(|it| it.state == HostState::Silent);
        let silent = silent.min_by_key(|it| !it.is_draining).map(|it| it.id.display());
        match (silent, self.missing.first()) {
            (Some(host), Some(group)) => Some(format!(
                "host {host} is silent, and may have the only replica of group {group}; start it"
            )),
            (Some(host), None) => Some(format!(
                "host {host} is silent; balancing, the end of a drain of that host, and the move \
                 of a vote in the root may wait until it answers or gone_after has passed"
            )),
            (None, _) if !self.is_calm => Some(
                "balancing waits while a host cannot reach another one, is starting, or takes a \
                 backup"
                    .to_owned(),
            ),
            (None, _) => self.hosts_of(|group| &group.down).first().map(|host| {
                format!(
                    "host {} has a replica that is down, and takes only repairs; correct the cause \
                     that its status names",
                    host.display()
                )
            }),
        }
    }

    fn describe_hosts(&self, is_paused: bool, is_root_due: bool) -> Vec<HostPlacement> {
        let mut groups = vec![Vec::new(); self.hosts.len()];
        for group in &self.groups {
            let hosts = group.membership.members().iter().filter_map(|it| self.position(it.id));
            hosts.for_each(|at| groups[at].push(group));
        }
        let broken = self.hosts_of(|group| &group.broken);
        let describe = |(host, groups): (&HostView, Vec<&GroupView>)| {
            let weakened = self.weakened_by_drain(host);
            let awaited = if groups.is_empty() { &weakened } else { &groups };
            let is_empty = groups.is_empty()
                && match host.state {
                    HostState::Up => host.stored == 0,
                    HostState::Silent => false,
                    HostState::Gone => self.missing.is_empty(),
                };
            HostPlacement {
                id: host.id.get(),
                generation: 0,
                zone: host.zone.clone(),
                state: host.state,
                is_draining: host.is_draining,
                is_drained: host.is_draining && is_empty && weakened.is_empty() && !is_root_due,
                replicas: groups.len() as u64,
                leaders: groups.iter().filter(|it| it.leader == Some(host.id)).count() as u64,
                obstacle: self.obstacle_on(host, awaited, &broken, is_paused),
            }
        };
        let mut hosts: Vec<_> = self.hosts.iter().zip(groups).map(describe).collect();
        for at in 0..hosts.len() {
            if has_vote_to_pass(&hosts[at], &hosts, &self.root.membership) {
                let host = &mut hosts[at];
                host.is_drained = false;
                if is_paused {
                    host.obstacle = Some(PAUSED.to_owned());
                }
            }
        }
        hosts
    }

    /// Returns the groups that have left a host which is being drained, and now have a voter that is
    /// down. The drain ends only when they work again.
    fn weakened_by_drain(&self, host: &HostView) -> Vec<&GroupView> {
        if !host.is_draining {
            return Vec::new();
        }
        let has_left =
            |group: &&GroupView| group.membership.removed().iter().any(|id| id.host() == host.id);
        let weak = self.groups.iter().filter(|group| group.takes_steps() && !group.down.is_empty());
        weak.filter(has_left).collect()
    }

    fn obstacle_on(
        &self,
        host: &HostView,
        groups: &[&GroupView],
        broken: &BTreeSet<NodeId>,
        is_paused: bool,
    ) -> Option<String> {
        let first = groups.first().filter(|_| host.is_draining || host.state == HostState::Gone)?;
        if is_paused {
            return Some(PAUSED.to_owned());
        }
        let reason_to_stay = |group| self.reason_to_stay(group, host.id, broken);
        let reason = reason_to_stay(first)?;
        let all_stay = groups.iter().all(|group| reason_to_stay(group).is_some());
        all_stay.then(|| format!("group {} {reason}", first.id))
    }

    /// Returns the reason why a group keeps a host from becoming empty, or its drain from ending, until
    /// an operator acts. The `broken` hosts have replicas that stay down.
    fn reason_to_stay(
        &self,
        group: &GroupView,
        host: NodeId,
        broken: &BTreeSet<NodeId>,
    ) -> Option<&'static str> {
        let may_return =
            |id| self.position(id).is_some_and(|at| self.hosts[at].state != HostState::Gone);
        let may_take = |it: &HostView| {
            (it.is_target() || it.state == HostState::Silent)
                && on_host(&group.membership, it.id.get()).is_none()
        };
        let has_left = on_host(&group.membership, host.get()).is_none();
        let is_repair = has_left || !may_return(host) || group.broken.is_some();
        let mut targets = self.hosts.iter().filter(|target| may_take(target)).peekable();
        if !group.membership.has_quorum(may_return) {
            Some("has lost its majority; start its hosts, or salvage it")
        } else if group.is_changing() || has_left && group.broken.is_none() {
            None
        } else if !group.is_movable {
            Some(
                "is pinned; move it yourself, or unpin it; if it is on every host, call Host::leave",
            )
        } else if targets.peek().is_none() && has_left {
            Some("has moved, but a replica is down; correct the cause, or add a host")
        } else if targets.peek().is_none() {
            Some("finds no other host; add one")
        } else if !is_repair && targets.all(|target| broken.contains(&target.id)) {
            Some("finds only hosts with replicas that are down; correct the cause, or add a host")
        } else {
            None
        }
    }
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Repair => "repair",
            Self::Drain => "drain",
            Self::Growth => "growth",
            Self::Zones => "zones",
            Self::Balance => "balance",
            Self::Request => "request",
        })
    }
}
