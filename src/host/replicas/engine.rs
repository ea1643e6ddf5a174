//! The multi-Raft event loop, for all groups besides the root (the group of all hosts).
//!
//! Each iteration, a *turn*, takes the inputs, steps the replicas that are ready, and ends with one
//! batch of messages and one log write for all of them (group commit). The rules are in
//! `kontiki_driver::host`; this module connects them to the log, the transport and the threads.
//!
//! No replica starts until the root has committed the identity of this disk. Replicas start and
//! stop on other threads, one at a time in each group: a successor starts only after its
//! predecessor's jobs have ended and its predecessor's files are deleted. That deletion waits until
//! the removal is durable. A replica that fails stops alone, and the other groups continue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use kontiki_core::{
    GroupId, HostMessage, Instant, Membership, NodeId, Raft, ReplicaId, SavedReplica,
};
use kontiki_driver::host::{Host, HostLimits, ReplicaChange, ReplicaState};
use kontiki_driver::sessions::Answer;
use kontiki_driver::threshold::Threshold;
use kontiki_platform::{JoinSet, Platform, Threads};
use kontiki_storage::SavedGroups;
use rustc_hash::FxHashMap;
use tokio::sync::{mpsc, oneshot};

use super::admission;
use super::factory::{Factory, Launch, Launched};
use super::turn::span;
use crate::engine::completion::Completion;
use crate::engine::mailbox::Mailbox;
use crate::engine::persist::{Job, Writes};
use crate::engine::replica::{Facilities, Replica};
use crate::engine::slots::Slots;
use crate::engine::{Groups, drain};
use crate::error::{StartError, StartErrorKind as Kind, StopReason};
use crate::host::cluster::{Cluster, is_leaving};
use crate::host::files::Files;
use crate::host::table::{self, ReplicaTable, StartFailure};
use crate::sync::watch;

/// The maximum number of batches that are taken from each channel in one turn.
const DRAIN_MAX: Threshold = Threshold { usual: 64, shrunk: 1 };
/// The bounds on the number of threads for the state machines. Within them, there is one for each
/// core.
const THREADS: (usize, usize) = (2, 16);
/// The maximum number of replica starts in the queue of those threads. Running replicas share that
/// queue, and would otherwise apply nothing until the last replica has started.
const STARTS_MAX: Threshold = Threshold { usual: 64, shrunk: 1 };

/// The maximum number of calls in the engine's queue. Further callers wait (backpressure).
pub(in crate::host) const CALLS_MAX: usize = 1024;

/// A function that the engine calls in its next turn.
pub(in crate::host) type Call = Box<dyn FnOnce(&mut HostGroups) + Send>;

/// A function that the engine calls with each replica that has started.
type OnStarted = Box<dyn Fn(&Arc<table::Running>) + Send>;

/// The inputs that the groups of a host need, besides the facilities of the root.
pub(crate) struct Setup {
    pub(in crate::host) cluster: Arc<Cluster>,
    pub(in crate::host) table: Arc<ReplicaTable>,
    pub(in crate::host) files: Arc<Files>,
    pub(in crate::host) on_started: OnStarted,
    pub(in crate::host) calls: mpsc::Receiver<Call>,
    pub(in crate::host) factory: Arc<Factory>,
    pub(in crate::host) limits: HostLimits,
    pub(in crate::host) saved: SavedGroups,
    pub(in crate::host) is_restored: bool,
    pub(in crate::host) control: mpsc::Receiver<Vec<HostMessage>>,
    pub(in crate::host) bulk: mpsc::Receiver<Vec<HostMessage>>,
}

