//! **A healthy, connected majority makes progress**, whatever the other nodes suffer. This phase repairs
//! only a majority. The other nodes keep their faults, and get further ones.

use core::time::Duration;

use kontiki_core::{Change, ChangeSet, NodeId, Raft};

use super::RandomRun;
use crate::cluster::{Conditions, DiskMode};

/// The time for one write.
const STEP: Duration = Duration::from_millis(500);
/// The number of writes in a row that must succeed in one term. They outlast the pause between two
/// transfers by priority.
const STEADY_STEPS: u32 = 30;
/// The steps for the first election, for membership changes, and for transfers by priority.
const SETTLING_STEPS: u32 = 60;
/// The steps for each faulty node, which may lead until it finds that it cannot commit.
const STEPS_PER_FAULTY_NODE: u32 = 100;

impl RandomRun {
    pub(super) fn check_progress_of_majority(&mut self) {
        let (healthy, faulty) = self.choose_majority();
        self.cluster.set_conditions(Conditions::default());
        for &id in &healthy {
            self.repair_node(id);
            for &other in &healthy {
                self.cluster.network().heal((id, other));
            }
        }
        if self.dice.chance(600) {
            self.prefer(&faulty);
        }
        for &id in &faulty {
            self.add_lasting_fault(id);
        }
        // The core relies on the transport to fail a snapshot transfer that stalls.
        self.cluster.network().cut_held();
        let steps = STEADY_STEPS + SETTLING_STEPS + STEPS_PER_FAULTY_NODE * faulty.len() as u32;
        let first_term = self.cluster.term();
        let mut steady = 0;
        for _ in 0..steps {
            // A pending membership change may replace the healthy voters.
            if steady == STEADY_STEPS || !self.is_majority(&healthy) {
                return;
            }
            steady = if self.writes_without_election() { steady + 1 } else { 0 };
        }
        let terms = self.cluster.term().0 - first_term.0;
        panic!(
            "{healthy:?} are healthy, but make no steady progress in {:?} and {terms} terms",
            STEP * steps
        );
    }

    /// Returns a majority that needs each of its nodes, and the other nodes.
    fn choose_majority(&mut self) -> (Vec<NodeId>, Vec<NodeId>) {
        let mut order = self.cluster.ids();
        order.sort_by_cached_key(|_| self.dice.any());
        let mut healthy = order.clone();
        let mut faulty = Vec::new();
        for id in order {
            healthy.retain(|&other| other != id);
            if self.is_majority(&healthy) { faulty.push(id) } else { healthy.push(id) }
        }
        (healthy, faulty)
    }

    /// Returns whether the nodes have a majority of whole logs in every configuration that is in use.
    fn is_majority(&self, nodes: &[NodeId]) -> bool {
        let is_whole = |id| {
            let member = self.cluster.member(id);
            let lost = member.raft().and_then(Raft::repair_target);
            lost.or(member.store().durable().repair_target()).is_none()
        };
        self.cluster.members().all(|(_, member)| {
            let (_, group) = member.store().live().membership();
            group.voters().len() == 0 || group.has_quorum(|id| nodes.contains(&id) && is_whole(id))
        })
    }

    /// Asks the leader to give each member a random priority, and the highest ones to `preferred`.
    fn prefer(&mut self, preferred: &[NodeId]) {
        let Some(leader) = self.cluster.leader() else { return };
        let group = self.cluster.member(leader).raft().expect("the leader runs").membership();
        let mut changes = Vec::new();
        for member in group.members() {
            let lowest = if preferred.contains(&member.id) { 3 } else { 0 };
            changes.push(Change::SetPriority(member.id, lowest + self.dice.below(3) as u8));
        }
        self.cluster.change(leader, ChangeSet { changes, ..ChangeSet::default() });
        self.cluster.run_for(STEP);
    }

    /// Prefers the faults with which a node is still heard, because they are the hardest.
    fn add_lasting_fault(&mut self, id: NodeId) {
        if self.dice.chance(250) {
            return;
        }
        self.repair_node(id);
        if self.dice.chance(300) {
            self.cluster.set_disk(id, DiskMode::Stalled);
        }
        let cut_per_mille = self.dice.pick(&[0, 500, 700]);
        let is_narrow = self.dice.chance(300);
        for other in self.cluster.ids() {
            let is_cut = self.dice.chance(cut_per_mille);
            let network = self.cluster.network();
            for link in [(id, other), (other, id)] {
                if is_cut { network.cut(link) } else { network.heal(link) }
            }
            if is_narrow {
                network.narrow((id, other));
            }
        }
    }

    fn writes_without_election(&mut self) -> bool {
        let committed = self.cluster.oracles().ledger().committed();
        let term = self.cluster.term();
        if let Some(leader) = self.cluster.leader() {
            self.propose(leader);
        }
        self.cluster.run_for(STEP);
        self.cluster.oracles().ledger().committed() > committed && self.cluster.term() == term
    }
}
