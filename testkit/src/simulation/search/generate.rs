//! Generates the script of a seed while it runs, in rounds of commands, a pause and a fault.
//!
//! The faults are those of the simulator's [`plan`] for that seed.

use std::collections::BTreeSet;

use kontiki_core::NodeId;

use super::script::{Script, Step};
use super::{Commands, Search, Summary};
use crate::cluster::node;
use crate::panics;
use crate::sim::{Action, minority, plan};
use crate::simulation::Dice;
use crate::simulation::finding::{Finding, FindingKind};
use crate::simulation::model::SharedModel;
use crate::simulation::release::Release;
use crate::simulation::service::Command;
use crate::simulation::world::World;

/// The rounds of a run are this many, plus the last two digits of its seed.
pub(super) const ROUNDS_MIN: u64 = 5;
/// The longest pause between two faults, in milliseconds.
const PAUSE_MS_MAX: u64 = 2000;

// The chances in each round, per mille.
const WAIT_CHANCE: u64 = 50;
const READ_CHANCE: u64 = 50;
const SNAPSHOT_CHANCE: u64 = 250;
const UPGRADE_CHANCE: u64 = 400;
const ROLLBACK_CHANCE: u64 = 80;
/// The same once all nodes are upgraded, when they accept every command of the next release.
const LATE_ROLLBACK_CHANCE: u64 = 400;
const ACTIVATION_CHANCE: u64 = 400;
/// The chance that an upgraded node gets a command of its release before the activation, per mille.
const EARLY_CHANCE: u64 = 300;

struct Run<'a> {
    search: &'a mut Search,
    world: World,
    steps: &'a mut Vec<Step>,
    dice: Dice,
    next_release: Option<Release>,
    /// The next release has a higher version, and so promises a rollback until its activation.
    raises_version: bool,
    /// No node is rolled back any more, because the activation was attempted.
    is_final: bool,
    /// The number of the release whose commands are executed.
    release: usize,
}

impl Search {
    /// Runs a seed. Returns its steps before the last assertion, and its model if it has passed.
    pub(super) fn generate(
        &mut self,
        seed: u64,
        summary: &mut Summary,
    ) -> (Script, Result<SharedModel, Finding>) {
        let mut steps = Vec::new();
        let result = self.start(seed, None).and_then(|world| {
            let next_release = self.releases.get(1).map(|source| (source.make)().0);
            let version = world.release_of(node(1)).version;
            let raises_version = next_release.as_ref().is_some_and(|next| next.version > version);
            let (dice, steps) = (Dice::new(seed.rotate_left(17)), &mut steps);
            let mut run = Run {
                search: self,
                world,
                steps,
                dice,
                next_release,
                raises_version,
                is_final: false,
                release: 0,
            };
            run.rounds(seed)?;
            summary.runs += 1;
            summary.commands += run.world.calls.executed;
            summary.upgrades += run.release as u64;
            summary.time += std::time::Duration::from_nanos(run.world.cluster.now().0);
            Ok(run.world.model)
        });
        let is_fault =
            |step: &&Step| matches!(step, Step::Perform(_) | Step::Repair | Step::RestartAs { .. });
        summary.faults += steps.iter().filter(is_fault).count() as u64;
        (Script { seed, steps }, result)
    }
}