pub(crate) struct HostGroups {
    pub(in crate::host) host: Host,
    cluster: Arc<Cluster>,
    table: Arc<ReplicaTable>,
    files: Arc<Files>,
    on_started: OnStarted,
    pub(in crate::host) factory: Arc<Factory>,
    pub(in crate::host) facilities: Arc<Facilities>,
    threads: Threads,
    /// False until the root has committed the identity of this disk. Until then, the host knows no
    /// other hosts, and neither starts nor creates a replica; see [`admission`].
    pub(in crate::host) is_open: bool,
    hosts: Arc<Membership>,
    /// The time until which this host has promised to accept no replica, because it is about to
    /// leave the root.
    empty_until: Instant,
    control: mpsc::Receiver<Vec<HostMessage>>,
    bulk: mpsc::Receiver<Vec<HostMessage>>,
    calls: mpsc::Receiver<Call>,
    received: Vec<Vec<HostMessage>>,
    called: Vec<Call>,
    events: Arc<Mailbox<Event>>,
    running: FxHashMap<GroupId, Running>,
    /// The groups whose replica has entries that their leader contradicts.
    pub(in crate::host) contradicted: BTreeSet<GroupId>,
    /// The groups whose replica is starting or stopping on other threads.
    changing: BTreeMap<GroupId, Changing>,
    /// The replicas that wait for their start. Their groups are in `changing`.
    unstarted: VecDeque<Box<SavedReplica>>,
    /// The number of starts that the pool has not completed.
    starts: usize,
    /// The callers that wait for a replica of a host that is not open yet.
    awaiting_admission: Vec<oneshot::Sender<Infallible>>,
    stopping: JoinSet<()>,
    /// The last durable batch, and the callers that wait for later ones.
    persisted: u64,
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
}

struct Running {
    id: ReplicaId,
    hosted: Box<Replica<Answer>>,
    stopped: watch::Sender<Option<StopReason>>,
}

#[derive(Default)]
struct Changing {
    /// The successor, which starts once no job of the present replica is left.
    next: Option<Box<SavedReplica>>,
    /// A removed replica, whose files are deleted before that.
    removed: Option<ReplicaId>,
    /// The waiters, which are woken by dropping these senders when the start or stop has ended.
    callers: Vec<oneshot::Sender<Infallible>>,
}

enum Event {
    Persisted(u64),
    Started(ReplicaId, Box<Result<Launched, StartFailure>>),
    Stopped(GroupId),
}

impl HostGroups {
    pub(crate) fn start(setup: Setup, root: &Facilities) -> Result<Self, StartError> {
        let earlier_groups = if setup.is_restored {
            BTreeSet::new() // The root names them again.
        } else {
            setup.files.states.read_earlier_groups().map_err(|error| Kind::Storage.error(error))?
        };
        let saved = setup.saved;
        let threads = Platform::current().cores().clamp(THREADS.0, THREADS.1);
        let (config, wakeup) = (root.config.clone(), Arc::clone(&root.wakeup));
        let (facilities, threads) =
            Facilities::start(config, root.clock, wakeup, threads, Some(Slots::default()))?;
        if !saved.damaged.is_empty() {
            tracing::warn!(groups = ?saved.damaged, "the log was damaged; these groups are repaired \
                from their other members");
        }
        let is_open = crate::saved::was_admitted(&saved.replicas);
        let mut host = Host::new(
            root.config.raft.clone(),
            setup.limits,
            kontiki_platform::random(),
            root.clock.now(),
        );
        host.set_earlier_groups(earlier_groups);
        let mut groups = Self {
            host: host.with_saved(saved.replicas, &saved.tombstones, setup.is_restored),
            cluster: setup.cluster,
            table: setup.table,
            files: setup.files,
            on_started: setup.on_started,
            factory: setup.factory,
            facilities,
            threads,
            is_open,
            hosts: Arc::default(),
            empty_until: Instant(0),
            control: setup.control,
            bulk: setup.bulk,
            calls: setup.calls,
            received: Vec::new(),
            called: Vec::new(),
            events: Mailbox::new(&root.wakeup, None),
            running: FxHashMap::default(),
            contradicted: BTreeSet::new(),
            changing: BTreeMap::new(),
            unstarted: VecDeque::new(),
            starts: 0,
            awaiting_admission: Vec::new(),
            stopping: JoinSet::new(),
            persisted: 0,
            waiting: VecDeque::new(),
        };
        saved.tombstones.iter().for_each(|id| groups.on_removed(*id));
        Ok(groups)
    }

