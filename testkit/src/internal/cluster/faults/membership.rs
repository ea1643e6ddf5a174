//! Random membership changes, leadership transfers and log damage.

use kontiki_core::{
    AfterLeaving, Change, ChangeSet, Incarnation, Index, MemberState, NewMember, NodeId,
};

use super::RandomRun;
use crate::cluster::{CoreCluster, node};

/// The largest number of nodes in a run.
const NODES_MAX: u64 = 10;

impl RandomRun {
    /// Requests random membership changes, which the leader may refuse.
    pub(super) fn change_members(&mut self) {
        let id = self.leader_or_random_node();
        let mut changes = vec![self.random_change()];
        if self.dice.chance(300) {
            changes.push(self.random_change());
        }
        if self.dice.chance(100) {
            changes.push(self.random_change());
        }
        let expected = self.dice.chance(50).then_some(Index(self.dice.below(30)));
        let force = self.dice.chance(150);
        self.cluster.change(id, ChangeSet { changes, expected, force });
    }

    fn random_change(&mut self) -> Change {
        let id = self.random_node();
        match self.dice.below(100) {
            0..30 => Change::AddVoter(self.new_member()),
            30..38 => Change::AddLearner(self.new_member()),
            38..50 => Change::Promote(id),
            50..60 => Change::Demote(id),
            60..80 => Change::Remove(id),
            80..86 => Change::SetPriority(id, self.dice.below(3) as u8),
            86..92 => Change::SetAddress(id, format!("{}", self.dice.below(5))),
            _ => Change::Cancel,
        }
    }

    /// Returns a new node, or a random existing one.
    fn new_member(&mut self) -> NewMember {
        let known = self.cluster.ids().len() as u64;
        let mut id = self.random_node();
        if known < NODES_MAX && self.dice.chance(700) {
            id = node(known + 1);
            self.cluster.add_node(id);
        }
        NewMember { id, address: String::new() }
    }

    pub(super) fn transfer_leadership(&mut self) {
        let id = self.leader_or_random_node();
        let to = self.random_node();
        let to = self.dice.chance(700).then_some(to);
        self.cluster.transfer(id, to);
    }

    pub(super) fn identify(&mut self) {
        let id = self.leader_or_random_node();
        let peer = self.random_node();
        let incarnation = Incarnation::new(peer.get()).expect("not zero");
        self.cluster.identify(id, peer, incarnation);
    }

    /// Crashes a node and damages its log.
    pub(super) fn damage(&mut self, id: NodeId) {
        if !survives_damage(&self.cluster, id) {
            return;
        }
        let kept = self.dice.below(3) as usize;
        self.cluster.crash(id, kept);
        let last = self.cluster.member(id).store().durable().last_index();
        let left = Index(self.dice.below(last.0 + 1));
        self.cluster.damage(id, left);
    }
}

/// Returns whether the log of a running node may be damaged. Only one log at a time may be damaged,
/// and only if the other voters form a majority.
pub fn survives_damage(cluster: &CoreCluster, id: NodeId) -> bool {
    let one_at_a_time = cluster.members().all(|(_, member)| {
        let image = member.store().durable();
        let claims = image.repair_target().is_some()
            || member.raft().is_some_and(|it| it.repair_target().is_some());
        !claims && !(1..3).contains(&image.membership().1.voters().len())
    });
    let is_up = cluster.member(id).raft().is_some();
    one_at_a_time && is_up && cluster.ids().len() >= 3
}

/// Returns whether a member is joining, leaving or being promoted.
pub(super) fn is_changing(state: MemberState) -> bool {
    match state {
        MemberState::Learner { promote } => promote,
        MemberState::Voter { retiring } => retiring.is_some(),
        MemberState::Joining
        | MemberState::Leaving(AfterLeaving::Removed | AfterLeaving::Learner) => true,
    }
}
