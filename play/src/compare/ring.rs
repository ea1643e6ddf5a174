//! The Ring algorithm (Chang and Roberts, 1979): the highest id that travels around the ring leads.
//!
//! A node passes a higher id to its successor, and replaces a lower one by its own. The node that
//! gets its own id back announces itself in a second round. The original assumes that nodes do not
//! fail. Here each hop is acknowledged, and a silent successor is skipped, so each side of a
//! partition closes a ring of its own.

use std::collections::VecDeque;

use super::network::{Elector, HEARTBEAT_MS, Id, REPLY_MS, SILENCE_MS, Sends};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    Election(Id),
    Elected(Id),
    Ack,
    Heartbeat,
}

pub struct Ring {
    id: Id,
    nodes: u64,
    leader: Option<Id>,
    /// This node has passed on an id in the current election.
    is_participant: bool,
    /// The time of the next heartbeat, or of the next election.
    deadline: u64,
    successor: Id,
    /// The messages that the successor has not acknowledged, each with its deadline.
    pending: VecDeque<(u64, Message)>,
}

impl Elector for Ring {
    type Message = Message;

    fn kind(message: &Message) -> &'static str {
        match message {
            Message::Election(_) => "election",
            Message::Elected(_) => "elected",
            Message::Ack => "ack",
            Message::Heartbeat => "heartbeat",
        }
    }

    fn new(id: Id, nodes: u64, leader: Option<Id>, now: u64) -> Self {
        let deadline = if leader == Some(id) { now } else { now + SILENCE_MS };
        let (successor, pending) = (id % nodes + 1, VecDeque::new());
        Self { id, nodes, leader, is_participant: false, deadline, successor, pending }
    }

    fn on_timer(&mut self, now: u64, sends: &mut Sends<Message>) {
        if self.pending.front().is_some_and(|it| it.0 <= now) {
            self.skip_successor(now, sends);
        } else if self.leader == Some(self.id) {
            self.deadline = now + HEARTBEAT_MS;
            let others = (1..=self.nodes).filter(|to| *to != self.id);
            sends.extend(others.map(|to| (to, Message::Heartbeat)));
        } else {
            self.nominate(now, self.id, sends);
        }
    }

    fn on_message(&mut self, now: u64, from: Id, message: Message, sends: &mut Sends<Message>) {
        if matches!(message, Message::Election(_) | Message::Elected(_)) {
            sends.push((from, Message::Ack));
        }
        match message {
            Message::Election(id) if id == self.id => {
                self.follow(now, id);
                self.pass(now, Message::Elected(id), sends);
            }
            Message::Election(id) if id > self.id || !self.is_participant => {
                self.nominate(now, id.max(self.id), sends);
            }
            Message::Elected(id) if id != self.id => {
                self.follow(now, id);
                self.pass(now, message, sends);
            }
            Message::Ack if from == self.successor => drop(self.pending.pop_front()),
            Message::Heartbeat if self.is_participant || self.leader > Some(from) => {}
            Message::Heartbeat if from > self.id => self.follow(now, from),
            Message::Heartbeat => self.nominate(now, self.id, sends),
            Message::Election(_) | Message::Elected(_) | Message::Ack => {}
        }
    }

    fn deadline(&self) -> u64 {
        self.pending.front().map_or(self.deadline, |(at, _)| self.deadline.min(*at))
    }

    fn leader(&self) -> Option<Id> {
        self.leader
    }
}

impl Ring {
    fn nominate(&mut self, now: u64, id: Id, sends: &mut Sends<Message>) {
        if !self.is_participant {
            self.successor = self.id % self.nodes + 1; // Skipped nodes may be back.
        }
        self.leader = None;
        self.is_participant = true;
        self.deadline = now + SILENCE_MS;
        self.pass(now, Message::Election(id), sends);
    }

    fn follow(&mut self, now: u64, leader: Id) {
        self.leader = Some(leader);
        self.is_participant = false;
        self.deadline = now + if leader == self.id { HEARTBEAT_MS } else { SILENCE_MS };
    }

    fn pass(&mut self, now: u64, message: Message, sends: &mut Sends<Message>) {
        if self.successor == self.id {
            return self.follow(now, self.id); // The ring has no other node.
        }
        self.pending.push_back((now + REPLY_MS, message));
        sends.push((self.successor, message));
    }

    fn skip_successor(&mut self, now: u64, sends: &mut Sends<Message>) {
        let dead = self.successor;
        self.successor = dead % self.nodes + 1;
        for (_, message) in std::mem::take(&mut self.pending) {
            // Only its owner takes an id off the ring. The next timeout starts another election.
            if message != Message::Election(dead) && message != Message::Elected(dead) {
                self.pass(now, message, sends);
            }
        }
    }
}
