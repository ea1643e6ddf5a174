//! Starts, stops and crashes nodes.

use kontiki_core::{Incarnation, Index, Instant, LogStore as _, NodeId};
use kontiki_driver::trace::RecordKind;
use kontiki_driver::{StateMachine, build_snapshot};

use super::machine::CheckedMachine;
use super::node::{FileJob, OpenFailure, Opened, Running, entries};
use super::{Cluster, Mark, NodeEvent, shadow};
use crate::oracles::NodeView as _;

impl<S: StateMachine> Cluster<S> {
    /// Starts the process of a node.
    pub(super) fn start(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        if node.running.is_some() || node.rejected.is_some() {
            return;
        }
        let fresh = self.dice.nodes.any() | 1;
        let node = self.node_mut(id);
        let is_new = node.run == 0;
        node.run += 1;
        node.paused = None;
        let disk = node.state_disk.clone();
        let machine = match CheckedMachine::start((self.make)(id), id, self.hashes.clone(), disk) {
            Ok(machine) => machine,
            Err(reason) => return self.report_violation(reason),
        };
        let opened = match self.node_mut(id).open(fresh, &machine) {
            Ok(opened) => opened,
            Err(open_failure) => return self.on_open_failure(id, open_failure),
        };
        if let Err(reason) = self.launch(id, opened, machine) {
            let is_damaged = self.monitor.lock().shadow(id).is_damaged;
            self.log_event(|| format!("{id:?} does not start: {reason}"));
            if is_damaged {
                self.mark(Mark::SnapshotLost);
            } else {
                self.report_violation(format!("durability: {id:?} does not start: {reason}"));
            }
            return;
        }
        self.figures.restarts += u64::from(!is_new);
        self.log_event(|| format!("{id:?} starts"));
        self.set_timer(id);
    }

    fn on_open_failure(&mut self, id: NodeId, open_failure: OpenFailure) {
        let is_damaged = self.monitor.lock().shadow(id).is_damaged;
        match open_failure {
            OpenFailure::Disk(reason) => {
                self.log_event(|| format!("{id:?} cannot start: {reason}"))
            }
            OpenFailure::Damage(reason) => {
                self.log_event(|| format!("{id:?} refuses to start: {reason}"));
                self.mark(Mark::DamageFatal);
                if !is_damaged {
                    self.report_violation(format!(
                        "durability: {id:?} reports damage after a plain crash: {reason}"
                    ));
                }
            }
        }
    }

    fn launch(
        &mut self,
        id: NodeId,
        opened: Opened,
        machine: CheckedMachine<S>,
    ) -> Result<(), String> {
        let found = shadow::image(&opened.saved, entries(&opened.wal.reader(), &opened.saved)?);
        let is_damaged = found.repair_target().is_some();
        for repair in &opened.repairs {
            self.log_event(|| format!("{id:?} repairs its log: {repair}"));
        }
        if opened.is_snapshot_lost {
            self.mark(Mark::SnapshotLost);
        }
        if is_damaged {
            self.mark(Mark::DamageRepairStarted);
        }
        if opened.saved.log.base().index > opened.saved.applied {
            self.mark(Mark::SnapshotRestored);
        }
        if opened.saved.applied > Index::ZERO {
            self.mark(Mark::StateResumed);
        }
        let pending = self.monitor.lock().shadow(id).store.pending().len();
        let kept = self.monitor.lock().shadow(id).on_open(id, found);
        match kept {
            Ok((0, false)) => self.mark(Mark::TornTail),
            Ok((kept, _)) if kept > 0 && pending > 0 => self.mark(Mark::UnacknowledgedSurvives),
            Ok(_) => {}
            Err(reason) => self.report_violation(reason),
        }
        let (seed, now) = (self.dice.nodes.any(), self.now);
        let node = &self.nodes[&id];
        let mut running = node.assemble(opened, machine, seed, now, self.call_timeout)?;
        let mut guard = self.monitor.lock();
        let monitor = &mut *guard;
        let shadow = monitor.shadow(id);
        (shadow.run, shadow.applied) = (node.run, running.driver.raft().applied_index());
        // A trace must not hold a restored disk to the promises of the one that it replaced.
        let disk = node.incarnation.wrapping_add(node.restores);
        monitor.recording.on_launch(id, node.run, disk);
        monitor.recording.on_start(id, now, running.driver.raft());
        monitor.oracles.on_start(id, running.driver.raft(), &monitor.shadows[&id]);
        drop(guard);
        running.driver.observe(self.monitor.observer(id));
        self.node_mut(id).running = Some(running);
        Ok(())
    }

    /// Stops a process in an orderly way, for example after its disk has failed. Its callers get an
    /// answer.
    pub(crate) fn stop(&mut self, id: NodeId, reason: &str) {
        let Some(mut running) = self.node_mut(id).running.take() else { return };
        self.log_event(|| format!("{id:?} stops: {reason}"));
        let now = self.now;
        self.monitor.lock().recording.on_end(id, now, RecordKind::Stop);
        let mut work = Default::default();
        running.driver.stop(&mut work);
        for (waiter, result) in work.ended {
            self.on_ended(waiter, result);
        }
        // The state machine drops its pending tasks, so answer their callers here.
        let left = self.open.iter().filter(|(_, (at, _))| *at == id).map(|(waiter, _)| *waiter);
        for waiter in left.collect::<Vec<_>>() {
            self.answer_end(waiter, kontiki_driver::RequestResult::Unknown);
        }
        self.discard_process(id, running);
        let disk = self.nodes[&id].disk.kill();
        self.node_mut(id).disk = disk;
    }

