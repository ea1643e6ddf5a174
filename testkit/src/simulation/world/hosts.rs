//! The steps that only hosts have: they create groups, move replicas, and let groups sleep.

use std::time::Duration;

use kontiki_core::{Founding, GroupId, NodeId, Raft};
use kontiki_driver::host::CreateRefused;

use super::{CallId, PATIENCE, World, replay, rule};
use crate::simulation::calls::Calls;
use crate::simulation::finding::{Finding, FindingKind};
use crate::simulation::hosts::Change;
use crate::simulation::{Outcome, Refused};

/// The interval at which a condition on all groups is checked.
const POLL: Duration = Duration::from_millis(50);
/// The time after a repair in which hosts may still react to the faults before it.
const AFTERMATH: Duration = Duration::from_secs(2);
/// The time for which converged groups sleep before they are woken. Longer than any timeout.
const NAP: Duration = Duration::from_millis(2500);

impl World {
    /// Waits until a check of all groups passes. Returns its last result.
    pub(in crate::simulation) fn poll(
        &mut self,
        check: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<Result<(), String>, Finding> {
        let limit = self.simulator.now() + PATIENCE;
        loop {
            self.run_for(POLL)?;
            let result = check(self);
            if result.is_ok() || self.simulator.now() >= limit {
                return Ok(result);
            }
        }
    }

    pub(in crate::simulation) fn begin_create(
        &mut self,
        group: GroupId,
        host: NodeId,
        founders: &[NodeId],
    ) -> Outcome<()> {
        let invalid = |reason: String| Outcome::NotExecuted(Refused::Invalid(reason));
        let Some(founding) = Founding::new("", founders.iter().copied()) else {
            return invalid(format!(
                "a group has 1 to {} different founders",
                Founding::FOUNDERS_MAX
            ));
        };
        match self.simulator.call(host, |host| host.create(group, &founding)) {
            None => Outcome::NotExecuted(Refused::Stopped),
            Some(Ok(())) => Outcome::Pending,
            Some(Err(CreateRefused::Conflict(other))) => {
                let founders: Vec<u64> = other.founders().iter().map(|id| id.get()).collect();
                invalid(format!("group {group} was created with the founders {founders:?}"))
            }
            Some(Err(CreateRefused::Removed)) => {
                invalid(format!("host {host} has removed group {group}"))
            }
            Some(Err(CreateRefused::Full)) => invalid(format!("host {host} has too many groups")),
            Some(Err(_)) => invalid(format!("host {host} is not a founder of group {group}")),
        }
    }

    /// Returns the leader of a group with this id.
    pub(in crate::simulation) fn leader(&self, group: GroupId) -> Option<&Raft> {
        self.simulator.keys_of(group).find_map(|key| self.simulator.leader(key))
    }

    /// Passes a change to the leader.
    pub(in crate::simulation) fn begin_change(
        &mut self,
        group: GroupId,
        change: Change,
    ) -> Result<Result<CallId, Refused>, Finding> {
        let Some(leader) = self.leader(group) else { return Ok(Err(Refused::Unavailable)) };
        let host = leader.id().host();
        match change.request(leader.membership()) {
            Ok(request) => self.ask(group, host, request).map(Ok),
            Err(reason) => Ok(Err(Refused::Invalid(reason))),
        }
    }

    /// Checks that all groups converge without requests after a repair, and stay so.
    pub(super) fn converge_hosts(&mut self) -> Result<(), Finding> {
        self.run_for(AFTERMATH)?;
        let converged = self.poll(|world| match world.simulator.check_converged() {
            _ if world.simulator.has_lost_host() => Ok(()),
            Ok(()) if world.calls.iter().any(Calls::has_open_commands) => {
                Err("commands are pending".into())
            }
            result => result,
        })?;
        if self.simulator.has_lost_host() {
            let text = "the hosts do not converge: one has stopped because of damage".into();
            return Err(Finding::new(FindingKind::Unavailable, text));
        }
        converged.map_err(|reason| rule(format!("the hosts do not converge: {reason}")))?;
        self.check_waking()?;
        replay(&self.models.borrow())
    }

    /// Checks that **sleep costs no election**: after a long sleep, each leader serves a read.
    fn check_waking(&mut self) -> Result<(), Finding> {
        let leaders = self.simulator.sound_groups().filter_map(|key| {
            let leader = self.simulator.leader(key)?;
            Some((self.simulator.id_of(key), leader.id().host(), leader.term()))
        });
        let leaders: Vec<_> = leaders.collect();
        self.run_for(NAP)?;
        let reads = leaders.iter().map(|(group, host, _)| self.begin_read(*group, *host));
        let reads = reads.collect::<Result<Vec<_>, _>>()?;
        for ((group, _, term), read) in leaders.into_iter().zip(reads) {
            self.finish(read)?;
            let has_read = matches!(self.outcome(read), Outcome::Executed(_));
            let is_kept =
                has_read && self.leader(group).is_some_and(|leader| leader.term() == term);
            if !is_kept && !self.simulator.has_lost_host() {
                return Err(rule(format!("group {group} loses its leader in its sleep")));
            }
        }
        Ok(())
    }
}
