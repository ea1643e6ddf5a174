//! Configures and starts a node on the write-ahead log and the gRPC transport of this project.

mod addresses;
mod archive;
mod auto_join;
mod causes;
mod connect;
mod disaster;
mod encryption;
mod founding;
mod host;
pub(crate) mod import;
mod join;
mod listen;
mod lost_state;
mod network;
mod open;
mod opened;
mod provisional;
mod rejoin;
mod servers;

use std::path::PathBuf;
use std::time::Duration;

use kontiki_core::{Index, Lease};
use kontiki_driver::trace::Sink;
use kontiki_driver::{App, Runner, StateMachine};
use kontiki_grpc::{CallerLimits, PeerPort, PeerTls};
use kontiki_platform::{Boxed, Platform};

use crate::app::{Node, typed};
use crate::engine::config::{Callers, Config};
use crate::error::StartError;
use crate::handle::Handle;
use crate::host::{HostLimits, OnRemoved, Placement};

pub use auto_join::JoinAs;
use open::Program;
pub use opened::Opened;

/// The delay of commit indexes for followers that do not wait for them. Under load, the next append
/// carries them earlier.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(1);

/// The largest command. A message has room for two, and HTTP/2 limits it to 2 GiB.
const ENTRY_BYTES_MAX: usize = 1000 << 20;

/// The settings of a node; [`Node::builder`] creates them. Most nodes need
/// [`members`](Self::members) and [`data_dir`](Self::data_dir) only: the defaults are safe, and
/// suit a group within one region.
///
/// ```no_run
/// # async fn example(app: impl kontiki::App) -> Result<(), kontiki::StartError> {
/// let node = kontiki::Node::builder(1)
///     .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
///     .data_dir("/var/lib/my-service/raft")
///     .start(app)
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Builder {
    platform: Platform,
    id: u64,
    cluster_id: Option<u64>,
    founders: Vec<(u64, String)>,
    metadata: Vec<(u64, String)>,
    join: Vec<String>,
    may_found: bool,
    rejoins: bool,
    joins_as: Option<JoinAs>,
    data_dir: PathBuf,
    is_restored: bool,
    applied: Index,
    backup: Option<PathBuf>,
    recovery: Option<disaster::Recovery>,
    address: Option<String>,
    listen: Vec<String>,
    port: Option<PeerPort>,
    tls: Option<PeerTls>,
    /// Set if the secret is not one for members.
    wrong_secret: Option<String>,
    has_open_admin: bool,
    config: Settings,
    segment_bytes: Option<u64>,
    snapshot_bytes_per_second: Option<u64>,
    host_limits: HostLimits,
    on_removed: OnRemoved,
    placement: Option<Placement>,
    caller_limits: Option<CallerLimits>,
    report: causes::Report,
}

/// The settings of the engine. `None` selects the default.
#[derive(Clone, Debug, Default)]
struct Settings {
    heartbeat_interval: Option<Duration>,
    election_timeout: Option<Duration>,
    entry_bytes_max: Option<usize>,
    recent_bytes_max: Option<usize>,
    snapshot_entries: Option<u64>,
    snapshot_bytes: Option<u64>,
    log_retention: Option<Duration>,
    log_retention_bytes: Option<u64>,
    call_timeout: Option<Duration>,
    disk_stall_timeout: Option<Duration>,
    lease: Option<Lease>,
    trace: Option<Sink>,
    callers: Callers,
}

impl Node<()> {
    /// Returns the settings of the node `id`, to start it with. Zero is not an id. Never give an id
    /// to a second node of the group, not even that of a removed one.
    pub fn builder(id: u64) -> Builder {
        Builder::new(id)
    }
}

