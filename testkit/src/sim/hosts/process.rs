//! The process of a host: its start, its passes and its log.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use kontiki_core::{
    GroupChange, GroupId, GroupWrite, Instant, LogStore, Membership, NodeId, ReplicaId,
};
use kontiki_driver::StateMachine;
use kontiki_driver::host::{Host, ReplicaChange};
use kontiki_storage::{GroupFiles, Identity, Options, Preparation, Wal};

use super::replica::{Job, Replica};
use super::transfers::Places;
use super::{Event, GroupKey, HostCluster};
use crate::sim::config;
use crate::sim::node::{CLUSTER_ID, OpenFailure, dir, disk_failed, open_failure};

/// The number of messages that take as long as one turn.
const MESSAGES_PER_TURN: u32 = 4;

/// The memory of a running host.
pub(super) struct Process<S: StateMachine> {
    pub(super) id: NodeId,
    pub(super) run: u64,
    pub(super) host: Host,
    pub(super) wal: Wal,
    pub(super) files: GroupFiles,
    pub(super) replicas: BTreeMap<GroupId, Replica<S>>,
    /// The group of each replica that has started in this run.
    pub(super) started: BTreeMap<ReplicaId, GroupKey>,
    pub(super) places: Places,
    pub(super) inbox: Vec<Event>,
    pub(super) is_paused: bool,
    pub(super) pass_at: Option<Instant>,
    pub(super) busy_until: Instant,
    /// The writes that wait for the batch in flight.
    waiting: Batch,
    pub(super) writing: Batch,
    /// The batch in flight waits for a stalled disk.
    pub(super) is_blocked: bool,
    /// The disk has failed, so the process ends after this pass.
    pub(super) has_failed: bool,
}

#[derive(Default)]
pub(super) struct Batch {
    /// The host's number for the last of the writes.
    number: u64,
    pub(super) writes: Vec<GroupWrite>,
    bytes: usize,
}

impl<S: StateMachine> HostCluster<S> {
    /// Starts the process of a host, unless it exists.
    pub(super) fn start(&mut self, id: NodeId) {
        if self.process(id).is_some() {
            return;
        }
        let hosts = Membership::new(self.ids()).expect("a simulation has hosts");
        let wal = match self.open(id, &hosts) {
            Ok(wal) => wal,
            Err(OpenFailure::Damage(reason)) if !self.machines[&id].is_damaged => {
                let text = format!("durability: host {id} reports damage after a crash: {reason}");
                self.violation.get_or_insert(text);
                return;
            }
            Err(OpenFailure::Damage(_) | OpenFailure::Disk(_)) => return,
        };
        let (run, now) = (self.next_number(), self.machines[&id].clock.local(self.now));
        let mut config = config(id, &self.setup.settings);
        config.check_invariants = false; // The cluster of one group checks them.
        let saved = wal.saved_groups();
        let host = Host::new(config, self.setup.limits, run, now);
        let mut host = host.with_saved(saved.replicas, &saved.tombstones, false);
        host.set_hosts(now, &hosts);
        let process = Process {
            id,
            run,
            host,
            files: wal.groups(),
            wal,
            replicas: BTreeMap::new(),
            started: BTreeMap::new(),
            places: Places::default(),
            inbox: Vec::new(),
            is_paused: false,
            pass_at: None,
            busy_until: self.now,
            waiting: Batch::default(),
            writing: Batch::default(),
            is_blocked: false,
            has_failed: false,
        };
        self.machine(id).process = Some(Box::new(process));
        self.request_pass(id, self.now);
    }

    fn open(&mut self, id: NodeId, hosts: &Membership) -> Result<Wal, OpenFailure> {
        let machine = self.machine(id);
        machine.disk = machine.disk.kill(); // Ends the faults of the disk.
        let mut options = Options::on(Arc::new(machine.disk.clone()));
        options.segment_bytes = self.setup.settings.segment_bytes;
        options.preparation = Preparation::Inline;
        let identity = Identity { cluster_id: CLUSTER_ID, node_id: id, incarnation: id.get() };
        let (mut wal, _) = match Wal::exists(&dir(), &options).map_err(disk_failed)? {
            true => Wal::open(&dir(), identity.owner(), &options).map_err(open_failure)?,
            false => Wal::create(&dir(), identity, hosts, &options).map_err(disk_failed)?,
        };
        wal.on_members_upgraded();
        Ok(wal)
    }

