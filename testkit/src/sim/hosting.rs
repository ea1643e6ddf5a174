//! Runs the real [`Host`] in a process. It creates and removes the replicas, and decides on their
//! turns.
//!
//! A pass of a host takes virtual time for each turn and message. Events wait in the inbox
//! meanwhile, so batches grow with the load, and a host can be overloaded.

use std::collections::BTreeMap;
use std::mem;

use kontiki_core::{
    Founding, GroupChange, GroupId, GroupWrite, Instant, NodeId, ReplicaId, Saved, SavedReplica,
};
use kontiki_driver::Input;
use kontiki_driver::host::transfers::{Receiving, Sending};
use kontiki_driver::host::{Host, ReplicaChange};
use kontiki_storage::GroupFiles;

use super::links::{Body, Message};
use super::node::StartFailure;
use super::process::{Event, Process};
use super::replica::{FileJob, Job, Replica, Turn};
use super::shadow::Shadow;
use super::simulator::{Group, GroupKey, Simulator};
use crate::cluster::Image;

/// The number of messages that take as long as one turn.
const MESSAGES_PER_TURN: u32 = 4;

/// The work of a host since the start of the simulation, over all of its restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// The messages that it has sent for its groups.
    pub messages: u64,
    /// The pulses that it has sent: one to each other host in each heartbeat interval.
    pub pulses: u64,
    /// The batches that it has written to its log, each with one sync.
    pub syncs: u64,
    /// The turns of its replicas. A sleeping replica has none.
    pub turns: u64,
    /// The largest size of the entries that have waited for its disk at one time.
    pub unsynced_bytes_max: usize,
}

/// The part of a process that only a host has.
pub(super) struct Hosting {
    pub(super) host: Host,
    files: GroupFiles,
    /// The group of each replica that has started in this run.
    pub(super) started: BTreeMap<ReplicaId, GroupKey>,
    /// The slots for snapshot transfers. A transfer is named by its sender and its receiver.
    pub(super) sending: Sending<(ReplicaId, NodeId)>,
    /// The transfers that have a slot in `sending`.
    granted: Vec<(ReplicaId, NodeId)>,
    pub(super) receiving: Receiving<()>,
    /// The number of messages that this pass has received.
    received: u32,
    pub(super) busy_until: Instant,
}

impl Simulator {
    /// Returns the logic of a host whose process exists.
    pub(crate) fn host(&self, id: NodeId) -> Option<&Host> {
        Some(&self.process(id)?.hosting.as_ref()?.host)
    }

    pub(crate) fn log_bytes(&self, id: NodeId) -> Option<u64> {
        Some(self.process(id)?.hosting.as_ref()?.files.live_bytes())
    }

    pub(crate) fn counts(&self, id: NodeId) -> Counts {
        self.nodes[&id].counts
    }

    /// Calls the logic of a host that is up.
    pub(crate) fn call<T>(&mut self, id: NodeId, call: impl FnOnce(&mut Host) -> T) -> Option<T> {
        let process = self.process_mut(id).filter(|process| !process.is_paused)?;
        let result = call(&mut process.hosting.as_mut()?.host);
        self.handle(id, Event::Timer);
        Some(result)
    }

    /// Removes a replica at the request of the application. Returns `None` unless the host is up.
    pub(crate) fn remove(&mut self, group: GroupId, id: NodeId) -> Option<()> {
        self.call(id, |host| host.remove(group))?;
        for key in self.keys_of(group).collect::<Vec<_>>() {
            self.groups[key].is_abandoned = true;
        }
        Some(())
    }

    /// Stops a replica as if its state machine had failed, until its host restarts.
    pub(crate) fn fail_replica(&mut self, group: GroupId, id: NodeId) {
        self.enter(id, |simulator, process| {
            if let Some(replica) = process.replicas.remove(&group) {
                process.host().on_stopped(replica.id);
                simulator.end_replica(*replica);
            }
        });
    }

