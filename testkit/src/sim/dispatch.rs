//! Executes the work that a driver requests: messages, writes, tasks and answers to clients.

use core::time::Duration;

use kontiki_core::{Envelope, Index, Membership, NodeId};
use kontiki_driver::{MembershipUpdate, RequestResult, SnapshotJob, StateMachine, Task, Work};

use super::node::{Applying, FileJob, Waiter};
use super::transfer::{Packet, PacketBody};
use super::{Cluster, Mark, NodeEvent, Rejection, Scheduled};

/// The waiter of administrative requests. Nobody waits for their results.
pub(super) const OPERATOR: Waiter = (u64::MAX, 0);

/// The number of messages kept for duplicate delivery.
pub(super) const ARCHIVE_MAX: usize = 300;
/// The number of snapshot packets kept for duplicate delivery.
const PACKETS_MAX: usize = 40;
/// The time a snapshot sender waits for an acknowledgement.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_millis(400);
/// The interval at which a message on a held link checks whether the link was released.
pub(super) const HELD_LINK_POLL: Duration = Duration::from_millis(10);

impl<S: StateMachine> Cluster<S> {
    pub(super) fn dispatch(&mut self, id: NodeId, mut work: Work<Waiter>) {
        let disk = self.nodes[&id].incarnation;
        for envelope in work.sends.drain(..) {
            self.send(envelope, disk);
        }
        if let Some(disk) = &self.nodes[&id].state_disk {
            self.check_snapshots(id, disk.durable(), &work);
        }
        if let Some(running) = &mut self.node_mut(id).running {
            running.writes.append(&mut work.writes);
            running.tasks.extend(work.tasks.drain(..));
        }
        self.ask(id);
        self.write_next(id);
        self.apply_next(id);
        for load in work.loads.drain(..) {
            self.begin_file(id, FileJob::Load(load));
        }
        for job in work.snapshots.drain(..) {
            match job {
                SnapshotJob::Send { peer, term } => {
                    self.log_event(|| format!("{id:?} sends {peer:?} a snapshot"));
                    self.monitor.lock().requested_snapshots.remove(&(id, peer));
                    self.begin_file(id, FileJob::Open { peer, term });
                }
                SnapshotJob::Retain(last) => self.begin_file(id, FileJob::Retain(last)),
                SnapshotJob::Cancel => {
                    if let Some(running) = &mut self.node_mut(id).running {
                        running.outgoing.clear();
                        running.files.retain(|_, job| !matches!(job, FileJob::Open { .. }));
                    }
                }
            }
        }
        for (waiter, result) in work.ended.drain(..) {
            self.on_ended(waiter, result);
        }
        for members in work.members.drain(..) {
            if let MembershipUpdate::Committed(_, membership) = members {
                self.on_settled(&membership);
            }
        }
        if let Some(contradiction) = self.nodes[&id].raft().and_then(|raft| raft.contradiction()) {
            self.report_violation(format!("{id:?} stops: {contradiction}"));
        }
        self.stop_if_removed(id);
        self.set_timer(id);
    }

    /// Checks that a durable state machine writes snapshots only for peers that need one.
    fn check_snapshots(&mut self, id: NodeId, durable: Index, work: &Work<Waiter>) {
        let marks = work.writes.iter().filter_map(|write| write.snapshot.as_ref());
        if marks.into_iter().any(|mark| mark.snapshot.last.index <= durable) {
            self.mark(Mark::TruncatedWithoutSnapshot);
        }
        if work.tasks.iter().any(|task| matches!(task, Task::Capture)) {
            self.mark(Mark::BuiltForPeer);
            if !self.monitor.lock().requested_snapshots.iter().any(|(node, _)| *node == id) {
                self.report_violation(format!("{id:?} builds a snapshot that no peer needs"));
            }
        }
    }

    pub(super) fn on_ended(&mut self, waiter: Waiter, result: RequestResult) {
        if waiter != OPERATOR {
            return self.answer_end(waiter, result);
        }
        match result {
            RequestResult::Changed(_) => self.mark(Mark::ChangeDone),
            RequestResult::Refused(kontiki_core::Refusal::Transfer(_)) => {
                self.mark(Mark::TransferFailed)
            }
            _ => {}
        }
    }

    fn on_settled(&mut self, membership: &Membership) {
        for id in membership.removed() {
            self.mark(Mark::MemberRemoved);
            let is_lost =
                self.nodes.get(id).is_some_and(|node| node.rejected == Some(Rejection::WrongDisk));
            if is_lost {
                self.mark(Mark::MemberReplaced);
            }
        }
    }

    /// Stops a node that was removed from the group, once it no longer leads.
    fn stop_if_removed(&mut self, id: NodeId) {
        let Some(raft) = self.nodes[&id].raft() else { return };
        if raft.is_removed() && raft.role() != kontiki_core::RoleKind::Leader {
            self.mark(Mark::RemovedStops);
            self.node_mut(id).rejected = Some(Rejection::Removed);
            self.stop(id, "the group has removed it");
        }
    }

