//! The second phase of a start: [`Opened`] has its log and its listeners, but takes no part in its
//! group yet. It starts the transport, the engine and the background tasks, in that order.
//!
//! A directory with the groups of a multi-Raft host is refused unless it is started as a host. The
//! background tasks, such as scrubbing and checkpoints, end with the node. A failure of the file
//! with the tables stops the node.

#[cfg(feature = "grpc-plaintext")]
mod grpc;
mod lost_state;
mod transport;

use std::path::PathBuf;
use std::sync::Arc;

use kontiki_core::{GroupId, Incarnation, NodeId, ReplicaId, SnapshotStore};
use kontiki_driver::protocol::AnyApp;
use kontiki_driver::sessions::Answer;
use kontiki_driver::{Runner, StateMachine};
use kontiki_platform::Platform;
use kontiki_storage::{Options, Recovered, Wal};

#[cfg(feature = "grpc-plaintext")]
pub(super) use self::grpc::{Grpc, HostSettings};
use self::transport::Connected;
#[cfg(not(feature = "grpc-plaintext"))]
use super::disabled::{HostService, HostSettings, Hosting};
use super::log::Log;
use super::metadata;
use super::own_transport::StartOwnTransport;
use crate::app::typed::Typed;
use crate::app::{Deployment, OldEntries, Service};
use crate::database::OpenDatabase;
use crate::engine::config::Config;
use crate::engine::erased::AnyMachine;
use crate::engine::meters::Meters;
use crate::error::StartError;
use crate::handle::Handle;
use crate::handle::launch::Launch;
#[cfg(feature = "grpc-plaintext")]
use crate::host::{HostService, Hosting};
use crate::scrub;

/// The choice of whether the peer port serves `kontiki status`, `member` and `snapshot`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operators {
    Served,
    Refused,
}

/// A node, its meters, and the state of its host.
type Running<R> = (Handle<R>, Meters, Option<Arc<HostService>>);

/// The parts of a [`Node`](crate::Node), and of its host.
pub(super) struct StartedApp {
    pub(super) handle: Handle<Answer>,
    pub(super) service: Arc<Service>,
    pub(super) host: Option<Arc<HostService>>,
}

/// A node that has opened its log and bound its address, but does not take part in the group yet.
#[derive(Debug)]
pub struct Opened {
    pub(super) platform: Platform,
    pub(super) config: Config,
    pub(super) incarnation: Incarnation,
    #[cfg(feature = "grpc-plaintext")]
    pub(super) grpc: Grpc,
    /// If set, it is used instead of `grpc`.
    pub(super) own_transport: Option<StartOwnTransport>,
    /// The id in the settings.
    pub(super) first_id: NodeId,
    pub(super) ignored_backup: Option<PathBuf>,
    /// The metadata in the settings of a node that has joined.
    pub(super) metadata: Option<String>,
    pub(super) dir: PathBuf,
    pub(super) options: Options,
    pub(super) log: Log,
    pub(super) recovered: Recovered,
    /// Set for an `App`.
    pub(super) database: Option<OpenDatabase>,
    pub(super) has_tables: bool,
    pub(super) table_cache_bytes: Option<usize>,
}

impl Opened {
    /// Returns the id of the group.
    pub fn cluster_id(&self) -> u64 {
        self.recovered.identity.cluster_id
    }

    /// Returns what was recovered from the log, including repairs.
    pub fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// Starts the node with this state machine.
    ///
    /// # Errors
    /// See [`StartError`].
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start<S: StateMachine>(self, machine: S) -> Result<Handle<S::Response>, StartError> {
        self.start_metered(machine).map(|(node, _)| node)
    }

    /// Starts the node with this state machine, and returns counters of its disk and connections.
    ///
    /// # Errors
    /// See [`StartError`].
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start_metered<S: StateMachine>(
        self,
        machine: S,
    ) -> Result<(Handle<S::Response>, Meters), StartError> {
        self.start_for(AnyMachine::new(machine), Operators::Served, None, None)
            .map(|(node, meters, _)| (node, meters))
    }

    /// Starts the node like [`start`](Self::start), but without the admin service on its peer port,
    /// so that `kontiki status`, `member` and `snapshot` cannot reach it there. Use this for a
    /// service that has users of its own, if their certificates are from the nodes' authority.
    ///
    /// # Errors
    /// See [`StartError`].
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start_without_admin<S: StateMachine>(
        self,
        machine: S,
    ) -> Result<Handle<S::Response>, StartError> {
        self.start_for(AnyMachine::new(machine), Operators::Refused, None, None)
            .map(|(node, ..)| node)
    }

    /// Returns the snapshot files beside the log.
    pub fn snapshots(&self) -> Arc<dyn SnapshotStore> {
        Arc::new(self.log.snapshots())
    }

    /// Starts the node like [`start_without_admin`](Self::start_without_admin), but builds, sends and
    /// receives snapshots through `snapshots`. A [durable](StateMachine::durable) state machine can
    /// thus keep them in its own files, instead of writing a copy.
    ///
    /// The start checks only the [files beside the log](Self::snapshots). So if the log begins after
    /// another snapshot, the state machine must have restored that one before this call.
    ///
    /// # Errors
    /// See [`StartError`].
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start_with_snapshots<S: StateMachine>(
        self,
        machine: S,
        snapshots: Arc<dyn SnapshotStore>,
    ) -> Result<Handle<S::Response>, StartError> {
        self.start_for(AnyMachine::new(machine), Operators::Refused, None, Some(snapshots))
            .map(|(node, ..)| node)
    }

