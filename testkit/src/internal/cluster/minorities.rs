//! Groups that permanently lose voters while an operator changes the membership without force. As
//! long as a majority of the voters works, the group must have a leader that commits.
//!
//! ```text
//!   N1 N2 N3 N4 N5 ─ N5 fails ─ remove N2 ─ N4 may not fail: {N1 N3 N4 N5} needs three voters
//! ```

use core::time::Duration;

use kontiki_core::{Change, ChangeSet, Index, MemberState, NewMember, NodeId};

use super::{Conditions, CoreCluster, Dice, DiskMode, Options, node};

/// The way in which voters fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The voter stops permanently.
    Dies,
    /// The voter's disk hangs permanently. The voter still answers heartbeats.
    DiskHangs,
    /// The voter restarts with a damaged log, which the leader can repair.
    LogIsDamaged,
}

/// The largest number of nodes in a run.
const NODES_MAX: u64 = 12;

struct Group {
    cluster: CoreCluster,
    dice: Dice,
    failure: Failure,
    failed: Vec<NodeId>,
    proposed: u64,
}

/// Runs a group through failures, membership changes, leadership transfers and restarts.
///
/// # Panics
/// Panics if the group stops committing although a majority of its voters works.
pub fn survive(seed: u64, failure: Failure) {
    let mut dice = Dice::new(seed);
    let soon = Duration::from_millis(1);
    let sync = (soon, dice.pick(&[1, 1, 20]) * soon);
    let conditions = Conditions { sync, ..Conditions::default() };
    let nodes = dice.pick(&[3, 3, 4, 5, 5]);
    let cluster = CoreCluster::new(Options { nodes, seed, conditions, ..Options::default() });
    let mut group = Group { cluster, dice, failure, failed: Vec::new(), proposed: 0 };
    group.cluster.run_for(Duration::from_secs(4));
    for _ in 0..group.dice.below(12) + 4 {
        group.step();
        // Some pauses are too short for a node to notice the previous event.
        let pause = group.dice.pick(&[0, 2, 5, 30, 150, 900, 1500, 4000]);
        group.cluster.run_for(Duration::from_millis(pause));
    }
    group.cluster.run_for(Duration::from_secs(5));
    let before = group.committed();
    for _ in 0..30 {
        group.propose();
        group.cluster.run_for(Duration::from_secs(1));
    }
    let members: Vec<String> = group.memberships().map(|it| it.to_string()).collect();
    let failed = &group.failed;
    assert!(
        group.committed() > before,
        "seed {seed}: no progress after {failed:?} failed: {members:?}"
    );
}

impl Group {
    fn committed(&self) -> Index {
        self.cluster.oracles().ledger().committed()
    }

    /// Returns the configurations used by the working nodes.
    fn memberships(&self) -> impl Iterator<Item = &kontiki_core::Membership> {
        let works = |id: &NodeId| !self.failed.contains(id);
        let rafts = self.cluster.members().filter(move |(id, _)| works(id));
        let known = rafts.filter_map(|(_, member)| Some(&**member.raft()?.membership()));
        known.filter(|membership| membership.voters().len() > 0)
    }

    /// Returns whether every configuration in use has a quorum without `id`.
    fn can_spare(&self, id: NodeId) -> bool {
        let works = |other: NodeId| {
            let member = self.cluster.member(other);
            let is_whole = member.raft().is_some_and(|raft| raft.repair_target().is_none());
            other != id && !self.failed.contains(&other) && is_whole
        };
        self.memberships().all(|membership| membership.has_quorum(works))
    }

    fn step(&mut self) {
        let Some(leader) = self.cluster.leader() else { return };
        let ids = self.cluster.ids();
        let id = self.dice.pick(&ids);
        match self.dice.below(100) {
            0..20 => self.propose(),
            20..40 => self.fail(id),
            40..80 => self.change(leader),
            80..90 => drop(self.cluster.transfer(leader, None)),
            _ if self.can_spare(leader) => {
                self.cluster.crash(leader, 0);
                self.cluster.restart(leader);
            }
            _ => {}
        }
    }

    fn propose(&mut self) {
        self.proposed += 1;
        if let Some(leader) = self.cluster.leader() {
            self.cluster.propose(leader, [format!("x{}", self.proposed)]);
        }
    }

    fn fail(&mut self, id: NodeId) {
        if self.failed.contains(&id) || !self.can_spare(id) {
            return;
        }
        match self.failure {
            Failure::Dies => self.cluster.crash(id, 0),
            Failure::DiskHangs => self.cluster.set_disk(id, DiskMode::Stalled),
            Failure::LogIsDamaged => {
                self.cluster.crash(id, 0);
                let last = self.cluster.member(id).store().durable().last_index();
                let left = Index(self.dice.below(last.0 + 1));
                self.cluster.damage(id, left);
                return self.cluster.restart(id);
            }
        }
        self.failed.push(id);
    }

    fn change(&mut self, leader: NodeId) {
        let raft = self.cluster.member(leader).raft().expect("the leader runs");
        let members = raft.membership().members().to_vec();
        let member = members[self.dice.below(members.len() as u64) as usize].clone();
        let is_learner = matches!(member.state, MemberState::Learner { .. });
        let known = self.cluster.ids().len() as u64;
        let changes = match self.dice.below(100) {
            0..35 => vec![Change::Remove(member.id)],
            35..50 if is_learner => vec![Change::Promote(member.id)],
            35..50 => vec![Change::Demote(member.id)],
            50..60 => vec![Change::Cancel],
            _ if known >= NODES_MAX => return,
            other => {
                let new = node(known + 1);
                self.cluster.add_node(new);
                let add = Change::AddVoter(NewMember { id: new, address: String::new() });
                if other < 80 { vec![add] } else { vec![add, Change::Remove(member.id)] }
            }
        };
        self.cluster.change(leader, ChangeSet { changes, ..ChangeSet::default() });
    }
}
