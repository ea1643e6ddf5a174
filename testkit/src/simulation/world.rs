//! The simulator with a model and the calls of each group. Scripts and searches both run on it.
//!
//! The world stands in for the task that a real replica runs beside its driver: it proposes the
//! first state, ticks, the time of day and timers. The model takes the place of the digests that real nodes exchange.

mod hosts;
mod root;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kontiki_core::{GroupId, Instant, NodeId};

use super::calls::{CALL_TIMEOUT, Callers, Calls, Request};
use super::diagram::{self, Diagram};
use super::finding::{Finding, FindingKind};
use super::model::{Hosted, SharedModel, look_at};
use super::outcome::{Outcome, Refused};
use super::release::{Checks, Release};
use super::service::{Command, Kind, Service};
use super::wall_clock::Stopwatch;
use crate::clock::BEGINNING;
use crate::panics;
use crate::sim::{
    Action, AnyMachine, GroupKey, Layout, ROOT, Reply, Setup, Simulator, Submission, subject,
};

/// The interval at which replicas look at their clocks and timers.
const KEEPER_INTERVAL: Duration = Duration::from_millis(50);
/// The longest time that a repaired group may take to converge, or a node to be elected.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// The number of replays at the end of a script. Each has an even chance to find an order of two.
const REPLAYS: usize = 16;

/// Returns the service of a new group.
pub(super) type Factory = Rc<dyn Fn() -> (Release, Checks)>;

/// The group and the number of a call. `None` if its node had no running replica.
pub(super) type CallId = Option<(GroupKey, usize)>;

