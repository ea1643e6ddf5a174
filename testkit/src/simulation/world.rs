//! A simulated cluster with its model and its calls. Scripts and searches both run on it.
//!
//! The world stands in for the task that a real node runs beside its driver: it proposes the first
//! state, ticks and timers. The model takes the place of the digests that real nodes exchange.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kontiki_core::{AdminRequest, Instant, NodeId, Raft};
use kontiki_driver::protocol::{Activation, Control};

use super::calls::{CALL_TIMEOUT, Callers, Calls, Nodes, Request};
use super::diagram::Diagram;
use super::finding::{Finding, FindingKind};
use super::model::{Hosted, SharedModel};
use super::outcome::{Outcome, Refused};
use super::release::{Checks, Instance, Release};
use super::service::{Kind, Reply};
use super::wall_clock::Stopwatch;
use crate::cluster::node;
use crate::panics;
use crate::sim::{Action, Cluster, Ended, Submission, subject};

/// The interval at which nodes look at their clocks and timers.
pub(super) const KEEPER_INTERVAL: Duration = Duration::from_millis(50);
/// The longest time that a repaired group may take to converge, or a node to be elected.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// The number of replays at the end of a script. Each has an even chance to find an order of two.
const REPLAYS: usize = 16;

pub(super) struct World {
    pub(super) cluster: Cluster<Hosted>,
    pub(super) model: SharedModel,
    pub(super) calls: Calls,
    pub(super) releases: Rc<RefCell<Releases>>,
    /// The next turn of the keeper, once the group is founded.
    keeper_at: Option<Instant>,
    /// The first failure. Nothing runs after it.
    finding: Option<Finding>,
}

/// The release with which each node starts.
pub(super) struct Releases {
    by_node: BTreeMap<NodeId, Release>,
    /// The release that was started last, which new nodes get.
    latest: Release,
}

impl Releases {
    pub(super) fn new(latest: Release) -> Self {
        Self { by_node: BTreeMap::new(), latest }
    }

    pub(super) fn of(&self, id: NodeId) -> &Release {
        self.by_node.get(&id).unwrap_or(&self.latest)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (NodeId, &Release)> {
        self.by_node.iter().map(|(id, release)| (*id, release))
    }
}

impl World {
    /// Starts the nodes, elects node 1, and founds the group.
    pub(super) fn start(
        (release, checks): (Release, Checks),
        nodes: u64,
        seed: u64,
        diagram: Option<&Diagram>,
    ) -> Result<Self, Finding> {
        let model = SharedModel::default();
        panics::catch(|| model.lock().add(&release, checks)).unwrap_or_else(|_| Err(panicked()))?;
        let releases = Rc::new(RefCell::new(Releases::new(release)));
        let (for_nodes, of_nodes) = (Rc::clone(&releases), model.clone());
        let make = move |id| {
            let Releases { by_node, latest } = &mut *for_nodes.borrow_mut();
            let release = by_node.entry(id).or_insert_with(|| latest.clone());
            Hosted::new(id, release.clone(), of_nodes.clone())
        };
        let mut cluster = Cluster::manual(nodes, seed, CALL_TIMEOUT, make);
        diagram.into_iter().for_each(|diagram| diagram.record(&mut cluster, &model));
        let calls = Calls::default();
        let mut world = Self { cluster, model, calls, releases, keeper_at: None, finding: None };
        world.guard(Self::found)?;
        Ok(world)
    }

    /// Runs a step. A panic is a failure too, and after a failure no step runs.
    pub(super) fn guard<T>(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<T, Finding>,
    ) -> Result<T, Finding> {
        if let Some(finding) = &self.finding {
            return Err(finding.clone());
        }
        let result = panics::catch(|| step(self).and_then(|done| self.settle().map(|()| done)));
        let result = result.unwrap_or_else(|_| Err(panicked()));
        result.inspect_err(|finding| self.finding = Some(finding.clone()))
    }

    pub(super) fn callers(&mut self) -> Callers<'_, &mut Cluster<Hosted>> {
        let Self { cluster, calls, model, releases, .. } = self;
        Callers { cluster, calls, model, releases }
    }

    pub(super) fn release_of(&self, id: NodeId) -> Release {
        self.releases.borrow().of(id).clone()
    }

    /// Returns the members, as the node with the highest commit index knows them.
    pub(super) fn members(&self) -> Vec<NodeId> {
        let ids = self.cluster.ids();
        let rafts = ids.iter().filter_map(|id| self.cluster.raft(*id));
        match rafts.max_by_key(|raft| raft.commit_index()) {
            Some(raft) => raft.membership().members().iter().map(|member| member.id).collect(),
            None => ids,
        }
    }

