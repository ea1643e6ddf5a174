//! Handles the events of a node.

use core::time::Duration;
use std::sync::Arc;

use kontiki_core::{
    Envelope, Incarnation, LogReader as _, NodeId, Snapshot, SnapshotSource, SnapshotStore as _,
    Term,
};
use kontiki_driver::{BuildFailed, Input, StateMachine, TaskError, TaskOutput, build_snapshot};

use super::node::{Applying, FileJob};
use super::transfer::{Next, Outgoing, Packet, PacketBody, mark_of};
use super::{Cluster, Mark, NodeEvent, Rejection};

impl<S: StateMachine> Cluster<S> {
    /// Handles an event. A node that is down misses it, and a paused node handles it later.
    pub(super) fn handle_event(&mut self, id: NodeId, what: NodeEvent<S>) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if let Some(backlog) = &mut node.paused {
            return backlog.push_back(what);
        }
        if node.running.is_none() {
            if let NodeEvent::Request(client, attempt, _) = what {
                self.refuse_call(client, attempt);
            }
            return;
        }
        match what {
            NodeEvent::Message(envelope, disk) => self.on_message(id, envelope, disk),
            NodeEvent::Packet(packet) => self.on_packet(id, packet),
            NodeEvent::Exchange(exchange) => self.on_exchange(id, exchange),
            NodeEvent::Written => self.on_written(id),
            NodeEvent::Applied(applying) => self.on_applied(id, applying),
            NodeEvent::File(number) => self.on_file(id, number),
            NodeEvent::AckTimeout { peer, transfer, heard } => {
                self.on_ack_timeout(id, peer, transfer, heard);
            }
            NodeEvent::Request(client, attempt, request) => {
                self.on_request(id, client, attempt, request)
            }
            NodeEvent::Admin(request) => self.on_admin_request(id, request),
            NodeEvent::Manual(number, submission) => self.on_submission(id, number, submission),
            NodeEvent::PeerGone(peer) => self.input(id, Input::PeerGone(peer)),
            NodeEvent::Rejected(Rejection::Removed) => {
                self.mark(Mark::RemovedStops);
                self.node_mut(id).rejected = Some(Rejection::Removed);
                self.stop(id, "the group has removed it");
            }
            NodeEvent::Rejected(Rejection::WrongDisk) => {
                self.mark(Mark::WipedRefused);
                self.node_mut(id).rejected = Some(Rejection::WrongDisk);
                self.stop(id, "the group knows it with another disk");
            }
        }
    }

    /// Passes an input to the driver.
    pub(super) fn input(&mut self, id: NodeId, input: Input) {
        self.drive(id, |driver, now, work| driver.handle(now, input, work));
    }

    /// Fires the node's timer. A timer must change its own deadline; otherwise it would fire for
    /// ever.
    pub(super) fn fire_timer(&mut self, id: NodeId) {
        self.input(id, Input::Timer);
        let Some(due) = self.nodes[&id].due else { return };
        if due <= self.now {
            self.report_violation(format!("{id:?} has a timer that fires without effect"));
        }
    }

    fn on_message(&mut self, id: NodeId, envelope: Envelope, disk: u64) {
        let from = envelope.from;
        if !self.admit(id, from, disk) {
            return;
        }
        self.identify(id, from, disk);
        self.figures.messages += 1;
        self.input(id, Input::Receive(envelope));
    }

    /// Returns whether the transport accepts a message. It rejects nodes that were removed, and
    /// nodes whose disk is not the one that the group knows, in both directions.
    pub(super) fn admit(&mut self, id: NodeId, from: NodeId, disk: u64) -> bool {
        let knows = |at: NodeId, other: NodeId, disk: u64| {
            let raft = self.nodes.get(&at)?.raft()?;
            let is_membership_committed = raft.membership_index() <= raft.commit_index();
            let membership = raft.membership();
            if is_membership_committed && membership.was_removed(other) {
                return Some(Rejection::Removed);
            }
            let known = membership.member(other)?.incarnation?;
            (Incarnation::new(disk) != Some(known)).then_some(Rejection::WrongDisk)
        };
        if let Some(rejection) = knows(id, from, disk) {
            self.schedule_for_node(from, Duration::from_millis(1), NodeEvent::Rejected(rejection));
            return false;
        }
        let own = self.nodes[&id].incarnation;
        !matches!(knows(from, id, own), Some(Rejection::WrongDisk))
    }

    fn identify(&mut self, id: NodeId, peer: NodeId, disk: u64) {
        let Some(running) = &mut self.node_mut(id).running else { return };
        let Some(incarnation) = Incarnation::new(disk) else { return };
        if running.identified.insert(peer, incarnation) != Some(incarnation) {
            self.input(id, Input::Identified { peer, incarnation });
        }
    }

    /// Completes the write that is in flight.
    pub(super) fn on_written(&mut self, id: NodeId) {
        let Some(running) = &mut self.node_mut(id).running else { return };
        match running.write() {
            Ok(writes) => {
                let Some(ticket) = writes.last().map(|write| write.ticket) else {
                    return self.write_next(id);
                };
                let had_damage = running.driver.raft().repair_target().is_some();
                if writes.iter().any(|write| write.snapshot.is_some()) {
                    self.mark(Mark::SnapshotTaken);
                }
                self.monitor.lock().shadow(id).sync(ticket);
                self.input(id, Input::Persisted(ticket));
                let raft = self.nodes[&id].raft();
                if had_damage && raft.is_some_and(|raft| raft.repair_target().is_none()) {
                    self.mark(Mark::DamageRepaired);
                }
                self.write_next(id);
            }
            Err(error) => {
                let is_full = error.to_string().contains("No space");
                self.mark(if is_full { Mark::DiskFull } else { Mark::StorageFailed });
                self.fail(id, &error.to_string());
            }
        }
    }

    /// Handles a storage failure as a real node does: tells the peers, then stops.
    pub(super) fn fail(&mut self, id: NodeId, reason: &str) {
        self.input(id, Input::StorageFailed);
        self.stop(id, reason);
    }

    fn on_applied(&mut self, id: NodeId, applying: Applying<S>) {
        let Some(running) = &mut self.node_mut(id).running else { return };
        let performed = match applying {
            Applying::Now(performed) => performed,
            Applying::Later(task) => running.applier.perform(task),
        };
        running.is_applying = false;
        match performed {
            Ok(TaskOutput::Applied { progress, answers }) => {
                let missing = running.driver.missing_entry(progress);
                for (waiter, applied) in answers {
                    self.answer_applied(waiter, applied);
                }
                match missing {
                    Some(missing) => {
                        self.report_violation(format!("{id:?} cannot find {missing} to apply it"))
                    }
                    None => self.input(id, Input::Applied(progress)),
                }
            }
            Ok(TaskOutput::Installed(index)) => self.input(id, Input::Installed(index)),
            Ok(TaskOutput::Captured(captured)) => self.on_captured(id, captured),
            Err(TaskError::Storage(reason)) => {
                self.mark(Mark::StorageFailed);
                self.fail(id, &reason);
            }
            Err(TaskError::Machine(reason)) => {
                self.log_event(|| format!("the state machine of {id:?} fails: {reason}"));
                self.report_violation(reason);
            }
        }
        self.apply_next(id);
    }

    fn on_captured(&mut self, id: NodeId, captured: Result<kontiki_driver::Captured, String>) {
        let now = self.now;
        let node = self.node_mut(id);
        let local = node.clock.local(now);
        let Some(running) = &mut node.running else { return };
        let index = captured.as_ref().ok().map(|captured| captured.index);
        let snapshot = running.driver.captured(local, index);
        if let (Some(snapshot), Ok(captured)) = (snapshot, captured) {
            self.monitor.lock().oracles.on_snapshot(id, &snapshot);
            self.begin_file(id, FileJob::Build(snapshot, captured.state));
        }
        self.set_timer(id);
    }

    fn on_file(&mut self, id: NodeId, number: u64) {
        let Some(running) = &mut self.node_mut(id).running else { return };
        let Some(job) = running.files.remove(&number) else { return };
        match job {
            FileJob::Build(snapshot, state) => {
                let built = build_snapshot(&running.snapshots, &snapshot, state, || false);
                self.on_built(id, snapshot, built.map_err(|error| error.to_string()));
            }
            FileJob::Retain(last) => {
                if running.snapshots.retain(last).is_ok() {
                    self.mark(Mark::OldSnapshotsDeleted);
                }
            }
            FileJob::Open { peer, term } => {
                let source = running.snapshots.newest().ok().flatten();
                match source {
                    Some(source) => self.begin_sending(id, peer, term, source),
                    None => self.input(id, Input::SnapshotSent { peer, last: None }),
                }
            }
            FileJob::Load(load) => {
                let kontiki_driver::Load { peer, first, last, bytes_max } = load;
                let mut entries = Vec::new();
                match running.reader.read(first, last, bytes_max, &mut entries) {
                    Ok(()) => self.input(id, Input::Loaded { peer, entries: entries.into() }),
                    Err(error) => self.fail(id, &error.to_string()),
                }
            }
            FileJob::Receive(packet) => self.on_received(id, packet),
        }
    }

    fn on_built(&mut self, id: NodeId, snapshot: Snapshot, built: Result<(), String>) {
        match built {
            Ok(()) => {
                self.monitor.lock().shadow(id).publish(snapshot.clone());
                self.input(id, Input::Built(Ok(snapshot)));
            }
            Err(reason) => {
                self.mark(Mark::BuildFailed);
                self.log_event(|| format!("{id:?} fails to write a snapshot: {reason}"));
                self.input(id, Input::Built(Err(BuildFailed)));
            }
        }
    }

    fn begin_sending(
        &mut self,
        id: NodeId,
        peer: NodeId,
        term: Term,
        source: Arc<dyn SnapshotSource>,
    ) {
        let transfer = self.dice.nodes.any();
        let outgoing = Outgoing::new(id, term, transfer, source);
        let offer = outgoing.offer();
        if let Some(running) = &mut self.node_mut(id).running {
            running.outgoing.insert(peer, outgoing);
        }
        self.send_packet(id, peer, offer);
        self.await_ack(id, peer, transfer, 0);
    }

    /// Handles a packet of a snapshot transfer.
    fn on_packet(&mut self, id: NodeId, packet: Packet) {
        if !self.admit(id, packet.from, packet.incarnation) {
            return;
        }
        let PacketBody::Ack { transfer, state } = packet.body else {
            return self.begin_file(id, FileJob::Receive(packet));
        };
        let peer = packet.from;
        let Some(running) = &mut self.node_mut(id).running else { return };
        let Some(outgoing) = running.outgoing.get_mut(&peer) else { return };
        let next = outgoing.on_ack(transfer, state);
        let heard = outgoing.heard;
        self.continue_sending(id, peer, next);
        if transfer == self.transfer_to(id, peer) {
            self.await_ack(id, peer, transfer, heard);
        }
    }

    fn transfer_to(&self, id: NodeId, peer: NodeId) -> u64 {
        let running = self.nodes[&id].running.as_ref();
        running.and_then(|it| it.outgoing.get(&peer)).map_or(0, |it| it.transfer)
    }

    fn on_ack_timeout(&mut self, id: NodeId, peer: NodeId, transfer: u64, heard: u64) {
        let Some(running) = &mut self.node_mut(id).running else { return };
        let Some(outgoing) = running.outgoing.get_mut(&peer) else { return };
        if outgoing.transfer != transfer || outgoing.heard != heard {
            return;
        }
        let next = outgoing.on_ack_timeout();
        self.continue_sending(id, peer, next);
        if transfer == self.transfer_to(id, peer) {
            self.await_ack(id, peer, transfer, heard);
        }
    }

    fn continue_sending(&mut self, id: NodeId, peer: NodeId, next: Next) {
        match next {
            Next::Send(body) => self.send_packet(id, peer, body),
            Next::Nothing => {}
            Next::Ended(last) => {
                if last.is_none() {
                    self.mark(Mark::SnapshotTransferFailed);
                }
                if let Some(running) = &mut self.node_mut(id).running {
                    running.outgoing.remove(&peer);
                }
                self.input(id, Input::SnapshotSent { peer, last });
            }
        }
    }

    fn on_received(&mut self, id: NodeId, packet: Packet) {
        let Some(running) = &mut self.node_mut(id).running else { return };
        let received = packet.deliver(&mut running.incoming, &running.snapshots);
        if let Some(mark) = received.incident.and_then(mark_of) {
            self.mark(mark);
        }
        if let Some((term, snapshot)) = received.published {
            let from = packet.from;
            if self.network.is_any_cut() {
                self.mark(Mark::SnapshotDuringPartition);
            }
            self.log_event(|| format!("{id:?} has received a snapshot of {:?}", snapshot.last));
            self.monitor.lock().shadow(id).publish(snapshot.clone());
            self.input(id, Input::SnapshotReceived { from, term, snapshot });
        }
        if let Some(state) = received.receipt {
            let transfer = packet.transfer();
            self.send_packet(id, packet.from, PacketBody::Ack { transfer, state });
        }
    }

    fn on_admin_request(&mut self, id: NodeId, request: kontiki_core::AdminRequest) {
        self.drive(id, |it, now, work| it.admin(now, request, super::dispatch::OPERATOR, work));
    }

    /// Marks the situation if a leader is paused during a leadership transfer.
    pub(super) fn mark_pause(&mut self, id: NodeId) {
        let Some(raft) = self.nodes[&id].raft() else { return };
        if raft.transferring_to().is_some() {
            self.mark(Mark::TransferOldLeaderPaused);
        }
        self.monitor.lock().paused.insert(id);
    }
}