    fn send(&mut self, envelope: Envelope, disk: u64) {
        if self.archive.len() == ARCHIVE_MAX {
            self.archive.pop_front();
        }
        self.archive.push_back((envelope.clone(), disk));
        let is_chosen = (self.loses)(&envelope);
        if self.dice.network.chance(self.network_faults.lost) {
            return;
        }
        if self.dice.network.chance(self.network_faults.repeated) {
            self.transmit(envelope.to, NodeEvent::Message(envelope.clone(), disk));
        }
        if is_chosen {
            self.latency(); // The other messages keep their random times.
        } else {
            self.transmit(envelope.to, NodeEvent::Message(envelope, disk));
        }
    }

    pub(super) fn send_packet(&mut self, id: NodeId, to: NodeId, body: PacketBody) {
        let incarnation = self.nodes[&id].incarnation;
        let packet = Packet { from: id, to, incarnation, body };
        if self.packets.len() == PACKETS_MAX {
            self.packets.pop_front();
        }
        self.packets.push_back(packet.clone());
        if !self.dice.network.chance(self.network_faults.lost) {
            self.transmit(to, NodeEvent::Packet(packet));
        }
    }

    /// Delivers an event to a node after a random network delay.
    pub(super) fn transmit(&mut self, to: NodeId, what: NodeEvent<S>) {
        let after = self.latency();
        self.schedule(after, Scheduled::Node(to, what), None);
    }

    fn latency(&mut self) -> Duration {
        let most = Duration::from_millis(self.network_faults.latency_ms);
        let least = (most / 10).max(self.latency_min);
        self.dice.network.within((least, most.max(least)))
    }

    /// Handles an event at the end of its link: delivers it, delays it, or drops it.
    pub(super) fn arrive(&mut self, to: NodeId, what: NodeEvent<S>) {
        let from = match &what {
            NodeEvent::Message(envelope, _) => envelope.from,
            NodeEvent::Packet(packet) => packet.from,
            NodeEvent::Exchange(exchange) => exchange.report.from(),
            NodeEvent::PeerGone(peer) => *peer,
            _ => return self.handle_event(to, what),
        };
        if self.network.is_cut((from, to)) {
            self.figures.lost += 1;
        } else if self.network.is_held((from, to)) {
            self.schedule(HELD_LINK_POLL, Scheduled::Node(to, what), None);
        } else {
            self.handle_event(to, what);
        }
    }

    pub(super) fn await_ack(&mut self, id: NodeId, peer: NodeId, transfer: u64, heard: u64) {
        self.schedule_for_node(id, ACK_TIMEOUT, NodeEvent::AckTimeout { peer, transfer, heard });
    }

    /// Starts the next write, which contains all pending writes, unless one is in flight.
    pub(super) fn write_next(&mut self, id: NodeId) {
        let Some(running) = &mut self.node_mut(id).running else { return };
        if running.is_writing() {
            return;
        }
        running.writing = std::mem::take(&mut running.writes);
        running.remembering = running.driver.take_knowledge();
        if !running.is_writing() {
            return;
        }
        if self.nodes[&id].disk_state.stalled {
            return; // The write completes when the disk is repaired.
        }
        let after = self.disk_time(id);
        self.schedule_for_node(id, after, NodeEvent::Written);
    }

    pub(super) fn disk_time(&mut self, id: NodeId) -> Duration {
        let most = Duration::from_micros(self.plan.settings.sync_us);
        let slow = Duration::from_millis(self.nodes[&id].disk_state.slow_ms);
        slow + self.dice.disk.within((most / 10, most))
    }

    /// Starts the next task of the state machine, unless one is running.
    pub(super) fn apply_next(&mut self, id: NodeId) {
        let most = Duration::from_micros(self.plan.settings.apply_us);
        let (after, at_once) =
            (self.dice.nodes.within((Duration::ZERO, most)), self.dice.nodes.chance(500));
        let Some(running) = &mut self.node_mut(id).running else { return };
        if running.is_applying {
            return;
        }
        let Some(task) = running.tasks.pop_front() else { return };
        running.is_applying = true;
        let applying = if at_once {
            Applying::Now(running.applier.perform(task))
        } else {
            Applying::Later(task)
        };
        self.schedule_for_node(id, after, NodeEvent::Applied(applying));
    }

    pub(super) fn begin_file(&mut self, id: NodeId, job: FileJob) {
        let after = self.disk_time(id);
        self.last_number += 1;
        let number = self.last_number;
        let Some(running) = &mut self.node_mut(id).running else { return };
        running.files.insert(number, job);
        self.schedule_for_node(id, after, NodeEvent::File(number));
    }
}
