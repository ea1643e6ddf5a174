//! Computes the steps of a node. This is the only place where the core runs, and it runs once for
//! each node state and action.

use kontiki_core::Index;

use super::{NodeSlot, Space, Step, Steps, VIOLATION};
use crate::hunt::catch;
use crate::model::action::Action;
use crate::model::local::{Local, Timing};
use crate::model::rules::Facts;

impl Space<'_> {
    /// Returns the steps of a node with an inbox.
    pub(super) fn edges_of(&mut self, place: NodeSlot) -> (u32, u32) {
        let key = (place.local, place.inbox);
        if let Some(&known) = self.pairs.get(&key) {
            return known;
        }
        let (start, end) = self.own_steps(place.local);
        let mut all: Vec<u32> = (start..end).collect();
        for at in 0..self.network.inboxes.get(place.inbox).len() {
            let packet = self.network.inboxes.get(place.inbox)[at];
            let (start, end) = self.received_steps(place.local, packet);
            all.extend(start..end);
        }
        let start = self.edges.len() as u32;
        self.edges.extend(all);
        let range = (start, self.edges.len() as u32);
        self.pairs.insert(key, range);
        range
    }

    pub(super) fn own_steps(&mut self, local: u32) -> Steps {
        if let Some(&known) = self.own.get(&local) {
            return known;
        }
        let actions = self.locals.get(local).actions(self.bounds);
        let steps = self.work_out(local, &actions);
        self.own.insert(local, steps);
        steps
    }

    pub(super) fn received_steps(&mut self, local: u32, packet: u32) -> Steps {
        if let Some(&known) = self.received.get(&(local, packet)) {
            return known;
        }
        let steps = self.work_out(local, &[Action::Receive(packet)]);
        self.received.insert((local, packet), steps);
        steps
    }

    pub(super) fn read_steps(&mut self, local: u32, floor: Index) -> Steps {
        let key = (local, floor.0 as u32);
        if let Some(&known) = self.read.get(&key) {
            return known;
        }
        let steps = self.work_out(local, &[Action::Read(floor)]);
        self.read.insert(key, steps);
        steps
    }

    /// Computes the steps of these actions. Actions that write have a second step with a delayed
    /// write.
    fn work_out(&mut self, local: u32, actions: &[Action]) -> Steps {
        let first = self.steps.len() as u32;
        for &action in actions {
            if self.step(local, action, Timing::AtOnce) && self.bounds.stalls > 0 {
                self.step(local, action, Timing::Stalled);
            }
        }
        (first, self.steps.len() as u32)
    }

    /// Computes the step of an action. Steps without an effect and steps beyond the bounds are not
    /// stored. Returns whether the action has made a write.
    fn step(&mut self, local: u32, action: Action, timing: Timing) -> bool {
        let before = self.locals.get(local);
        let packet = if let Action::Receive(packet) = action {
            Some(self.network.packets.get(packet))
        } else {
            None
        };
        let outcome = match catch(|| before.after(self.bounds, (action, timing), packet)) {
            Ok(outcome) => outcome,
            Err(rule) => {
                let local = self.rules.len() as u32;
                self.rules.push(rule);
                self.steps.push(Step { action, timing, local, facts: VIOLATION, sent: (0, 0) });
                return true;
            }
        };
        let synced = outcome.synced;
        if !outcome.local.is_within(self.bounds) {
            return synced;
        }
        let after = self.local(outcome.local);
        let facts = self.facts(outcome.facts);
        let first = self.sent.len() as u32;
        for packet in outcome.sent {
            let packet = self.network.packets.number(packet, self.names.all(), &mut self.text);
            self.sent.push(packet);
        }
        let sent = (first, self.sent.len() as u32);
        if after != local || facts != 0 || sent.0 < sent.1 {
            self.steps.push(Step { action, timing, local: after, facts, sent });
        }
        synced
    }

    fn facts(&mut self, facts: Facts) -> u32 {
        if self.facts.is_empty() {
            self.facts.push(Facts::default());
            self.facts_numbers.insert(Facts::default(), 0);
        }
        let next = self.facts.len() as u32;
        let number = *self.facts_numbers.entry(facts.clone()).or_insert(next);
        if number == next {
            self.facts.push(facts);
        }
        number
    }

    pub(super) fn local(&mut self, local: Local) -> u32 {
        local.describe(&mut self.text);
        let id = u128::from(local.id().get());
        let term = local.store.durable().hard_state.term.0;
        let number = self.locals.number_as(local, id, self.names.all(), &self.text);
        if number as usize == self.terms.len() {
            self.terms.push(term);
        }
        number
    }
}