    /// Makes a new process a host, with the replicas in its log.
    pub(super) fn start_host(&mut self, process: &mut Process) {
        let (now, saved) = (self.local_time(process), process.wal.saved_groups());
        let host = Host::new(self.setup.config_of(process.id), self.setup.limits, process.run, now);
        let mut host = host.with_saved(saved.replicas, &saved.tombstones, false);
        host.set_hosts(now, &self.nodes[&process.id].founders);
        process.inbox.push(Event::Timer);
        process.hosting = Some(Hosting {
            host,
            files: process.wal.groups(),
            started: BTreeMap::new(),
            sending: Sending::default(),
            granted: Vec::new(),
            receiving: Receiving::default(),
            received: 0,
            busy_until: self.now,
        });
    }

    /// Completes the pass of a working host, and returns the time at which the pass ends.
    pub(super) fn run_host(&mut self, process: &mut Process) -> Option<Instant> {
        let hosting = process.hosting.as_mut().filter(|_| process.exit.is_none())?;
        let now = self.nodes[&process.id].clock.local(self.now);
        let Hosting { host, files, .. } = hosting;
        let largest = |count| files.largest_with_root(count);
        for replica in host.replicas_to_shed(now, || files.live_bytes(), largest) {
            process.queue_job(replica, Job::Shed);
        }
        process.host().on_timer(now);
        let mut turns = 0;
        while let Some(replica) = process.host().next_ready() {
            self.turn(process, replica, |turn| turn.run_hosted())
                .expect("only a running replica has turns");
            turns += 1;
            if process.exit.is_some() {
                return None;
            }
        }
        self.change_replicas(process);
        self.assign_slots(process);

        let hosting = process.hosting.as_mut()?;
        let (turn_time, messages) = (self.setup.turn_time, mem::take(&mut hosting.received));
        let end = self.now + turn_time * turns + turn_time * messages / MESSAGES_PER_TURN;
        hosting.busy_until = end;
        self.send_for_host(process.id, end, hosting.host.take_sends(now));
        if let Some((number, writes)) = hosting.host.take_batch(now) {
            process.waiting.number = number;
            process.waiting.bytes += writes.iter().map(entry_bytes).sum::<usize>();
            process.waiting.groups.extend(writes);
        }
        let unsynced_bytes = process.waiting.bytes + process.writing.bytes;
        let counts = &mut self.node_mut(process.id).counts;
        counts.turns += u64::from(turns);
        counts.unsynced_bytes_max = counts.unsynced_bytes_max.max(unsynced_bytes);
        Some(end)
    }

    pub(super) fn start_hosted(&mut self, process: &mut Process, saved: SavedReplica) {
        let SavedReplica { id, founding, saved, .. } = saved;
        if process.host().replica(id.group).is_none_or(|(current, _)| current != id) {
            return; // It was removed meanwhile.
        }
        let key = self.key_for(id.group, &founding);
        let node = &self.nodes[&process.id];
        if node.removed.contains(&id) {
            let reason = format!("{:?} returns after its tombstone was durable", id.member);
            return self.report_violation(key, reason);
        }
        // The shadow outlives the replica, so it also finds a member that is created twice.
        self.monitor(key).shadows.entry(id.member).or_insert_with(|| {
            let first = Saved::first_start(founding.first_membership(id));
            Shadow::new(Image::found(&first, Vec::new()), node.clock, None)
        });
        let machine = self.make_machine(key, process.id);
        let started =
            machine.and_then(|machine| self.start_replica(process, key, id, saved, machine));
        match started {
            Ok(()) => {
                let hosting = process.hosting.as_mut().expect("the process is a host");
                hosting.started.insert(id, key);
                hosting.host.on_started(id);
            }
            // The disk has failed, or has damage that the next start repairs.
            Err(StartFailure::Unreadable(reason)) => process.fail(reason),
            Err(failure) => {
                self.report_violation(key, format!("{id:?} does not start: {failure:?}"))
            }
        }
    }

