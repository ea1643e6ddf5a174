//! Simulated hosts, with a model and the calls of each group. Scripts and searches both run on it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use kontiki_core::{Founding, GroupId, Instant, NodeId, Raft};
use kontiki_driver::host::CreateRefused;

use super::{Call, Change};
use crate::panics;
use crate::sim::hosts::{GroupKey, HostCluster, Setup};
use crate::sim::{Ended, Submission};
use crate::simulation::calls::{CALL_TIMEOUT, Callers, Calls, Nodes, Request};
use crate::simulation::finding::{Finding, FindingKind};
use crate::simulation::model::{Hosted, SharedModel};
use crate::simulation::release::{Checks, Instance, Release};
use crate::simulation::service::{Command, Kind, Reply};
use crate::simulation::world::{KEEPER_INTERVAL, PATIENCE, Releases, panicked};
use crate::simulation::{Outcome, Refused};

/// The interval at which a condition on all groups is checked.
const POLL: Duration = Duration::from_millis(50);
/// The time after a repair in which hosts may still react to the faults before it.
const AFTERMATH: Duration = Duration::from_secs(2);
/// The time for which converged groups sleep before they are woken. Longer than any timeout.
const NAP: Duration = Duration::from_millis(2500);

/// Returns the service of a new group.
pub(in crate::simulation) type Factory = Rc<dyn Fn() -> (Release, Checks)>;

pub(in crate::simulation) struct World {
    pub(in crate::simulation) cluster: HostCluster<Hosted>,
    /// The model of each group, which the cluster adds when the first replica starts.
    models: Rc<RefCell<Vec<SharedModel>>>,
    calls: Vec<Calls>,
    releases: RefCell<Releases>,
    kind: Kind,
    /// The next wake of the calls of each group, and outdated ones.
    wakes: BTreeSet<(Instant, GroupKey)>,
    /// The groups that may need their first state, or have timers.
    kept: BTreeSet<GroupKey>,
    keeper_at: Instant,
    /// The first failure. Nothing runs after it.
    finding: Option<Finding>,
}

/// The replicas of one group, named by their hosts.
struct Replicas<'a>(&'a mut HostCluster<Hosted>, GroupKey);

impl World {
    pub(in crate::simulation) fn start(factory: Factory, setup: Setup) -> Self {
        let (release, _) = factory();
        let models = Rc::<RefCell<Vec<SharedModel>>>::default();
        let (shared, of_replicas) = (Rc::clone(&models), release.clone());
        let make = move |key: GroupKey, host| {
            let mut models = shared.borrow_mut();
            if key == models.len() {
                let (model, (release, checks)) = (SharedModel::default(), factory());
                let added = model.lock().add(&release, checks);
                model.lock().finding = added.err();
                models.push(model);
            }
            Hosted::new(host, of_replicas.clone(), models[key].clone())
        };
        Self {
            cluster: HostCluster::new(setup, make),
            models,
            calls: Vec::new(),
            kind: release.kind,
            releases: RefCell::new(Releases::new(release)),
            wakes: BTreeSet::new(),
            kept: BTreeSet::new(),
            keeper_at: Instant(0),
            finding: None,
        }
    }

    /// Runs a step. A panic is a failure too, and after a failure no step runs.
    pub(in crate::simulation) fn guard<T>(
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

    /// Runs until `done` returns true, for at most this long. Returns whether it did.
    pub(in crate::simulation) fn run_until(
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
            let keeper_at = (!self.kept.is_empty()).then_some(self.keeper_at);
            let wakes = self.wakes.first().map(|(at, _)| *at).into_iter().chain(keeper_at);
            let until = wakes.fold(limit, Instant::min);
            if !self.cluster.step(until) && until == limit {
                return self.settle().map(|()| done(self));
            }
        }
    }

    pub(in crate::simulation) fn run_for(&mut self, duration: Duration) -> Result<(), Finding> {
        self.run_until(duration, |_| false).map(drop)
    }

