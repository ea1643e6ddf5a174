//! A replica on a host: its start, its turns and its end.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::mem;
use std::sync::Arc;

use kontiki_core::{
    Index, Instant, LogPosition, LogReader as _, NodeId, Refusal, ReplicaId, Saved, SavedReplica,
    Snapshot, SnapshotStore, Term,
};
use kontiki_driver::start::{ReplicaKind, Start, StartFailed};
use kontiki_driver::transfer::Receiver;
use kontiki_driver::{
    Applier, BuildFailed, Driver, Input, Load, ReadKind, RequestResult, SnapshotJob,
    SnapshotPolicy, StateMachine, Task, TaskError, TaskOutput, Work, build_snapshot,
};
use kontiki_storage::GroupReader;

use super::process::Process;
use super::{Event, GroupKey, HostCluster};
use crate::cluster::Image;
use crate::sim::node::entries;
use crate::sim::shadow::Shadow;
use crate::sim::transfer::{Outgoing, Packet};
use crate::sim::{Ended, Submission};

pub(super) struct Replica<S: StateMachine> {
    pub(super) id: ReplicaId,
    pub(super) key: GroupKey,
    pub(super) run: u64,
    /// The waiters are the numbers of submissions.
    pub(super) driver: Box<Driver<u64>>,
    pub(super) applier: Applier<S, GroupReader>,
    pub(super) snapshots: Arc<dyn SnapshotStore>,
    /// The jobs for its next turn.
    pub(super) jobs: Vec<Job>,
    /// The submissions that have not ended.
    pub(super) open: BTreeSet<u64>,
    /// The time at which the state machine has performed all tasks so far.
    applied_at: Instant,
    pub(super) incoming: Receiver,
    pub(super) outgoing: BTreeMap<NodeId, Outgoing>,
    /// The transfers that wait for a place.
    pub(super) unsent: BTreeMap<NodeId, Term>,
}

/// Work whose time has passed. The next turn of the replica performs it, and reports the result.
pub(super) enum Job {
    Submit(u64, Submission),
    Task(Task<u64>),
    Load(Load),
    Build(Snapshot, Box<dyn Read + Send>),
    Retain(LogPosition),
    Send(NodeId),
    Packet(Packet),
    AckTimeout { peer: NodeId, transfer: u64, heard: u64 },
    Shed,
}

/// A turn in progress.
pub(super) struct Turn<'a, S: StateMachine> {
    pub(super) cluster: &'a mut HostCluster<S>,
    pub(super) process: &'a mut Process<S>,
    pub(super) replica: &'a mut Replica<S>,
    /// The time on the clock of the host.
    pub(super) now: Instant,
    work: Work<u64>,
}

impl<S: StateMachine> HostCluster<S> {
    pub(super) fn start_replica(
        &mut self,
        process: &mut Process<S>,
        now: Instant,
        saved: SavedReplica,
    ) {
        let id = saved.id;
        if process.host.replica(id.group).is_none_or(|(current, _)| current != id) {
            return; // It was removed meanwhile.
        }
        if self.machines[&process.id].removed.contains(&id) {
            let reason = format!("{:?} returns after its tombstone was durable", id.member);
            return self.report_violation(id.group, &reason);
        }
        match self.assemble(process, now, saved) {
            Ok(replica) => {
                process.started.insert(id, replica.key);
                process.replicas.insert(id.group, replica);
                process.host.on_started(id);
            }
            // The disk has failed, or has damage that the next start repairs.
            Err(_) => process.has_failed = true,
        }
    }

    fn assemble(
        &mut self,
        process: &Process<S>,
        now: Instant,
        saved: SavedReplica,
    ) -> Result<Replica<S>, String> {
        let SavedReplica { id, founding, saved, knowledge, .. } = saved;
        let (key, run) = (self.key_for(id.group, &founding), self.next_number());
        let (reader, snapshots) = (process.files.reader(id), process.files.snapshots(id));
        let found = Image::found(&saved, entries(&reader, &saved)?);
        let start = Start {
            kind: ReplicaKind::Hosted,
            config: process.host.config_of(id),
            saved,
            knowledge,
            policy: SnapshotPolicy {
                entries: self.setup.settings.snapshot_entries,
                bytes: 1 << 30,
            },
            call_timeout: self.setup.call_timeout,
            seed: self.dice.any(),
        };
        let mut machine = (self.make)(key, process.id);
        let mut driver = match start.restore(now, &mut machine, &reader, &*snapshots) {
            Ok(driver) => driver,
            Err(StartFailed::Snapshot { reason, .. }) => return Err(reason),
            Err(error) => panic!("{id:?} does not start: {error}"),
        };
        self.check_durability(key, id, &Saved::first_start(founding.first_membership(id)), found);

        let group = &mut self.groups[key];
        group.hosts.insert(process.id);
        driver.observe(group.monitor.observer(id.member));
        let monitor = &mut *group.monitor.lock();
        let shadow = monitor.shadow(id.member);
        shadow.run = run;
        shadow.applied = Index::ZERO;
        monitor.oracles.on_start(id.member, driver.raft(), &monitor.shadows[&id.member]);
        Ok(Replica {
            id,
            key,
            run,
            driver: Box::new(driver),
            applier: Applier::new(machine, reader, Arc::clone(&snapshots)),
            snapshots,
            jobs: Vec::new(),
            open: BTreeSet::new(),
            applied_at: self.now,
            incoming: Receiver::default(),
            outgoing: BTreeMap::new(),
            unsent: BTreeMap::new(),
        })
    }