    fn change_replicas(&mut self, process: &mut Process) {
        for change in process.host().take_changes() {
            match change {
                ReplicaChange::Start(saved) => {
                    let at = self.now + self.task_time();
                    self.schedule(at, process.id, Some(process.run), Event::Start(saved));
                }
                ReplicaChange::Stop(id) => {
                    if let Some(replica) = process.take_replica(id) {
                        self.check_removal(&replica);
                        self.end_replica(*replica);
                    }
                }
                other => unreachable!("the simulator does not know {other:?}"),
            }
        }
    }

    /// Checks that a host removes only a replica whose removal is committed.
    fn check_removal(&mut self, replica: &Replica) {
        let (key, member) = (replica.key, replica.id.member);
        let monitor = self.monitor(key);
        let ledger = monitor.oracles.ledger();
        let is_removed = ledger.membership_at(ledger.committed()).1.was_removed(member);
        drop(monitor);
        if !is_removed && !self.groups[key].is_abandoned {
            self.report_violation(key, format!("{member:?} is deleted, but still a member"));
        }
    }

    /// Frees the slots of the transfers that have ended, and begins the next ones.
    fn assign_slots(&mut self, process: &mut Process) {
        let Process { hosting: Some(hosting), replicas, .. } = process else { return };
        loop {
            let has_ended = |(id, peer): &mut (ReplicaId, NodeId)| {
                let replica = replicas.get(&id.group).filter(|replica| replica.id == *id);
                replica.is_none_or(|replica| !replica.is_sending(*peer))
            };
            for (_, peer) in hosting.granted.extract_if(.., has_ended) {
                hosting.sending.release(peer.host());
            }
            let Some((_, (id, peer))) = hosting.sending.grant() else { return };
            hosting.granted.push((id, peer));
            if let Some(replica) = replicas.get_mut(&id.group).filter(|replica| replica.id == id)
                && let Some(term) = replica.unsent.remove(&peer)
            {
                self.begin_file(replica, FileJob::Open { peer, term });
            }
        }
    }

    /// Returns the key of a group, which is new when its first replica starts.
    fn key_for(&mut self, id: GroupId, founding: &Founding) -> GroupKey {
        *self.keys.entry((id, founding.fingerprint())).or_insert_with(|| {
            let founder = ReplicaId { group: id, member: founding.founders()[0] };
            self.groups.push(Group::new(id, founding.first_membership(founder)));
            self.groups.len() - 1
        })
    }
}

impl Process {
    pub(super) fn host(&mut self) -> &mut Host {
        &mut self.hosting.as_mut().expect("the process is a host").host
    }

    pub(super) fn receive_as_host(&mut self, now: Instant, message: Message) {
        let Some(hosting) = &mut self.hosting else { return };
        match message.body {
            Body::Hosts(messages) => {
                hosting.received += messages.len() as u32;
                messages.into_iter().for_each(|message| hosting.host.receive(now, message));
            }
            Body::Gone => hosting.host.on_host_gone(now, message.link.0),
            Body::Packet(key, packet) => {
                if hosting.started.get(&packet.to) == Some(&key) {
                    self.queue_job(packet.to, Job::Packet(packet));
                }
            }
            Body::Raft(_) | Body::Exchange(_) => unreachable!("a host runs no root"),
        }
    }

    /// Keeps a job for the next turn of a replica. Drops the job unless exactly this replica runs.
    pub(super) fn queue_job(&mut self, id: ReplicaId, job: Job) {
        if let Some(replica) = self.replica_mut(id) {
            replica.jobs.push(job);
            self.host().notify(id);
        }
    }
}

impl Turn<'_> {
    fn run_hosted(&mut self) {
        let (id, now) = (self.replica.id, self.now);
        self.monitor().now = self.simulator.now;
        self.process.host().begin_turn(now, id, &mut self.replica.driver, &mut self.work);
        self.dispatch();
        for job in mem::take(&mut self.replica.jobs) {
            self.perform(job);
        }
        if self.is_due() {
            self.input(Input::Timer);
        }
        self.process.host().end_turn(now, id, &mut self.replica.driver, &mut self.work);
    }
}

fn entry_bytes(write: &GroupWrite) -> usize {
    match &write.change {
        GroupChange::Write(write) => write.entries.size_bytes(),
        _ => 0,
    }
}