    /// Returns a receiver that completes when all changes so far are durable.
    pub(in crate::host) fn durable(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.push_back((self.host.last_batch(), sender));
        receiver
    }

    /// Returns a receiver that closes when the group's replica may have started. `None` if this host
    /// has none.
    pub(in crate::host) fn start_of(
        &mut self,
        group: GroupId,
    ) -> Option<oneshot::Receiver<Infallible>> {
        self.host.replica(group)?;
        self.start_and_stop();
        let (sender, receiver) = oneshot::channel();
        let callers = if self.is_open {
            self.changing.get_mut(&group).map(|changing| &mut changing.callers)
        } else {
            Some(&mut self.awaiting_admission)
        };
        if let Some(callers) = callers {
            callers.retain(|caller| !caller.is_closed());
            callers.push(sender);
        }
        Some(receiver)
    }

    /// Refuses new replicas for as long as a request to remove this host may be in flight.
    pub(in crate::host) fn stay_empty(&mut self) {
        self.empty_until = self.facilities.clock.now() + self.facilities.config.call_timeout;
        self.host.set_leaving(true);
    }

    pub(in crate::host) fn list(&self) -> Vec<(GroupId, String, ReplicaState)> {
        let kind = |group| self.host.replica(group).map_or("", |(_, founding)| founding.kind());
        self.host
            .replicas()
            .map(|(id, state)| (id.group, kind(id.group).to_owned(), state))
            .collect()
    }

