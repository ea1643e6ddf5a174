//! The faults and the changes of members in a script.

use std::time::Duration;

use kontiki_core::{AdminRequest, Change, ChangeSet, NewMember, NodeId};

use super::Group;
use crate::sim::{Action, Submission, subject};
use crate::simulation::{Outcome, Service};

const CATCH_UP: Duration = Duration::from_secs(1);

impl<S: Service> Group<S> {
    /// Kills the process of a node. Everything that it has written survives.
    #[track_caller]
    pub fn crash(&mut self, node: u64) {
        self.act(Action::Crash(self.id(node)));
    }

    /// Cuts the power of a node. Writes that were not synced may be lost in part.
    #[track_caller]
    pub fn cut_power(&mut self, node: u64) {
        self.act(Action::PowerCut(self.id(node)));
    }

    /// Starts a node from its disk, and kills it first if it runs. Does not wait until it has
    /// caught up.
    #[track_caller]
    pub fn restart(&mut self, node: u64) {
        self.act(Action::Restart(self.id(node)));
    }

    /// Stops scheduling a node. Its messages and calls wait until it is resumed.
    #[track_caller]
    pub fn pause(&mut self, node: u64) {
        self.act(Action::Pause(self.id(node)));
    }

    /// Continues a paused node.
    #[track_caller]
    pub fn resume(&mut self, node: u64) {
        self.act(Action::Resume(self.id(node)));
    }

    /// Cuts all links of a node.
    #[track_caller]
    pub fn isolate(&mut self, node: u64) {
        self.act(Action::Isolate(self.id(node)));
    }

    /// Cuts all links between two sets of nodes.
    #[track_caller]
    pub fn partition(&mut self, left: &[u64], right: &[u64]) {
        let both = left.iter().find(|node| right.contains(node));
        assert!(both.is_none(), "a node is on both sides of {left:?} | {right:?}; leave it out");
        let mut sides = [Vec::new(), Vec::new()];
        for (side, nodes) in sides.iter_mut().zip([left, right]) {
            for node in nodes {
                side.push(self.id(*node));
            }
        }
        let [left, right] = sides;
        self.act(Action::Split(left, right));
    }

    /// Drops the messages from one node to another, but not those in the other direction.
    #[track_caller]
    pub fn cut(&mut self, from: u64, to: u64) {
        self.act(Action::Cut((self.id(from), self.id(to))));
    }

    /// Repairs all links.
    #[track_caller]
    pub fn heal(&mut self) {
        self.act(Action::Heal);
    }

    /// Blocks the writes to the log of a node until [`repair_disk`](Self::repair_disk).
    #[track_caller]
    pub fn stall_disk(&mut self, node: u64) {
        self.act(Action::Stall(self.id(node)));
    }

    /// Gives a stalled or slow disk its normal speed.
    #[track_caller]
    pub fn repair_disk(&mut self, node: u64) {
        self.act(Action::Work(self.id(node)));
    }

    /// Kills a node, and flips a bit in its log or its snapshot. After a restart the node repairs
    /// that from its peers. A group whose majority is damaged may never elect a leader.
    #[track_caller]
    pub fn damage_disk(&mut self, node: u64) {
        let place = crate::Dice::new(self.seed ^ self.now().as_nanos() as u64).any() >> 16;
        self.crash(node);
        self.act(Action::Rot(self.id(node), place));
    }

    /// Repairs all links and disks, resumes all nodes, and starts those that are down.
    #[track_caller]
    pub fn repair(&mut self) {
        self.step(|world| {
            world.cluster.repair_all();
            Ok(())
        });
    }

    /// Performs any [`Action`] of the simulator, given as text: `"slow N2 50ms"`, `"fill N1 4096"`,
    /// `"network lost=100 repeated=30 latency=20ms"`.
    #[track_caller]
    pub fn perform(&mut self, action: &str) {
        let parsed = match action.parse() {
            Ok(parsed) => parsed,
            Err(reason) => {
                panic!("cannot perform `{action}`: {reason}; see `kontiki_testkit::sim::Action`")
            }
        };
        if let Some(id) = subject(&parsed).filter(|_| !matches!(parsed, Action::New(_))) {
            self.id(id.get());
        }
        self.act(parsed);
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
        self.request(|world| world.ask(leader, Submission::Admin(AdminRequest::Change(set))))
    }

    #[track_caller]
    fn act(&mut self, action: Action) {
        self.step(|world| {
            world.perform(action);
            Ok(())
        });
    }
}