    /// Waits until a check of all groups passes. Returns its last result.
    pub(super) fn poll(
        &mut self,
        check: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<Result<(), String>, Finding> {
        let limit = self.cluster.now() + PATIENCE;
        loop {
            self.run_for(POLL)?;
            let result = check(self);
            if result.is_ok() || self.cluster.now() >= limit {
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
        match self.cluster.call(host, |host| host.create(group, &founding)) {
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

    /// Returns whether the group has decided on its first state.
    pub(super) fn is_founded(&self, key: GroupKey) -> bool {
        self.kind != Kind::App || self.models.borrow()[key].lock().active_version > 0
    }

    /// Returns the group with this id that has a leader, and that leader.
    pub(in crate::simulation) fn leader(&self, group: GroupId) -> Option<(GroupKey, &Raft)> {
        self.cluster.keys_of(group).find_map(|key| Some((key, self.cluster.leader(key)?)))
    }

    pub(in crate::simulation) fn begin_command(
        &mut self,
        group: GroupId,
        host: NodeId,
        command: Command,
    ) -> Result<Call, Finding> {
        let Some(key) = self.cluster.key_on(group, host) else { return Ok(Call(None)) };
        let is_founded = self.is_founded(key);
        let call = self.with_callers(key, |callers| match is_founded {
            true => callers.begin_command(host, command),
            false => Ok(callers.calls.add(Outcome::NotExecuted(Refused::Unavailable))),
        })?;
        Ok(Call(Some((key, call))))
    }

    /// Begins a request that is not retried.
    pub(in crate::simulation) fn ask(
        &mut self,
        group: GroupId,
        host: NodeId,
        submission: Submission,
    ) -> Result<Call, Finding> {
        let Some(key) = self.cluster.key_on(group, host) else { return Ok(Call(None)) };
        let call = self.with_callers(key, |it| it.begin(host, Request::Once(submission), None))?;
        Ok(Call(Some((key, call))))
    }

    /// Passes a change to the leader.
    pub(in crate::simulation) fn begin_change(
        &mut self,
        group: GroupId,
        change: Change,
    ) -> Result<Result<Call, Refused>, Finding> {
        let Some((_, leader)) = self.leader(group) else { return Ok(Err(Refused::Unavailable)) };
        let host = leader.id().host();
        match change.request(leader.membership()) {
            Ok(request) => self.ask(group, host, request).map(Ok),
            Err(reason) => Ok(Err(Refused::Invalid(reason))),
        }
    }

    pub(super) fn outcome(&self, call: Call) -> Outcome<&Reply> {
        match call.0 {
            Some((key, call)) => self.calls[key].outcome(call),
            None => Outcome::NotExecuted(Refused::Stopped),
        }
    }

    pub(in crate::simulation) fn finish(&mut self, call: Call) -> Result<Call, Finding> {
        let has_ended = |world: &Self| !matches!(world.outcome(call), Outcome::Pending);
        self.run_until(CALL_TIMEOUT, has_ended).map(|_| call)
    }

    /// Returns the number of commands that were executed and answered.
    pub(in crate::simulation) fn executed(&self) -> u64 {
        self.calls.iter().map(|calls| calls.executed).sum()
    }

    /// Repairs everything, and checks that all groups converge without requests, and stay so.
    pub(in crate::simulation) fn converge(&mut self) -> Result<(), Finding> {
        self.cluster.repair_all();
        self.run_for(AFTERMATH)?;
        let converged = self.poll(|world| match world.cluster.check_converged() {
            _ if world.cluster.has_lost_host() => Ok(()),
            Ok(()) if world.calls.iter().any(Calls::has_open_commands) => {
                Err("commands are pending".into())
            }
            result => result,
        })?;
        if self.cluster.has_lost_host() {
            let text = "the hosts do not converge: one has stopped because of damage".into();
            return Err(Finding::new(FindingKind::Unavailable, text));
        }
        converged.map_err(|reason| rule(format!("the hosts do not converge: {reason}")))?;
        self.check_waking()?;
        self.models.borrow().iter().try_for_each(|model| model.lock().replay())
    }

    /// Checks that **sleep costs no election**: after a long sleep, each leader serves a read.
    fn check_waking(&mut self) -> Result<(), Finding> {
        let leaders = self.cluster.sound_groups().filter_map(|key| {
            let leader = self.cluster.leader(key)?;
            Some((self.cluster.id_of(key), leader.id().host(), leader.term()))
        });
        let leaders: Vec<_> = leaders.collect();
        self.run_for(NAP)?;
        let reads =
            leaders.iter().map(|(group, host, _)| self.ask(*group, *host, Submission::Read));
        let reads = reads.collect::<Result<Vec<_>, _>>()?;
        for ((group, _, term), read) in leaders.into_iter().zip(reads) {
            self.finish(read)?;
            let has_read = matches!(self.outcome(read), Outcome::Executed(_));
            let is_kept = has_read && self.leader(group).is_some_and(|(_, it)| it.term() == term);
            if !is_kept && !self.cluster.has_lost_host() {
                return Err(rule(format!("group {group} loses its leader in its sleep")));
            }
        }
        Ok(())
    }

    /// Handles everything that is due now, and returns the first failure.
    fn settle(&mut self) -> Result<(), Finding> {
        let now = self.cluster.now();
        let mut due = self.cluster.take_touched();
        if self.kind == Kind::App {
            self.kept.extend(&due);
        }
        while let Some(&(_, key)) = self.wakes.first().filter(|(at, _)| *at <= now) {
            self.wakes.pop_first();
            due.insert(key);
        }
        for key in due {
            self.with_callers(key, |callers| match callers.model.lock().finding.take() {
                Some(finding) => Err(finding),
                None => Ok(()),
            })?;
        }
        if self.keeper_at <= now && !self.kept.is_empty() {
            self.keeper_at = now + KEEPER_INTERVAL;
            mem::take(&mut self.kept).into_iter().try_for_each(|key| self.keep(key))?;
        }
        self.cluster.take_violation().map_or(Ok(()), |text| Err(rule(text)))
    }

    /// Lets the leader propose the first state, or the timers that are due.
    fn keep(&mut self, key: GroupKey) -> Result<(), Finding> {
        let Some(host) = self.cluster.leader(key).map(|leader| leader.id().host()) else {
            self.kept.insert(key);
            return Ok(());
        };
        let overview = self.cluster.look(key, host, |it| it.instance.overview()).flatten();
        let is_founded = self.is_founded(key);
        if is_founded && overview.is_none_or(|it| !it.has_timers()) {
            return Ok(());
        }
        self.kept.insert(key);
        self.with_callers(key, |callers| {
            if is_founded || callers.calls.is_busy(host) {
                return callers.keep_time(host, true);
            }
            let entries = callers.cluster.look(host, |it| it.founding()).unwrap_or(Ok(Vec::new()));
            let entries = entries.map_err(|reason| Finding::new(FindingKind::Stop, reason))?;
            entries.into_iter().try_for_each(|entry| callers.propose(host, entry).map(drop))
        })
    }

    /// Runs a step on the calls of a group, and continues those that can.
    fn with_callers<T>(
        &mut self,
        key: GroupKey,
        step: impl FnOnce(&mut Callers<'_, Replicas<'_>>) -> Result<T, Finding>,
    ) -> Result<T, Finding> {
        if self.calls.len() <= key {
            self.calls.resize_with(key + 1, Calls::default);
        }
        let (group, model) = (self.cluster.id_of(key), &self.models.borrow()[key].clone());
        let (cluster, calls) = (Replicas(&mut self.cluster, key), &mut self.calls[key]);
        let mut callers = Callers { cluster, calls, model, releases: &self.releases };
        let result = step(&mut callers).and_then(|done| callers.continue_calls().map(|()| done));
        self.wakes.extend(self.calls[key].next_wake().map(|at| (at, key)));
        result.map_err(|it| Finding { text: format!("group {group}: {}", it.text), ..it })
    }
}

fn rule(text: String) -> Finding {
    Finding::new(FindingKind::Rule, text)
}

impl Nodes for Replicas<'_> {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn process(&self, host: NodeId) -> Option<(u64, Instant)> {
        self.0.run(self.1, host)
    }

    fn working(&self, host: NodeId) -> Option<&Raft> {
        self.0.raft(self.1, host).filter(|_| self.0.is_up(host))
    }

    fn look<T>(&self, host: NodeId, look: impl FnOnce(&dyn Instance) -> T) -> Option<T> {
        self.0.look(self.1, host, |machine| look(&*machine.instance))
    }

    fn submit(&mut self, host: NodeId, number: u64, submission: Submission) {
        self.0.submit(self.1, host, number, submission);
    }

    fn take_ended(&mut self) -> Vec<Ended<Reply>> {
        self.0.take_ended(self.1)
    }
}
