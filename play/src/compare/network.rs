//! The contract of Bully and Ring, and a network that runs either in virtual milliseconds.

use std::collections::VecDeque;

use kontiki_testkit::sim::Action;
use kontiki_testkit::trace::Role;

use crate::film::{Film, Flight, State};

/// A node, from 1 to the number of nodes.
pub type Id = u64;

pub const HEARTBEAT_MS: u64 = 100;
/// The silence after which a leader counts as lost.
pub const SILENCE_MS: u64 = 500;
/// The time after which a node that does not reply counts as dead: two round trips.
pub const REPLY_MS: u64 = 4 * LATENCY_MS;
const LATENCY_MS: u64 = 5;

/// The messages that a node wants to send, each with its receiver.
pub type Sends<M> = Vec<(Id, M)>;

/// An election algorithm on one node: events in, messages out.
pub trait Elector {
    type Message;

    /// Returns the kind under which a message is counted.
    fn kind(message: &Self::Message) -> &'static str;
    /// Starts a node that knows this leader.
    fn new(id: Id, nodes: u64, leader: Option<Id>, now: u64) -> Self;
    fn on_timer(&mut self, now: u64, sends: &mut Sends<Self::Message>);
    fn on_message(
        &mut self,
        now: u64,
        from: Id,
        message: Self::Message,
        sends: &mut Sends<Self::Message>,
    );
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
    in_flight: VecDeque<(u64, usize, usize, E::Message)>,
    pub film: Film,
}

impl<E: Elector> Network<E> {
    pub fn new(nodes: u64, start: impl Fn(Id) -> E) -> Self {
        let film = Film::new((1..=nodes).collect());
        let nodes = (1..=nodes).map(|id| Some(start(id))).collect();
        Self { now: 0, nodes, in_flight: VecDeque::new(), film }
    }

    /// Injects a power cut, a restart, or a fault of the links.
    pub fn perform(&mut self, action: &Action) {
        self.film.on_action(action);
        if let Action::PowerCut(id) | Action::Restart(id) = action {
            let node = E::new(id.get(), self.nodes.len() as u64, None, self.now);
            self.nodes[id.get() as usize - 1] =
                matches!(action, Action::Restart(_)).then_some(node);
        }
    }

    pub fn run_until(&mut self, end: u64) {
        while self.now < end {
            let now = self.now;
            while let Some((_, from, to, message)) = self.in_flight.pop_front_if(|it| it.0 <= now) {
                if !self.film.faults().cut.contains(&(from, to)) {
                    self.call(to, |it, sends| it.on_message(now, from as Id + 1, message, sends));
                }
            }
            for node in 0..self.nodes.len() {
                if self.nodes[node].as_ref().is_some_and(|it| it.deadline() <= now) {
                    self.call(node, |it, sends| it.on_timer(now, sends));
                }
                let elector = self.nodes[node].as_ref();
                let leader = elector.and_then(E::leader).map(|id| id as usize - 1);
                let role = if leader == Some(node) { Role::Leader } else { Role::Follower };
                let before = self.film.state(node, self.film.end);
                self.film.set(node, State { role: elector.map(|_| role), leader, ..before });
            }
            self.now += 1;
            self.film.end = self.now as f64;
        }
    }

    /// Lets a node handle an event unless it is down, and sends its messages.
    fn call(&mut self, from: usize, handle: impl FnOnce(&mut E, &mut Sends<E::Message>)) {
        let Some(node) = &mut self.nodes[from] else { return };
        let mut sends = Vec::new();
        handle(node, &mut sends);
        for (id, message) in sends {
            let to = id as usize - 1;
            let kind = E::kind(&message);
            self.film.flights.push(Flight {
                from,
                to,
                sent: self.film.end,
                kind,
                ..Flight::default()
            });
            self.in_flight.push_back((self.now + LATENCY_MS, from, to, message));
        }
    }
}
