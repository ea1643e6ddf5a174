//! The process of a node: its inbox, its passes and the writes to its log.

use core::time::Duration;
use std::collections::BTreeMap;
use std::mem;

use kontiki_core::{
    GroupChange, GroupId, GroupWrite, Instant, NodeId, ReplicaId, SavedReplica, Write,
};
use kontiki_driver::Input;
use kontiki_storage::{Wal, WalError};

use super::Mark;
use super::hosting::Hosting;
use super::links::Message;
use super::replica::{Job, Replica};
use super::root::Rejection;
use super::simulator::{ROOT, Simulator, root_on};
use crate::clock::Clock;

/// The memory of a running node.
pub(super) struct Process {
    pub(super) id: NodeId,
    pub(super) run: u64,
    pub(super) wal: Wal,
    /// The running replicas, except the one that has its turn.
    pub(super) replicas: BTreeMap<GroupId, Box<Replica>>,
    /// `None` unless the node is a host.
    pub(super) hosting: Option<Hosting>,
    pub(super) inbox: Vec<Event>,
    pub(super) is_paused: bool,
    /// The writes that wait for the batch in flight.
    pub(super) waiting: Batch,
    pub(super) writing: Batch,
    /// The reason why the process ends after this pass.
    pub(super) exit: Option<Exit>,
}

/// An event at a node.
pub(super) enum Event {
    Timer,
    Message(Message),
    /// The time of the batch in flight has passed.
    Written,
    /// The time that a host needs to start this replica has passed.
    Start(Box<SavedReplica>),
    Job(ReplicaId, Job),
    Rejected(Rejection),
}

pub(super) enum Exit {
    StorageFailed(String),
    Rejected(Rejection),
}

/// The writes of one sync.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) root: Vec<Write>,
    pub(super) groups: Vec<GroupWrite>,
    /// The host's number for the last of `groups`.
    pub(super) number: u64,
    /// The size of the entries in `groups`.
    pub(super) bytes: usize,
}

impl Simulator {
    /// Puts an event into the inbox of a node. A node that is down misses it.
    pub(super) fn handle(&mut self, id: NodeId, event: Event) {
        let Some(process) = self.process_mut(id) else { return };
        process.inbox.push(event);
        self.request_pass(id);
    }

    /// Lets a node make a pass at once, and a host when it is not busy. A paused one has to wait.
    pub(super) fn request_pass(&mut self, id: NodeId) {
        match self.process(id) {
            Some(process) if process.is_paused || process.hosting.is_some() => self.set_timer(id),
            _ => self.pass(id),
        }
    }

    pub(super) fn on_timer(&mut self, id: NodeId) {
        self.process_mut(id).expect("only a process has a timer").inbox.push(Event::Timer);
        self.pass(id);
    }

    /// Lets a process work, and then sets its timer or ends it.
    pub(super) fn enter<T>(
        &mut self,
        id: NodeId,
        work: impl FnOnce(&mut Self, &mut Process) -> T,
    ) -> Option<T> {
        let mut process = self.nodes.get_mut(&id)?.process.take()?;
        let result = work(self, &mut process);
        let exit = process.exit.take();
        if let Some(Exit::StorageFailed(_)) = exit {
            // As a real node does, the root tells its peers before it stops.
            self.turn(&mut process, root_on(id), |turn| turn.input(Input::StorageFailed));
        }
        self.node_mut(id).process = Some(process);
        match exit {
            None => self.set_timer(id),
            Some(Exit::StorageFailed(reason)) => self.stop(id, &reason),
            Some(Exit::Rejected(rejection)) => self.stop_rejected(id, rejection),
        }
        Some(result)
    }

    /// Runs the loop of the engine once.
    fn pass(&mut self, id: NodeId) {
        self.enter(id, |simulator, process| {
            for event in mem::take(&mut process.inbox) {
                if process.exit.is_none() {
                    simulator.on_event(process, event);
                }
            }
            let end = simulator.run_host(process).unwrap_or(simulator.now);
            simulator.write_next(process, end);
        });
    }

    fn on_event(&mut self, process: &mut Process, event: Event) {
        let root = root_on(process.id);
        match event {
            Event::Timer => self.add_job(process, root, Job::Timer),
            Event::Message(message) if process.hosting.is_some() => {
                process.receive_as_host(self.local_time(process), message);
            }
            Event::Message(message) => {
                self.turn(process, root, |turn| turn.on_message(message));
            }
            Event::Written => self.on_written(process),
            Event::Start(saved) => self.start_hosted(process, *saved),
            Event::Job(replica, job) => self.add_job(process, replica, job),
            Event::Rejected(rejection) => process.exit = Some(Exit::Rejected(rejection)),
        }
    }

