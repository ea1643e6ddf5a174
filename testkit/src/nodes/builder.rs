//! Configures a group in memory, and starts each node on its simulated disk.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki::machine::{self, Config, Handle, Parts, StateMachine};
use kontiki::membership::{Change, Membership};
use kontiki::{App, Node, NodeId, StartError, StartErrorKind};
use kontiki_core::Incarnation;
use kontiki_platform::Platform;
use kontiki_storage::{Identity, Options, Recovered, StateKept, Wal};

use super::network::Network;
use super::{Nodes, Running};
use crate::disk::SimDisk;
use crate::seeded::{Seeded, log_options};

/// The settings of a group in memory; [`Nodes::builder`] creates them.
#[must_use]
pub struct NodesBuilder {
    count: u64,
    seed: Option<u64>,
    changes: Vec<Box<Setting>>,
}

type Setting = dyn Fn(&mut Config) + Send + Sync;

impl NodesBuilder {
    #[track_caller]
    pub(super) fn new(count: u64) -> Self {
        assert!(count > 0, "cannot start 0 nodes; a group needs at least one");
        Self { count, seed: None, changes: Vec::new() }
    }

    /// Makes the run repeatable: the seed decides the elections, the time of day begins in 2030, and
    /// the nodes use no threads. So a state machine must not wait for the test.
    ///
    /// # Panics
    /// Panics unless tokio's time is paused.
    #[track_caller]
    pub fn seed(mut self, seed: u64) -> Self {
        assert!(
            kontiki_platform::is_time_paused(),
            "a seed needs virtual time; use #[tokio::test(start_paused = true)]"
        );
        self.seed = Some(seed);
        self
    }

    /// Changes the settings of each node, at each of its starts. `config.raft.id` names the node.
    pub fn configure(mut self, change: impl Fn(&mut Config) + Send + Sync + 'static) -> Self {
        self.changes.push(Box::new(change));
        self
    }

    /// Multiplies the heartbeat interval and all timeouts by `factor`. A test that sleeps for hours
    /// of virtual time then spends less real time on heartbeats.
    pub fn scale_timeouts(self, factor: u32) -> Self {
        self.configure(move |config| {
            config.raft.heartbeat_interval *= factor;
            config.raft.election_timeout *= factor;
            config.raft.disk_stall_timeout *= factor;
            config.call_timeout *= factor;
        })
    }

    /// Starts nodes of an [`App`]. `app` returns the first state, and is called at each start.
    ///
    /// # Panics
    /// Panics if the settings are invalid, and outside of a tokio runtime.
    #[track_caller]
    pub fn start<A: App>(self, app: impl Fn() -> A + Send + Sync + 'static) -> Nodes<Node<A>> {
        self.found(launch_app(app))
    }

    /// Starts nodes of a [`StateMachine`]. `open` returns the state machine of a node, and is called
    /// at each of its starts.
    ///
    /// # Panics
    /// Panics if the settings are invalid, and outside of a tokio runtime.
    #[track_caller]
    pub fn start_machine<S: StateMachine>(
        self,
        open: impl Fn(NodeId) -> S + Send + Sync + 'static,
    ) -> Nodes<Handle<S::Response>> {
        self.found(Box::new(move |startup| {
            let machine = open(startup.config.raft.id);
            startup.start(machine)
        }))
    }

    #[track_caller]
    fn found<N: Running>(self, launch: Launch<N>) -> Nodes<N> {
        let numbers = 1..=self.count;
        let founders = Membership::new(numbers.clone().filter_map(NodeId::new));
        let founders = founders.expect("the count is not zero");
        // With these records, the first election needs only a majority.
        let records: Vec<_> =
            founders.voters().map(|id| Change::SetIncarnation(id, disk_id())).collect();
        let founders = founders.changed(&records, |_| false).expect("they are members");
        let seeded = self.seed.map(|seed| Arc::new(Seeded::new(seed)));
        let platform = seeded.clone().map_or_else(Platform::current, |seeded| Platform::of(seeded));
        let mut nodes = Nodes {
            seeded,
            platform,
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            network: Arc::default(),
            settings: self,
            launch,
        };
        for number in numbers {
            nodes.create(number, &founders);
        }
        nodes
    }

    pub(super) fn config(&self, id: NodeId) -> Config {
        let mut config = Config::new(kontiki_core::Config::new(id));
        self.changes.iter().for_each(|change| change(&mut config));
        config
    }

    pub(super) fn election_timeout(&self) -> Duration {
        self.config(NodeId::new(1).expect("not zero")).raft.election_timeout
    }
}

impl fmt::Debug for NodesBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodesBuilder").field("count", &self.count).finish_non_exhaustive()
    }
}

/// Creates the state of a node, and starts the node.
pub(super) type Launch<N> = Box<dyn Fn(Startup) -> Result<N, StartError> + Send + Sync>;

pub(super) fn launch_app<A: App>(app: impl Fn() -> A + Send + Sync + 'static) -> Launch<Node<A>> {
    Box::new(move |startup| Node::start_with(app(), |machine| startup.start(machine)))
}

/// A node that has opened its log.
pub(super) struct Startup {
    config: Config,
    log: Wal,
    recovered: Recovered,
    network: Arc<Network>,
}

impl Startup {
    /// Opens the log on `disk`, or creates it with `founders`.
    pub(super) fn open(
        config: Config,
        disk: &SimDisk,
        founders: &Membership,
        network: &Arc<Network>,
    ) -> Result<Self, StartError> {
        let dir = Path::new("/raft");
        let options = Options {
            // The engine checks whether the state machine needs the snapshot.
            state_kept: StateKept::Elsewhere,
            ..log_options(disk)
        };
        let identity =
            Identity { cluster_id: 0, node_id: config.raft.id, incarnation: disk_id().get() };
        let (log, recovered) = match Wal::identity_in(dir, &options).map_err(storage_error)? {
            Some(_) => Wal::open(dir, identity.owner(), &options).map_err(storage_error)?,
            None => Wal::create(dir, identity, founders, &options).map_err(storage_error)?,
        };
        Ok(Self { config, log, recovered, network: Arc::clone(network) })
    }

    fn start<S: StateMachine>(self, machine: S) -> Result<Handle<S::Response>, StartError> {
        let Self { config, log, recovered, network } = self;
        let snapshots = Arc::new(log.snapshots());
        let transport = |endpoint| Ok(network.connect(endpoint));
        let saved = recovered.into_saved(machine.applied());
        let parts =
            Parts { cluster_id: 0, disk: disk_id(), store: log, snapshots, transport, machine };
        machine::start(config, saved, parts)
    }
}

/// Returns the identity of every disk, because no node gets a second one.
fn disk_id() -> Incarnation {
    Incarnation::new(1).expect("not zero")
}

fn storage_error(error: impl fmt::Display) -> StartError {
    StartError::new(StartErrorKind::Storage, error.to_string())
}
