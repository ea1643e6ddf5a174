//! The steps that only the root has: its founding, elections on demand, and upgrades.

use kontiki_core::{AdminRequest, GroupId, NodeId};
use kontiki_driver::protocol::{Activation, Control};

use super::{CallId, KEEPER_INTERVAL, PATIENCE, World, rule};
use crate::cluster::node;
use crate::sim::{Action, ROOT, Submission};
use crate::simulation::finding::{Finding, FindingKind};
use crate::simulation::model::look_at;
use crate::simulation::outcome::{Outcome, Refused};
use crate::simulation::release::{Checks, Release};
use crate::simulation::service::Kind;

impl World {
    /// Returns the members, as the node with the highest commit index knows them.
    pub(in crate::simulation) fn members(&self) -> Vec<NodeId> {
        match self.simulator.rafts(ROOT).max_by_key(|raft| raft.commit_index()) {
            Some(raft) => raft.membership().members().iter().map(|member| member.id).collect(),
            None => self.simulator.ids(),
        }
    }

    pub(in crate::simulation) fn restart_as(
        &mut self,
        id: NodeId,
        (release, checks): (Release, Checks),
    ) -> Result<(), Finding> {
        self.model(ROOT).lock().add(&release, checks)?;
        self.simulator.perform(Action::Crash(id));
        self.settle()?;
        let mut releases = self.releases.borrow_mut();
        releases.by_node.entry(id).and_modify(|old| *old = release.clone());
        releases.latest = release;
        drop(releases);
        self.simulator.perform(Action::Restart(id));
        Ok(())
    }

    /// Activates a version, and takes the snapshots that real nodes take then.
    pub(in crate::simulation) fn activate(
        &mut self,
        id: NodeId,
        version: u32,
    ) -> Result<CallId, Finding> {
        let active = self.model(ROOT).lock().active_version;
        let members = self.members().into_iter().map(|id| (id, Some(self.release_of(id).version)));
        let refused = match Activation::of(version, active, members) {
            Activation::Behind(members) => {
                Some(Refused::Behind(members.iter().map(|(id, _)| id.get()).collect()))
            }
            Activation::Superseded => Some(Refused::Invalid(format!("version {active} is active"))),
            Activation::Done | Activation::Due => None,
        };
        if let Some(refused) = refused {
            return Ok(Some((ROOT, self.calls[ROOT].add(Outcome::NotExecuted(refused)))));
        }
        let entry = Control::Activate { version }.encode();
        let call = self.begin_call(GroupId::ROOT, id, |callers| callers.propose(id, entry))?;
        self.finish(call)?;
        if matches!(self.outcome(call), Outcome::Executed(_)) {
            self.run_for(KEEPER_INTERVAL)?;
            for id in self.simulator.ids() {
                self.ask(GroupId::ROOT, id, Submission::Snapshot)?;
            }
        }
        Ok(call)
    }

    /// Waits for a leader, and transfers the leadership. Returns whether the node leads.
    pub(in crate::simulation) fn elect(&mut self, id: NodeId) -> Result<bool, Finding> {
        let limit = self.simulator.now() + PATIENCE;
        let leads = |world: &Self| world.simulator.committing_leader() == Some(id);
        while !leads(self) && self.simulator.now() < limit {
            if let Some(leader) = self.simulator.committing_leader()
                && self.simulator.raft(ROOT, id).and_then(|raft| raft.leader()) == Some(leader)
            {
                let transfer = Submission::Admin(AdminRequest::Transfer(Some(id)));
                let call = self.ask(GroupId::ROOT, leader, transfer)?;
                self.finish(call)?;
            }
            self.run_until(KEEPER_INTERVAL, leads)?;
        }
        Ok(leads(self))
    }

    pub(super) fn found(&mut self) -> Result<(), Finding> {
        let first = node(1);
        assert!(self.elect(first)?, "a new group elects a leader");
        for entry in self.with_callers(ROOT, |callers| callers.founding(first))? {
            let call = self.with_callers(ROOT, |callers| callers.propose(first, entry))?;
            self.finish(Some((ROOT, call)))?;
        }
        if self.kind != Kind::Plain {
            self.kept.insert(ROOT);
        }
        let is_idle = |world: &Self| {
            let is_busy = world.simulator.ids().into_iter().any(|id| world.calls[ROOT].is_busy(id));
            !is_busy && world.have_caught_up().is_ok()
        };
        self.run_until(PATIENCE, is_idle).map(drop)
    }

    pub(super) fn converge_root(&mut self) -> Result<(), Finding> {
        let state = |world: &Self| match world.simulator.committing_leader() {
            Some(_) => world.have_caught_up(),
            None => Err("there is no leader".into()),
        };
        let is_done = |world: &Self| !world.calls[ROOT].has_open_commands() && state(world).is_ok();
        self.run_until(PATIENCE, is_done)?;
        match state(self) {
            Err(_) if self.simulator.may_have_no_leader() => Err(Finding::new(
                FindingKind::Unavailable,
                "the group does not converge: too many voters have stopped or lost data".into(),
            )),
            state => state.map_err(|reason| rule(format!("the group does not converge: {reason}"))),
        }
    }

    /// Checks that no member runs a release below the active version.
    pub(super) fn check_versions(&self) -> Result<(), Finding> {
        let active = self.model(ROOT).lock().active_version;
        let is_outdated = |id: &NodeId| self.release_of(*id).version < active;
        let Some(id) = self.members().into_iter().find(is_outdated) else { return Ok(()) };
        let text = format!(
            "the group does not converge: node {} stops, because its release is below the active \
             version {active}",
            id.get()
        );
        Err(Finding::new(FindingKind::Unavailable, text))
    }

    /// Checks that the state machines of all running members have applied the leader's log.
    fn have_caught_up(&self) -> Result<(), String> {
        self.simulator.have_caught_up()?;
        let is_applying = |id: &NodeId| {
            let applied = look_at(&self.simulator, ROOT, *id, |instance| instance.applied());
            applied != self.simulator.raft(ROOT, *id).map(|raft| raft.applied_index())
        };
        match self.simulator.ids().into_iter().find(is_applying) {
            Some(id) => Err(format!("the state machine of node {} is behind", id.get())),
            None => Ok(()),
        }
    }
}
