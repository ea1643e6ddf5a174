//! The duties that only the root has: it talks to its peers without a host, knows their disks, and
//! stops its node when the group rejects it.

use core::time::Duration;
use std::mem;

use kontiki_core::{Incarnation, Instant, NodeId, PeerReport, RoleKind, Ticket};
use kontiki_driver::{Driver, Input, MembershipUpdate, Task, Work};

use super::Mark;
use super::links::{Body, Message};
use super::process::{Event, Exit};
use super::replica::{Replica, Turn, Waiter};
use super::simulator::{ROOT, Simulator, root_on};
use crate::oracles::NodeView as _;

/// The reason why the group rejects a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The group has removed the node.
    Removed,
    /// The group knows the node with another disk.
    WrongDisk,
}

/// A report as a question or as its answer. Either may be lost.
#[derive(Clone)]
pub(super) struct Exchange {
    report: PeerReport,
    /// The run of the node that asks. Only that run receives the answer.
    run: u64,
    round: u64,
    is_answer: bool,
}

impl Turn<'_> {
    /// Sends the messages and the questions of the root, and begins its writes.
    pub(super) fn dispatch_root(&mut self) {
        for envelope in mem::take(&mut self.work.sends) {
            self.simulator.send_envelope(envelope);
        }
        self.check_snapshots();
        if let Some(asked) = self.replica.driver.take_questions() {
            let (run, round) = (self.process.run, asked.round);
            for to in asked.to {
                let question =
                    Exchange { report: asked.report.clone(), run, round, is_answer: false };
                self.simulator.send_exchange((self.process.id, to), question);
            }
        }
        self.process.waiting.root.append(&mut self.work.writes);
        self.simulator.write_next(self.process, self.simulator.now);
        self.mark_removals();
        let raft = self.replica.driver.raft();
        if raft.is_removed() && raft.role() != RoleKind::Leader {
            self.process.exit = Some(Exit::Rejected(Rejection::Removed));
        }
    }

    pub(super) fn on_message(&mut self, message: Message) {
        let Message { link: (from, _), disk, body } = message;
        match body {
            Body::Gone => self.input(Input::PeerGone(from)),
            _ if !self.admit(from, disk) => {}
            Body::Raft(envelope) => {
                if let Some(incarnation) = Incarnation::new(disk)
                    && self.replica.identified.insert(from, disk) != Some(disk)
                {
                    self.input(Input::Identified { peer: from, incarnation });
                }
                self.simulator.figures.messages += 1;
                self.input(Input::Receive(envelope));
            }
            Body::Exchange(exchange) => self.on_exchange(*exchange),
            Body::Packet(_, packet) => self.on_packet(packet),
            Body::Hosts(_) => unreachable!("only hosts receive the messages of hosts"),
        }
    }

    pub(super) fn on_persisted(&mut self, ticket: Ticket) {
        let had_damage = self.replica.driver.raft().repair_target().is_some();
        self.input(Input::Persisted(ticket));
        if had_damage && self.replica.driver.raft().repair_target().is_none() {
            self.monitor().mark(Mark::DamageRepaired);
        }
    }

    fn on_exchange(&mut self, exchange: Exchange) {
        let Exchange { report, run, round, is_answer } = exchange;
        if is_answer {
            if run == self.process.run {
                self.drive(|driver, now, work| driver.on_answer(now, round, &report, work));
            }
        } else if let Some(own) = self.drive(|driver, now, work| driver.answer(now, &report, work))
        {
            let answer = Exchange { report: own, run, round, is_answer: true };
            self.simulator.send_exchange((self.process.id, report.from()), answer);
        }
    }

    /// Returns whether the transport accepts a message. It rejects nodes that were removed, and
    /// nodes whose disk is not the one that the group knows, in both directions.
    fn admit(&mut self, from: NodeId, disk: u64) -> bool {
        let simulator = &mut *self.simulator;
        if let Some(rejection) = rejection(self.replica, from, disk) {
            let (at, run) = (simulator.now + Duration::from_millis(1), simulator.nodes[&from].run);
            simulator.schedule(at, from, Some(run), Event::Rejected(rejection));
            return false;
        }
        let (id, own_disk) = (self.process.id, simulator.nodes[&self.process.id].incarnation);
        let by_sender =
            simulator.replica(ROOT, from).and_then(|sender| rejection(sender, id, own_disk));
        by_sender != Some(Rejection::WrongDisk)
    }

    /// Checks that a durable state machine writes snapshots only for peers that need one.
    fn check_snapshots(&mut self) {
        let id = self.process.id;
        let Some(disk) = &self.simulator.nodes[&id].state_disk else { return };
        let mut marks = self.work.writes.iter().filter_map(|write| write.snapshot.as_ref());
        if marks.any(|mark| mark.snapshot.last.index <= disk.durable()) {
            self.monitor().mark(Mark::TruncatedWithoutSnapshot);
        }
        if self.work.tasks.iter().any(|task| matches!(task, Task::Capture)) {
            self.monitor().mark(Mark::BuiltForPeer);
            if !self.monitor().requested_snapshots.iter().any(|(node, _)| *node == id) {
                self.report_violation(format!("{id:?} builds a snapshot that no peer needs"));
            }
        }
    }

    fn mark_removals(&mut self) {
        for update in mem::take(&mut self.work.members) {
            let MembershipUpdate::Committed(_, membership) = update else { continue };
            for id in membership.removed() {
                self.monitor().mark(Mark::MemberRemoved);
                let rejected = self.simulator.nodes.get(id).and_then(|node| node.rejected);
                if rejected == Some(Rejection::WrongDisk) {
                    self.monitor().mark(Mark::MemberReplaced);
                }
            }
        }
    }
}

