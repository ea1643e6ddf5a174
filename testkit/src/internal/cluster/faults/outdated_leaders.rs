//! Faults around outdated leaders: isolated leaders that serve reads, responses that arrive late,
//! and old messages of a leader that leads again.

use core::time::Duration;

use kontiki_core::{Envelope, Message, NodeId};

use super::RandomRun;
use crate::cluster::Dice;

const STEP: Duration = Duration::from_millis(40);
/// Long enough for the other nodes to elect a leader.
const ISOLATION: Duration = Duration::from_millis(2400);

/// The frequency of additional faults, per thousand. Most runs have none.
#[derive(Clone, Copy)]
pub(super) struct ExtraFaults {
    /// Messages that are delivered again.
    repeats: u64,
    /// Nodes that campaign because their clock jumps.
    campaigns: u64,
    /// Lease reads.
    lease_reads: u64,
    /// Leaders that are isolated.
    isolations: u64,
}

impl ExtraFaults {
    pub(super) fn new(dice: &mut Dice, has_leases: bool) -> Self {
        Self {
            repeats: dice.pick(&[0, 0, 0, 0, 400]),
            campaigns: if has_leases { 0 } else { dice.pick(&[0, 0, 0, 0, 150]) },
            lease_reads: if has_leases { dice.pick(&[0, 200]) } else { 0 },
            isolations: dice.pick(if has_leases { &[0, 30] } else { &[0, 0, 0, 20] }),
        }
    }
}

impl RandomRun {
    /// Applies an additional fault by chance. Returns whether it did.
    pub(super) fn extra_fault(&mut self, id: NodeId) -> bool {
        let ExtraFaults { repeats, campaigns, lease_reads, isolations } = self.extra_faults;
        if self.dice.chance(repeats) {
            self.repeat();
        } else if self.dice.chance(campaigns) {
            self.campaign_with_old_votes(id);
        } else if self.dice.chance(lease_reads) {
            let id = self.leader_or_random_node();
            self.cluster.lease_read(id);
        } else if self.dice.chance(isolations) {
            self.isolate_leader();
        } else if !self.settings.has_leases() && self.dice.chance(isolations) {
            self.reelect_leader();
        } else {
            return false;
        }
        true
    }

    /// Lets a node campaign, and delivers the votes of its earlier campaigns again.
    fn campaign_with_old_votes(&mut self, id: NodeId) {
        let is_vote = |it: &&Envelope| {
            it.to == id && matches!(it.message, Message::VoteReply { granted: true })
        };
        let votes: Vec<_> =
            self.cluster.network().archive().iter().filter(is_vote).cloned().collect();
        self.cluster.campaign(id);
        votes.into_iter().for_each(|vote| self.cluster.deliver(vote));
    }

    /// Isolates the leader. Responses from its followers arrive late, then none arrive. The followers may
    /// restart meanwhile.
    pub(super) fn isolate_leader(&mut self) {
        let Some(leader) = self.cluster.leader() else { return };
        let others = self.others(leader);
        for &other in &others {
            self.cluster.network().hold((other, leader));
        }
        self.send_requests_during(leader, STEP * 5);
        for &other in &others {
            self.cluster.network().cut((leader, other));
        }
        if self.dice.chance(300) {
            for &other in &others {
                self.crash(other);
                self.start(other);
            }
        }
        let late = Duration::from_millis(self.dice.below(1200));
        self.send_requests_during(leader, late);
        for &other in &others {
            self.cluster.network().heal((other, leader));
        }
        self.cluster.run_for(Duration::from_millis(1));
        for &other in &others {
            self.cluster.network().cut((other, leader));
        }
        self.send_requests_during(leader, ISOLATION);
        self.cluster.network().heal_all();
    }

    /// Moves leadership away from a node and back, then delivers heartbeats from its first term as
    /// leader again. Finally isolates that leader.
    fn reelect_leader(&mut self) {
        let Some(leader) = self.cluster.leader() else { return };
        let others = self.others(leader);
        if others.len() < 2 {
            return;
        }
        let next = self.dice.pick(&others);
        self.send_requests_during(leader, STEP * 5);
        for (from, to) in [(leader, next), (next, leader)] {
            self.cluster.transfer(from, Some(to));
            self.cluster.run_for(STEP * 5);
        }
        let term = self.cluster.term();
        for &other in &others {
            let is_old = |it: &&Envelope| {
                let is_heartbeat = matches!(it.message, Message::Heartbeat { .. });
                (it.from, it.to) == (leader, other) && it.term < term && is_heartbeat
            };
            let old = self.cluster.network().archive().iter().rev().find(is_old).cloned();
            old.into_iter().for_each(|old| self.cluster.deliver(old));
        }
        self.cluster.run_for(STEP);
        self.separate(&[leader], &others);
        self.cluster.campaign(next);
        self.send_requests_during(leader, ISOLATION);
        self.cluster.network().heal_all();
    }

    fn others(&self, leader: NodeId) -> Vec<NodeId> {
        self.cluster.ids().into_iter().filter(|&id| id != leader).collect()
    }

    /// Sends frequent reads to a node and proposals to random nodes.
    fn send_requests_during(&mut self, id: NodeId, time: Duration) {
        let end = self.cluster.clock() + time;
        while self.cluster.clock() < end {
            self.cluster.run_for(STEP);
            self.cluster.lease_read(id);
            if self.dice.chance(300) {
                self.cluster.read(id);
            }
            if self.dice.chance(200) {
                let elsewhere = self.random_node();
                self.propose(elsewhere);
            }
        }
    }
}
