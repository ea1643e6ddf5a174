//! The steps of an operator: membership changes, leadership transfers, snapshots and settings.

use kontiki_core::{Change, ChangeSet, Config, NewMember, NodeId, RequestId};

use super::Cores;

/// Members and leadership. Any node takes these requests, and a follower forwards them to its leader.
/// [`take_effects`](Self::take_effects) reports the outcome under the returned id, also a refusal.
impl Cores {
    /// Starts an empty node that is no member yet. It has the settings with which the group started.
    ///
    /// # Panics
    /// Panics if `node` is zero, or exists already.
    #[track_caller]
    pub fn start_node(&mut self, node: u64) {
        match NodeId::new(node) {
            Some(id) if !self.cluster.ids().contains(&id) => self.cluster.add_node(id),
            Some(_) => self.fail(format!("N{node} exists already; choose another number")),
            None => self.fail("there can be no node 0; choose another number"),
        }
    }

    /// Asks `node` to add a [started](Self::start_node) node as a voter. The new member is a learner until
    /// it has caught up.
    ///
    /// ```
    /// use std::time::Duration;
    /// use kontiki_testkit::cores::Cores;
    ///
    /// let mut cores = Cores::new(3);
    /// cores.elect(1);
    /// cores.settle();
    /// cores.start_node(4);
    /// cores.add_voter(1, 4);
    /// cores.run_for(Duration::from_secs(1));
    /// assert_eq!(cores.voters(4), [1, 2, 3, 4]);
    /// ```
    #[track_caller]
    pub fn add_voter(&mut self, node: u64, voter: u64) -> RequestId {
        self.change_membership(node, Change::AddVoter(self.new_member(voter)))
    }

    /// Asks `node` to add a [started](Self::start_node) node as a learner.
    #[track_caller]
    pub fn add_learner(&mut self, node: u64, learner: u64) -> RequestId {
        self.change_membership(node, Change::AddLearner(self.new_member(learner)))
    }

    /// Asks `node` to remove a member. The removed node keeps running.
    #[track_caller]
    pub fn remove_member(&mut self, node: u64, member: u64) -> RequestId {
        self.change_membership(node, Change::Remove(self.id(member)))
    }

    /// Asks `node` for any [`Change`], such as a promotion or a priority, or for a [`ChangeSet`] of several.
    #[track_caller]
    pub fn change_membership(&mut self, node: u64, changes: impl Into<ChangeSet>) -> RequestId {
        let request = self.cluster.change(self.running(node), changes.into());
        self.cluster.settle_disks();
        request.expect("the node runs")
    }

    /// Asks `node` to transfer the leadership to `target`.
    #[track_caller]
    pub fn transfer_leadership(&mut self, node: u64, target: u64) -> RequestId {
        let request = self.cluster.transfer(self.running(node), Some(self.id(target)));
        self.cluster.settle_disks();
        request.expect("the node runs")
    }

    /// Returns the voters in the newest membership of a running node, committed or not, in ascending order.
    /// Of a joint configuration, it returns the new voters.
    #[track_caller]
    pub fn voters(&self, node: u64) -> Vec<u64> {
        self.raft(node).membership().voters().map(NodeId::get).collect()
    }

    #[track_caller]
    fn new_member(&self, node: u64) -> NewMember {
        NewMember { id: self.id(node), address: String::new() }
    }
}

/// Snapshots and settings.
impl Cores {
    /// Takes a snapshot of all that a node has applied. The node compacts its log as far as
    /// [`Config::log_retention`] allows, so set that to zero for a follower to need the snapshot.
    ///
    /// A snapshot is not a message, and no pattern selects it. It arrives in [`run_for`](Self::run_for),
    /// unless its link is held or cut.
    ///
    /// # Panics
    /// Panics if the node has applied nothing since its last snapshot.
    #[track_caller]
    pub fn snapshot(&mut self, node: u64) {
        if !self.cluster.take_snapshot(self.running(node)) {
            self.fail(format!("N{node} has applied nothing since its last snapshot"));
        }
        self.cluster.settle_disks();
    }

