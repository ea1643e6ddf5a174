//! Advances the virtual time of a cluster from event to event.

use core::time::Duration;

use kontiki_core::{Event, Instant, NodeId};

use super::{CoreCluster, Slot};
use crate::oracles::NodeView;

/// The number of timers after which a node that has not campaigned is not going to.
pub(super) const TIMERS_MAX: usize = 8;

/// Virtual time.
impl CoreCluster {
    /// Handles the next event and moves the clock to its time. Returns `false` if no event is due
    /// before `limit`.
    pub fn step(&mut self, limit: Instant) -> bool {
        let task = self.scheduled.keys().next().copied();
        let message = self.network.next();
        let timers = self.members.iter().filter_map(|(&id, member)| Some((member.timer()?, id)));
        let timer = timers.min();
        let times = [task.map(|slot| slot.0), message.map(|slot| slot.0), timer.map(|it| it.0)];
        let Some(next) = times.into_iter().flatten().min() else { return false };
        if next.max(self.clock) > limit {
            return false;
        }
        self.clock = self.clock.max(next);
        let due = |slot: &Slot| slot.0 <= next;
        if let Some(slot) = task.filter(due) {
            self.run_task(slot);
        } else if let Some(slot) = message.filter(due) {
            self.deliver_slot(slot);
        } else if let Some((_, id)) = timer {
            self.fire_timer(id);
        }
        true
    }

    /// Runs the cluster for this long.
    pub fn run_for(&mut self, time: Duration) {
        let limit = self.clock + time;
        while self.step(limit) {}
        self.clock = limit;
    }

    /// Runs until `done` returns true, for at most `most`. Returns the time it took.
    pub fn run_until(
        &mut self,
        most: Duration,
        mut done: impl FnMut(&Self) -> bool,
    ) -> Option<Duration> {
        let (start, limit) = (self.clock, self.clock + most);
        while !done(self) {
            if !self.step(limit) {
                self.clock = limit;
                return done(self).then_some(most);
            }
        }
        Some(self.clock.since(start))
    }

    /// Delivers all messages that are not held, and all that follow from them, without advancing
    /// the clock.
    pub fn settle(&mut self) {
        for _ in 0..100_000 {
            if let Some(slot) = self.due_task() {
                self.run_task(slot);
            } else if let Some(slot) = self.network.next() {
                self.deliver_slot(slot);
            } else {
                return;
            }
        }
        panic!("the nodes never stop sending messages");
    }

    /// Completes the disk and state machine operations that are due now.
    pub fn settle_disks(&mut self) {
        while let Some(slot) = self.due_task() {
            self.run_task(slot);
        }
    }

    fn due_task(&self) -> Option<Slot> {
        self.scheduled.keys().next().copied().filter(|slot| slot.0 <= self.clock)
    }

    /// Delivers the message in this slot, even if its link is held.
    pub fn deliver_slot(&mut self, slot: Slot) {
        if let Some(envelope) = self.network.take(slot) {
            self.deliver(envelope);
        }
    }

    /// Moves the clock from one deadline of a node to the next, and fires only its timer, until it
    /// sends a message or changes its role or term.
    pub(crate) fn time_out(&mut self, id: NodeId) {
        let state = |cluster: &Self| {
            let raft = cluster.members[&id].raft();
            (raft.map(|raft| (raft.role(), raft.term())), cluster.network.sent())
        };
        let before = state(self);
        for _ in 0..TIMERS_MAX {
            let Some(due) = self.members[&id].timer() else { return };
            self.clock = self.clock.max(due);
            self.fire_timer(id);
            if state(self) != before {
                return;
            }
        }
    }

    pub(super) fn fire_timer(&mut self, id: NodeId) {
        self.handle_event(id, Event::Timer);
        let member = &self.members[&id];
        let (now, raft) = (member.local(self.clock), member.raft().expect("the node runs"));
        assert!(
            raft.deadline().is_none_or(|due| due > now),
            "{id:?} has a timer that fires without effect"
        );
    }
}