    /// Kills the process or cuts the power while disk operations are in flight.
    pub(super) fn crash(&mut self, id: NodeId, is_power_cut: bool) {
        if self.node_mut(id).running.is_none() && !is_power_cut {
            return;
        }
        if let Some(mut running) = self.node_mut(id).running.take() {
            self.mark_crash(id, &running);
            self.log_event(|| {
                format!("{id:?} {}", if is_power_cut { "loses power" } else { "is killed" })
            });
            self.forget_calls(id);
            let operations = self.dice.disk.pick(&[0, 1, 2, 3, 5, 8, 12, 30]);
            self.nodes[&id].disk.cut_after(operations);
            self.finish_pending_io(&mut running);
            self.discard_process(id, running);
            if !is_power_cut {
                self.close_connections(id);
            }
        }
        let seed = self.dice.disk.any();
        let node = self.node_mut(id);
        node.paused = None;
        node.disk = if is_power_cut { node.disk.power_cut(seed) } else { node.disk.kill() };
        if let Some(disk) = node.state_disk.as_ref().filter(|_| is_power_cut) {
            disk.cut_power();
        }
        if self.nodes.values().all(|node| node.running.is_none()) {
            self.mark(Mark::AllDown);
        }
    }

    /// Tells the other nodes that the connections of a killed process have closed.
    fn close_connections(&mut self, id: NodeId) {
        let others: Vec<_> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            self.transmit(other, NodeEvent::PeerGone(id));
        }
    }

    fn mark_crash(&mut self, id: NodeId, running: &Running<S>) {
        let raft = running.driver.raft();
        let is_joint = raft.membership().is_joint();
        let leads = raft.role() == kontiki_core::RoleKind::Leader;
        let builds = running
            .files
            .values()
            .any(|job| matches!(job, FileJob::Build(..) | FileJob::Receive(_)));
        let marks = [
            (is_joint, Mark::CrashInJointConsensus),
            (is_joint && leads, Mark::LeaderLostInJointConsensus),
            (!running.writing.is_empty(), Mark::CrashInPersist),
            (builds, Mark::CrashInSnapshot),
        ];
        marks.iter().filter(|(is, _)| *is).for_each(|(_, mark)| self.mark(*mark));
        debug_assert_eq!(raft.id(), id, "the core belongs to the node");
    }

    /// Executes the operations in flight until the disk stops working.
    fn finish_pending_io(&mut self, running: &mut Running<S>) {
        let writes_first = self.dice.disk.chance(700);
        // Ignore the result: the process dies first.
        let write = |running: &mut Running<S>| drop(running.write());
        if writes_first {
            write(running);
        }
        for (_, job) in std::mem::take(&mut running.files) {
            match job {
                FileJob::Build(snapshot, state) => {
                    let _ = build_snapshot(&running.snapshots, &snapshot, state, || false);
                }
                FileJob::Retain(last) => {
                    let _ = kontiki_core::SnapshotStore::retain(&running.snapshots, last);
                }
                FileJob::Receive(packet) => {
                    let _ = packet.deliver(&mut running.incoming, &running.snapshots);
                }
                FileJob::Open { .. } | FileJob::Load(_) => {}
            }
        }
        if !writes_first {
            write(running);
        }
    }

    fn discard_process(&mut self, id: NodeId, running: Running<S>) {
        drop(running);
        self.node_mut(id).due = None;
        self.monitor.lock().on_down(id);
    }

    /// Updates the node's timer.
    pub(super) fn set_timer(&mut self, id: NodeId) {
        let now = self.now;
        let node = self.node_mut(id);
        let local = node.clock.local(now);
        let due = node.running.as_ref().and_then(|running| running.driver.deadline(local));
        node.due = due.filter(|_| node.paused.is_none()).map(|due| node.clock.global(due));
    }

    /// Returns the time and the node of the next timer.
    pub(super) fn next_timer(&self) -> Option<(Instant, NodeId)> {
        self.nodes.iter().filter_map(|(id, node)| Some((node.due?, *id))).min()
    }

    /// Returns whether every node has recorded the disk of this one. Only then can the group detect
    /// a replaced disk.
    pub(super) fn is_known(&self, id: NodeId) -> bool {
        let known = Incarnation::new(self.nodes[&id].incarnation);
        let others = self.nodes.iter().filter(|(other, _)| **other != id);
        let monitor = self.monitor.lock();
        known.is_some()
            && others.map(|(other, _)| &monitor.shadows[other]).all(|shadow| {
                let (_, membership) = shadow.durable().membership();
                let is_joining = membership.members().is_empty();
                is_joining || membership.member(id).is_some_and(|it| it.incarnation == known)
            })
    }
}
