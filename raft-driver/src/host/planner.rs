//! The placement scheduler, which repairs and rebalances groups: a pure function from a [`View`] of
//! the cluster to the next membership changes. The *root* is the group of all hosts.
//!
//! The rules, by precedence:
//!
//! 1. A move whose new replica does not work is cancelled.
//! 2. Replicas leave hosts that are gone, or on which they stay down, and then hosts that are being
//!    drained.
//! 3. A group with too few voters gets another one.
//! 4. A replica, or a vote in the root, moves to a zone that has fewer of its group.
//! 5. A replica moves to a host with at least two fewer, unless that undoes rule 4.
//! 6. A group prefers a leader on a host that leads at least two groups fewer.
//!
//! A group gets one step at a time, and the moves in flight are limited; rule 6 waits until there
//! are none. A repair, a drain or a new voter prefers a host on which the group has not failed
//! lately, then the zone with the fewest of the group, then the fewest replicas.
//!
//! **Safety.** A voter leaves only in the change that promotes the learner that replaces it. Except
//! for repairs, a replica moves only while all others of its group work, and never to a host on
//! which another replica is down. Rules 4 to 6 need a [calm](View::is_calm) view.
//!
//! **Termination.** Rules 2 to 6 each lower a number that no later rule raises: the misplaced
//! replicas, the missing voters, the pairs in one zone, and the sums of the squared replicas and
//! leaders of the hosts. A move in flight counts as finished.

mod balance;
mod first_hosts;
mod observer;
mod report;
mod root;
mod view;

use std::collections::BTreeMap;

use kontiki_core::{Change, NewMember, NodeId};

use super::placement::{member_for, on_host, replacement};
pub use first_hosts::{Candidate, first_hosts};
pub use observer::{Observer, ReplicaReport, Survey};
pub use report::{HostPlacement, Move, MoveReason, PlacementStatus};
pub use root::has_vote_to_pass;
pub use view::{GroupView, HostState, HostView, View};

/// The priority of a leader that the application has chosen. Placement itself uses 1.
pub const CHOSEN_PRIORITY: u8 = 2;

/// The settings of the planner.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The least number of voters of a group.
    pub replicas: usize,
    /// The most moves in flight.
    pub moves_max: usize,
}

/// A membership change.
#[derive(Clone, Debug)]
pub struct PlannedChange {
    /// The group before the change.
    pub group: GroupView,
    /// The changes.
    pub changes: Vec<Change>,
}

/// Returns the next steps, at most one for each group.
#[doc(alias("rebalance", "placement driver", "allocator"))]
pub fn plan(view: &View, rules: Rules) -> Vec<PlannedChange> {
    let mut planner = Planner::new(view, rules.moves_max);
    planner.cancel_stuck_moves();
    planner.move_root_vote();
    planner.repair();
    planner.drain();
    planner.grow(rules.replicas);
    if view.is_calm {
        planner.spread_over_zones();
        planner.balance_replicas();
        // A preference moves with its replica, so the replicas come first.
        if planner.moves_left == rules.moves_max {
            planner.balance_leaders();
        }
    }
    planner.steps
}

/// Hosts and groups are named by their positions in the view.
struct Planner<'a> {
    view: &'a View,
    /// The number of each host's zone, and the number of its replicas after all moves so far.
    zones: Vec<usize>,
    loads: Vec<usize>,
    /// The hosts that take replicas.
    targets: Vec<usize>,
    /// The hosts that take only repairs, because a replica is down on them.
    degraded: Vec<usize>,
    /// The hosts of each group's members, without those that are leaving.
    hosts: Vec<Vec<usize>>,
    /// True for each group that may still get a step.
    is_free: Vec<bool>,
    moves_left: usize,
    steps: Vec<PlannedChange>,
}

impl<'a> Planner<'a> {
    fn new(view: &'a View, moves_max: usize) -> Self {
        let hosts: Vec<_> = view.groups.iter().map(|it| view.staying_hosts(it)).collect();
        let mut loads = vec![0; view.hosts.len()];
        hosts.iter().flatten().for_each(|host| loads[*host] += 1);
        let numbers: BTreeMap<_, _> = view.hosts.iter().map(|it| &it.zone).zip(0..).collect();
        let moving = view.groups.iter().filter(|it| it.takes_steps() && it.is_changing()).count();
        let down = view.hosts_of(|group| &group.down);
        let open = (0..view.hosts.len()).filter(|at| view.hosts[*at].is_target());
        let (degraded, targets) = open.partition(|at| down.contains(&view.hosts[*at].id));
        Self {
            view,
            zones: view.hosts.iter().map(|it| numbers[&it.zone]).collect(),
            loads,
            targets,
            degraded,
            hosts,
            is_free: view.groups.iter().map(|it| it.takes_steps() && !it.is_changing()).collect(),
            moves_left: moves_max.saturating_sub(moving),
            steps: Vec::new(),
        }
    }

