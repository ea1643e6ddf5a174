//! Assembles a node from a log, a transport and a state machine, and starts its threads and its
//! event loop. The types of the parts are erased first, so the engine is not compiled for each of
//! them.
//!
//! The node counts as stopped only after its event loop has ended and its parts are closed.

use std::io;
use std::sync::Arc;

use kontiki_core::{Incarnation, Knowledge, LogStore, Saved, SnapshotStore};
use kontiki_driver::StateMachine;
use kontiki_driver::trace::{Recorder, Run};
use kontiki_platform::{Boxed, Platform, Threads};
use tokio::sync::oneshot;

use crate::clock::Clock;
use crate::engine::completion::Completions;
use crate::engine::config::Config;
use crate::engine::erased::{AnyMachine, AnyReader};
use crate::engine::persist::{Persist, Writes};
use crate::engine::replica::{AnswerOf, Facilities, Replica, ReplicaParts};
use crate::engine::{Engine, Groups};
use crate::error::{StartError, StopReason};
use crate::handle::Handle;
use crate::peers::{Endpoint, Inbox, OwnTransport, Peers, Records};

/// The components of a node.
pub struct Parts<L, T, S> {
    /// The id of the group. Nodes with different ids refuse each other.
    pub cluster_id: u64,
    /// The identity of this copy of the log. Draw it at random when you create the log, and store it so that
    /// neither survives without the other. By it, the group notices a node that has lost its log.
    pub disk: Incarnation,
    /// The log.
    pub store: L,
    /// The snapshots.
    pub snapshots: Arc<dyn SnapshotStore>,
    /// The function that starts the connections to the other nodes, as for
    /// [`Builder::transport`](crate::Builder::transport).
    pub transport: T,
    /// The state machine.
    pub machine: S,
}

/// Starts a node on any log store, transport and state machine. `saved` is the state that the store
/// has recovered. [`Builder`](crate::Builder) does all this with the store and the transport of
/// this crate.
///
/// The transport delivers to an [`Endpoint`], which refuses a member that has lost its
/// [disk](Parts::disk), and stops that member. A new group begins when all of its founders run.
///
/// # Errors
/// Returns an error if the settings or the recovered state are invalid, or if the transport does not
/// start; see [`StartError`].
///
/// # Panics
/// Panics outside of a tokio runtime.
#[doc(alias("StartNode", "NewRaft"))]
pub fn start<L, T, S>(
    config: Config,
    mut saved: Saved,
    parts: Parts<L, impl FnOnce(Endpoint) -> io::Result<T>, S>,
) -> Result<Handle<S::Response>, StartError>
where
    L: LogStore,
    T: Peers,
    S: StateMachine,
{
    let Parts { cluster_id, disk, store, snapshots, transport, machine } = parts;
    saved.incarnation = Some(disk);
    let records = Records::new(cluster_id, config.raft.id, disk);
    let commit = saved.hard_state.commit.max(saved.snapshot.index);
    let started =
        OwnTransport::start(records, &saved.memberships, commit, &snapshots, |endpoint| {
            Ok(Box::new(transport(endpoint)?))
        });
    let (transport, inbox) = started.map_err(|error| {
        StartError::new(
            crate::error::StartErrorKind::Transport,
            format!("cannot start the transport: {error}"),
        )
    })?;
    let endpoint = transport.endpoint();
    let launch = Launch {
        config,
        saved,
        log: OpenLog::new(store, |store, writes, _| store.persist(writes)),
        snapshots,
        transport: Arc::new(transport),
        inbox,
        machine: AnyMachine::new(machine),
        groups: None,
        close: Box::pin(async {}),
    };
    let node = launch.start()?;
    node.link().metrics.endpoint.get_or_init(|| endpoint);
    Ok(node)
}

/// The parts of a node after type erasure. Only the type of the responses is left.
pub(crate) struct Launch<R> {
    pub(crate) config: Config,
    pub(crate) saved: Saved,
    pub(crate) log: OpenLog<R>,
    pub(crate) snapshots: Arc<dyn SnapshotStore>,
    pub(crate) transport: Arc<dyn Peers>,
    pub(crate) inbox: Inbox,
    pub(crate) machine: AnyMachine<R>,
    /// Starts the other groups of a host, with the facilities of the root.
    pub(crate) groups: Option<StartGroups>,
    /// The node counts as stopped only after this has completed.
    pub(crate) close: Boxed<'static, ()>,
}

pub(crate) type StartGroups = Box<dyn FnOnce(&Facilities) -> Result<Box<dyn Groups>, StartError>>;

/// A log store whose type is erased.
pub(crate) struct OpenLog<R> {
    knowledge: Knowledge,
    reader: AnyReader,
    start: StartWrites<R>,
}

type StartWrites<R> = Box<dyn FnOnce(Completions<AnswerOf<R>>) -> io::Result<(Writes, Threads)>>;

impl<R: Send + 'static> OpenLog<R> {
    pub(crate) fn new<L: LogStore>(store: L, persist: Persist<L>) -> Self {
        Self {
            knowledge: store.knowledge(),
            reader: AnyReader::new(store.reader()),
            start: Box::new(move |root| Writes::start(store, persist, root)),
        }
    }
}

impl<R: Send + 'static> Launch<R> {
    pub(crate) fn start(self) -> Result<Handle<R>, StartError> {
        let Self { config, mut saved, log, snapshots, transport, inbox, machine, groups, close } =
            self;
        let OpenLog { knowledge, reader, start: start_writes } = log;
        saved.knowledge = knowledge;
        let clock = Clock::start();
        config.validate()?;
        let raft = config.raft.clone();
        let (id, disk) = (raft.id, saved.incarnation.map(Incarnation::get));
        let recorder =
            config.trace.clone().map(|sink| Recorder::new(trace_identity(clock, disk), sink));
        let (facilities, apply_threads) =
            Facilities::start(config, clock, Arc::default(), 1, None)?;
        let parts =
            ReplicaParts { raft, saved, reader, snapshots, transport, machine, hosted: None };
        let (mut root, link, stopped) = Replica::new(&facilities, parts)?;
        if let Some(voters) = root.driver.raft().awaited_voters() {
            let voters: Vec<_> = voters.map(|voter| format!("{voter:#}")).collect();
            tracing::warn!(
                ?voters,
                "this node was restored from a copy; it \
            takes no part until these voters have reported"
            );
        }
        let groups = groups.map(|start| start(&facilities)).transpose()?;
        let storage = start_writes(Arc::clone(root.completions()));
        let (writes, storage_thread) = storage.map_err(StartError::thread)?;
        if let Some(mut recorder) = recorder.clone() {
            recorder.start(clock.now(), root.driver.raft());
            root.driver.observe(Box::new(recorder));
        }
        let (running, handles) = oneshot::channel();
        let engine = Engine { root, groups, handles, inbox, writes, withheld: None };
        kontiki_platform::spawn(async move {
            let reason = engine.run([apply_threads, storage_thread]).await;
            if let Some(recorder) = recorder {
                recorder.stop(clock.now(), id);
            }
            close.await;
            match &reason {
                StopReason::Shutdown => tracing::info!("stopped"),
                failed => tracing::error!("stopped: {failed}"),
            }
            stopped.send_replace(Some(reason));
        });
        Ok(Handle::new(link, running))
    }
}

/// Returns the identity under which the trace records this start of the node: its time of day.
pub(crate) fn trace_identity(clock: Clock, disk: Option<u64>) -> Run {
    let since_1970 = Platform::current().unix_time();
    let now = u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX);
    Run { number: now / 1000, disk, epoch_nanos: now.saturating_sub(clock.now().0) }
}
