//! A replica and its turns: the real driver and applier, and the work that they request.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Read;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{
    AdminRequest, Entry, Index, Instant, LogPosition, LogReader, NodeId, Refusal, ReplicaId,
    Snapshot, SnapshotStore, Term,
};
use kontiki_driver::transfer::Receiver;
use kontiki_driver::{
    Applied, Applier, BuildFailed, Captured, Driver, Input, Load, ReadKind, RequestResult,
    SnapshotJob, Task, TaskError, TaskOutput, TaskResult, Work, build_snapshot,
};
use kontiki_storage::{GroupReader, WalError, WalReader};
use parking_lot::MutexGuard;

use super::Mark;
use super::checked::{CheckedMachine, Reply};
use super::monitor::MonitorState;
use super::process::{Event, Process};
use super::simulator::{GroupKey, ROOT, Simulator};
use super::transfer::{Outgoing, Packet};

pub(super) struct Replica {
    pub(super) id: ReplicaId,
    pub(super) key: GroupKey,
    /// A number that differs between the starts of the group's replicas on this node.
    pub(super) run: u64,
    pub(super) driver: Driver<Waiter>,
    pub(super) applier: Applier<CheckedMachine, Reader>,
    pub(super) reader: Reader,
    pub(super) snapshots: Arc<dyn SnapshotStore>,
    /// The jobs that wait for the next turn on a host.
    pub(super) jobs: Vec<Job>,
    /// The numbers of the calls that have not ended.
    pub(super) open: BTreeSet<u64>,
    pub(super) tasks: VecDeque<Task<Waiter>>,
    pub(super) is_applying: bool,
    /// Pending file operations by number.
    pub(super) files: BTreeMap<u64, FileJob>,
    pub(super) incoming: Receiver,
    pub(super) outgoing: BTreeMap<NodeId, Outgoing>,
    /// The transfers that wait for a slot of the host.
    pub(super) unsent: BTreeMap<NodeId, Term>,
    /// The peers that were announced to the driver, with their disks.
    pub(super) identified: BTreeMap<NodeId, u64>,
}

/// A request to one replica.
#[derive(Clone)]
pub(crate) enum Submission {
    Propose(Bytes),
    Read(ReadKind),
    Admin(AdminRequest),
    /// Takes a snapshot, and removes the log before it.
    Snapshot,
}

/// The number of a call, and its response or any other result.
pub(crate) type Ended<R> = (u64, Result<Applied<R>, RequestResult>);

pub(super) enum Waiter {
    Call(u64),
    /// An action of a plan. Nobody waits for its result.
    Operator,
}

/// Work whose time has passed. A turn of the replica performs it.
pub(super) enum Job {
    Timer,
    Submit(Waiter, Submission),
    /// Completes a task of the state machine that was executed when it began.
    Executed(TaskResult<Waiter, CheckedMachine>),
    /// Executes a task of the state machine, and completes it.
    Execute(Task<Waiter>),
    File(u64),
    Packet(Packet),
    AckTimeout {
        peer: NodeId,
        transfer: u64,
        heard: u64,
    },
    Shed,
}

/// A file operation that the engine runs on a background thread.
pub(super) enum FileJob {
    Build(Snapshot, Box<dyn Read + Send>),
    Retain(LogPosition),
    Open {
        peer: NodeId,
        term: Term,
    },
    /// A load, and the term in which it has begun.
    Load(Load, Term),
    Receive(Packet),
}

/// Reads the entries of a replica.
#[derive(Clone)]
pub(super) enum Reader {
    Root(WalReader),
    Hosted(GroupReader),
}

/// A turn in progress.
pub(super) struct Turn<'a> {
    pub(super) simulator: &'a mut Simulator,
    pub(super) process: &'a mut Process,
    pub(super) replica: &'a mut Replica,
    /// The time on the clock of the node.
    pub(super) now: Instant,
    pub(super) work: Work<Waiter>,
}

