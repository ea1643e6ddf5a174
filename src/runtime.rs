//! Starts the threads of a node and the task that runs its driver.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kontiki_core::{Envelope, Incarnation, Instant, LogStore, Raft, Saved, SnapshotStore};
use kontiki_driver::trace::{Recorder, Run, Sink};
use kontiki_driver::{Applier, Driver, DurableState, Settings, SnapshotPolicy, StateMachine};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::apply;
use crate::clock::Clock;
use crate::completion::Completion;
use crate::engine::{Engine, Views};
use crate::error::{StartError, StopReason};
use crate::handle::Handle;
use crate::link::{Link, Shared};
use crate::metrics::{CommitTimer, Sources};
use crate::persist;
use crate::status::{Leadership, LeadershipWatch, Members, Status};
use crate::transfers::Transfers;
use crate::transport::{Notice, Peers, Questions, ReportReceiver};

/// The maximum number of requests in the driver's queue. Further callers wait.
const REQUESTS_MAX: usize = 4096;

/// The settings of a node: those of the core, and those of the engine.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the core.
    pub raft: kontiki_core::Config,
    /// The longest time that a call may take. A call waits for a leader until one election timeout
    /// before its end. Default 7 s.
    pub call_timeout: Duration,
    /// The maximum size of the commands that are pending on this node, from the call to the answer.
    /// Further callers wait. Default 64 MiB.
    pub proposing_bytes_max: usize,
    /// The number of applied entries after which the next snapshot is taken. Default 100 000.
    pub snapshot_entries: u64,
    /// The size of the applied entries after which the next snapshot is taken. Default 64 MiB.
    pub snapshot_bytes: u64,
    /// Records every event and effect of the core. Default: off.
    pub trace: Option<Sink>,
}

impl Config {
    /// Returns the default settings of the engine with these settings of the core.
    pub fn new(raft: kontiki_core::Config) -> Self {
        Self {
            raft,
            call_timeout: Duration::from_secs(7),
            proposing_bytes_max: 64 << 20,
            snapshot_entries: 100_000,
            snapshot_bytes: 64 << 20,
            trace: None,
        }
    }

    pub(crate) fn validate(&self) -> Result<(), StartError> {
        let wrong = |reason| Err(StartError::Settings(reason));
        let (most, entry) = (self.proposing_bytes_max, self.raft.entry_bytes_max);
        if most < entry {
            return wrong(format!(
                "proposing_bytes_max ({most}) is less than entry_bytes_max ({entry}), so the \
                 largest entry could never be proposed; increase it"
            ));
        }
        if self.call_timeout.is_zero() {
            return wrong("call_timeout is zero, so every call would fail; set it to 7 s".into());
        }
        for (name, value) in
            [("snapshot_entries", self.snapshot_entries), ("snapshot_bytes", self.snapshot_bytes)]
        {
            if value == 0 {
                return wrong(format!("{name} is zero; set it to at least 1"));
            }
        }
        Ok(())
    }
}

/// The components of a node.
pub struct Parts<L, T, S> {
    /// The log.
    pub store: L,
    /// The snapshots.
    pub snapshots: Arc<dyn SnapshotStore>,
    /// The connections to the other nodes.
    pub transport: Arc<T>,
    /// The messages from the other nodes.
    pub inbox: Inbox,
    /// The state machine.
    pub machine: S,
}

/// The channels into which a transport puts the messages that it receives.
#[derive(Debug)]
pub struct Inbox {
    /// Elections, heartbeats and read rounds.
    pub control: mpsc::Receiver<Vec<Envelope>>,
    /// Entries, and messages that must stay in order with them.
    pub bulk: mpsc::Receiver<Vec<Envelope>>,
    /// Events of the transport and of the disk.
    pub notices: mpsc::Receiver<Notice>,
}

/// Starts a node on any log store, transport and state machine. `saved` is the state that the store
/// has recovered. [`Builder`](crate::Builder) does all this with the store and the transport of
/// this crate.
///
/// # Errors
/// Returns an error if the settings or the recovered state are invalid; see [`StartError`].
///
/// # Panics
/// Panics outside of a tokio runtime.
pub fn start<L, T, S>(
    config: Config,
    saved: Saved,
    parts: Parts<L, T, S>,
) -> Result<Handle<S::Response>, StartError>
where
    L: LogStore,
    T: Peers,
    S: StateMachine,
{
    start_with(config, saved, parts, async {})
}