    /// Runs the loop of the engine once.
    pub(super) fn pass(&mut self, id: NodeId) {
        let Some(mut process) = self.machine(id).process.take() else { return };
        let clock = self.machines[&id].clock;
        let now = clock.local(self.now);
        let mut messages = 0;
        for event in mem::take(&mut process.inbox) {
            if let Event::Messages(_, batch) = &event {
                messages += batch.len() as u32;
            }
            self.on_event(&mut process, now, event);
        }
        process.shed_log(now);
        process.host.on_timer(now);
        let mut turns = 0;
        while let Some(replica) = process.host.next_ready() {
            self.take_turn(&mut process, now, replica);
            turns += 1;
        }
        self.change_replicas(&mut process);
        process.assign_places();

        let turn_time = self.setup.turn_time;
        let end = self.now + turn_time * turns + turn_time * messages / MESSAGES_PER_TURN;
        self.send(id, end, process.host.take_sends(now));
        if let Some((number, writes)) = process.host.take_batch(now) {
            process.waiting.add(number, writes);
        }
        self.write_next(&mut process, end);

        let deadline = clock.global(process.host.deadline().max(now));
        let (unsynced_bytes, has_failed) =
            (process.waiting.bytes + process.writing.bytes, process.has_failed);
        process.pass_at = None;
        process.busy_until = end;
        let machine = self.machine(id);
        machine.counts.turns += u64::from(turns);
        machine.counts.unsynced_bytes_max = machine.counts.unsynced_bytes_max.max(unsynced_bytes);
        machine.process = Some(process);
        if has_failed { self.crash(id, false) } else { self.request_pass(id, deadline) }
    }

    fn on_event(&mut self, process: &mut Process<S>, now: Instant, event: Event) {
        match event {
            Event::Messages(_, messages) => {
                messages.into_iter().for_each(|message| process.host.receive(now, message));
            }
            Event::Packet(key, packet) => {
                let replica = ReplicaId { group: self.groups[key].id, member: packet.to };
                if process.started.get(&replica) == Some(&key) {
                    process.add_job(replica, Job::Packet(packet));
                }
            }
            Event::Gone(host) => process.host.on_host_gone(now, host),
            Event::Written => self.on_written(process),
            Event::Start(saved) => self.start_replica(process, now, *saved),
            Event::Job(replica, job) => process.add_job(replica, job),
        }
    }

    fn change_replicas(&mut self, process: &mut Process<S>) {
        for change in process.host.take_changes() {
            match change {
                ReplicaChange::Start(saved) => {
                    let at = self.now + self.task_time();
                    self.schedule(at, process.id, Some(process.run), Event::Start(saved));
                }
                ReplicaChange::Stop(id) => {
                    if let Some(replica) = process.take_replica(id) {
                        self.check_removal(&replica);
                        self.stop_replica(replica);
                    }
                }
                other => unreachable!("the simulator does not know {other:?}"),
            }
        }
    }

    /// Begins to write all waiting batches as one, unless a write is in flight.
    fn write_next(&mut self, process: &mut Process<S>, at: Instant) {
        if process.writing.writes.is_empty() && !process.waiting.writes.is_empty() {
            process.writing = mem::take(&mut process.waiting);
            let at = at + self.disk_time(process.id);
            self.schedule(at, process.id, Some(process.run), Event::Written);
        }
    }

    fn on_written(&mut self, process: &mut Process<S>) {
        process.is_blocked = self.machines[&process.id].disk_state.stalled;
        if process.is_blocked {
            return;
        }
        let Batch { number, writes, .. } = mem::take(&mut process.writing);
        if process.wal.persist_groups(&[], &writes).is_err() {
            process.has_failed = true;
            return;
        }
        self.machine(process.id).counts.syncs += 1;
        for GroupWrite { replica, change } in writes {
            match change {
                GroupChange::Write(write) => {
                    let monitor = &self.groups[process.started[&replica]].monitor;
                    monitor.lock().shadow(replica.member).sync(write.ticket);
                }
                GroupChange::Remove => drop(self.machine(process.id).removed.insert(replica)),
                _ => {}
            }
        }
        process.host.on_persisted(number);
    }
}

impl<S: StateMachine> Process<S> {
    fn shed_log(&mut self, now: Instant) {
        let largest = |count| self.files.largest_with_root(count);
        for replica in self.host.replicas_to_shed(now, || self.files.live_bytes(), largest) {
            self.add_job(replica, Job::Shed);
        }
    }

    /// Drops the job unless exactly this replica runs.
    pub(super) fn add_job(&mut self, id: ReplicaId, job: Job) {
        if let Some(replica) = self.replicas.get_mut(&id.group).filter(|it| it.id == id) {
            replica.jobs.push(job);
            self.host.notify(id);
        }
    }

    pub(super) fn take_replica(&mut self, id: ReplicaId) -> Option<Replica<S>> {
        self.replicas.get(&id.group).filter(|replica| replica.id == id)?;
        self.replicas.remove(&id.group)
    }
}

impl Batch {
    fn add(&mut self, number: u64, writes: Vec<GroupWrite>) {
        for GroupWrite { change, .. } in &writes {
            if let GroupChange::Write(write) = change {
                self.bytes += write.entries.size_bytes();
            }
        }
        self.number = number;
        self.writes.extend(writes);
    }
}