    /// Checks that a replica starts with all that it has ever written durably. This also finds a
    /// member that is created twice, and has forgotten its vote.
    fn check_durability(&mut self, key: GroupKey, id: ReplicaId, first: &Saved, found: Image) {
        let machine = &self.machines[&id.member.host()];
        let mut monitor = self.groups[key].monitor.lock();
        let new = || Shadow::new(Image::found(first, Vec::new()), machine.clock, None);
        let shadow = monitor.shadows.entry(id.member).or_insert_with(new);
        shadow.is_damaged = machine.is_damaged;
        let opened = shadow.on_open(id.member, found);
        drop(monitor);
        if let Err(reason) = opened {
            self.report_violation(id.group, &reason);
        }
    }

    /// Checks that a host removes only a replica whose removal is committed.
    pub(super) fn check_removal(&mut self, replica: &Replica<S>) {
        let (group, member) = (&self.groups[replica.key], replica.id.member);
        let monitor = group.monitor.lock();
        let ledger = monitor.oracles.ledger();
        let is_removed = ledger.membership_at(ledger.committed()).1.was_removed(member);
        drop(monitor);
        if !is_removed && !group.is_abandoned {
            self.report_violation(group.id, &format!("{member:?} is deleted, but still a member"));
        }
    }

    /// Ends a replica. The outcome of its open calls is unknown.
    pub(super) fn stop_replica(&mut self, replica: Replica<S>) {
        let group = &mut self.groups[replica.key];
        group.monitor.lock().on_down(replica.id.member);
        group.ended.extend(replica.open.iter().map(|it| (*it, Err(RequestResult::Unknown))));
        self.touched.insert(replica.key);
    }

    pub(super) fn take_turn(&mut self, process: &mut Process<S>, now: Instant, id: ReplicaId) {
        let mut replica = process.take_replica(id).expect("only a running replica has turns");
        self.groups[replica.key].monitor.lock().now = self.now;
        Turn { cluster: self, process, replica: &mut replica, now, work: Work::default() }.run();
        process.replicas.insert(id.group, replica);
    }
}