    fn cancel_stuck_moves(&mut self) {
        for group in self.view.groups.iter().filter(|it| it.takes_steps()) {
            if let Some(learner) = group.stuck {
                self.steps.push(PlannedChange {
                    group: group.clone(),
                    changes: vec![Change::Remove(learner)],
                });
            }
        }
    }

    fn repair(&mut self) {
        self.move_each(|this, group| {
            let broken = this.view.groups[group].broken.map(NodeId::host);
            let is_lost =
                |host: &HostView| host.state == HostState::Gone || Some(host.id) == broken;
            let from = Some(this.host_of(group, is_lost)?);
            let to = this.best_target(group, from);
            Some((from, to.or_else(|| this.best_of(&this.degraded, group, from))?))
        });
    }

    fn drain(&mut self) {
        self.move_each(|this, group| {
            let from = this.host_of(group, |it| it.is_draining)?;
            let to = this.best_target(group, Some(from))?;
            let mut failing = this.view.groups[group].failing.iter();
            let others_work = failing.all(|it| it.host() == this.view.hosts[from].id);
            // A host in a better zone may only be restarting.
            let is_final = this.view.is_calm || this.zone_gain(group, from, to) >= 0;
            (others_work && is_final).then_some((Some(from), to))
        });
    }

    fn grow(&mut self, replicas: usize) {
        self.move_each(|this, group| {
            let GroupView { membership, failing, .. } = &this.view.groups[group];
            let is_due = membership.voters().len() < replicas && failing.is_empty();
            Some((None, is_due.then(|| this.best_target(group, None))??))
        });
    }

    /// Begins the move that `choose` returns for each free group, within the limit.
    fn move_each(&mut self, choose: impl Fn(&Self, usize) -> Option<(Option<usize>, usize)>) {
        for group in 0..self.hosts.len() {
            if self.moves_left > 0
                && self.is_free[group]
                && let Some((from, to)) = choose(self, group)
            {
                self.begin_move(group, from, to);
            }
        }
    }

    fn begin_move(&mut self, group: usize, from: Option<usize>, to: usize) {
        let membership = &self.view.groups[group].membership;
        let id = member_for(membership, self.view.hosts[to].id);
        let changes =
            match from.and_then(|from| on_host(membership, self.view.hosts[from].id.get())) {
                Some(old) => replacement(old, id),
                None => vec![Change::AddVoter(NewMember { id, address: String::new() })],
            };
        from.into_iter().for_each(|from| self.loads[from] -= 1);
        self.loads[to] += 1;
        self.add_step(group, changes);
    }

    fn add_step(&mut self, group: usize, changes: Vec<Change>) {
        self.is_free[group] = false;
        self.moves_left -= 1;
        self.steps.push(PlannedChange { group: self.view.groups[group].clone(), changes });
    }

    fn host_of(&self, group: usize, holds: impl Fn(&HostView) -> bool) -> Option<usize> {
        self.hosts[group].iter().copied().find(|host| holds(&self.view.hosts[*host]))
    }

    fn best_target(&self, group: usize, from: Option<usize>) -> Option<usize> {
        self.best_of(&self.targets, group, from)
    }

    fn best_of(&self, targets: &[usize], group: usize, from: Option<usize>) -> Option<usize> {
        let hosts = &self.hosts[group];
        let free = targets.iter().copied().filter(|to| !hosts.contains(to));
        free.min_by_key(|&to| {
            (self.is_avoided(group, to), self.in_zone(hosts, from, to), self.loads[to])
        })
    }

    fn is_avoided(&self, group: usize, host: usize) -> bool {
        self.view.avoided.contains(&(self.view.groups[group].id, self.view.hosts[host].id))
    }

    /// Returns the number of `hosts`, besides `except`, that are in the zone of `host`.
    fn in_zone(&self, hosts: &[usize], except: Option<usize>, host: usize) -> isize {
        let others = hosts.iter().filter(|it| Some(**it) != except);
        others.filter(|it| self.zones[**it] == self.zones[host]).count() as isize
    }

    /// Returns by how much a move lowers the number of the group's pairs in one zone.
    fn zone_gain(&self, group: usize, from: usize, to: usize) -> isize {
        let hosts = &self.hosts[group];
        self.in_zone(hosts, Some(from), from) - self.in_zone(hosts, Some(from), to)
    }
}

#[cfg(test)]
mod tests;
