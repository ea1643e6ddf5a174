//! Places the voters of the *root*, the group of all hosts. Every host is a member of the root, so
//! a vote moves in one membership change: a learner is promoted, and a voter is demoted.
//!
//! One vote moves at a time, and the first of these rules that finds a learner decides:
//! 1. A voter that is gone is replaced. So is one that is being drained, if all voters are up. The
//!    vote goes to a running learner that is not being drained, in the zone with the fewest votes.
//! 2. While all voters are up and the cluster is stable, a vote moves to a zone that has at least
//!    two votes fewer than its own.
//!
//! The drain of a voter does not end while a learner could take its vote, even if that move has to
//! wait for a silent host. The removal of the voter would otherwise shrink the root for good.

use kontiki_core::{Change, Membership, NodeId};

use super::{HostPlacement, HostState, HostView, PlannedChange, Planner, View};

/// Returns whether a host is being drained, and has a vote in the root that one of the `hosts` can take.
pub fn has_vote_to_pass(host: &HostPlacement, hosts: &[HostPlacement], root: &Membership) -> bool {
    let is_in = |it: &HostPlacement, role: fn(&Membership, NodeId) -> bool| {
        NodeId::new(it.id).is_some_and(|id| role(root, id))
    };
    let can_take = |it: &HostPlacement| {
        it.state != HostState::Gone && !it.is_draining && is_in(it, Membership::is_learner)
    };
    // A joint phase can still be reverted.
    host.is_draining
        && is_in(host, Membership::is_voter)
        && (root.is_joint() || hosts.iter().any(can_take))
}

impl Planner<'_> {
    /// Moves at most one vote.
    pub(super) fn move_root_vote(&mut self) {
        let View { hosts, root, .. } = self.view;
        if root.is_changing() {
            return;
        }
        let (voters, others): (Vec<_>, Vec<_>) =
            (0..hosts.len()).partition(|at| root.membership.is_voter(hosts[*at].id));
        let exchange = self.replace_root_voter(&voters, &others);
        if let Some((old, new)) = exchange.or_else(|| self.spread_root(&voters, &others)) {
            let changes = vec![Change::Promote(hosts[new].id), Change::Demote(hosts[old].id)];
            self.steps.push(PlannedChange { group: root.clone(), changes });
        }
    }

    /// Returns a voter that is gone or being drained, and its successor.
    fn replace_root_voter(&self, voters: &[usize], others: &[usize]) -> Option<(usize, usize)> {
        let hosts = &self.view.hosts;
        let are_up = self.are_up(voters);
        let must_leave =
            |host: &HostView| host.state == HostState::Gone || host.is_draining && are_up;
        let old = voters.iter().copied().find(|at| must_leave(&hosts[*at]))?;
        let is_fit = |host: &HostView| host.state == HostState::Up && !host.is_draining;
        let learners = others.iter().copied().filter(|at| is_fit(&hosts[*at]));
        Some((old, learners.min_by_key(|at| self.in_zone(voters, Some(old), *at))?))
    }

    /// Returns a voter, and a learner in a zone with at least two votes fewer.
    fn spread_root(&self, voters: &[usize], others: &[usize]) -> Option<(usize, usize)> {
        let View { hosts, root, .. } = self.view;
        if !self.view.is_calm || !self.are_up(voters) {
            return None;
        }
        let votes_beside = |host: usize| self.in_zone(voters, None, host);
        // The zone of any other host may be unknown.
        let learners = others.iter().copied().filter(|at| hosts[*at].is_target());
        let new = learners.min_by_key(|at| votes_beside(*at))?;
        // The preferred and the present leader keep their votes.
        let old = voters.iter().copied().min_by_key(|&at| {
            let priority = root.membership.member(hosts[at].id).map(|voter| voter.priority);
            (-votes_beside(at), priority, root.leader == Some(hosts[at].id))
        })?;
        (votes_beside(new) + 2 <= votes_beside(old)).then_some((old, new))
    }

    fn are_up(&self, hosts: &[usize]) -> bool {
        hosts.iter().all(|at| self.view.hosts[*at].state == HostState::Up)
    }
}
