//! Generates the script of a seed while it runs, in rounds of requests, a pause and a fault.
//!
//! The faults are those of the simulator's [`plan`] for that seed. The root gets commands in every
//! round. On hosts, most rounds leave most groups alone, so that faults meet sleeping groups, and no
//! request helps them to recover.

mod hosts;
mod upgrade;

use std::collections::BTreeSet;

use kontiki_core::{GroupId, NodeId};

use super::script::{Script, Step};
use super::{Search, Summary};
use crate::panics;
use crate::sim::{Action, Plan, ROOT, minority, needs_root, plan};
use crate::simulation::Dice;
use crate::simulation::finding::{Finding, FindingKind};
use crate::simulation::model::SharedModel;
use crate::simulation::service::Command;
use crate::simulation::world::World;
use upgrade::Upgrade;

/// The rounds of a run are this many, plus the last two digits of its seed, or half of those on hosts.
const ROUNDS_MIN: u64 = 5;
/// The longest pause between two faults of the root, in milliseconds.
const PAUSE_MS_MAX: u64 = 2000;

// The chances in each round, per mille.
const WAIT_CHANCE: u64 = 50;
const READ_CHANCE: u64 = 50;
const SNAPSHOT_CHANCE: u64 = 250;
/// A repair of hosts is followed by the check of convergence.
const CONVERGE_CHANCE: u64 = 300;

struct Run<'a> {
    search: &'a mut Search,
    world: World,
    script: &'a mut Script,
    dice: Dice,
    upgrade: Upgrade,
    /// The founders of each group on hosts.
    founders: Vec<Vec<NodeId>>,
}

/// The choices of a seed that hold for all of its rounds.
struct Pace {
    rounds: u64,
    /// The most requests in a round.
    requests_max: u64,
    /// The limits of the pauses, of which each round picks one. `None` keeps the pauses of the plan.
    pauses_ms: Option<[u64; 3]>,
    /// The nodes that may lose data.
    expendable: BTreeSet<NodeId>,
}

impl Search {
    /// Runs a seed. Returns its steps before the last assertion, and its models if it has passed.
    pub(super) fn generate(
        &mut self,
        seed: u64,
        summary: &mut Summary,
    ) -> (Script, Result<Vec<SharedModel>, Finding>) {
        let mut script = Script { seed, steps: Vec::new() };
        let result = self.start(seed, None).and_then(|world| {
            let mut run = Run {
                upgrade: Upgrade::new(self),
                search: self,
                world,
                script: &mut script,
                dice: Dice::new(seed.rotate_left(17)),
                founders: Vec::new(),
            };
            run.rounds()?;
            summary.runs += 1;
            summary.commands += run.world.executed();
            summary.upgrades += run.upgrade.release as u64;
            summary.time += run.world.now();
            summary.uncompared.append(&mut run.world.uncompared);
            Ok(run.world.models())
        });
        let is_fault = |step: &&Step| {
            use Step::{Perform, Repair, RestartAs, StopReplica};
            matches!(step, Perform(_) | Repair | RestartAs { .. } | StopReplica(..))
        };
        summary.faults += script.steps.iter().filter(is_fault).count() as u64;
        (script, result)
    }
}

