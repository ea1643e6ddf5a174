//! The contract of Bully and Ring, and a network that runs either in virtual milliseconds.

use std::collections::{BTreeSet, VecDeque};

use kontiki_testkit::sim::Action;

use super::Status;

/// A node, from 1 to the number of nodes.
pub type Id = u64;

pub const HEARTBEAT_MS: u64 = 100;
/// The silence after which a leader counts as lost.
pub const SILENCE_MS: u64 = 500;
/// The time after which a node that does not reply counts as dead: two round trips.
pub const REPLY_MS: u64 = 4 * LATENCY_MS;
const LATENCY_MS: u64 = 5;

pub enum Event<M> {
    Timer,
    Receive(Id, M),
}

/// The messages that a node wants to send, each with its receiver.
pub type Sends<M> = Vec<(Id, M)>;

/// An election algorithm on one node: events in, messages out.
pub trait Elector {
    type Message: Copy + PartialEq;
    const HEARTBEAT: Self::Message;

    /// Starts a node that knows this leader.
    fn new(id: Id, nodes: u64, leader: Option<Id>, now: u64) -> Self;
    /// Handles an event, and adds its messages to `sends`.
    fn handle(&mut self, now: u64, event: Event<Self::Message>, sends: &mut Sends<Self::Message>);
    /// Returns when the timer is due.
    fn deadline(&self) -> u64;
    /// Returns the node that this one takes for the leader.
    fn leader(&self) -> Option<Id>;
}

pub struct Network<E: Elector> {
    now: u64,
    /// `None` for a node that is down.
    nodes: Vec<Option<E>>,
    /// The arrival, the sender and the receiver of each message.
    in_flight: VecDeque<(u64, Id, Id, E::Message)>,
    cut: BTreeSet<(Id, Id)>,
    /// The time and the sender of each message that is not a heartbeat.
    pub sent: Vec<(u64, Id, E::Message)>,
    pub(super) lanes: Vec<Vec<(f64, Status)>>,
}

impl<E: Elector> Network<E> {
    pub fn new(nodes: impl Iterator<Item = E>) -> Self {
        let nodes: Vec<_> = nodes.map(Some).collect();
        let lanes = vec![Vec::new(); nodes.len()];
        Self {
            now: 0,
            nodes,
            in_flight: VecDeque::new(),
            cut: BTreeSet::new(),
            sent: Vec::new(),
            lanes,
        }
    }

    /// Injects a fault that means the same to all three algorithms, and ignores any other.
    pub fn perform(&mut self, action: &Action) {
        match action {
            Action::PowerCut(id) => self.nodes[id.get() as usize - 1] = None,
            Action::Restart(id) => {
                let node = E::new(id.get(), self.nodes.len() as u64, None, self.now);
                self.nodes[id.get() as usize - 1] = Some(node);
            }
            Action::Split(left, right) => {
                for one in left.iter().map(|id| id.get()) {
                    self.cut.extend(right.iter().flat_map(|id| [(one, id.get()), (id.get(), one)]));
                }
            }
            Action::Heal => self.cut.clear(),
            _ => {}
        }
    }

    pub fn run_until(&mut self, end: u64) {
        while self.now < end {
            let now = self.now;
            while let Some((_, from, to, message)) = self.in_flight.pop_front_if(|it| it.0 <= now) {
                if !self.cut.contains(&(from, to)) {
                    self.handle(to, Event::Receive(from, message));
                }
            }
            for id in 1..=self.nodes.len() as u64 {
                if self.node(id).is_some_and(|node| node.deadline() <= now) {
                    self.handle(id, Event::Timer);
                }
                let (status, lane) = (self.status(id), &mut self.lanes[id as usize - 1]);
                if lane.last().is_none_or(|(_, last)| *last != status) {
                    lane.push((now as f64, status));
                }
            }
            self.now += 1;
        }
    }

    fn node(&self, id: Id) -> Option<&E> {
        self.nodes[id as usize - 1].as_ref()
    }

    fn status(&self, id: Id) -> Status {
        match self.node(id).map(E::leader) {
            None => Status::Down,
            Some(None) => Status::Candidate,
            Some(Some(leader)) if leader == id => Status::Leader,
            Some(Some(_)) => Status::Follower,
        }
    }

    fn handle(&mut self, id: Id, event: Event<E::Message>) {
        let Some(node) = &mut self.nodes[id as usize - 1] else { return };
        let mut sends = Vec::new();
        node.handle(self.now, event, &mut sends);
        for (to, message) in sends {
            self.in_flight.push_back((self.now + LATENCY_MS, id, to, message));
            if message != E::HEARTBEAT {
                self.sent.push((self.now, id, message));
            }
        }
    }
}

#[cfg(test)]
impl<E: Elector> Network<E> {
    /// Starts nodes without a leader. Only `first` times out within ten seconds.
    pub fn started_by(first: Id, nodes: u64) -> Self {
        Self::new(
            (1..=nodes).map(|id| E::new(id, nodes, None, if id == first { 0 } else { 10_000 })),
        )
    }

    /// Injects a fault, and returns whom each node takes for the leader two seconds later.
    pub fn leaders_after(&mut self, fault: &str) -> Vec<Option<Id>> {
        self.perform(&fault.parse().expect("a fault"));
        self.run_until(self.now + 2000);
        self.nodes.iter().map(|node| node.as_ref()?.leader()).collect()
    }

    pub fn assert_split_brain() {
        let mut network = Self::started_by(1, 5);
        assert_eq!(network.leaders_after("heal"), [Some(5); 5]);
        assert_eq!(network.leaders_after("split N1 N2 | N3 N4 N5"), [2, 2, 5, 5, 5].map(Some));
        assert_eq!(network.leaders_after("heal"), [Some(5); 5]);
        assert_eq!(network.leaders_after("power N5")[..4], [Some(4); 4]);
        assert_eq!(network.leaders_after("restart N5"), [Some(5); 5]);
        assert_eq!(network.leaders_after("split N1 | N2 N3 N4 N5"), [1, 5, 5, 5, 5].map(Some));
    }

    pub fn count(&self, is_counted: impl Fn(&E::Message) -> bool) -> u64 {
        self.sent.iter().filter(|(.., message)| is_counted(message)).count() as u64
    }
}
