//! The faults and the changes of members in a script.

use std::time::Duration;

use kontiki_core::{AdminRequest, Change, ChangeSet, GroupId, NewMember, NodeId};

use super::Group;
use crate::sim::{Action, Submission, subject};
use crate::simulation::steps::common_steps;
use crate::simulation::{Outcome, Service};

const CATCH_UP: Duration = Duration::from_secs(1);

impl<S: Service> Group<S> {
    common_steps!();

    /// Kills a node, and flips a bit in its log or its snapshot. After a restart the node repairs
    /// that from its peers. A group whose majority is damaged may never elect a leader.
    #[track_caller]
    pub fn damage_disk(&mut self, node: u64) {
        let place = crate::Dice::new(self.seed ^ self.now().as_nanos() as u64).any() >> 16;
        self.crash(node);
        self.act(Action::Rot(self.id(node), place));
    }

    /// Starts a new node with this number, and adds it as a voter once it has caught up. It runs
    /// the release that was started last.
    #[track_caller]
    #[must_use = "the change may be refused"]
    pub fn add_voter(&mut self, node: u64) -> Outcome<()> {
        let member = self.new_node(node);
        self.change(Change::AddVoter(member))
    }

    /// Starts a new node with this number, and adds it as a learner.
    #[track_caller]
    #[must_use = "the change may be refused"]
    pub fn add_learner(&mut self, node: u64) -> Outcome<()> {
        let member = self.new_node(node);
        self.change(Change::AddLearner(member))
    }

    /// Gives a learner a second to catch up, and makes it a voter.
    #[track_caller]
    #[must_use = "the change may be refused"]
    pub fn promote(&mut self, node: u64) -> Outcome<()> {
        self.run_for(CATCH_UP);
        self.change(Change::Promote(self.id(node)))
    }

    /// Removes a member, which then stops for good.
    #[track_caller]
    #[must_use = "the change may be refused"]
    pub fn remove(&mut self, node: u64) -> Outcome<()> {
        self.change(Change::Remove(self.id(node)))
    }

    #[track_caller]
    fn new_node(&mut self, node: u64) -> NewMember {
        let Some(id) = NodeId::new(node) else { panic!("0 is not a node; numbers begin at 1") };
        self.act(Action::New(id));
        NewMember { id, address: String::new() }
    }

    #[track_caller]
    fn change(&mut self, change: Change) -> Outcome<()> {
        let leader = self.id(self.leader());
        let set = ChangeSet { changes: vec![change], expected: None, force: false };
        let request = Submission::Admin(AdminRequest::Change(set));
        self.request(|world| world.ask(GroupId::ROOT, leader, request))
    }

    #[track_caller]
    fn act(&mut self, action: Action) {
        self.step(|world| {
            world.perform(action);
            Ok(())
        });
    }
}