    /// Starts the node of an app, or the root of a host.
    pub(super) fn start_app(
        self,
        app: &'static dyn Typed,
        machine: Runner<dyn AnyApp>,
        host: Option<HostSettings>,
    ) -> Result<StartedApp, StartError> {
        let Recovered { log, founders, identity, .. } = &self.recovered;
        let is_founder = founders.is_voter(identity.node_id);
        let checked =
            machine.view().look(|replica| replica.check_founder(log.last_index(), is_founder));
        checked.map_err(|reason| StartError::settings(reason.into()))?;
        let deployment = Deployment::Node(OldEntries::Removed);
        let unstarted = Service::prepare(app, machine.view(), deployment);
        let opened = self.load(&machine)?;
        #[cfg(feature = "grpc-plaintext")]
        let (opened, host, on_started) = opened.prepare_app(host)?;
        let (handle, _, host) =
            opened.start_for(AnyMachine::new(machine), Operators::Served, host, None)?;
        let service = unstarted.start(handle.link());
        #[cfg(feature = "grpc-plaintext")]
        on_started(&service, host.as_ref());
        Ok(StartedApp { handle, service, host })
    }

    fn root_snapshots(&self) -> Arc<dyn SnapshotStore> {
        let root = ReplicaId { group: GroupId::ROOT, member: self.recovered.identity.node_id };
        match self.database.as_ref().filter(|_| self.has_tables) {
            Some(open) => open.database().snapshots(root, self.snapshots()),
            None => self.snapshots(),
        }
    }

    fn start_for<R: Send + 'static>(
        self,
        machine: AnyMachine<R>,
        operators: Operators,
        host: Option<Hosting>,
        snapshots: Option<Arc<dyn SnapshotStore>>,
    ) -> Result<Running<R>, StartError> {
        self.platform.clone().enter(|| self.launch(machine, operators, host, snapshots))
    }

    #[cfg_attr(not(feature = "grpc-plaintext"), allow(unused_variables))]
    fn connect<R: Send + 'static>(
        &mut self,
        snapshots: &Arc<dyn SnapshotStore>,
        operators: Operators,
        host: Option<Hosting>,
    ) -> Result<Connected<R>, StartError> {
        match &self.own_transport {
            Some(own) => self.connect_own(own, snapshots),
            #[cfg(feature = "grpc-plaintext")]
            None => self.connect_built_in(Arc::clone(snapshots), operators, host),
            #[cfg(not(feature = "grpc-plaintext"))]
            None => unreachable!("the settings have a transport"),
        }
    }

    fn launch<R: Send + 'static>(
        self,
        machine: AnyMachine<R>,
        operators: Operators,
        host: Option<Hosting>,
        snapshots: Option<Arc<dyn SnapshotStore>>,
    ) -> Result<Running<R>, StartError> {
        if host.is_none() && self.log.built_in().is_some_and(Wal::has_groups) {
            return Err(StartError::settings(format!(
                "{} belongs to a host with other groups; start it with start_host",
                self.dir.display()
            )));
        }
        let mut opened = self.with_snapshot_for(machine.applied(), machine.durable())?;
        let snapshots = snapshots.unwrap_or_else(|| opened.root_snapshots());
        let id = opened.config.raft.id;
        let election_timeout = opened.config.raft.election_timeout;

        let connected = opened.connect(&snapshots, operators, host)?;
        let Connected { notices, meters, close: closing, attach, on_snapshot_damaged, .. } =
            connected;
        let scrubber = opened.log.built_in().map(Wal::scrubber);
        let scrubbing = scrubber.map(|scrubber| scrub::run(scrubber, notices, on_snapshot_damaged));
        let Self { config, log, recovered, database, first_id, ignored_backup, metadata, .. } =
            opened;
        let maintaining = database.as_ref().map(OpenDatabase::maintain);
        let close = async move {
            closing.await;
            if let Some(database) = database {
                database.close().await;
            }
        };
        let cluster_id = recovered.identity.cluster_id;
        let launch = Launch {
            config,
            saved: recovered.into_saved(machine.applied()),
            log: log.for_engine(),
            snapshots,
            transport: connected.peers,
            inbox: connected.inbox,
            machine,
            groups: connected.groups,
            close: Box::pin(close),
        };
        let node = launch.start()?;
        node.link().metrics.meters.get_or_init(|| meters.clone());
        node.link().first_id.get_or_init(|| first_id);
        node.link().origin.get_or_init(|| cluster_id);
        node.link().status.lock().ignored_backup = ignored_backup;
        let serving = attach(&node);
        let link = node.link();
        let duties = async move {
            let scrubbing = async {
                if let Some(scrubbing) = scrubbing {
                    scrubbing.await;
                }
            };
            let saving = async {
                if let Some(maintaining) = maintaining {
                    link.request_stop(maintaining.await).await;
                }
            };
            let publishing = async {
                if let Some(text) = metadata {
                    metadata::publish(&link, id, text, election_timeout).await;
                }
            };
            tokio::join!(serving, scrubbing, saving, publishing)
        };
        let stopped = node.stopped();
        kontiki_platform::spawn(async move {
            tokio::select! {
                biased;
                _ = duties => {}
                _ = stopped => {}
            }
        });
        Ok((node, meters, connected.host))
    }
}