    /// Updates the list of hosts from the root's membership.
    fn follow(&mut self, now: Instant, root: &Raft) {
        if !self.is_open && admission::is_admitted(root) {
            self.is_open = true;
            self.awaiting_admission.clear();
        }
        if self.is_open && !Arc::ptr_eq(&self.hosts, root.membership()) {
            self.hosts = Arc::clone(root.membership());
            self.host.set_hosts(now, &self.hosts);
        }
        self.host.set_leaving(now < self.empty_until || is_leaving(root.membership(), root.id()));
        self.host.set_root_slow(root.is_stalled());
        self.host.set_root_stalled(root.is_stuck());
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Persisted(batch) => {
                self.persisted = batch;
                self.host.on_persisted(batch);
            }
            Event::Started(id, started) => self.on_started(id, *started),
            Event::Stopped(group) => self.end_change(group),
        }
    }

    fn start_and_stop(&mut self) {
        if !self.cluster.has_root() || !self.is_open {
            return;
        }
        for change in self.host.take_changes() {
            match change {
                ReplicaChange::Start(saved) => match self.changing.get_mut(&saved.id.group) {
                    Some(changing) => changing.next = Some(saved),
                    None => self.queue_start(saved),
                },
                ReplicaChange::Stop(id) => {
                    self.table.on_stopping(id.group, &StopReason::Removed);
                    self.table.set(id.group, None);
                    self.stop_replica(id.group, StopReason::Removed);
                    self.on_removed(id);
                }
                _ => {}
            }
        }
        while let Some(saved) = self.unstarted.pop_front_if(|_| self.starts < STARTS_MAX.get()) {
            self.start_replica(*saved);
        }
    }

    fn queue_start(&mut self, saved: Box<SavedReplica>) {
        self.changing.insert(saved.id.group, Changing::default());
        self.unstarted.push_back(saved);
    }

    /// Calls the factory on the pool, because it runs the application's code and reads the disk.
    fn start_replica(&mut self, saved: SavedReplica) {
        let id = saved.id;
        self.starts += 1;
        self.contradicted.extend(saved.saved.knowledge.contradiction.map(|_| id.group));
        let launch = Launch {
            saved,
            config: self.host.config_of(id),
            facilities: Arc::clone(&self.facilities),
            cluster: Arc::clone(&self.cluster),
            table: Arc::clone(&self.table),
            files: Arc::clone(&self.files),
        };
        let (factory, events) = (Arc::clone(&self.factory), Arc::clone(&self.events));
        let runtime = tokio::runtime::Handle::current();
        self.facilities.pool.run(move || {
            let _runtime = runtime.enter();
            let _span = span(id.group).entered();
            let started = launch.call(&*factory);
            events.send(Event::Started(id, Box::new(started)));
        });
    }

    fn on_started(&mut self, id: ReplicaId, started: Result<Launched, StartFailure>) {
        self.starts -= 1;
        let is_removed = self.host.replica(id.group).is_none_or(|(present, _)| present != id);
        match started {
            Ok(Launched { mut hosted, running, stopped }) => {
                hosted.take_mail(); // The engine has ignored the earlier wake-ups for this mail.
                self.running.insert(id.group, Running { id, hosted, stopped });
                if is_removed {
                    return self.stop_replica(id.group, StopReason::Removed);
                }
                let running = Arc::new(running);
                (self.on_started)(&running);
                self.table.set(id.group, Some(Ok(running)));
                self.host.on_started(id);
            }
            Err(_) if is_removed => {}
            Err(failure) => {
                tracing::error!(group = %id.group, reason = failure.0, "cannot start a replica");
                self.table.set(id.group, Some(Err(failure)));
                self.host.on_stopped(id);
            }
        }
        self.end_change(id.group);
    }

    fn stop_replica(&mut self, group: GroupId, reason: StopReason) {
        let Some(Running { id, hosted, stopped }) = self.running.remove(&group) else { return };
        self.changing.entry(group).or_default();
        let jobs_ended = hosted.stop(id, &reason, &mut self.host);
        let events = Arc::clone(&self.events);
        self.stopping.spawn(async move {
            jobs_ended.await;
            stopped.send_replace(Some(reason));
            events.send(Event::Stopped(group));
        });
    }

    fn on_removed(&mut self, id: ReplicaId) {
        self.contradicted.remove(&id.group);
        let is_busy = self.changing.contains_key(&id.group);
        let changing = self.changing.entry(id.group).or_default();
        changing.next = None;
        changing.removed = Some(id);
        if !is_busy {
            self.end_change(id.group);
        }
    }

    fn delete_files(&mut self, id: ReplicaId) {
        let tombstone = self.durable();
        let files = Arc::clone(&self.files);
        let blocking = self.facilities.blocking.clone();
        let events = Arc::clone(&self.events);
        self.stopping.spawn(async move {
            if tombstone.await.is_ok()
                && let Ok(Err(error)) = blocking.run(move || files.states.delete(id)).await
            {
                tracing::error!(group = %id.group, reason = %error, "cannot delete the state of a removed replica");
            }
            events.send(Event::Stopped(id.group));
        });
    }

    fn end_change(&mut self, group: GroupId) {
        while self.stopping.try_join_next().is_some() {}
        let removed = self.changing.get_mut(&group).and_then(|changing| changing.removed.take());
        if let Some(id) = removed.filter(|id| self.files.states.exist(*id)) {
            return self.delete_files(id);
        }
        if let Some(saved) = self.changing.remove(&group).and_then(|changing| changing.next) {
            self.queue_start(saved);
        }
    }

    fn give_turn(&mut self, now: Instant, id: ReplicaId) {
        let Some(running) = self.running.get_mut(&id.group).filter(|it| it.id == id) else {
            return;
        };
        let Some(reason) = running.hosted.turn(now, id, &mut self.host) else { return };
        if let Some(kontiki_core::Stop::Contradiction(_)) = running.hosted.work.stop {
            self.contradicted.insert(id.group);
        }
        if !matches!(reason, StopReason::Shutdown | StopReason::Removed) {
            tracing::error!(group = %id.group, %reason, "a replica has stopped");
        }
        self.table.on_stopping(id.group, &reason);
        self.stop_replica(id.group, reason);
    }

    /// Ends a turn with one send and one log write for all groups (group commit).
    fn flush(&mut self, now: Instant, writes: &Writes) {
        let mut sends = self.host.take_sends(now);
        if !sends.is_empty()
            && let Some(transport) = self.cluster.transport.upgrade()
        {
            transport.send_to_hosts(&mut sends);
        }
        if let Some((batch, changes)) = self.host.take_batch(now) {
            let events = Arc::clone(&self.events);
            writes.send(Job::Groups(
                changes,
                Box::new(move || _ = events.send(Event::Persisted(batch))),
            ));
        }
        while let Some((_, caller)) =
            self.waiting.pop_front_if(|(batch, _)| *batch <= self.persisted)
        {
            let _ = caller.send(()); // Ignore the error: the call has timed out.
        }
    }
}

