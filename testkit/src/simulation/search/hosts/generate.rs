//! Generates the script of a seed while it runs, in rounds of requests, a pause and a fault.
//!
//! Most rounds leave most groups alone, so that faults meet sleeping groups, and no request helps
//! them to recover.

use kontiki_core::{GroupId, NodeId};

use super::script::Step;
use super::{HostSearch, Summary, virtual_time};
use crate::sim::hosts::is_supported;
use crate::sim::{Action, plan};
use crate::simulation::Dice;
use crate::simulation::finding::Finding;
use crate::simulation::hosts::{Change, World};
use crate::simulation::search::generate::{ROUNDS_MIN, command_of};

// The chances, per mille.
/// A creation is repeated on another founder at once.
const RACE_CHANCE: u64 = 400;
/// A creation has other founders than the earlier ones.
const CONFLICT_CHANCE: u64 = 30;
/// A repair is followed by the check of convergence.
const CONVERGE_CHANCE: u64 = 300;

struct Run<'a> {
    search: &'a mut HostSearch,
    world: World,
    steps: Vec<Step>,
    seed: u64,
    dice: Dice,
    hosts: Vec<NodeId>,
    /// The founders of each group.
    founders: Vec<Vec<NodeId>>,
}

impl HostSearch {
    /// Runs a seed, and returns its steps.
    pub(super) fn generate(
        &mut self,
        seed: u64,
        summary: &mut Summary,
    ) -> (Vec<Step>, Result<(), Finding>) {
        let world = self.start(seed);
        let (dice, hosts) = (Dice::new(seed.rotate_left(17)), world.cluster.ids());
        let mut run =
            Run { search: self, world, steps: Vec::new(), seed, dice, hosts, founders: Vec::new() };
        let result = run.rounds();
        let is_fault = |step: &&Step| matches!(step, Step::Perform(_) | Step::StopReplica(..));
        summary.runs += 1;
        summary.commands += run.world.executed();
        summary.faults += run.steps.iter().filter(is_fault).count() as u64;
        summary.time += virtual_time(&run.world);
        (run.steps, result)
    }
}

impl Run<'_> {
    fn rounds(&mut self) -> Result<(), Finding> {
        let groups = self.search.groups;
        self.founders = (0..groups).map(|_| self.some_hosts()).collect();
        for group in (1..=groups).map(GroupId) {
            if self.dice.chance(700) {
                self.create(group)?;
            }
        }
        let first_ms = self.dice.pick(&[1, 300, 2500, 2500]);
        self.step(Step::RunFor(first_ms))?;

        let plan = plan(self.seed, &self.search.faults, Some(self.search.hosts));
        let expendable = self.dice.pick(&self.hosts);
        let mut actions = plan.actions.into_iter().map(|(_, action)| action).filter(is_supported);
        let requests_max = self.dice.pick(&[1, 3, 8]);
        let pauses_ms = self.dice.pick(&[[5, 50, 1000], [20, 300, 2000], [300, 1000, 3000]]);
        for _ in 0..ROUNDS_MIN + self.seed % 100 / 2 {
            for _ in 0..self.dice.below(requests_max + 1) {
                self.request()?;
            }
            let most_ms = self.dice.pick(&pauses_ms);
            let pause_ms = self.dice.below(most_ms) + 1;
            self.step(Step::RunFor(pause_ms))?;
            match actions.next() {
                None => {}
                Some(Action::Rot(id, _)) if id != expendable => {}
                Some(Action::Calm) if self.dice.chance(CONVERGE_CHANCE) => {
                    self.step(Step::Converge)?;
                }
                Some(action) => self.step(Step::Perform(action))?,
            }
        }
        self.step(Step::Converge)
    }

    fn request(&mut self) -> Result<(), Finding> {
        let group = GroupId(1 + self.dice.below(self.search.groups));
        let has_replica = |host: &NodeId| self.world.cluster.key_on(group, *host).is_some();
        let (members, others): (Vec<_>, Vec<_>) = self.hosts.iter().copied().partition(has_replica);
        if members.is_empty() {
            return self.create(group);
        }
        let host = self.dice.pick(&members);
        match self.dice.below(200) {
            0..90 => (0..self.dice.pick(&[1, 1, 2, 6])).try_for_each(|_| {
                let command = command_of(&mut self.search.commands, &mut self.dice, self.seed);
                self.step(Step::Command(group, host, command))
            }),
            90..115 => self.step(Step::Read(group, host)),
            115..180 => {
                let other = self.dice.pick(if others.is_empty() { &members } else { &others });
                let change = self.change(host.get(), other.get());
                self.step(Step::Change(group, change))
            }
            180..188 if self.world.cluster.is_up(host) => self.step(Step::Snapshot(group, host)),
            188..194 => self.create(group),
            194..199 => self.step(Step::StopReplica(group, host)),
            199 if self.world.cluster.is_up(host) => self.step(Step::Remove(group, host)),
            _ => Ok(()),
        }
    }

    fn change(&mut self, member: u64, other: u64) -> Change {
        match self.dice.below(20) {
            0..9 => Change::Move { from: member, to: other },
            9..11 => Change::AddVoter(other),
            11..13 => Change::AddLearner(other),
            13 => Change::Promote(member),
            14 => Change::Demote(member),
            15..18 => Change::Remove(member),
            18 => Change::Prefer(member),
            _ => Change::Transfer(member),
        }
    }

    fn create(&mut self, group: GroupId) -> Result<(), Finding> {
        loop {
            let founders = match self.dice.chance(CONFLICT_CHANCE) {
                true => self.some_hosts(),
                false => self.founders[group.0 as usize - 1].clone(),
            };
            let host = self.dice.pick(&founders);
            self.step(Step::Create(group, host, founders))?;
            if !self.dice.chance(RACE_CHANCE) {
                return Ok(());
            }
        }
    }

    fn some_hosts(&mut self) -> Vec<NodeId> {
        let count = self.dice.pick(&[1, 2, 3, 3, 3, 3, 3, 5]);
        let mut hosts = self.hosts.clone();
        while hosts.len() > count {
            hosts.remove(self.dice.below(hosts.len() as u64) as usize);
        }
        hosts
    }

    fn step(&mut self, step: Step) -> Result<(), Finding> {
        self.steps.push(step.clone());
        step.perform(&mut self.world)
    }
}