    /// Runs until `done` returns true, for at most this long. Returns whether it did.
    pub(super) fn run_until(
        &mut self,
        most: Duration,
        done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Finding> {
        let limit = self.cluster.now() + most;
        loop {
            self.settle()?;
            if done(self) {
                return Ok(true);
            }
            let wakes = [self.calls.next_wake(), self.keeper_at].into_iter().flatten();
            let until = wakes.fold(limit, Instant::min);
            if !self.cluster.step(until) && until == limit {
                return self.settle().map(|()| done(self));
            }
        }
    }

    pub(super) fn run_for(&mut self, duration: Duration) -> Result<(), Finding> {
        self.run_until(duration, |_| false).map(drop)
    }

    /// Runs until a call has ended, and returns it.
    pub(super) fn finish(&mut self, call: usize) -> Result<usize, Finding> {
        self.run_until(CALL_TIMEOUT, |world| !world.calls.is_open(call)).map(|_| call)
    }

    /// Makes a request that is not retried, and waits for its end.
    pub(super) fn ask(&mut self, id: NodeId, submission: Submission) -> Result<usize, Finding> {
        let call = self.callers().begin(id, Request::Once(submission), None)?;
        self.finish(call)
    }

    /// Takes a snapshot, and waits until the log has durably recorded it.
    pub(super) fn snapshot(&mut self, id: NodeId) -> Result<usize, Finding> {
        let call = self.ask(id, Submission::Snapshot)?;
        self.run_until(CALL_TIMEOUT, |world| !world.cluster.is_writing(id)).map(|_| call)
    }

    pub(super) fn perform(&mut self, action: Action) {
        if let Some(id) = subject(&action) {
            self.cluster.allow_damage(id);
        }
        if let Action::Restart(id) = action {
            self.cluster.perform(Action::Crash(id));
        }
        self.cluster.perform(action);
    }

    pub(super) fn restart_as(
        &mut self,
        id: NodeId,
        (release, checks): (Release, Checks),
    ) -> Result<(), Finding> {
        self.model.lock().add(&release, checks)?;
        self.cluster.perform(Action::Crash(id));
        self.settle()?;
        let mut releases = self.releases.borrow_mut();
        releases.by_node.entry(id).and_modify(|old| *old = release.clone());
        releases.latest = release;
        drop(releases);
        self.cluster.perform(Action::Restart(id));
        Ok(())
    }

    /// Activates a version, and takes the snapshots that real nodes take then.
    pub(super) fn activate(&mut self, id: NodeId, version: u32) -> Result<usize, Finding> {
        let active = self.model.lock().active_version;
        let members = self.members().into_iter().map(|id| (id, Some(self.release_of(id).version)));
        let refused = match Activation::of(version, active, members) {
            Activation::Behind(members) => {
                Some(Refused::Behind(members.iter().map(|(id, _)| id.get()).collect()))
            }
            Activation::Superseded => Some(Refused::Invalid(format!("version {active} is active"))),
            Activation::Done | Activation::Due => None,
        };
        if let Some(refused) = refused {
            return Ok(self.calls.add(Outcome::NotExecuted(refused)));
        }
        let call = self.callers().propose(id, Control::Activate { version }.encode())?;
        self.finish(call)?;
        if matches!(self.calls.outcome(call), Outcome::Executed(_)) {
            self.run_for(KEEPER_INTERVAL)?;
            for id in self.cluster.ids() {
                self.callers().begin(id, Request::Once(Submission::Snapshot), None)?;
            }
        }
        Ok(call)
    }

    /// Waits for a leader, and transfers the leadership. Returns whether the node leads.
    pub(super) fn elect(&mut self, id: NodeId) -> Result<bool, Finding> {
        let limit = self.cluster.now() + PATIENCE;
        let leads = |world: &Self| world.cluster.committing_leader() == Some(id);
        while !leads(self) && self.cluster.now() < limit {
            let leader = self.cluster.committing_leader();
            if let Some(leader) = leader
                .filter(|it| self.cluster.raft(id).and_then(|raft| raft.leader()) == Some(*it))
            {
                self.ask(leader, Submission::Admin(AdminRequest::Transfer(Some(id))))?;
            }
            self.run_until(KEEPER_INTERVAL, leads)?;
        }
        Ok(leads(self))
    }

    /// Repairs everything, and waits until all commands have ended and all members have caught up.
    pub(super) fn converge(&mut self) -> Result<(), Finding> {
        self.cluster.repair_all();
        let state = |world: &Self| match world.cluster.committing_leader() {
            Some(_) => world.have_caught_up(),
            None => Err("there is no leader".into()),
        };
        self.run_until(PATIENCE, |world| !world.calls.has_open_commands() && state(world).is_ok())?;
        state(self).map_err(|reason| match self.cluster.may_have_no_leader() {
            true => Finding::new(
                FindingKind::Unavailable,
                "the group does not converge: too many voters have stopped or lost data".into(),
            ),
            false => {
                Finding::new(FindingKind::Rule, format!("the group does not converge: {reason}"))
            }
        })
    }

    pub(super) fn assert_converged(&mut self) -> Result<(), Finding> {
        self.converge()?;
        let active = self.model.lock().active_version;
        if let Some(id) =
            self.members().into_iter().find(|id| self.release_of(*id).version < active)
        {
            let text = format!(
                "the group does not converge: node {} stops, because its release is below the \
                 active version {active}",
                id.get()
            );
            return Err(Finding::new(FindingKind::Unavailable, text));
        }
        (0..REPLAYS).try_for_each(|_| self.model.lock().replay())
    }

    pub(super) fn assert_ignores_clock(&mut self) -> Result<(), Finding> {
        Stopwatch::start().wait_for_tick();
        self.model.lock().replay()
    }

    /// Checks that the state machines of all running members have applied the leader's log.
    fn have_caught_up(&self) -> Result<(), String> {
        self.cluster.have_caught_up()?;
        let is_applying = |id: &NodeId| {
            let applied = self.cluster.look(*id, |machine| machine.instance.applied());
            applied != self.cluster.raft(*id).map(|raft| raft.applied_index())
        };
        match self.cluster.ids().into_iter().find(is_applying) {
            Some(id) => Err(format!("the state machine of node {} is behind", id.get())),
            None => Ok(()),
        }
    }

    fn found(&mut self) -> Result<(), Finding> {
        let first = node(1);
        assert!(self.elect(first)?, "a new group elects a leader");
        let entries =
            self.cluster.look(first, |it| it.instance.founding()).unwrap_or(Ok(Vec::new()));
        for entry in entries.map_err(|reason| Finding::new(FindingKind::Stop, reason))? {
            let call = self.callers().propose(first, entry)?;
            self.finish(call)?;
        }
        if self.release_of(first).kind != Kind::Plain {
            self.keeper_at = Some(self.cluster.now());
        }
        let is_idle = |world: &Self| {
            let is_busy = world.cluster.ids().into_iter().any(|id| world.calls.is_busy(id));
            !is_busy && world.have_caught_up().is_ok()
        };
        self.run_until(PATIENCE, is_idle).map(drop)
    }

    /// Handles everything that is due now, and returns the first failure.
    fn settle(&mut self) -> Result<(), Finding> {
        self.check()?;
        self.callers().continue_calls()?;
        if self.keeper_at.is_some_and(|at| at <= self.cluster.now()) {
            self.keeper_at = Some(self.cluster.now() + KEEPER_INTERVAL);
            let leader = self.cluster.leader();
            for id in self.cluster.ids() {
                self.callers().keep_time(id, leader == Some(id))?;
            }
        }
        self.check()
    }

    fn check(&mut self) -> Result<(), Finding> {
        let mut model = self.model.lock();
        if let Some(finding) = model.finding.take() {
            return Err(finding);
        }
        let outdated = std::mem::take(&mut model.outdated);
        drop(model);
        let violation = self.cluster.check_violation().err();
        let violation =
            violation.filter(|it| outdated.iter().all(|(_, reason)| !it.contains(reason)));
        outdated.iter().for_each(|(id, reason)| self.cluster.stop(*id, reason));
        violation.map_or(Ok(()), |text| Err(Finding::new(FindingKind::Rule, text)))
    }
}

impl Nodes for &mut Cluster<Hosted> {
    fn now(&self) -> Instant {
        Cluster::now(self)
    }

    fn process(&self, node: NodeId) -> Option<(u64, Instant)> {
        Cluster::process(self, node)
    }

    fn working(&self, node: NodeId) -> Option<&Raft> {
        self.raft(node).filter(|_| self.is_up(node))
    }

    fn look<T>(&self, node: NodeId, look: impl FnOnce(&dyn Instance) -> T) -> Option<T> {
        Cluster::look(self, node, |machine| look(&*machine.instance))
    }

    fn submit(&mut self, node: NodeId, number: u64, submission: Submission) {
        Cluster::submit(self, node, number, submission);
    }

    fn take_ended(&mut self) -> Vec<Ended<Reply>> {
        Cluster::take_ended(self)
    }
}

pub(super) fn panicked() -> Finding {
    Finding::new(FindingKind::Panic, format!("the simulation panicked{}", panics::last()))
}