impl Run<'_> {
    fn rounds(&mut self) -> Result<(), Finding> {
        let has_root = self.world.has_root();
        let plan = plan(self.script.seed, &self.search.faults, Some(self.search.nodes));
        let pace = if has_root { self.pace_of_root(&plan) } else { self.prepare_hosts()? };
        let mut actions =
            plan.actions.into_iter().filter(|(_, action)| has_root || !needs_root(action));
        let mut last_ms = None;
        self.rehearse_rollback()?;
        for _ in 0..pace.rounds {
            let count = self.dice.below(pace.requests_max + 1);
            if has_root {
                self.call_root(count)?;
            } else {
                (0..count).try_for_each(|_| self.call_hosts())?;
            }
            let next = actions.next();
            let pause_ms = match (pace.pauses_ms, &next) {
                (Some(limits_ms), _) => {
                    let most_ms = self.dice.pick(&limits_ms);
                    self.dice.below(most_ms) + 1
                }
                (None, Some((at_ms, _))) => {
                    last_ms.replace(*at_ms).map_or(20, |last_ms| PAUSE_MS_MAX.min(at_ms - last_ms))
                }
                (None, None) => self.dice.below(200),
            };
            if pause_ms > 0 {
                self.step(Step::RunFor(pause_ms))?;
            }
            if let Some(node) = self.running_root().filter(|_| self.dice.chance(SNAPSHOT_CHANCE)) {
                self.step(Step::Snapshot(GroupId::ROOT, node))?;
            }
            if let Some((_, action)) = next {
                self.fault(action, &pace.expendable)?;
            }
            self.roll_out()?;
        }
        self.world.guard(|world| match world.converge() {
            Err(finding) if finding.kind != FindingKind::Unavailable => Err(finding),
            _ => world.check_copies(),
        })
    }

    fn pace_of_root(&mut self, plan: &Plan) -> Pace {
        Pace {
            rounds: ROUNDS_MIN + plan.seed % 100,
            requests_max: self.dice.pick(&[3, 8, 24, 64]),
            pauses_ms: None,
            expendable: minority(plan),
        }
    }

    fn call_root(&mut self, commands: u64) -> Result<(), Finding> {
        let (group, waits_for_last) = (GroupId::ROOT, self.dice.chance(WAIT_CHANCE));
        for number in 1..=commands {
            let Some(node) = self.running_root() else { return Ok(()) };
            let release = self.release_for_command(node);
            let (command, waits) = (self.command(release), waits_for_last && number == commands);
            self.step(Step::Command { group, node, release, command, waits })?;
        }
        match self.running_root().filter(|_| self.dice.chance(READ_CHANCE)) {
            Some(node) => {
                self.step(Step::Read { group, node, release: usize::from(self.is_upgraded(node)) })
            }
            None => Ok(()),
        }
    }

    /// Performs an action of the plan.
    fn fault(&mut self, action: Action, expendable: &BTreeSet<NodeId>) -> Result<(), Finding> {
        let has_root = self.world.has_root();
        match action {
            _ if action.overwritten_disk().is_some_and(|id| !expendable.contains(&id)) => Ok(()),
            Action::Rot(id, _) | Action::Wipe(id) if !expendable.contains(&id) => Ok(()),
            // A running host may have stopped replicas, which the restart brings back.
            Action::Restart(id) if has_root && self.world.simulator.is_running(id) => Ok(()),
            Action::Calm if !has_root && self.dice.chance(CONVERGE_CHANCE) => {
                self.step(Step::Converge)
            }
            Action::Calm => self.step(Step::Repair),
            action => self.step(Step::Perform(action)),
        }
    }

    /// Returns a node that is up and runs the root, and more often the leader than another one.
    fn running_root(&mut self) -> Option<NodeId> {
        let simulator = &self.world.simulator;
        let rafts = simulator.rafts(ROOT).filter(|raft| simulator.is_up(raft.id()));
        let nodes: Vec<_> = rafts.chain(simulator.leader(ROOT)).map(|raft| raft.id()).collect();
        (!nodes.is_empty()).then(|| self.dice.pick(&nodes))
    }

    /// Generates a command. A failure of the generator is no finding, so it panics.
    fn command(&mut self, release: usize) -> Command {
        let (commands, seed) = (&mut self.search.releases[release].commands, self.script.seed);
        match panics::catch(|| commands(&mut self.dice)) {
            Ok(Ok(command)) => command,
            Ok(Err(reason)) => {
                panic!("seed {seed} generates a command that cannot be sent: {reason}")
            }
            Err(_) => {
                panic!("in seed {seed}, the generator of commands panicked{}", panics::last())
            }
        }
    }

    fn step(&mut self, step: Step) -> Result<(), Finding> {
        if !step.is_possible(&self.world) {
            return Ok(());
        }
        self.script.steps.push(step.clone());
        self.search.perform(&mut self.world, step)
    }
}