impl<S: StateMachine> Turn<'_, S> {
    fn run(mut self) {
        let (id, now) = (self.replica.id, self.now);
        self.process.host.begin_turn(now, id, &mut self.replica.driver, &mut self.work);
        for job in mem::take(&mut self.replica.jobs) {
            self.perform(job);
        }
        if self.replica.driver.deadline(now).is_some_and(|at| at <= now) {
            self.input(Input::Timer);
        }
        self.dispatch();
        self.process.host.end_turn(now, id, &mut self.replica.driver, &mut self.work);
        if let Some(contradiction) = self.replica.driver.raft().contradiction() {
            self.report_violation(&format!("{:?} stops: {contradiction}", id.member));
        }
    }

    pub(super) fn input(&mut self, input: Input) {
        self.replica.driver.handle(self.now, input, &mut self.work);
    }

    fn perform(&mut self, job: Job) {
        let Replica { driver, snapshots, .. } = &mut *self.replica;
        match job {
            Job::Submit(number, Submission::Propose(_)) if !self.process.host.has_room() => {
                self.work.ended.push((number, RequestResult::Refused(Refusal::Overloaded)));
            }
            Job::Submit(number, submission) => {
                let has_leases = self.cluster.setup.settings.lease;
                let reads = if has_leases { ReadKind::Leased } else { ReadKind::Confirmed };
                submission.pass_to(driver, self.now, reads, number, &mut self.work);
            }
            Job::Task(task) => self.perform_task(task),
            Job::Load(Load { peer, first, last, bytes_max }) => {
                let (reader, mut entries) =
                    (self.process.files.reader(self.replica.id), Vec::new());
                match reader.read(first, last, bytes_max, &mut entries) {
                    Ok(()) => self.input(Input::Loaded { peer, entries: entries.into() }),
                    Err(_) => self.process.has_failed = true,
                }
            }
            Job::Build(snapshot, state) => {
                let built = build_snapshot(&**snapshots, &snapshot, state, || false);
                let built = built.map(|()| snapshot).map_err(|_| BuildFailed);
                built.iter().for_each(|snapshot| self.publish(snapshot));
                self.input(Input::Built(built));
            }
            // Ignore the error: a later snapshot removes the files.
            Job::Retain(last) => drop(snapshots.retain(last)),
            Job::Send(peer) => self.begin_sending(peer),
            Job::Packet(packet) => self.on_packet(&packet),
            Job::AckTimeout { peer, transfer, heard } => self.on_ack_timeout(peer, transfer, heard),
            Job::Shed => driver.shed_log(self.now, &mut self.work),
        }
    }

    fn perform_task(&mut self, task: Task<u64>) {
        if self.process.has_failed {
            return; // An earlier task may have failed.
        }
        self.cluster.touched.insert(self.replica.key);
        let member = self.replica.id.member;
        match self.replica.applier.perform(task) {
            Ok(TaskOutput::Applied { progress, answers }) => {
                for (number, applied) in answers {
                    self.end((number, applied.ok_or(RequestResult::Unknown)));
                }
                match self.replica.driver.missing_entry(progress) {
                    Some(index) => self.report_violation(&format!("{member:?} lacks {index}")),
                    None => self.input(Input::Applied(progress)),
                }
            }
            Ok(TaskOutput::Installed(index)) => self.input(Input::Installed(index)),
            Ok(TaskOutput::Captured(captured)) => {
                let index = captured.as_ref().ok().map(|captured| captured.index);
                let snapshot = self.replica.driver.captured(self.now, index);
                if let (Some(snapshot), Ok(captured)) = (snapshot, captured) {
                    let monitor = &self.cluster.groups[self.replica.key].monitor;
                    monitor.lock().oracles.on_snapshot(member, &snapshot);
                    self.use_disk(Job::Build(snapshot, captured.state));
                }
            }
            Err(TaskError::Storage(_)) => self.process.has_failed = true,
            Err(TaskError::Machine(reason)) => self.report_violation(&reason),
        }
    }

    /// Begins the work that the host does not take.
    fn dispatch(&mut self) {
        while !self.work.snapshots.is_empty() {
            match self.work.snapshots.remove(0) {
                SnapshotJob::Send { peer, term } => self.request_place(peer, term),
                SnapshotJob::Cancel => {
                    self.replica.outgoing.clear();
                    self.replica.unsent.clear();
                }
                SnapshotJob::Retain(last) => self.use_disk(Job::Retain(last)),
            }
        }
        for task in mem::take(&mut self.work.tasks) {
            let at = self.replica.applied_at.max(self.cluster.now) + self.cluster.task_time();
            self.replica.applied_at = at;
            self.schedule(at, Job::Task(task));
        }
        for load in mem::take(&mut self.work.loads) {
            self.use_disk(Job::Load(load));
        }
        for (number, result) in mem::take(&mut self.work.ended) {
            self.end((number, Err(result)));
        }
    }

    fn end(&mut self, ended: Ended<S::Response>) {
        if !self.replica.open.remove(&ended.0) {
            return self.report_violation(&format!("call {} got two answers", ended.0));
        }
        self.cluster.groups[self.replica.key].ended.push(ended);
        self.cluster.touched.insert(self.replica.key);
    }

    /// Tells the shadow of a new snapshot file.
    pub(super) fn publish(&self, snapshot: &Snapshot) {
        let monitor = &self.cluster.groups[self.replica.key].monitor;
        monitor.lock().shadow(self.replica.id.member).publish(snapshot.clone());
    }

    fn use_disk(&mut self, job: Job) {
        let at = self.cluster.now + self.cluster.disk_time(self.process.id);
        self.schedule(at, job);
    }

    pub(super) fn schedule(&mut self, at: Instant, job: Job) {
        let Process { id, run, .. } = *self.process;
        self.cluster.schedule(at, id, Some(run), Event::Job(self.replica.id, job));
    }

    fn report_violation(&mut self, reason: &str) {
        self.cluster.report_violation(self.replica.id.group, reason);
    }
}
