//! Starts, stops and crashes nodes and their replicas.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use kontiki_core::{
    Entry, Index, LogReader as _, LogStore as _, Membership, NodeId, ReplicaId, RoleKind, Saved,
    SnapshotStore,
};
use kontiki_driver::start::{ReplicaKind, Start, StartFailed};
use kontiki_driver::trace::RecordKind;
use kontiki_driver::transfer::Receiver;
use kontiki_driver::{Applier, RequestResult, SnapshotPolicy, StateMachine as _, Work};
use kontiki_storage::StateKept;

use super::Mark;
use super::checked::CheckedMachine;
use super::node::{Node, StartFailure, has_lost_snapshot};
use super::process::Process;
use super::replica::{FileJob, Reader, Replica};
use super::shadow::Shadow;
use super::simulator::{GroupKey, Layout, ROOT, Simulator, root_on};
use super::state_disk::StateDisk;
use crate::clock::Clock;
use crate::cluster::{Image, node};

impl Simulator {
    pub(crate) fn start_founders(&mut self) {
        let founders = self.setup.founders();
        for id in (1..=self.setup.nodes).map(node) {
            self.add_node(id, founders.clone());
        }
    }

    /// Starts a new node with an empty disk.
    pub(super) fn add_node(&mut self, id: NodeId, founders: Membership) {
        let settings = &self.setup.settings;
        let ppm = i64::from(settings.clock_error_ppm);
        let clock = Clock { skew: Duration::ZERO, rate_ppm: self.dice.nodes.pick(&[-ppm, 0, ppm]) };
        let mut node = Node::new(id, founders, clock, settings.segment_bytes.max(4096));
        if settings.lying_disk {
            node.disk.lie_about_syncs();
        }
        if self.setup.layout == Layout::Nodes {
            node.state_disk = StateDisk::new(settings.state, self.setup.seed ^ id.get());
            let image = Image::new(node.founders.clone(), Default::default(), Vec::new());
            let shadow = Shadow::new(image, clock, node.state_disk.clone());
            self.monitor(ROOT).shadows.insert(id, shadow);
        }
        self.nodes.insert(id, node);
        self.start(id);
    }

    /// Starts a stopped node on a working disk, unless its group has rejected it.
    pub(super) fn start(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        if node.process.is_some() || node.rejected.is_some() {
            return;
        }
        node.disk = node.disk.kill(); // Ends the faults of the disk.
        node.run += 1;
        match self.start_process(id) {
            Ok(process) => {
                self.figures.restarts += u64::from(process.run > 1);
                self.node_mut(id).process = Some(Box::new(process));
                self.log_event(|| format!("{id:?} starts"));
                self.set_timer(id);
            }
            Err(failure) => self.on_start_failure(id, failure),
        }
    }

    fn start_process(&mut self, id: NodeId) -> Result<Process, StartFailure> {
        let (run, fresh) = (self.nodes[&id].run, self.dice.nodes.any() | 1);
        if self.setup.layout == Layout::Hosts {
            let (wal, _) = self.node_mut(id).open(fresh, StateKept::InSnapshot)?;
            let mut process = Process::new(id, run, wal);
            self.start_host(&mut process);
            return Ok(process);
        }
        let machine = self.make_machine(ROOT, id)?;
        let (mut wal, mut recovered) = self.node_mut(id).open(fresh, StateKept::Elsewhere)?;
        if has_lost_snapshot(&wal, &recovered, &machine)? {
            // Open the log again, so that it counts as damaged.
            drop(wal);
            (wal, recovered) = self.node_mut(id).open(fresh, StateKept::InSnapshot)?;
            self.mark(Mark::SnapshotLost);
        }
        for repair in &recovered.repairs {
            self.log_event(|| format!("{id:?} repairs its log: {repair}"));
        }
        let saved = recovered.into_saved(machine.applied());
        let mut process = Process::new(id, run, wal);
        self.start_replica(&mut process, ROOT, root_on(id), saved, machine)?;
        Ok(process)
    }