impl Simulator {
    /// Calls the driver of a running root, and performs the resulting work.
    pub(super) fn drive_root<T>(
        &mut self,
        id: NodeId,
        call: impl FnOnce(&mut Driver<Waiter>, Instant, &mut Work<Waiter>) -> T,
    ) -> Option<T> {
        self.enter(id, |simulator, process| {
            simulator.turn(process, root_on(id), |turn| turn.drive(call))?
        })?
    }

    /// Stops a node permanently.
    pub(super) fn stop_rejected(&mut self, id: NodeId, rejection: Rejection) {
        let (mark, reason) = match rejection {
            Rejection::Removed => (Mark::RemovedStops, "the group has removed it"),
            Rejection::WrongDisk => (Mark::WipedRefused, "the group knows it with another disk"),
        };
        self.mark(mark);
        self.node_mut(id).rejected = Some(rejection);
        self.stop(id, reason);
    }

    /// Returns whether each founder is expendable or has no entry. The fault model excludes that: such
    /// founders cannot tell the loss of disks from a first start.
    pub(super) fn may_found_again(&self) -> bool {
        // Excuse: empty founders.
        let monitor = self.monitor(ROOT);
        let may_be_empty = |id| {
            self.expendable.contains(&id)
                || monitor
                    .shadows
                    .get(&id)
                    .is_none_or(|shadow| shadow.durable().last_index().0 == 0)
        };
        self.nodes.values().any(|node| {
            node.founders.voters().len() > 0 && node.founders.voters().all(may_be_empty)
        })
    }
}

/// Returns why a node rejects a peer that has this disk, if it does. Until a disk is recorded, the
/// transport expects the first one that it has met.
fn rejection(replica: &Replica, peer: NodeId, disk: u64) -> Option<Rejection> {
    let raft = replica.driver.raft();
    let is_membership_committed = raft.membership_index() <= raft.commit_index();
    if is_membership_committed && raft.membership().was_removed(peer) {
        return Some(Rejection::Removed);
    }
    let met = || Incarnation::new(*replica.identified.get(&peer)?);
    let known = raft.membership().member(peer)?.incarnation.or_else(met)?;
    (Incarnation::new(disk) != Some(known)).then_some(Rejection::WrongDisk)
}