/// Starts a node. It counts as stopped only after `close` has completed.
pub(crate) fn start_with<L, T, S>(
    config: Config,
    saved: Saved,
    parts: Parts<L, T, S>,
    close: impl Future<Output = ()> + Send + 'static,
) -> Result<Handle<S::Response>, StartError>
where
    L: LogStore,
    T: Peers,
    S: StateMachine,
{
    let clock = Clock::start();
    config.validate()?;
    let Parts { store, snapshots, transport, inbox, mut machine } = parts;
    kontiki_driver::preview(&mut machine, &store.reader(), &saved);
    let (applied, base) = (saved.applied, saved.log.base().index);
    let durable_state = DurableState::at_start(&saved, machine.durable(), &*snapshots);
    let durable_state =
        durable_state.map_err(|reason| StartError::Snapshot { applied, base, reason })?;
    let policy = SnapshotPolicy { entries: config.snapshot_entries, bytes: config.snapshot_bytes };
    let (timeout, heartbeat) = (config.raft.election_timeout, config.raft.heartbeat_interval);
    let (entry_bytes_max, most) = (config.raft.entry_bytes_max, config.proposing_bytes_max);
    let disk = config.raft.incarnation.map(Incarnation::get);
    let recorder = config.trace.map(|sink| Recorder::new(run(clock, disk), sink));
    let raft = Raft::restore(config.raft, saved, rand::random(), Instant(0))?;
    let raft = raft.with_knowledge(store.knowledge());
    if let Some(contradiction) = raft.contradiction() {
        return Err(StartError::Contradiction(contradiction));
    }
    if let Some(voters) = raft.awaited_voters() {
        tracing::warn!(voters = ?voters.collect::<Vec<_>>(), "this node was restored from a copy; it \
            takes no part until these voters have reported");
    }

    let (reports, completions) = mpsc::unbounded_channel();
    let (requests, requested) = mpsc::channel(REQUESTS_MAX);
    let (running, handles) = oneshot::channel();
    let (leadership, leadership_seen) = watch::channel(Leadership::of(&raft));
    let (members, members_seen) = watch::channel(Members::of(&raft));
    let (applied, applied_seen) = watch::channel(raft.applied_index());
    let (stopped, stopped_seen) = watch::channel(None);
    let status = Arc::new(Mutex::new(Status::of(&raft, &Transfers::default())));
    let reader = store.reader();
    let applier = Arc::new(Applier::new(machine, reader.clone(), Arc::clone(&snapshots)));
    let applying = apply::start(Arc::clone(&applier), reports.clone());
    let (tasks, apply_thread) = applying.map_err(StartError::Thread)?;
    let storage = persist::start(store, reports.clone());
    let (writes, storage_thread) = storage.map_err(StartError::Thread)?;
    transport.on_membership_changed(raft.membership());
    let views = Views { leadership, members, applied, status: Arc::clone(&status) };
    let settings = Settings { election_timeout: timeout, policy, durable_state };
    let id = raft.id();
    let leader = LeadershipWatch(leadership_seen.clone());
    let queue = reports.clone();
    // Ignore the error: the driver has stopped.
    let receiver =
        ReportReceiver::new(move |report| drop(queue.send(Completion::Question(report))));
    let questions = Questions::start(id, &transport, leader, config.call_timeout, receiver);
    // Keep the last election timeout for the leader's answer.
    let retry_timeout = config.call_timeout.saturating_sub(timeout);
    let driver = Driver::new(raft, settings).with_retry_timeout(retry_timeout);
    let mut driver = driver.with_reports(heartbeat);
    if let Some(mut recorder) = recorder.clone() {
        recorder.start(clock.now(), driver.raft());
        driver.observe(Box::new(recorder));
    }
    let commits = CommitTimer::new(driver.raft().last().index);
    let metrics = Sources::new(&commits);
    let engine = Engine {
        driver,
        work: Default::default(),
        clock,
        shutdown_grace: timeout,
        send_grace: heartbeat,
        report_timeout: timeout,
        requested,
        handles,
        inbox,
        completions,
        reports,
        transport,
        reader,
        writes,
        applier,
        tasks,
        queued: 0,
        snapshots: Arc::clone(&snapshots),
        transfers: Transfers::default(),
        builder: Default::default(),
        shutting_down: None,
        views,
        commits,
    };
    tokio::spawn(async move {
        let reason = engine.run([storage_thread, apply_thread]).await;
        if let Some(recorder) = recorder {
            recorder.stop(clock.now(), id);
        }
        close.await;
        match &reason {
            StopReason::Shutdown => tracing::info!("stopped"),
            failed => tracing::error!("stopped: {failed}"),
        }
        // Ignore the error: no handle is left.
        let _ = stopped.send(Some(reason));
    });
    let link = Link::new(Shared {
        requests,
        budget: Arc::new(Semaphore::new(most.min(Semaphore::MAX_PERMITS))),
        entry_bytes_max,
        call_timeout: config.call_timeout,
        leadership: leadership_seen,
        members: members_seen,
        applied: applied_seen,
        stopped: stopped_seen,
        clock,
        status,
        questions,
        snapshots,
        metrics,
    });
    Ok(Handle::new(link, running))
}

/// Returns the identity of this run for the trace: the time of day at its start.
fn run(clock: Clock, disk: Option<u64>) -> Run {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX);
    Run { number: now / 1000, disk, epoch_nanos: now.saturating_sub(clock.now().0) }
}