/// The group, and this node's place in it.
impl Builder {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            platform: Platform::current(),
            id,
            cluster_id: None,
            founders: Vec::new(),
            metadata: Vec::new(),
            join: Vec::new(),
            may_found: true,
            rejoins: false,
            joins_as: None,
            data_dir: PathBuf::from("raft"),
            is_restored: false,
            applied: Index::ZERO,
            backup: None,
            recovery: None,
            address: None,
            listen: Vec::new(),
            port: None,
            tls: None,
            wrong_secret: None,
            has_open_admin: false,
            config: Settings::default(),
            segment_bytes: None,
            snapshot_bytes_per_second: None,
            host_limits: HostLimits::default(),
            on_removed: OnRemoved::default(),
            placement: None,
            caller_limits: None,
            report: StartError::into_textual,
        }
    }

    /// Sets the number of the group, 0 by default. Groups tell each other apart without it, but only a
    /// number catches a node that is started with the directory of another. A node that joins a group
    /// or restarts takes its number, and refuses to start with another one. A group that was
    /// [restored](Self::found_from_backup) or [recovered](Self::recover) has a number derived from this one,
    /// which is accepted too.
    #[must_use]
    pub fn cluster_id(mut self, cluster_id: u64) -> Self {
        self.cluster_id = Some(cluster_id);
        self
    }

    /// Creates a group with these voters. Each has an id and the address (`host:port`) at which the
    /// other members reach it. Use the same list on all of them; it includes this node. Without a
    /// list, the node creates a group of its own.
    ///
    /// A node with an empty directory first asks the others. If they belong to a group already, it joins
    /// that group if it is expected there, and fails otherwise. So a longer list adds no member; use
    /// [`auto_join`](Self::auto_join) or [`Handle::change_membership`].
    ///
    /// Later starts read the members from the log, and take only the addresses from this list: the node
    /// looks for the others there, and its own entry is its [`address`](Self::address).
    #[must_use]
    pub fn members<A: Into<String>>(mut self, members: impl IntoIterator<Item = (u64, A)>) -> Self {
        self.founders.extend(members.into_iter().map(|(id, address)| (id, address.into())));
        self
    }

    /// Sets the [metadata](kontiki_core::Member::metadata) of an initial member: text of the
    /// application, such as an HTTP address or a zone, of at most 1024 bytes. Use the same values
    /// on all initial members. Every node reads them with [`Handle::membership`];
    /// [`Handle::change_membership`] changes them.
    #[must_use]
    pub fn metadata(mut self, id: u64, metadata: impl Into<String>) -> Self {
        self.metadata.push((id, metadata.into()));
        self
    }

    /// Joins the group that has members at these addresses, instead of creating one. First add this
    /// node to the group with [`Handle::change_membership`] on any member, or let it
    /// [ask](Self::auto_join).
    ///
    /// Keep the addresses for later starts. The node needs them if it stopped before it received
    /// the list of members, or if all members that it knows were replaced.
    #[must_use]
    pub fn join<A: Into<String>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.join.extend(addresses.into_iter().map(Into::into));
        self
    }

    /// Sets the directory of the log and the snapshots, which belongs to this node alone. It is
    /// created if it does not exist. `raft` by default. A relative path is resolved at the start. The
    /// node stops if the directory is removed or replaced.
    #[must_use]
    pub fn data_dir(mut self, data_dir: impl Into<PathBuf>) -> Self {
        self.data_dir = data_dir.into();
        self
    }

    /// Tells the node that its directory was put back from a copy, such as a disk image, so that it
    /// has forgotten its latest votes and entries. Use this for the first start afterwards only.
    ///
    /// The node neither votes nor acknowledges entries until all other voters have reported their
    /// state, also if it restarts meanwhile. [`Status::awaited_voters`](crate::status::Status) names
    /// them. Remove a voter that is gone for good. On a host, the only voter of a group waits for all
    /// other hosts, because the group may have spread to them since the copy.
    #[must_use]
    pub fn rolled_back(mut self) -> Self {
        self.is_restored = true;
        self
    }

    /// The earlier name of [`rolled_back`](Self::rolled_back).
    #[must_use]
    pub fn restored(self) -> Self {
        self.rolled_back()
    }

    /// Tells [`open`](Self::open) the [applied](StateMachine::applied) index in the state machine's own
    /// files. A node whose log is missing then fails before it joins its group, and so
    /// [`rejoin`](Self::rejoin) replaces no member that could not start.
    /// [`start_machine`](Self::start_machine) does this by itself.
    #[must_use]
    pub fn applied(mut self, index: Index) -> Self {
        self.applied = index;
        self
    }
}