impl Groups for HostGroups {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for lane in [&mut self.control, &mut self.bulk] {
            if let Poll::Ready(Some(messages)) = lane.poll_recv(context) {
                self.received.push(messages);
                return Poll::Ready(());
            }
        }
        if let Poll::Ready(Some(call)) = self.calls.poll_recv(context) {
            self.called.push(call);
            return Poll::Ready(());
        }
        Poll::Pending
    }

    fn deadline(&self) -> Instant {
        self.host.deadline()
    }

    fn is_restoring(&self) -> bool {
        self.host.lacks_groups()
    }

    fn take_inputs(&mut self) {
        drain(&mut self.control, &mut self.received, DRAIN_MAX.get());
        drain(&mut self.bulk, &mut self.received, 2 * DRAIN_MAX.get());
        self.events.take().into_iter().for_each(|event| self.on_event(event));
        drain(&mut self.calls, &mut self.called, CALLS_MAX);
        for id in self.facilities.wakeup.take_replicas() {
            if let Some(running) =
                self.running.get_mut(&id.group).filter(|running| running.id == id)
            {
                running.hosted.take_mail();
            }
            self.host.notify(id);
        }
    }

    fn turn(&mut self, now: Instant, root: &Raft, gone: &[NodeId], writes: &Writes) -> bool {
        self.follow(now, root);
        self.received.drain(..).flatten().for_each(|message| self.host.receive(now, message));
        gone.iter().for_each(|host| self.host.on_host_gone(now, *host));
        std::mem::take(&mut self.called).into_iter().for_each(|call| call(self));
        self.host.on_timer(now);
        let mut has_worked = false;
        while let Some(id) = self.host.next_ready() {
            self.give_turn(now, id);
            has_worked = true;
        }
        self.start_and_stop();
        self.flush(now, writes);
        has_worked
    }

    fn expire_logs(&mut self) {
        self.host
            .expire_logs(self.files.log.largest(usize::MAX).into_iter().map(|(id, _)| id.group));
    }

    fn shed_log(&mut self, now: Instant) -> bool {
        for group in self.host.groups_to_compact(now) {
            if let Some(replica) = self.table.running(group) {
                replica.completions.send(Completion::LogIsOld);
            }
        }
        let files = &self.files.log;
        let largest = |count| files.largest_with_root(count);
        let chosen = self.host.replicas_to_shed(now, || files.live_bytes(), largest);
        for replica in chosen.iter().filter_map(|id| self.table.running(id.group)) {
            replica.completions.send(Completion::LogIsFull);
        }
        chosen.iter().any(|id| id.group == GroupId::ROOT)
    }

    fn stop(
        mut self: Box<Self>,
        reason: &StopReason,
        writes: &Writes,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        for group in self.running.keys().copied().collect::<BTreeSet<_>>() {
            self.stop_replica(group, reason.clone());
        }
        self.flush(self.facilities.clock.now(), writes);
        self.table.clear();
        // Replicas that are starting keep the thread pool alive, and its threads exit only once it
        // is dropped.
        self.events.close();
        let (mut stopping, threads) =
            (std::mem::take(&mut self.stopping), std::mem::take(&mut self.threads));
        Box::pin(async move {
            // Not `join_all`, which panics if the runtime cancels the tasks.
            while stopping.join_next().await.is_some() {}
            threads.join().await;
        })
    }
}