impl Simulator {
    /// Gives a turn to a replica, if it runs.
    pub(super) fn turn<T>(
        &mut self,
        process: &mut Process,
        id: ReplicaId,
        run: impl FnOnce(&mut Turn<'_>) -> T,
    ) -> Option<T> {
        let mut replica = process.take_replica(id)?;
        let now = self.local_time(process);
        let work = Work::default();
        let result = run(&mut Turn { simulator: self, process, replica: &mut replica, now, work });
        process.replicas.insert(id.group, replica);
        Some(result)
    }

    /// Schedules a file operation.
    pub(super) fn begin_file(&mut self, replica: &mut Replica, job: FileJob) {
        let id = replica.id.member.host();
        let at = self.now + self.disk_time(id);
        let number = self.next_number();
        replica.files.insert(number, job);
        self.schedule(at, id, Some(self.nodes[&id].run), Event::Job(replica.id, Job::File(number)));
    }

    /// Ends a call, and checks that **each call ends exactly once**.
    pub(super) fn end_call(
        &mut self,
        replica: &mut Replica,
        waiter: Waiter,
        result: Result<Applied<Reply>, RequestResult>,
    ) {
        match (waiter, result) {
            (Waiter::Call(number), result) if replica.open.remove(&number) => {
                self.groups[replica.key].ended.push((number, result));
                self.touched.insert(replica.key);
            }
            (Waiter::Call(number), _) => {
                self.report_violation(replica.key, format!("call {number} got two answers"));
            }
            (Waiter::Operator, Err(RequestResult::Changed(_))) => self.mark(Mark::ChangeDone),
            (Waiter::Operator, Err(RequestResult::Refused(Refusal::Transfer(_)))) => {
                self.mark(Mark::TransferFailed);
            }
            (Waiter::Operator, _) => {}
        }
    }
}

impl Turn<'_> {
    pub(super) fn perform(&mut self, job: Job) {
        if self.process.exit.is_some() {
            return;
        }
        match job {
            Job::Timer => self.on_timer(),
            Job::Submit(waiter, submission) => self.on_submission(waiter, submission),
            Job::Executed(result) => self.on_executed(result),
            Job::Execute(task) => {
                let result = self.execute(task);
                self.on_executed(result);
            }
            Job::File(number) => self.on_file(number),
            Job::Packet(packet) => self.on_packet(packet),
            Job::AckTimeout { peer, transfer, heard } => self.on_ack_timeout(peer, transfer, heard),
            Job::Shed => drop(self.drive(|driver, now, work| driver.shed_log(now, work))),
        }
    }

    pub(super) fn input(&mut self, input: Input) {
        self.drive(|driver, now, work| driver.handle(now, input, work));
    }

    /// Calls the driver, and begins the resulting work. Does nothing if the process is ending.
    pub(super) fn drive<T>(
        &mut self,
        call: impl FnOnce(&mut Driver<Waiter>, Instant, &mut Work<Waiter>) -> T,
    ) -> Option<T> {
        if self.process.exit.is_some() {
            return None;
        }
        let result = call(&mut self.replica.driver, self.now, &mut self.work);
        self.dispatch();
        Some(result)
    }