    /// Changes the settings of one node, except for its `id`. A core reads them only at its start, so a
    /// running node [crashes](Self::crash) and restarts. A crashed node stays down.
    ///
    /// # Panics
    /// Panics if the settings are invalid.
    #[track_caller]
    pub fn reconfigure(&mut self, node: u64, configure: impl FnOnce(&mut Config)) {
        let id = self.id(node);
        let mut config = self.member(node).config().clone();
        configure(&mut config);
        config.id = id;
        if let Err(error) = config.validate() {
            self.fail(format!("invalid settings for N{node}: {error}"));
        }
        self.cluster.configure(id, |settings| *settings = config);
        if self.member(node).raft().is_some() {
            self.crash(node);
            self.restart(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kontiki_core::Index;

    use super::*;
    use crate::cluster::node;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns three nodes that N1 leads, and that keep no log before a snapshot.
    fn led() -> Cores {
        let mut cores = Cores::with_config(3, |config| config.log_retention = Duration::ZERO);
        cores.elect(1);
        cores.settle();
        cores
    }

    #[test]
    fn a_voter_is_replaced_through_a_follower() {
        let mut cores = led();
        cores.start_node(4);
        cores.add_voter(2, 4);
        cores.run_for(SECOND);
        assert_eq!(cores.voters(4), [1, 2, 3, 4]);
        cores.remove_member(2, 3);
        cores.run_for(SECOND);
        assert_eq!(cores.voters(1), [1, 2, 4]);
    }

    #[test]
    fn a_learner_applies_and_votes_only_after_its_promotion() {
        let mut cores = led();
        cores.start_node(7);
        cores.add_learner(1, 7);
        cores.propose(1, "x");
        cores.run_for(SECOND);
        assert_eq!(cores.applied(7), ["x"]);
        assert_eq!(cores.voters(1), [1, 2, 3]);
        cores.change_membership(1, Change::Promote(node(7)));
        cores.run_for(SECOND);
        assert_eq!(cores.voters(1), [1, 2, 3, 7]);
    }

    #[test]
    fn a_transfer_waits_for_its_message() {
        let mut cores = led();
        cores.transfer_leadership(1, 3);
        assert_eq!(cores.leader(), Some(1));
        cores.settle();
        assert_eq!(cores.leader(), Some(3));
    }

    #[test]
    fn a_follower_catches_up_from_a_snapshot_once_its_link_is_healed() {
        let mut cores = led();
        cores.crash(3);
        cores.propose(1, "x");
        cores.run_for(5 * SECOND);
        cores.snapshot(1);
        assert_eq!(cores.raft(1).base().index, Index(2));
        cores.hold("N1>N3");
        cores.restart(3);
        cores.run_for(SECOND);
        assert!(cores.applied(3).is_empty());
        cores.heal("*");
        cores.run_for(SECOND);
        assert_eq!(cores.applied(3), ["x"]);
        assert_eq!(cores.raft(3).snapshot().index, Index(2));
    }

    #[test]
    fn the_settings_of_one_node_leave_the_others_unchanged() {
        let mut cores = Cores::new(3);
        cores.reconfigure(2, |config| {
            config.pre_vote = false;
            config.id = node(9);
        });
        cores.time_out(1);
        cores.time_out(2);
        assert_eq!(cores.messages("pre-vote N1>*").len(), 2);
        assert_eq!(cores.messages("vote N2>*").len(), 2);

        cores.crash(3);
        cores.reconfigure(3, |config| config.pre_vote = false);
        assert_eq!(cores.status(3), "N3 down");
    }

    #[test]
    #[should_panic(expected = "invalid settings for N2")]
    fn invalid_settings_are_refused() {
        led().reconfigure(2, |config| config.election_timeout = Duration::ZERO);
    }

    #[test]
    #[should_panic(expected = "N3 exists already")]
    fn a_node_is_started_only_once() {
        led().start_node(3);
    }

    #[test]
    #[should_panic(expected = "there is no node 4")]
    fn a_new_member_is_started_first() {
        led().add_voter(1, 4);
    }

    #[test]
    #[should_panic(expected = "N1 has applied nothing")]
    fn a_snapshot_needs_new_entries() {
        Cores::new(3).snapshot(1);
    }
}