/// Timeouts and limits.
impl Builder {
    /// Sets how often the leader sends heartbeats. 100 ms by default.
    #[must_use]
    pub fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.config.heartbeat_interval = Some(interval);
        self
    }

    /// Sets the time scale of elections. Followers replace a silent leader after half of it, or
    /// after all of it if long pauses are usual. A node without a leader campaigns after one to two
    /// times as long, at random. A leader that does not hear from a majority for this long steps
    /// down. 1 s by default; at least five heartbeats.
    #[must_use]
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.config.election_timeout = Some(timeout);
        self
    }

    /// Sets the longest time that a command, a linearizable read or a membership change may take. A
    /// call waits for a leader until one election timeout before its end, so make this at least three
    /// election timeouts. By default seven election timeouts, and at least 7 s.
    #[must_use]
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.config.call_timeout = Some(timeout);
        self
    }

    /// Sets the size of the largest command, in bytes. 8 MiB by default, and at most 1000 MiB.
    #[must_use]
    pub fn entry_bytes_max(mut self, bytes: usize) -> Self {
        self.config.entry_bytes_max = Some(bytes);
        self
    }

    /// Sets how many bytes of recent entries are kept in memory. 32 MiB by default.
    #[must_use]
    pub fn recent_bytes_max(mut self, bytes: usize) -> Self {
        self.config.recent_bytes_max = Some(bytes);
        self
    }

    /// Sets the size of a file of the log, in bytes. 64 MiB by default.
    #[must_use]
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = Some(bytes);
        self
    }

    /// Sets after how many entries another snapshot is taken. 100 000 by default.
    #[must_use]
    pub fn snapshot_entries(mut self, entries: u64) -> Self {
        self.config.snapshot_entries = Some(entries);
        self
    }

    /// Sets after how many bytes of the log another snapshot is taken. 64 MiB by default.
    #[must_use]
    pub fn snapshot_bytes(mut self, bytes: u64) -> Self {
        self.config.snapshot_bytes = Some(bytes);
        self
    }

    /// Sets how long entries stay in the log after they were written, even if a snapshot covers
    /// them. A follower that was away for less receives entries instead of a snapshot. 60 s by
    /// default.
    #[must_use]
    pub fn log_retention(mut self, time: Duration) -> Self {
        self.config.log_retention = Some(time);
        self
    }

    /// Sets the most bytes of entries that [`log_retention`](Self::log_retention) keeps. On disk,
    /// the log also contains the entries since the last snapshot. 512 MiB by default.
    #[must_use]
    pub fn log_retention_bytes(mut self, bytes: u64) -> Self {
        self.config.log_retention_bytes = Some(bytes);
        self
    }

    /// Limits the bytes of snapshots that this node sends per second, to all others together. No
    /// limit by default.
    #[must_use]
    pub fn snapshot_bytes_per_second(mut self, bytes: u64) -> Self {
        self.snapshot_bytes_per_second = Some(bytes);
        self
    }

    /// Sets how long a write to the log may take before the disk counts as stalled. The node then
    /// warns, and a leader transfers its leadership if another voter's disk is much faster. 3 s by default.
    #[must_use]
    pub fn disk_stall_timeout(mut self, timeout: Duration) -> Self {
        self.config.disk_stall_timeout = Some(timeout);
        self
    }

    /// Allows reads under a [lease](crate::Consistency::Lease), which need no message to other
    /// nodes. They are linearizable only while the clocks of all nodes gain or lose less than
    /// `clock_error_ppm` parts per million; `margin` shortens the lease in addition. Give the same
    /// values on all nodes. Off by default.
    #[must_use]
    pub fn lease_reads(mut self, clock_error_ppm: u32, margin: Duration) -> Self {
        self.config.lease = Some(Lease { clock_error_ppm, margin });
        self
    }

    /// Records every event and effect of the consensus core, for `kontiki-testkit` to check and
    /// draw. The node waits for the sink, so it must be quick.
    #[must_use]
    pub fn trace(mut self, sink: Sink) -> Self {
        self.config.trace = Some(sink);
        self
    }

    /// Lets a batch wait up to 2 ms for the callers that were just answered. Use this if they are clients
    /// in other processes, whose next calls take a round trip to arrive.
    #[must_use]
    pub fn remote_callers(mut self) -> Self {
        self.config.callers = Callers::Remote;
        self
    }

    /// Reports failures of the directory, the address and joining as [`StartError::Failed`], which
    /// contains their kind, instead of as the variants that contain only a message.
    #[deprecated(note = "call `StartError::kind`, which needs no setting")]
    #[must_use]
    pub fn typed_errors(mut self) -> Self {
        self.report = std::convert::identity;
        self
    }

    /// Starts the node: opens or creates its log, listens, and joins the group. `app` is the state
    /// of a new group, and should be the same on all founders: the first leader replicates its own.
    /// An existing group ignores `app`.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is changed on disk unless the settings are in order.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn start<A: App>(self, app: A) -> Result<Node<A>, StartError> {
        let machine = Runner::new(app).map_err(StartError::State)?.erase();
        let opened = self.open_for(Program::App).await?;
        let started = opened.start_app(typed::of::<A>(), machine, None)?;
        Ok(Node::new(started.handle, started.service))
    }

    /// Starts the node with a state machine that you have implemented yourself.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is changed on disk unless the settings are in order.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn start_machine<S: StateMachine>(
        self,
        machine: S,
    ) -> Result<Handle<S::Response>, StartError> {
        self.applied(machine.applied()).open().await?.start(machine)
    }

    /// Binds the node's address and opens or creates its log, but does not join the group yet. Use
    /// this for a state machine with files of its own: open them afterwards, when no other process
    /// can run this node. With [`rejoin`](Self::rejoin), name their [`applied`](Self::applied) index.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is changed on disk unless the settings are in order.
    pub async fn open(self) -> Result<Opened, StartError> {
        self.open_for(Program::Machine).await
    }

    /// The future is boxed, so that it is compiled here and not in each program.
    fn open_for(self, program: Program) -> Boxed<'static, Result<Opened, StartError>> {
        let report = self.report;
        let platform = self.platform.clone();
        let opening = Box::pin(open::open(self, program));
        Box::pin(async move { platform.scope(opening).await.map_err(report) })
    }
}

