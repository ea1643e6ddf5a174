//! Disks that go back in time: a node is restored from an old copy of its disks.

use kontiki_core::{Change, LogPosition, NodeId};

use super::process::Event;
use super::simulator::{ROOT, Simulator};
use super::state_disk::State;
use super::{Action, Plan, minority};
use crate::cluster::{Dice, Store, node};
use crate::disk::{Image, SimDisk};
use crate::oracles::NodeView as _;

/// A copy of the disks of a node.
#[derive(Clone)]
pub(super) struct DiskCopy {
    log: Image,
    state: Option<State>,
    shadow: Store,
}

/// Adds restores to a plan. Each cuts off some nodes first, and then leaves the restored node in a
/// majority with them.
pub(super) fn add_restores(plan: &mut Plan) {
    let mut dice = Dice::new(plan.seed.rotate_left(32));
    let nodes: Vec<NodeId> = minority(plan).into_iter().collect();
    let mut at = 1500 + dice.below(3000);
    while at < plan.settings.fault_phase_ms && !nodes.is_empty() {
        let id = dice.pick(&nodes);
        let mut stale: Vec<NodeId> = (1..=plan.nodes).map(node).filter(|it| *it != id).collect();
        stale.rotate_left(dice.below(plan.nodes - 1) as usize);
        let informed = stale.split_off(plan.nodes as usize / 2);
        let with_restored = |others: &[NodeId]| [others, &[id]].concat();
        let restored_at = at + dice.pick(&[100, 700, 3000]);
        // The only voter is no minority: no one else has the entries that its copy lacks.
        let mut others = stale.iter().chain(&informed);
        if others.all(|other| may_have_lost_vote(plan, *other, restored_at)) {
            break;
        }
        let alone_at = restored_at + dice.pick(&[0, 0, 30, 300]);
        let healed_at = alone_at + dice.pick(&[500, 3000, 3000]);
        let restore = dice.pick(&[Action::Restore, Action::RestoreSecretly]);
        plan.actions.extend([
            (at, Action::Copy(id)),
            (at, Action::Split(with_restored(&informed), stale.clone())),
            (restored_at, restore(id)),
            (alone_at, Action::Heal),
            (alone_at, Action::Split(with_restored(&stale), informed)),
            (healed_at, Action::Heal),
        ]);
        at = healed_at + dice.below(3000);
    }
    plan.actions.sort_by_key(|(at, _)| *at);
}

fn may_have_lost_vote(plan: &Plan, id: NodeId, until_ms: u64) -> bool {
    let takes_vote = |change: &Change| [Change::Remove(id), Change::Demote(id)].contains(change);
    let mut earlier = plan.actions.iter().filter(|(at, _)| *at <= until_ms);
    earlier.any(|(_, action)| matches!(action, Action::Change(it) if it.iter().any(takes_vote)))
}

impl Simulator {
    pub(super) fn rewind(&mut self, id: NodeId, step: &Action) {
        let node = &self.nodes[&id];
        if !self.expendable.contains(&id) || node.rejected.is_some() || self.may_found_again() {
            return;
        }
        if *step == Action::Copy(id) {
            let state = node.state_disk.as_ref().map(|disk| disk.newest());
            let shadow = self.monitor(ROOT).shadow(id).store.clone();
            self.node_mut(id).copy = Some(DiskCopy { log: node.disk.image(), state, shadow });
            return;
        }
        let Some(copy) = node.copy.clone() else { return };
        let witness = self.witness_of(id).filter(|_| *step == Action::RestoreSecretly(id));
        self.crash(id, false);
        let told = if witness.is_some() { "unknowingly" } else { "and knows it" };
        self.log_event(|| format!("{id:?} is restored from a copy {told}"));
        let node = self.node_mut(id);
        node.disk = SimDisk::from_image(copy.log);
        node.disk_state = Default::default();
        node.is_restored = witness.is_none();
        node.is_damaged = true;
        node.restores += 1;
        if let (Some(disk), Some(state)) = (&node.state_disk, copy.state) {
            disk.replace(state);
        }
        self.monitor(ROOT).shadow(id).replace(copy.shadow);
        self.monitor(ROOT).oracles.on_restore(id);
        self.start(id);
        if let Some(witness) = witness {
            self.meet(id, witness);
        }
    }

    /// Returns another node that knows a committed entry after all promises of the running `id`.
    fn witness_of(&self, id: NodeId) -> Option<NodeId> {
        let own = self.raft(ROOT, id).filter(|raft| raft.awaited_voters().is_none())?;
        let had = own.repair_target().map_or(own.last(), |target| target.last.max(own.last()));
        let lost = self.monitor(ROOT).shadows[&id].lost().map(|image| image.last());
        let promised = had.max(lost.unwrap_or_default());
        let mut others = self.rafts(ROOT).filter(|raft| raft.id() != id && self.is_up(raft.id()));
        let witness = others.find(|raft| {
            let index = raft.commit_index();
            let committed = LogPosition { term: raft.term_at(index).unwrap_or_default(), index };
            committed >= promised && committed.term >= own.term()
        });
        witness.map(|raft| raft.id())
    }

    /// Lets `id` receive the report of `witness`, and store it, before anything else happens.
    fn meet(&mut self, id: NodeId, witness: NodeId) {
        let Some(question) = self
            .drive_root(id, |driver, now, _| driver.raft().clone().report(now, &mut Vec::new()))
        else {
            // The node cannot start now, so tell it when it can.
            self.node_mut(id).is_restored = true;
            return;
        };
        if let Some(answer) =
            self.drive_root(witness, |it, now, work| it.answer(now, &question, work))
        {
            self.drive_root(id, |driver, now, work| driver.on_answer(now, 0, &answer, work));
            self.handle(id, Event::Written);
        }
    }
}
