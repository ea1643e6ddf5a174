//! The requests of a search on hosts: besides commands, it creates groups and changes their members.

use kontiki_core::{GroupId, NodeId};

use super::{Pace, ROUNDS_MIN, Run};
use crate::simulation::finding::Finding;
use crate::simulation::hosts::Change;
use crate::simulation::search::script::Step;

// The chances, per mille.
/// A creation is repeated on another founder at once.
const RACE_CHANCE: u64 = 400;
/// A creation has other founders than the earlier ones.
const CONFLICT_CHANCE: u64 = 30;

impl Run<'_> {
    /// Creates most of the groups, and chooses the pace of the rounds.
    pub(super) fn prepare_hosts(&mut self) -> Result<Pace, Finding> {
        let groups = self.search.groups;
        self.founders = (0..groups).map(|_| self.some_hosts()).collect();
        for group in (1..=groups).map(GroupId) {
            if self.dice.chance(700) {
                self.create(group)?;
            }
        }
        let first_ms = self.dice.pick(&[1, 300, 2500, 2500]);
        self.step(Step::RunFor(first_ms))?;
        Ok(Pace {
            rounds: ROUNDS_MIN + self.script.seed % 100 / 2,
            expendable: [self.dice.pick(&self.world.simulator.ids())].into(),
            requests_max: self.dice.pick(&[1, 3, 8]),
            pauses_ms: Some(self.dice.pick(&[[5, 50, 1000], [20, 300, 2000], [300, 1000, 3000]])),
        })
    }

    pub(super) fn call_hosts(&mut self) -> Result<(), Finding> {
        let group = GroupId(1 + self.dice.below(self.search.groups));
        let has_replica = |host: &NodeId| self.world.simulator.key_on(group, *host).is_some();
        let (members, others): (Vec<_>, Vec<_>) =
            self.world.simulator.ids().into_iter().partition(has_replica);
        if members.is_empty() {
            return self.create(group);
        }
        let host = self.dice.pick(&members);
        match self.dice.below(200) {
            0..90 => (0..self.dice.pick(&[1, 1, 2, 6])).try_for_each(|_| {
                let command = self.command(0);
                self.step(Step::Command { group, node: host, release: 0, command, waits: false })
            }),
            90..115 => self.step(Step::Read { group, node: host, release: 0 }),
            115..180 => {
                let other = self.dice.pick(if others.is_empty() { &members } else { &others });
                let change = self.change(host.get(), other.get());
                self.step(Step::Change(group, change))
            }
            180..188 if self.world.simulator.is_up(host) => self.step(Step::Snapshot(group, host)),
            188..194 => self.create(group),
            194..199 => self.step(Step::StopReplica(group, host)),
            199 => self.step(Step::Remove(group, host)),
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
        let mut hosts = self.world.simulator.ids();
        while hosts.len() > count {
            hosts.remove(self.dice.below(hosts.len() as u64) as usize);
        }
        hosts
    }
}