impl Settings {
    /// Returns the time for which a start waits for its group or for its own name.
    fn start_patience(&self) -> Duration {
        self.election_timeout.unwrap_or_default().max(Duration::from_secs(1)) * 10
    }

    /// Returns the validated configuration of the engine and of the core.
    fn config(&self, id: kontiki_core::NodeId) -> Result<Config, StartError> {
        let mut raft = kontiki_core::Config::new(id);
        set(&mut raft.heartbeat_interval, self.heartbeat_interval);
        set(&mut raft.election_timeout, self.election_timeout);
        raft.commit_notice_delay = COMMIT_NOTICE_DELAY;
        set(&mut raft.entry_bytes_max, self.entry_bytes_max);
        set(&mut raft.recent_bytes_max, self.recent_bytes_max);
        set(&mut raft.log_retention, self.log_retention);
        set(&mut raft.log_retention_bytes, self.log_retention_bytes);
        set(&mut raft.disk_stall_timeout, self.disk_stall_timeout);
        raft.lease = self.lease;
        raft.validate()?;
        if raft.entry_bytes_max > ENTRY_BYTES_MAX {
            return Err(StartError::Settings(format!(
                "entry_bytes_max is {}, more than a message can carry; set it to at most \
                 {ENTRY_BYTES_MAX}, and split larger commands",
                raft.entry_bytes_max
            )));
        }
        let mut config = Config::new(raft);
        config.proposing_bytes_max = config.proposing_bytes_max.max(config.raft.entry_bytes_max);
        set(&mut config.call_timeout, self.call_timeout);
        set(&mut config.snapshot_entries, self.snapshot_entries);
        set(&mut config.snapshot_bytes, self.snapshot_bytes);
        config.trace = self.trace.clone();
        config.callers = self.callers;
        config.validate()?;
        Ok(config)
    }
}

fn set<T>(setting: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *setting = given;
    }
}
