//! Rebalancing: spreads replicas over the zones, and evens out the numbers of replicas and leaders
//! per host.
//!
//! A replica or a leadership goes only to a host that has at least two fewer, unless a replica
//! moves to reach a zone with fewer of its group. Groups with a failing replica stay, and so does a
//! voter that the application has chosen to lead.

use std::collections::BTreeMap;

use kontiki_core::{Member, MemberState};

use super::{CHOSEN_PRIORITY, Planner};
use crate::host::placement::{on_host, plan_preference};

/// A search for groups that can go from hosts with many to hosts with few. It looks at each group
/// once for each pair of hosts.
struct Balancer {
    /// The groups that each host may give away.
    offers: Vec<Vec<usize>>,
    /// The number of offers that were tried for each pair.
    tried: BTreeMap<(usize, usize), usize>,
}

impl Planner<'_> {
    pub(super) fn spread_over_zones(&mut self) {
        let by_zone: BTreeMap<_, _> =
            self.targets.iter().map(|at| (self.zones[*at], *at)).collect();
        self.move_each(|this, group| {
            let hosts = &this.hosts[group];
            let sharing_zone = hosts.iter().copied().filter(|&from| {
                this.in_zone(hosts, Some(from), from) > 0
                    && by_zone.values().any(|to| this.zone_gain(group, from, *to) > 0)
                    && this.may_give(group, from)
            });
            let moves =
                sharing_zone.filter_map(|from| Some((from, this.best_target(group, Some(from))?)));
            let useful = moves.filter(|&(from, to)| {
                this.zone_gain(group, from, to) > 0 && !this.is_avoided(group, to)
            });
            useful.max_by_key(|(from, _)| this.loads[*from]).map(|(from, to)| (Some(from), to))
        });
    }

    pub(super) fn balance_replicas(&mut self) {
        let mut balancer = Balancer::new(self.loads.len());
        for (group, hosts) in self.hosts.iter().enumerate() {
            for &host in hosts.iter().filter(|host| self.may_give(group, **host)) {
                balancer.offers[host].push(group);
            }
        }
        while let Some((group, from, to)) = balancer.next(self, &self.loads, Self::fits_replica) {
            self.begin_move(group, Some(from), to);
        }
    }

    pub(super) fn balance_leaders(&mut self) {
        let mut balancer = Balancer::new(self.loads.len());
        let mut leaders = vec![0; self.loads.len()];
        for (group, view) in self.view.groups.iter().enumerate() {
            if let Some(host) = view.preferred_leader().and_then(|it| self.view.position(it)) {
                leaders[host] += 1;
                balancer.offers[host].extend(self.may_give(group, host).then_some(group));
            }
        }
        let fits = |this: &Self, group, _, to| this.voter(group, to).is_some();
        while let Some((group, from, to)) = balancer.next(self, &leaders, fits) {
            leaders[from] -= 1;
            leaders[to] += 1;
            let preferred = self.voter(group, to).expect("it fits").id;
            self.add_step(group, plan_preference(&self.view.groups[group].membership, preferred));
        }
    }

    fn fits_replica(&self, group: usize, from: usize, to: usize) -> bool {
        !self.hosts[group].contains(&to)
            && self.zone_gain(group, from, to) >= 0
            && !self.is_avoided(group, to)
    }

    /// Returns whether the group is healthy, and the application has not chosen this voter to lead it.
    fn may_give(&self, group: usize, host: usize) -> bool {
        self.view.groups[group].failing.is_empty()
            && self.voter(group, host).is_some_and(|it| it.priority < CHOSEN_PRIORITY)
    }

    fn voter(&self, group: usize, host: usize) -> Option<&Member> {
        let member = on_host(&self.view.groups[group].membership, self.view.hosts[host].id.get());
        member.filter(|it| it.state == MemberState::VOTER)
    }
}

impl Balancer {
    fn new(hosts: usize) -> Self {
        Self { offers: vec![Vec::new(); hosts], tried: BTreeMap::new() }
    }

    /// Returns a free group, the host that gives it, and one with a count that is lower by two or more.
    fn next<'a>(
        &mut self,
        planner: &Planner<'a>,
        counts: &[usize],
        fits: impl Fn(&Planner<'a>, usize, usize, usize) -> bool,
    ) -> Option<(usize, usize, usize)> {
        if planner.moves_left == 0 {
            return None;
        }
        let mut hosts: Vec<_> = (0..counts.len()).collect();
        hosts.sort_by_key(|host| counts[*host]);
        for &from in hosts.iter().rev() {
            let lower = hosts.iter().copied().take_while(|to| counts[*to] + 2 <= counts[from]);
            for to in lower.filter(|to| planner.targets.binary_search(to).is_ok()) {
                let tried = self.tried.entry((from, to)).or_default();
                while let Some(&group) = self.offers[from].get(*tried) {
                    *tried += 1;
                    if planner.is_free[group] && fits(planner, group, from, to) {
                        return Some((group, from, to));
                    }
                }
            }
        }
        None
    }
}