pub(super) struct World {
    pub(super) simulator: Simulator,
    /// The model of each group, which is added when the first replica starts.
    models: Rc<RefCell<Vec<SharedModel>>>,
    calls: Vec<Calls>,
    releases: Rc<RefCell<Releases>>,
    kind: Kind,
    /// The next wake of the calls of each group, and outdated ones.
    wakes: BTreeSet<(Instant, GroupKey)>,
    /// The groups that may need their first state, ticks or timers.
    kept: BTreeSet<GroupKey>,
    keeper_at: Instant,
    /// A time since 1970, and the virtual time at which it was the time of day.
    day: (Duration, Duration),
    pub(super) diagram: Option<Diagram>,
    /// The fields that the checks of copies have left out.
    pub(super) uncompared: BTreeSet<String>,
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
    pub(super) fn of(&self, id: NodeId) -> &Release {
        self.by_node.get(&id).unwrap_or(&self.latest)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (NodeId, &Release)> {
        self.by_node.iter().map(|(id, release)| (*id, release))
    }
}

impl World {
    /// Starts the nodes. If they run the root, elects node 1 and founds that group. `factory` is
    /// needed for all other groups.
    pub(super) fn start(
        (release, checks): (Release, Checks),
        factory: Option<Factory>,
        setup: Setup,
        diagram: Option<Diagram>,
    ) -> Result<Self, Finding> {
        let (model, kind) = (SharedModel::default(), release.kind);
        panics::catch(|| model.lock().add(&release, checks)).unwrap_or_else(|_| Err(panicked()))?;
        let models = Rc::new(RefCell::new(vec![model.clone()]));
        let releases =
            Rc::new(RefCell::new(Releases { by_node: BTreeMap::new(), latest: release }));
        let make = machines(Rc::clone(&models), Rc::clone(&releases), factory);
        let mut simulator = Simulator::new(setup, Box::new(make));
        simulator.start_founders();
        if let Some(diagram) = &diagram {
            diagram.record(&mut simulator, &model);
        }
        let mut world = Self {
            simulator,
            models,
            calls: vec![Calls::default()],
            releases,
            kind,
            wakes: BTreeSet::new(),
            kept: BTreeSet::new(),
            keeper_at: Instant(0),
            day: (BEGINNING, Duration::ZERO),
            diagram,
            uncompared: BTreeSet::new(),
            finding: None,
        };
        if world.has_root() {
            world.guard(Self::found)?;
        }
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

    /// Runs a step of a script, and panics with the report of a failure.
    #[track_caller]
    pub(super) fn step<T>(&mut self, step: impl FnOnce(&mut Self) -> Result<T, Finding>) -> T {
        match self.guard(step) {
            Ok(done) => done,
            Err(finding) => panic!("{}", self.report(&finding)),
        }
    }

    /// Runs a step of a script that begins a call without a response, and waits for the outcome.
    #[track_caller]
    pub(super) fn request(
        &mut self,
        begin: impl FnOnce(&mut Self) -> Result<CallId, Finding>,
    ) -> Outcome<()> {
        let call = self.step(|world| begin(world).and_then(|call| world.finish(call)));
        let Ok(outcome) = self.outcome(call).try_map(|_| Ok::<_, Infallible>(()));
        outcome
    }

    /// Begins a command of a script.
    #[track_caller]
    pub(super) fn begin<S: Service>(
        &mut self,
        group: GroupId,
        id: NodeId,
        command: &S::Command,
    ) -> CallId {
        match S::encode(command) {
            Ok(command) => self.step(|world| world.begin_command(group, id, command)),
            Err(reason) => panic!("cannot send the command: {reason}"),
        }
    }

    /// Returns the outcome of a command of a script so far.
    #[track_caller]
    pub(super) fn response<S: Service>(&self, call: CallId) -> Outcome<S::Response> {
        match self.outcome(call).try_map(S::response) {
            Ok(outcome) => outcome,
            Err(reason) => panic!("the caller cannot read the response: {reason}"),
        }
    }

    /// Returns whether the nodes run the root. Otherwise they are hosts of other groups.
    pub(super) fn has_root(&self) -> bool {
        self.simulator.setup().layout == Layout::Nodes
    }

    pub(super) fn now(&self) -> Duration {
        Duration::from_nanos(self.simulator.now().0)
    }

    pub(super) fn set_time_of_day(&mut self, time: SystemTime) -> Result<(), Finding> {
        self.day = (time.duration_since(UNIX_EPOCH).unwrap_or_default(), self.now());
        self.run_for(KEEPER_INTERVAL)
    }

    pub(super) fn release_of(&self, id: NodeId) -> Release {
        self.releases.borrow().of(id).clone()
    }

    pub(super) fn model(&self, key: GroupKey) -> SharedModel {
        self.models.borrow()[key].clone()
    }

    pub(super) fn models(&self) -> Vec<SharedModel> {
        self.models.borrow().clone()
    }

    /// Returns the number of commands that were executed and answered.
    pub(super) fn executed(&self) -> u64 {
        self.calls.iter().map(|calls| calls.executed).sum()
    }

    /// Runs until `done` returns true, for at most this long. Returns whether it did.
    pub(super) fn run_until(
        &mut self,
        most: Duration,
        done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Finding> {
        let limit = self.simulator.now() + most;
        loop {
            self.settle()?;
            if done(self) {
                return Ok(true);
            }
            let keeper_at = (!self.kept.is_empty()).then_some(self.keeper_at);
            let wakes = self.wakes.first().map(|(at, _)| *at).into_iter().chain(keeper_at);
            let until = wakes.fold(limit, Instant::min);
            if !self.simulator.step(until) && until == limit {
                return self.settle().map(|()| done(self));
            }
        }
    }

    pub(super) fn run_for(&mut self, duration: Duration) -> Result<(), Finding> {
        self.run_until(duration, |_| false).map(drop)
    }

    pub(super) fn perform(&mut self, action: Action) {
        if let Some(id) = subject(&action) {
            self.simulator.allow_damage(id);
        }
        if let Action::Restart(id) = action {
            self.simulator.perform(Action::Crash(id));
        }
        self.simulator.perform(action);
    }

    pub(super) fn begin_command(
        &mut self,
        group: GroupId,
        id: NodeId,
        command: Command,
    ) -> Result<CallId, Finding> {
        let is_founded = self.simulator.key_on(group, id).is_some_and(|key| self.is_founded(key));
        self.begin_call(group, id, |callers| {
            if is_founded {
                callers.begin_command(id, command)
            } else {
                Ok(callers.calls.add(Outcome::NotExecuted(Refused::Unavailable)))
            }
        })
    }

    pub(super) fn begin_read(&mut self, group: GroupId, id: NodeId) -> Result<CallId, Finding> {
        self.ask(group, id, Submission::Read(self.simulator.setup().reads()))
    }

    /// Takes a snapshot. A node of the root then waits until its log has durably recorded it.
    pub(super) fn snapshot(&mut self, group: GroupId, id: NodeId) -> Result<CallId, Finding> {
        let call = self.ask(group, id, Submission::Snapshot)?;
        self.finish(call)?;
        if self.has_root() {
            self.run_until(CALL_TIMEOUT, |world| !world.simulator.is_writing(id))?;
        }
        Ok(call)
    }

    /// Begins a request that is not retried.
    pub(super) fn ask(
        &mut self,
        group: GroupId,
        id: NodeId,
        submission: Submission,
    ) -> Result<CallId, Finding> {
        self.begin_call(group, id, |callers| callers.begin(id, Request::Once(submission), None))
    }

    /// Runs until a call has ended, and returns it.
    pub(super) fn finish(&mut self, call: CallId) -> Result<CallId, Finding> {
        let has_ended = |world: &Self| !matches!(world.outcome(call), Outcome::Pending);
        self.run_until(CALL_TIMEOUT, has_ended).map(|_| call)
    }

    /// Repairs everything, and waits until all commands have ended and all members have caught up.
    pub(super) fn converge(&mut self) -> Result<(), Finding> {
        self.simulator.repair_all();
        if self.has_root() { self.converge_root() } else { self.converge_hosts() }
    }

    pub(super) fn assert_converged(&mut self) -> Result<(), Finding> {
        self.converge()?;
        self.check_versions()?;
        (0..REPLAYS).try_for_each(|_| replay(&self.models.borrow()))?;
        self.check_copies()
    }

    pub(super) fn check_copies(&mut self) -> Result<(), Finding> {
        self.models
            .borrow()
            .iter()
            .try_for_each(|model| model.lock().check_copies(&mut self.uncompared))
    }

    pub(super) fn assert_ignores_clock(&mut self) -> Result<(), Finding> {
        Stopwatch::start().wait_for_tick();
        replay(&self.models.borrow())
    }

    fn outcome(&self, call: CallId) -> Outcome<&Reply> {
        match call {
            Some((key, call)) => self.calls[key].outcome(call),
            None => Outcome::NotExecuted(Refused::Stopped),
        }
    }

    fn report(&self, finding: &Finding) -> String {
        let seed = self.simulator.setup().seed;
        let mut report = format!("{finding}\nseed: {seed}");
        if let Some(diagram) = &self.diagram {
            report.push('\n');
            report += &diagram::describe(&diagram.write(seed, Some(finding.to_string())));
        }
        report
    }

    /// Returns whether the group has decided on its first state.
    fn is_founded(&self, key: GroupKey) -> bool {
        self.kind != Kind::App || self.model(key).lock().active_version > 0
    }

    /// Handles everything that is due now, and returns the first failure.
    fn settle(&mut self) -> Result<(), Finding> {
        self.serve_groups()?;
        if self.keeper_at <= self.simulator.now() && !self.kept.is_empty() {
            self.keeper_at = self.simulator.now() + KEEPER_INTERVAL;
            mem::take(&mut self.kept).into_iter().try_for_each(|key| self.keep(key))?;
            self.serve_groups()?;
        }
        self.simulator.check_violation().map_err(rule)
    }

    /// Checks the groups in which something has happened, and continues their calls.
    fn serve_groups(&mut self) -> Result<(), Finding> {
        let now = self.simulator.now();
        while let Some(&(_, key)) = self.wakes.first().filter(|(at, _)| *at <= now) {
            self.wakes.pop_first();
            self.with_callers(key, |_| Ok(()))?;
        }
        while let Some(key) = self.simulator.next_touched() {
            if self.kind == Kind::App && key != ROOT {
                self.kept.insert(key);
            }
            self.with_callers(key, |callers| callers.check_model())?;
        }
        Ok(())
    }

    /// Proposes the first state, or the ticks and the timers that are due. A hosted group gets ticks
    /// only from its leader and while it has timers, so that it can sleep.
    fn keep(&mut self, key: GroupKey) -> Result<(), Finding> {
        self.kept.insert(key);
        let leader = self.simulator.leader(key).map(|leader| leader.id().host());
        if key == ROOT {
            let mut ids = self.simulator.ids().into_iter();
            return self.with_callers(key, |callers| {
                ids.try_for_each(|id| callers.keep_time(id, leader == Some(id)))
            });
        }
        let Some(id) = leader else { return Ok(()) };
        let overview = look_at(&self.simulator, key, id, |instance| instance.overview()).flatten();
        let is_founded = self.is_founded(key);
        if is_founded && overview.is_none_or(|overview| !overview.has_timers()) {
            self.kept.remove(&key);
            return Ok(());
        }
        self.with_callers(key, |callers| {
            if is_founded || callers.calls.is_busy(id) {
                return callers.keep_time(id, true);
            }
            callers.correct_time_of_day(id)?;
            callers
                .founding(id)?
                .into_iter()
                .try_for_each(|entry| callers.propose(id, entry).map(drop))
        })
    }

    fn begin_call(
        &mut self,
        group: GroupId,
        id: NodeId,
        begin: impl FnOnce(&mut Callers<'_>) -> Result<usize, Finding>,
    ) -> Result<CallId, Finding> {
        let Some(key) = self.simulator.key_on(group, id) else { return Ok(None) };
        self.with_callers(key, begin).map(|call| Some((key, call)))
    }

    /// Runs a step on the calls of a group, and continues those that can.
    fn with_callers<T>(
        &mut self,
        key: GroupKey,
        step: impl FnOnce(&mut Callers<'_>) -> Result<T, Finding>,
    ) -> Result<T, Finding> {
        if self.calls.len() <= key {
            self.calls.resize_with(key + 1, Calls::default);
        }
        let model = &self.model(key);
        let unix_time = self.day.0 + (self.now() - self.day.1);
        let Self { simulator, calls, releases, .. } = self;
        let mut callers =
            Callers { simulator, key, calls: &mut calls[key], model, releases, unix_time };
        let result = step(&mut callers).and_then(|done| callers.continue_calls().map(|()| done));
        self.wakes.extend(self.calls[key].next_wake().map(|at| (at, key)));
        result.map_err(|finding| Finding {
            text: self.simulator.in_group(key, finding.text),
            ..finding
        })
    }
}

/// Returns the function that creates the state machine of a replica, and the model of a new group.
fn machines(
    models: Rc<RefCell<Vec<SharedModel>>>,
    releases: Rc<RefCell<Releases>>,
    factory: Option<Factory>,
) -> impl FnMut(GroupKey, NodeId) -> AnyMachine {
    move |key, id| {
        let mut models = models.borrow_mut();
        while let Some(factory) = factory.as_ref().filter(|_| models.len() <= key) {
            let (model, (release, checks)) = (SharedModel::default(), factory());
            let added = model.lock().add(&release, checks);
            model.lock().finding = added.err();
            models.push(model);
        }
        let Releases { by_node, latest } = &mut *releases.borrow_mut();
        let release = by_node.entry(id).or_insert_with(|| latest.clone());
        Box::new(Hosted::new(id, release.clone(), models[key].clone()))
    }
}

/// Executes the log of each group again.
pub(super) fn replay(models: &[SharedModel]) -> Result<(), Finding> {
    models.iter().try_for_each(|model| model.lock().replay())
}

fn rule(text: String) -> Finding {
    Finding::new(FindingKind::Rule, text)
}

pub(super) fn panicked() -> Finding {
    Finding::new(FindingKind::Panic, format!("the simulation panicked{}", panics::last()))
}
