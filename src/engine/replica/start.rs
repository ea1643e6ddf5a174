//! Starts a replica from its durable state, and creates the [`Link`] through which callers reach
//! it.
//!
//! [`Facilities`] has the thread pools and the limits that replicas share: waiting requests,
//! pending bytes, blocking jobs and snapshots. The *root* (a node's only group, or the group of all
//! hosts) has its own, and all other groups of a host share one set. So busy groups cannot use up
//! the root's permits, and the number of threads does not grow with the groups.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use kontiki_core::{ReplicaId, Saved, SnapshotStore};
use kontiki_driver::clock::ReplicatedClock;
use kontiki_driver::start::{ReplicaKind, Start, StartFailed};
use kontiki_driver::threshold::Threshold;
use kontiki_driver::{Applier, SnapshotPolicy};
use kontiki_platform::{Platform, Pool, Threads, Work};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::tasks::Worker;
use super::{Replica, Views};
use crate::clock::Clock;
use crate::engine::blocking::Blocking;
use crate::engine::commits::CommitTimer;
use crate::engine::completion::Completion;
use crate::engine::config::Config;
use crate::engine::erased::{AnyMachine, AnyReader};
use crate::engine::link::{FOREVER, Link, LinkState};
use crate::engine::mailbox::{Mailbox, Wakeup};
use crate::engine::pacer::Pacer;
use crate::engine::proposing::{OpenRuns, ProposalGate};
use crate::engine::slots::Slots;
use crate::engine::slow_tasks::SlowTasks;
use crate::engine::sources::Sources;
use crate::error::{StartError, StopReason};
use crate::peers::{Peers, ReportReceiver, Rpcs};
use crate::status::transfers::Transfers;
use crate::status::{Leadership, LeadershipWatch, Members, Status};
use crate::sync::watch;
use kontiki_driver::sessions::linger::{HostLoad, Linger};

/// The maximum number of requests that wait for the engine. Further callers wait.
const REQUESTS_MAX: Threshold = Threshold { usual: 4096, shrunk: 8 };
/// The maximum number of reads of files and of other blocking jobs at once.
const BLOCKING_MAX: usize = 8;
/// The maximum number of queries, and of other jobs that lock a state, at once.
const LOCKING_MAX: usize = 64;
/// The maximum number of threads that replace the threads which slow groups occupy.
const SPARE_THREADS_MAX: usize = 32;
/// The maximum number of snapshots that are written at once.
const BUILDING_MAX: usize = 2;
/// The maximum number of diverged or lost states that are replaced at once. Each takes a thread.
const FETCHING_MAX: usize = 4;
/// The time between the digest checks of different groups, and the longest delay of one. A check
/// costs as much as dozens of commands, however small its group is.
const CHECK_SPACING: Duration = Duration::from_millis(10);
const CHECK_DELAY_MAX: Duration = Duration::from_secs(10);
const STALL_WARNING_PAUSE: Duration = Duration::from_secs(30);

/// The threads and budgets of replicas. The root has its own, and all other groups share one set.
pub(crate) struct Facilities {
    pub(crate) config: Config,
    pub(crate) clock: Clock,
    pub(crate) wakeup: Arc<Wakeup>,
    pub(crate) pool: Pool,
    /// The maximum number of tasks of one replica in the pool. Only a single thread keeps several in
    /// order.
    pub(super) queued_max: usize,
    pub(crate) blocking: Blocking,
    locking: Blocking,
    pub(super) building: Blocking,
    /// The slots for sending snapshots. The root needs none.
    pub(super) slots: Option<Slots>,
    /// A permit for each request that may still wait for the engine.
    pub(super) request_permits: Arc<Semaphore>,
    /// A permit for each byte of commands that may still become pending.
    pub(crate) budget: Arc<Semaphore>,
    fetching: Arc<Semaphore>,
    checks: Pacer,
    host_load: HostLoad,
    /// The earliest time of the next warning about a stalled disk.
    stall_warning_at: Mutex<kontiki_core::Instant>,
    pub(super) slow_tasks: SlowTasks,
}