    /// Begins the work that the driver has requested. A host takes the messages and the writes of
    /// its replicas at the end of the turn.
    pub(super) fn dispatch(&mut self) {
        if self.replica.key == ROOT {
            self.dispatch_root();
        }
        self.replica.tasks.extend(self.work.tasks.drain(..));
        self.apply_next();
        for load in mem::take(&mut self.work.loads) {
            self.begin_file(FileJob::Load(load, self.replica.driver.raft().term()));
        }
        for job in mem::take(&mut self.work.snapshots) {
            match job {
                SnapshotJob::Send { peer, term } => self.request_transfer(peer, term),
                SnapshotJob::Retain(last) => self.begin_file(FileJob::Retain(last)),
                SnapshotJob::Cancel => self.replica.cancel_transfers(),
            }
        }
        for (waiter, result) in mem::take(&mut self.work.ended) {
            self.simulator.end_call(self.replica, waiter, Err(result));
        }
        if let Some(reason) = self.work.stop.take() {
            self.report_violation(format!("{:?} stops: {reason}", self.member()));
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.replica.driver.deadline(self.now).is_some_and(|at| at <= self.now)
    }

    /// Fires the timer. It must change its own deadline; otherwise it would fire for ever.
    fn on_timer(&mut self) {
        self.input(Input::Timer);
        if self.is_due() && self.process.exit.is_none() {
            let id = self.member();
            self.report_violation(format!("{id:?} has a timer that fires without effect"));
        }
    }

    fn on_submission(&mut self, waiter: Waiter, submission: Submission) {
        let is_full = self.process.hosting.as_ref().is_some_and(|hosting| !hosting.host.has_room());
        self.drive(|driver, now, work| match submission {
            Submission::Propose(_) if is_full => {
                work.ended.push((waiter, RequestResult::Refused(Refusal::Overloaded)));
            }
            Submission::Propose(entry) => driver.propose(now, &mut vec![(entry, waiter)], work),
            Submission::Read(kind) => driver.read(now, kind, &mut vec![waiter], work),
            Submission::Admin(request) => driver.admin(now, request, waiter, work),
            Submission::Snapshot => {
                driver.release_log(driver.raft().last().index);
                driver.take_snapshot(now, waiter, work);
            }
        });
    }

    /// Begins the next task of the state machine, unless one is running. By chance the task is
    /// executed when it begins or when it completes.
    fn apply_next(&mut self) {
        let after = self.simulator.task_time();
        let at_once = self.simulator.dice.nodes.chance(500);
        if self.replica.is_applying || self.process.exit.is_some() {
            return;
        }
        let Some(task) = self.replica.tasks.pop_front() else { return };
        self.replica.is_applying = true;
        let job = if at_once { Job::Executed(self.execute(task)) } else { Job::Execute(task) };
        self.schedule(after, job);
    }

    fn execute(&mut self, task: Task<Waiter>) -> TaskResult<Waiter, CheckedMachine> {
        self.simulator.touched.insert(self.replica.key);
        self.replica.applier.perform(task)
    }

    fn on_executed(&mut self, result: TaskResult<Waiter, CheckedMachine>) {
        let id = self.member();
        self.replica.is_applying = false;
        match result {
            Ok(TaskOutput::Applied { progress, answers }) => {
                for (waiter, applied) in answers {
                    let result = applied.ok_or(RequestResult::Unknown);
                    self.simulator.end_call(self.replica, waiter, result);
                }
                match self.replica.driver.missing_entry(progress) {
                    Some(index) => {
                        self.report_violation(format!("{id:?} cannot find {index} to apply it"));
                    }
                    None => self.input(Input::Applied(progress)),
                }
            }
            Ok(TaskOutput::Installed(index)) => self.input(Input::Installed(index)),
            Ok(TaskOutput::Captured(captured)) => self.on_captured(captured.ok()),
            Err(TaskError::Storage(reason)) => {
                self.monitor().mark(Mark::StorageFailed);
                self.process.fail(reason);
            }
            Err(TaskError::Machine(reason)) => {
                self.monitor().log_event(|| format!("the state machine of {id:?} fails: {reason}"));
                self.report_violation(reason);
            }
        }
        self.apply_next();
    }

    fn on_captured(&mut self, captured: Option<Captured>) {
        let index = captured.as_ref().map(|captured| captured.index);
        let snapshot = self.replica.driver.captured(self.now, index);
        if let (Some(snapshot), Some(captured)) = (snapshot, captured) {
            self.monitor().oracles.on_snapshot(self.member(), &snapshot);
            self.begin_file(FileJob::Build(snapshot, captured.state));
        }
    }

    fn on_file(&mut self, number: u64) {
        let Some(job) = self.replica.files.remove(&number) else { return };
        match job {
            FileJob::Build(snapshot, state) => self.build(snapshot, state),
            FileJob::Retain(last) => {
                // After an error, a later snapshot removes the files.
                if self.replica.snapshots.retain(last).is_ok() {
                    self.monitor().mark(Mark::OldSnapshotsDeleted);
                }
            }
            FileJob::Open { peer, term } => self.begin_sending(peer, term),
            FileJob::Load(load @ Load { peer, first, last, bytes_max }, term) => {
                let mut entries = Vec::new();
                match self.replica.reader.read(first, last, bytes_max, &mut entries) {
                    Err(error) if self.replica.driver.has_entries_of(&load, term) => {
                        self.process.fail(error.to_string());
                    }
                    Err(_) => self.input(Input::Loaded { peer, entries: Vec::new().into() }),
                    Ok(()) => self.input(Input::Loaded { peer, entries: entries.into() }),
                }
            }
            FileJob::Receive(packet) => self.receive(&packet),
        }
    }

    fn build(&mut self, snapshot: Snapshot, state: Box<dyn Read + Send>) {
        let id = self.member();
        match build_snapshot(&*self.replica.snapshots, &snapshot, state, || false) {
            Ok(()) => {
                self.monitor().shadow(id).publish(snapshot.clone());
                self.input(Input::Built(Ok(snapshot)));
            }
            Err(error) => {
                self.monitor().mark(Mark::BuildFailed);
                self.monitor().log_event(|| format!("{id:?} fails to write a snapshot: {error}"));
                self.input(Input::Built(Err(BuildFailed)));
            }
        }
    }

    pub(super) fn begin_file(&mut self, job: FileJob) {
        self.simulator.begin_file(self.replica, job);
    }

    pub(super) fn schedule(&mut self, after: Duration, job: Job) {
        let (at, event) = (self.simulator.now + after, Event::Job(self.replica.id, job));
        self.simulator.schedule(at, self.process.id, Some(self.process.run), event);
    }

    pub(super) fn member(&self) -> NodeId {
        self.replica.id.member
    }

    pub(super) fn monitor(&self) -> MutexGuard<'_, MonitorState> {
        self.simulator.monitor(self.replica.key)
    }

    pub(super) fn report_violation(&mut self, reason: String) {
        self.simulator.report_violation(self.replica.key, reason);
    }
}

impl Replica {
    /// Executes the pending file operations of a process that is dying, and ignores their results.
    pub(super) fn finish_files(&mut self) {
        for job in mem::take(&mut self.files).into_values() {
            match job {
                FileJob::Build(snapshot, state) => {
                    let _ = build_snapshot(&*self.snapshots, &snapshot, state, || false);
                }
                FileJob::Retain(last) => drop(self.snapshots.retain(last)),
                FileJob::Receive(packet) => {
                    packet.deliver(&mut self.incoming, &*self.snapshots);
                }
                FileJob::Open { .. } | FileJob::Load(..) => {}
            }
        }
    }
}

impl LogReader for Reader {
    type Error = WalError;

    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), WalError> {
        match self {
            Self::Root(reader) => reader.read(first, last, bytes_max, entries),
            Self::Hosted(reader) => reader.read(first, last, bytes_max, entries),
        }
    }
}
