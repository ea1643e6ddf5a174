//! Starts the threads of a node and the task that runs its driver.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kontiki_core::{Envelope, Incarnation, LogStore, Saved, SnapshotStore};
use kontiki_driver::StateMachine;
use kontiki_driver::trace::{Recorder, Run, Sink};
use tokio::sync::{mpsc, oneshot};

use crate::clock::Clock;
use crate::engine::{Engine, Groups};
use crate::error::{StartError, StopReason};
use crate::handle::Handle;
use crate::persist::{self, Persist};
use crate::replica::{Facilities, Replica, Seed};
use crate::transport::{Notice, Peers};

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
    let persist: Persist<L> = |store, writes, _| store.persist(writes);
    start_with(config, saved, parts, persist, |_| Ok(None), async {})
}

/// Starts an engine. `groups` gets the facilities of the root. The node counts as stopped only after
/// `close` has completed.
pub(crate) fn start_with<L: LogStore, T: Peers, S: StateMachine>(
    config: Config,
    saved: Saved,
    parts: Parts<L, T, S>,
    persist: Persist<L>,
    groups: impl FnOnce(&Facilities) -> Result<Option<Box<dyn Groups>>, StartError>,
    close: impl Future<Output = ()> + Send + 'static,
) -> Result<Handle<S::Response>, StartError> {
    let clock = Clock::start();
    config.validate()?;
    let Parts { store, snapshots, transport, inbox, machine } = parts;
    let (raft, knowledge, reader) = (config.raft.clone(), store.knowledge(), store.reader());
    let (id, disk) = (raft.id, raft.incarnation.map(Incarnation::get));
    let recorder = config.trace.clone().map(|sink| Recorder::new(run(clock, disk), sink));
    let (facilities, mut threads) =
        Facilities::start(config, clock, Arc::default(), (1, usize::MAX))?;
    let seed = Seed { raft, saved, knowledge, reader, snapshots, transport, machine, hosted: None };
    let (mut root, link, stopped) = Replica::new(&facilities, seed)?;
    if let Some(voters) = root.driver.raft().awaited_voters() {
        tracing::warn!(voters = ?voters.collect::<Vec<_>>(), "this node was restored from a copy; it \
            takes no part until these voters have reported");
    }
    let groups = groups(&facilities)?;
    let storage = persist::start(store, persist, Arc::clone(root.completions()), clock);
    let (writes, storage_thread) = storage.map_err(StartError::Thread)?;
    threads.extend(storage_thread);
    if let Some(mut recorder) = recorder.clone() {
        recorder.start(clock.now(), root.driver.raft());
        root.driver.observe(Box::new(recorder));
    }
    let (running, handles) = oneshot::channel();
    let engine = Engine { root, groups, handles, inbox, writes };
    tokio::spawn(async move {
        let reason = engine.run(threads).await;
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
    Ok(Handle::new(link, running))
}

/// Returns the identity of this run for the trace: the time of day at its start.
fn run(clock: Clock, disk: Option<u64>) -> Run {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX);
    Run { number: now / 1000, disk, epoch_nanos: now.saturating_sub(clock.now().0) }
}