impl Run<'_> {
    fn rounds(&mut self, seed: u64) -> Result<(), Finding> {
        let plan = plan(seed, &self.search.faults, Some(self.search.nodes));
        let expendable = minority(&plan);
        let commands_max = self.dice.pick(&[3, 8, 24, 64]);
        let mut actions = plan.actions.into_iter();
        let mut last_ms = None;
        for _ in 0..ROUNDS_MIN + seed % 100 {
            self.calls(seed, commands_max)?;
            let next = actions.next();
            let pause_ms = match &next {
                Some((at_ms, _)) => last_ms.replace(*at_ms).map_or(20, |last_ms| at_ms - last_ms),
                None => self.dice.below(200),
            };
            if pause_ms > 0 {
                self.step(Step::RunFor(pause_ms.min(PAUSE_MS_MAX)))?;
            }
            if let Some(node) = self.running_node().filter(|_| self.dice.chance(SNAPSHOT_CHANCE)) {
                self.step(Step::Snapshot(node))?;
            }
            if let Some((_, action)) = next {
                self.fault(action, &expendable)?;
            }
            self.roll_out()?;
        }
        match self.world.guard(World::converge) {
            Err(finding) if finding.kind != FindingKind::Unavailable => Err(finding),
            _ => Ok(()),
        }
    }

    fn calls(&mut self, seed: u64, commands_max: u64) -> Result<(), Finding> {
        let (count, waits) = (self.dice.below(commands_max + 1), self.dice.chance(WAIT_CHANCE));
        for number in 1..=count {
            let Some(node) = self.running_node() else { return Ok(()) };
            let is_early =
                self.raises_version && self.is_upgraded(node) && self.dice.chance(EARLY_CHANCE);
            let release = self.release.max(is_early.into());
            let command =
                command_of(&mut self.search.releases[release].commands, &mut self.dice, seed);
            self.step(Step::Command { node, release, command, waits: waits && number == count })?;
        }
        match self.running_node().filter(|_| self.dice.chance(READ_CHANCE)) {
            Some(node) => {
                self.step(Step::Read { node, release: usize::from(self.is_upgraded(node)) })
            }
            None => Ok(()),
        }
    }

    /// Performs an action of the plan. Only a minority of the founders may lose data.
    fn fault(&mut self, action: Action, expendable: &BTreeSet<NodeId>) -> Result<(), Finding> {
        match action {
            _ if action.as_disk().is_some_and(|(id, _)| !expendable.contains(&id)) => Ok(()),
            Action::Rot(id, _) | Action::Wipe(id) if !expendable.contains(&id) => Ok(()),
            Action::Restart(id) if self.world.cluster.process(id).is_some() => Ok(()),
            Action::Calm => self.step(Step::Repair),
            action => self.step(Step::Perform(action)),
        }
    }

    /// Upgrades a node, rolls one back, or activates the next version.
    fn roll_out(&mut self) -> Result<(), Finding> {
        let Some(version) = self.next_release.as_ref().map(|it| it.version) else { return Ok(()) };
        let (new, old): (Vec<_>, Vec<_>) =
            self.world.cluster.ids().into_iter().partition(|id| self.is_upgraded(*id));
        if !old.is_empty() && self.dice.chance(UPGRADE_CHANCE) {
            let node = self.dice.pick(&old);
            return self.step(Step::RestartAs { node, release: 1 });
        }
        let rollback_chance = if old.is_empty() { LATE_ROLLBACK_CHANCE } else { ROLLBACK_CHANCE };
        if !new.is_empty() && !self.is_final && self.dice.chance(rollback_chance) {
            let node = self.dice.pick(&new);
            return self.step(Step::RestartAs { node, release: 0 });
        }
        if old.is_empty() && self.release == 0 && self.dice.chance(ACTIVATION_CHANCE) {
            self.is_final = true;
            let is_active = |run: &Self| run.world.model.lock().active_version.max(1) >= version;
            if let Some(node) = self.running_node().filter(|_| !is_active(self)) {
                self.step(Step::Activate(node, version))?;
            }
            self.release = usize::from(is_active(self));
        }
        Ok(())
    }

    fn is_upgraded(&self, id: NodeId) -> bool {
        self.next_release.as_ref().is_some_and(|next| self.world.release_of(id).id == next.id)
    }

    /// Returns a node that runs, and more often the leader than another one.
    fn running_node(&mut self) -> Option<NodeId> {
        let cluster = &self.world.cluster;
        let mut nodes = cluster.ids();
        nodes.retain(|id| cluster.is_up(*id));
        nodes.extend(cluster.leader());
        (!nodes.is_empty()).then(|| self.dice.pick(&nodes))
    }

    fn step(&mut self, step: Step) -> Result<(), Finding> {
        if !step.is_possible(&self.world) {
            return Ok(());
        }
        self.steps.push(step.clone());
        self.search.perform(&mut self.world, step)
    }
}

/// Generates a command. A failure of the generator is no finding, so it panics.
pub(super) fn command_of(commands: &mut Commands, dice: &mut Dice, seed: u64) -> Command {
    match panics::catch(|| commands(dice)) {
        Ok(Ok(command)) => command,
        Ok(Err(reason)) => panic!("seed {seed} generates a command that cannot be sent: {reason}"),
        Err(_) => panic!("in seed {seed}, the generator of commands panicked{}", panics::last()),
    }
}