    /// Checks that only a damaged or failing disk keeps a node from starting.
    fn on_start_failure(&mut self, id: NodeId, failure: StartFailure) {
        let is_damaged = self.nodes[&id].is_damaged;
        match failure {
            StartFailure::Disk(reason) => {
                self.log_event(|| format!("{id:?} cannot start: {reason}"))
            }
            StartFailure::Damage(reason) => {
                self.log_event(|| format!("{id:?} refuses to start: {reason}"));
                self.mark(Mark::DamageFatal);
                if !is_damaged {
                    let text = format!("{id:?} reports damage after a plain crash: {reason}");
                    self.report_violation(ROOT, format!("durability: {text}"));
                }
            }
            StartFailure::Unreadable(reason) | StartFailure::Invalid(reason) => {
                let text = format!("{id:?} does not start: {reason}");
                self.log_event(|| text.clone());
                if is_damaged {
                    self.mark(Mark::SnapshotLost);
                } else {
                    self.report_violation(ROOT, format!("durability: {text}"));
                }
            }
            StartFailure::Machine(reason) => self.report_violation(ROOT, reason),
        }
    }

    pub(super) fn make_machine(
        &mut self,
        key: GroupKey,
        id: NodeId,
    ) -> Result<CheckedMachine, StartFailure> {
        let (hashes, disk) = (self.setup.hashes.clone(), self.nodes[&id].state_disk.clone());
        CheckedMachine::start((self.make)(key, id), id, hashes, disk).map_err(StartFailure::Machine)
    }

    /// Restores a replica from the open log, and adds it to its process.
    pub(super) fn start_replica(
        &mut self,
        process: &mut Process,
        key: GroupKey,
        id: ReplicaId,
        saved: Saved,
        mut machine: CheckedMachine,
    ) -> Result<(), StartFailure> {
        let (reader, snapshots) = files_of(process, key, id);
        self.check_durability(key, id.member, &saved, entries(&reader, &saved)?);
        let (kind, config, run) = if key == ROOT {
            (ReplicaKind::Root, self.setup.config_of(process.id), process.run)
        } else {
            (ReplicaKind::Hosted, process.host().config_of(id), self.next_number())
        };
        let entries = self.setup.settings.snapshot_entries.max(1);
        let start = Start {
            kind,
            config,
            saved,
            policy: SnapshotPolicy { entries, bytes: 1 << 30 },
            call_timeout: self.setup.call_timeout,
            seed: self.dice.nodes.any(),
        };
        let restored = start.restore(self.local_time(process), &mut machine, &reader, &*snapshots);
        let mut driver = restored.map_err(|error| match error {
            StartFailed::Snapshot { reason, .. } => StartFailure::Unreadable(reason),
            other => StartFailure::Invalid(other.to_string()),
        })?;
        // A trace must not hold a restored disk to the promises of the one that it replaced.
        let node = &self.nodes[&process.id];
        let disk = node.incarnation.wrapping_add(node.restores);
        self.monitor(key).on_start(run, disk, driver.raft());
        driver.observe(self.groups[key].monitor.observer(id.member));
        self.groups[key].nodes.insert(process.id);
        let replica = Replica {
            id,
            key,
            run,
            driver,
            applier: Applier::new(machine, reader.clone(), Arc::clone(&snapshots)),
            reader,
            snapshots,
            jobs: Vec::new(),
            open: BTreeSet::new(),
            tasks: VecDeque::new(),
            is_applying: false,
            files: BTreeMap::new(),
            incoming: Receiver::default(),
            outgoing: BTreeMap::new(),
            unsent: BTreeMap::new(),
            identified: BTreeMap::new(),
        };
        process.replicas.insert(id.group, Box::new(replica));
        Ok(())
    }

    /// Checks that a replica starts with all that it has ever written durably.
    fn check_durability(&mut self, key: GroupKey, member: NodeId, saved: &Saved, log: Vec<Entry>) {
        let found = Image::found(saved, log);
        let mut monitor = self.monitor(key);
        monitor.mark_all([
            (found.repair_target().is_some(), Mark::DamageRepairStarted),
            (saved.log.base().index > saved.applied, Mark::SnapshotRestored),
            (saved.applied > Index::ZERO, Mark::StateResumed),
        ]);
        let is_damaged = self.nodes[&member.host()].is_damaged;
        match monitor.shadow(member).on_open(member, found, is_damaged) {
            Ok((0, false)) => monitor.mark(Mark::TornTail),
            Ok((0, true)) => {}
            Ok(_) => monitor.mark(Mark::UnacknowledgedSurvives),
            Err(reason) => {
                drop(monitor);
                self.report_violation(key, reason);
            }
        }
    }

    /// Stops a process in an orderly way, for example after its disk has failed. Its callers get an
    /// answer.
    pub(super) fn stop(&mut self, id: NodeId, reason: &str) {
        let Some(mut process) = self.node_mut(id).process.take() else { return };
        self.log_event(|| format!("{id:?} stops: {reason}"));
        self.monitor(ROOT).recording.on_end(id, self.now, RecordKind::Stop);
        for mut replica in mem::take(&mut process.replicas).into_values() {
            let mut work = Work::default();
            replica.driver.stop(&mut work);
            for (waiter, result) in work.ended {
                self.end_call(&mut replica, waiter, Err(result));
            }
            self.end_replica(*replica);
        }
        drop(process);
        let node = self.node_mut(id);
        node.disk = node.disk.kill();
        self.set_timer(id);
    }