    /// Performs a job of the root at once. Another replica has to wait for its turn.
    fn add_job(&mut self, process: &mut Process, id: ReplicaId, job: Job) {
        if id.group == GroupId::ROOT {
            self.turn(process, id, |turn| turn.perform(job));
        } else {
            process.queue_job(id, job);
        }
    }

    /// Begins to write all waiting writes as one batch, unless one is in flight.
    pub(super) fn write_next(&mut self, process: &mut Process, at: Instant) {
        if process.is_writing() || process.waiting.is_empty() || process.exit.is_some() {
            return;
        }
        process.writing = mem::take(&mut process.waiting);
        // On a stalled disk, the write completes after the repair.
        if !self.nodes[&process.id].disk_state.stalled {
            let at = at + self.disk_time(process.id);
            self.schedule(at, process.id, Some(process.run), Event::Written);
        }
    }

    fn on_written(&mut self, process: &mut Process) {
        let batch = mem::take(&mut process.writing);
        if let Err(error) = batch.write_to(&mut process.wal) {
            let reason = error.to_string();
            self.mark(if reason.contains("No space") {
                Mark::DiskFull
            } else {
                Mark::StorageFailed
            });
            return process.fail(reason);
        }
        self.node_mut(process.id).counts.syncs += u64::from(!batch.is_empty());
        if let Some(last) = batch.root.last() {
            if batch.root.iter().any(|write| write.snapshot.is_some()) {
                self.mark(Mark::SnapshotTaken);
            }
            self.monitor(ROOT).shadow(process.id).sync(last.ticket);
            self.turn(process, root_on(process.id), |turn| turn.on_persisted(last.ticket));
        }
        let Some(hosting) = &mut process.hosting else { return };
        for GroupWrite { replica, change } in batch.groups {
            match change {
                GroupChange::Write(write) => {
                    let key = hosting.started[&replica];
                    self.monitor(key).shadow(replica.member).sync(write.ticket);
                }
                GroupChange::Remove => drop(self.node_mut(process.id).removed.insert(replica)),
                _ => {}
            }
        }
        hosting.host.on_persisted(batch.number);
    }

    pub(super) fn local_time(&self, process: &Process) -> Instant {
        self.nodes[&process.id].clock.local(self.now)
    }

    pub(super) fn disk_time(&mut self, id: NodeId) -> Duration {
        let most = Duration::from_micros(self.setup.settings.sync_us);
        let slow = Duration::from_millis(self.nodes[&id].disk_state.slow_ms);
        slow + self.dice.disk.within((most / 10, most))
    }

    pub(super) fn task_time(&mut self) -> Duration {
        let most = Duration::from_micros(self.setup.settings.apply_us);
        self.dice.nodes.within((Duration::ZERO, most))
    }
}

impl Process {
    pub(super) fn new(id: NodeId, run: u64, wal: Wal) -> Self {
        Self {
            id,
            run,
            wal,
            replicas: BTreeMap::new(),
            hosting: None,
            inbox: Vec::new(),
            is_paused: false,
            waiting: Batch::default(),
            writing: Batch::default(),
            exit: None,
        }
    }

    /// Returns the true time of the next pass, unless an event comes first.
    pub(super) fn deadline(&self, clock: Clock, now: Instant) -> Option<Instant> {
        let local = clock.local(now);
        match &self.hosting {
            _ if self.is_paused => None,
            Some(hosting) if !self.inbox.is_empty() => Some(hosting.busy_until.max(now)),
            Some(hosting) => {
                Some(hosting.busy_until.max(clock.global(hosting.host.deadline().max(local))))
            }
            None => Some(clock.global(self.replicas.get(&GroupId::ROOT)?.driver.deadline(local)?)),
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        !self.writing.is_empty()
    }

    /// Ends the process after this pass, because its disk has failed.
    pub(super) fn fail(&mut self, reason: String) {
        self.exit.get_or_insert(Exit::StorageFailed(reason));
    }

    /// Returns exactly this replica, and never its successor.
    pub(super) fn replica_mut(&mut self, id: ReplicaId) -> Option<&mut Replica> {
        Some(self.replicas.get_mut(&id.group).filter(|replica| replica.id == id)?)
    }

    pub(super) fn take_replica(&mut self, id: ReplicaId) -> Option<Box<Replica>> {
        self.replica_mut(id)?;
        self.replicas.remove(&id.group)
    }
}

impl Batch {
    pub(super) fn write_to(&self, wal: &mut Wal) -> Result<(), WalError> {
        wal.persist_groups(&self.root, &self.groups)
    }

    fn is_empty(&self) -> bool {
        self.root.is_empty() && self.groups.is_empty()
    }
}
