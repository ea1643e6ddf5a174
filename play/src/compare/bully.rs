//! The Bully algorithm (Garcia-Molina, 1982): the highest node that replies leads.
//!
//! A node that misses the leader asks all higher nodes. Each of them answers, and asks in turn. The
//! node that gets no answer announces itself. No majority is needed, so each side of a partition
//! elects a leader.

use super::network::{Elector, HEARTBEAT_MS, Id, REPLY_MS, SILENCE_MS, Sends};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    Election,
    Answer,
    Coordinator,
    Heartbeat,
}

pub struct Bully {
    id: Id,
    nodes: u64,
    role: Role,
    deadline: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Follower(Option<Id>),
    /// Waits for an answer of a higher node.
    Candidate,
    /// Waits for the announcement of a higher node.
    Outranked,
    Leader,
}

impl Elector for Bully {
    type Message = Message;

    fn kind(message: &Message) -> &'static str {
        match message {
            Message::Election => "election",
            Message::Answer => "answer",
            Message::Coordinator => "coordinator",
            Message::Heartbeat => "heartbeat",
        }
    }

    fn new(id: Id, nodes: u64, leader: Option<Id>, now: u64) -> Self {
        match leader == Some(id) {
            true => Self { id, nodes, role: Role::Leader, deadline: now },
            false => Self { id, nodes, role: Role::Follower(leader), deadline: now + SILENCE_MS },
        }
    }

    fn on_timer(&mut self, now: u64, sends: &mut Sends<Message>) {
        match self.role {
            Role::Follower(_) | Role::Outranked => self.campaign(now, sends),
            Role::Candidate => self.lead(now, Message::Coordinator, sends),
            Role::Leader => self.lead(now, Message::Heartbeat, sends),
        }
    }

    fn on_message(&mut self, now: u64, from: Id, message: Message, sends: &mut Sends<Message>) {
        if message == Message::Election {
            sends.push((from, Message::Answer));
        }
        match (message, self.role) {
            (Message::Election, Role::Leader) => sends.push((from, Message::Coordinator)),
            (Message::Answer, Role::Candidate) => self.wait(now, Role::Outranked),
            (Message::Answer, _) => {}
            (Message::Heartbeat, _) if self.leader() > Some(from) => {}
            (Message::Coordinator | Message::Heartbeat, _) if from > self.id => {
                self.wait(now, Role::Follower(Some(from)));
            }
            // A lower node campaigns or leads, so this one takes over.
            (_, Role::Follower(_)) => self.campaign(now, sends),
            (_, Role::Candidate | Role::Outranked | Role::Leader) => {}
        }
    }

    fn deadline(&self) -> u64 {
        self.deadline
    }

    fn leader(&self) -> Option<Id> {
        match self.role {
            Role::Follower(leader) => leader,
            Role::Candidate | Role::Outranked => None,
            Role::Leader => Some(self.id),
        }
    }
}

impl Bully {
    fn wait(&mut self, now: u64, role: Role) {
        self.role = role;
        self.deadline = now + SILENCE_MS;
    }

    fn campaign(&mut self, now: u64, sends: &mut Sends<Message>) {
        if self.id == self.nodes {
            return self.lead(now, Message::Coordinator, sends);
        }
        self.role = Role::Candidate;
        self.deadline = now + REPLY_MS;
        sends.extend((self.id + 1..=self.nodes).map(|higher| (higher, Message::Election)));
    }

    fn lead(&mut self, now: u64, message: Message, sends: &mut Sends<Message>) {
        self.role = Role::Leader;
        self.deadline = now + HEARTBEAT_MS;
        // A higher node that has restarted learns from a heartbeat that it should take over.
        let last = if message == Message::Heartbeat { self.nodes } else { self.id };
        sends.extend((1..=last).filter(|to| *to != self.id).map(|to| (to, message)));
    }
}