    /// Stops a node whose state machine was expected to fail for this reason.
    pub(crate) fn stop_as_expected(&mut self, id: NodeId, reason: &str) {
        self.violation.take_if(|violation| violation.contains(reason));
        self.stop(id, reason);
    }

    /// Kills the process or cuts the power, at a random point of the disk operations in flight.
    pub(super) fn crash(&mut self, id: NodeId, is_power_cut: bool) {
        if let Some(process) = self.node_mut(id).process.take() {
            let what = if is_power_cut { "loses power" } else { "is killed" };
            self.log_event(|| format!("{id:?} {what}"));
            self.kill(*process);
            self.set_timer(id);
            if !is_power_cut {
                self.close_connections(id);
            }
        } else if !is_power_cut {
            return;
        }
        let seed = self.dice.disk.any();
        let node = self.node_mut(id);
        node.disk = if is_power_cut { node.disk.power_cut(seed) } else { node.disk.kill() };
        if let Some(disk) = node.state_disk.as_ref().filter(|_| is_power_cut) {
            disk.cut_power();
        }
        if self.nodes.values().all(|node| node.process.is_none()) {
            self.mark(Mark::AllDown);
        }
    }

    /// Executes the operations in flight until the disk stops working, and ends the replicas.
    fn kill(&mut self, mut process: Process) {
        process.replicas.values().for_each(|replica| self.mark_crash(&process, replica));
        self.nodes[&process.id].disk.cut_after(self.dice.disk.pick(&[0, 1, 2, 3, 5, 8, 12, 30]));
        let writes_first = self.dice.disk.chance(700);
        // Ignore the results: the process dies first.
        if writes_first {
            let _ = process.writing.write_to(&mut process.wal);
        }
        process.replicas.values_mut().for_each(|replica| replica.finish_files());
        if !writes_first {
            let _ = process.writing.write_to(&mut process.wal);
        }
        for mut replica in process.replicas.into_values() {
            if !self.setup.crash_ends_calls {
                replica.open.clear();
            }
            self.end_replica(*replica);
        }
    }

    /// Ends a replica. The outcome of its open calls is unknown.
    pub(super) fn end_replica(&mut self, replica: Replica) {
        self.monitor(replica.key).on_down(replica.id.member);
        let unknown = replica.open.iter().map(|number| (*number, Err(RequestResult::Unknown)));
        self.groups[replica.key].ended.extend(unknown);
        self.touched.insert(replica.key);
    }

    fn mark_crash(&self, process: &Process, replica: &Replica) {
        let raft = replica.driver.raft();
        let is_joint = raft.membership().is_joint();
        let writes_file = |job| matches!(job, &FileJob::Build(..) | &FileJob::Receive(_));
        self.monitor(replica.key).mark_all([
            (is_joint, Mark::CrashInJointConsensus),
            (is_joint && raft.role() == RoleKind::Leader, Mark::LeaderLostInJointConsensus),
            (!process.writing.root.is_empty(), Mark::CrashInPersist),
            (replica.files.values().any(writes_file), Mark::CrashInSnapshot),
        ]);
    }
}

fn files_of(process: &Process, key: GroupKey, id: ReplicaId) -> (Reader, Arc<dyn SnapshotStore>) {
    if key == ROOT {
        return (Reader::Root(process.wal.reader()), Arc::new(process.wal.snapshots()));
    }
    let files = process.wal.groups();
    (Reader::Hosted(files.reader(id)), files.snapshots(id))
}

/// Reads all entries of an open log.
fn entries(reader: &Reader, saved: &Saved) -> Result<Vec<Entry>, StartFailure> {
    let mut entries = Vec::<Entry>::new();
    let (mut next, last) = (saved.log.base().index.next(), saved.log.last_index());
    while next <= last {
        let read = reader.read(next, last, usize::MAX, &mut entries);
        read.map_err(|error| StartFailure::Unreadable(error.to_string()))?;
        let Some(newest) = entries.last().filter(|newest| newest.index >= next) else {
            return Err(StartFailure::Unreadable(format!("the log does not return entry {next}")));
        };
        next = newest.index.next();
    }
    Ok(entries)
}