/// The durable state of a replica, and its connections.
pub(crate) struct ReplicaParts<R> {
    pub(crate) raft: kontiki_core::Config,
    pub(crate) saved: Saved,
    pub(crate) reader: AnyReader,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    pub(crate) transport: Arc<dyn Peers>,
    pub(crate) machine: AnyMachine<R>,
    /// The id of the replica on its host, unless it is the root.
    pub(crate) hosted: Option<ReplicaId>,
}

/// A replica, its link, and the sender of the reason why it has stopped.
pub(crate) type Created<R> = (Replica<R>, Link<R>, watch::Sender<Option<StopReason>>);

impl Facilities {
    /// Warns of a stalled write, once for all replicas that wait for the disk.
    pub(super) fn warn_of_stall(&self) {
        let now = self.clock.now();
        let mut due = self.stall_warning_at.lock();
        if *due <= now {
            *due = now + STALL_WARNING_PAUSE;
            tracing::warn!(
                disk_stall_timeout = ?self.config.raft.disk_stall_timeout,
                "a write to the log is stalled; check the disk of the data directory"
            );
        }
    }

    /// Starts the threads. They end when the facilities are dropped.
    pub(crate) fn start(
        mut config: Config,
        clock: Clock,
        wakeup: Arc<Wakeup>,
        threads: usize,
        slots: Option<Slots>,
    ) -> Result<(Arc<Self>, Threads), StartError> {
        config.call_timeout = config.call_timeout.min(FOREVER);
        let (mut pool, handles) = Pool::start(Work::Apply, threads).map_err(StartError::thread)?;
        if threads > 1 {
            pool.allow_spares(SPARE_THREADS_MAX);
        }
        let permits = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        let facilities = Self {
            clock,
            wakeup,
            pool,
            queued_max: if threads == 1 { usize::MAX } else { 1 },
            blocking: Blocking::new(BLOCKING_MAX),
            locking: Blocking::new(LOCKING_MAX),
            building: Blocking::new(BUILDING_MAX),
            slots,
            stall_warning_at: Mutex::default(),
            slow_tasks: SlowTasks::new(clock),
            request_permits: permits(REQUESTS_MAX.get()),
            budget: permits(config.proposing_bytes_max),
            fetching: permits(FETCHING_MAX),
            checks: Pacer::new(CHECK_SPACING, CHECK_DELAY_MAX),
            host_load: HostLoad::default(),
            config,
        };
        Ok((Arc::new(facilities), handles))
    }
}

impl<R: Send + 'static> Replica<R> {
    /// Restores a replica. This reads from its log and its snapshots.
    pub(crate) fn new(
        facilities: &Arc<Facilities>,
        parts: ReplicaParts<R>,
    ) -> Result<Created<R>, StartError> {
        let ReplicaParts { raft, saved, reader, snapshots, transport, mut machine, hosted } = parts;
        let Facilities { config, clock, wakeup, .. } = &**facilities;
        let start = Start {
            kind: if hosted.is_some() { ReplicaKind::Hosted } else { ReplicaKind::Root },
            config: raft,
            saved,
            policy: SnapshotPolicy {
                entries: config.snapshot_entries,
                bytes: config.snapshot_bytes,
            },
            call_timeout: config.call_timeout,
            seed: kontiki_platform::random(),
        };
        let driver =
            start.restore(clock.now(), &mut machine, &reader, &*snapshots).map_err(start_error)?;
        let time = ReplicatedClock::new(config.raft.election_timeout);
        let driver = driver.with_streams().with_clock(time.clone());
        let raft = driver.raft();
        transport.on_membership_changed(raft.membership());

        let requests = Mailbox::new(wakeup, hosted);
        let completions = Mailbox::new(wakeup, hosted);
        let (leadership, leadership_seen) = watch::channel(Leadership::of(raft));
        let (members, members_seen) = watch::channel(Members::of(raft));
        let (applied, applied_seen) = watch::channel(raft.applied_index());
        let (is_removed, is_removed_seen) = watch::channel(false);
        let (stopped, stopped_seen) = watch::channel(None);
        let status = Arc::new(Mutex::new(Status::of(raft, &Transfers::default())));
        let queue = Arc::clone(&completions);
        let reports =
            ReportReceiver::new(move |report| _ = queue.send(Completion::ReportRequest(report)));
        let leader = LeadershipWatch(leadership_seen.clone());
        let commits = CommitTimer::new(raft.last().index);
        let (_alive, jobs_ended) = oneshot::channel();
        let worker = Arc::new(Worker {
            applier: Applier::new(machine, reader.clone(), Arc::clone(&snapshots))
                .with_clock(time.clone()),
            completions,
            work_clock: clock.for_work(),
            has_failed: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            _alive,
        });
        let weak = Arc::downgrade(&worker);
        let link = Link::new(LinkState {
            requests: Arc::clone(&requests),
            request_permits: Arc::clone(&facilities.request_permits),
            budget: Arc::clone(&facilities.budget),
            budget_bytes: config.proposing_bytes_max,
            proposals: ProposalGate::new(),
            callers: config.callers,
            host_load: facilities.host_load.clone(),
            fetching: Arc::clone(&facilities.fetching),
            blocking: facilities.blocking.clone(),
            locking: facilities.locking.clone(),
            checks: facilities.checks.clone(),
            key_memory_bytes: config.key_memory_bytes,
            entry_bytes_max: config.raft.entry_bytes_max,
            call_timeout: config.call_timeout,
            leadership: leadership_seen,
            members: members_seen,
            applied: applied_seen,
            applied_late: Mutex::default(),
            is_removed: is_removed_seen,
            has_asked_to_leave: AtomicBool::new(false),
            stopped: stopped_seen,
            clock: *clock,
            time,
            election_timeout: config.raft.election_timeout,
            status: Arc::clone(&status),
            rpcs: Rpcs::start(raft.id(), &transport, leader, config.call_timeout, reports),
            snapshots: Arc::clone(&snapshots),
            capture: Box::new(move || weak.upgrade().ok_or("it has stopped")?.capture()),
            metrics: Sources::new(&commits),
            platform: Platform::current(),
            runtime: tokio::runtime::Handle::current(),
            host: Default::default(),
            first_id: Default::default(),
            origin: Default::default(),
            save: Default::default(),
            changed_at: Default::default(),
            is_unfounded: AtomicBool::new(false),
            unfinished_capture_bytes: Default::default(),
            down: Mutex::default(),
            remnant: Mutex::default(),
        });
        let replica = Self {
            driver,
            work: Default::default(),
            facilities: Arc::clone(facilities),
            link: link.downgrade(),
            requests,
            taken_requests: Vec::new(),
            taken_completions: Vec::new(),
            transport,
            reader,
            worker,
            jobs_ended: Some(jobs_ended),
            has_room: true,
            queued: 0,
            busy_since: clock.now(),
            apply_wait: Default::default(),
            runs: OpenRuns::new(),
            proposals: Linger::new(config.callers),
            proposed: Vec::new(),
            forwarded: Default::default(),
            reads: Linger::new(config.callers),
            readers: Vec::new(),
            snapshots,
            transfers: Transfers::default(),
            space_watch: None,
            changed_at: kontiki_core::Index::ZERO,
            shutting_down: None,
            views: Views { leadership, members, applied, is_removed, status },
            commits,
            resignations: 0,
            is_hosted: hosted.is_some(),
        };
        Ok((replica, link, stopped))
    }
}

fn start_error(failure: StartFailed) -> StartError {
    match failure {
        StartFailed::Snapshot { applied, base, reason } => {
            StartError::snapshot(applied, base, &reason)
        }
        StartFailed::Restore(error) => error.into(),
    }
}
