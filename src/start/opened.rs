//! A node that has opened its log and bound its address, but does not take part in the group yet.

mod lost_state;
mod transport;

use std::path::PathBuf;
use std::sync::Arc;

use kontiki_core::{GroupId, Incarnation, LogStore, NodeId, ReplicaId, Revision, SnapshotStore};
use kontiki_driver::life::Policy;
use kontiki_driver::protocol::AnyApp;
use kontiki_driver::sessions::Answer;
use kontiki_driver::{Runner, StateMachine};
use kontiki_grpc::HostInbound;
use kontiki_grpc::internal::operator::Access;
use kontiki_platform::Platform;
use kontiki_storage::{Options, Recovered, Wal};
use tokio::sync::mpsc;

use self::lost_state::usable_groups;
use self::transport::{Connected, Services};
use super::causes::{Report, storage_error};
use super::connect::Network;
use super::log::Log;
use super::metadata;
use super::own_transport::StartOwnTransport;
use super::provisional::Newcomer;
use crate::admin::AppSlot;
use crate::app::typed::Typed;
use crate::app::{Deployment, OldEntries, Service};
use crate::database::OpenDatabase;
use crate::engine::config::Config;
use crate::engine::erased::AnyMachine;
use crate::engine::meters::Meters;
use crate::error::StartError;
use crate::handle::Handle;
use crate::handle::launch::{Launch, StartGroups};
use crate::host::{
    CallerService, Factory, HostGroups, HostLimits, HostService, Hosting, OnRemoved, Placement,
    RootParts, StateFiles,
};
use crate::scrub;

/// The capacity of the channels for other groups than the root. Pulses wait behind these batches.
const GROUP_BATCHES_MAX: usize = 16;

/// A node, its meters, and the state of its host.
type Running<R> = (Handle<R>, Meters, Option<Arc<HostService>>);

/// The parts of a [`Node`](crate::Node), and of its host.
pub(super) struct StartedApp {
    pub(super) handle: Handle<Answer>,
    pub(super) service: Arc<Service>,
    pub(super) host: Option<Arc<HostService>>,
}

/// The settings of a host that a node lacks.
pub(super) struct HostSettings {
    pub(super) factory: Arc<Factory>,
    pub(super) limits: HostLimits,
    pub(super) placement: Option<Placement>,
    pub(super) on_removed: OnRemoved,
}

/// A node that has opened its log and bound its address, but does not take part in the group yet.
#[derive(Debug)]
pub struct Opened {
    pub(super) platform: Platform,
    pub(super) config: Config,
    pub(super) incarnation: Incarnation,
    pub(super) network: Network,
    /// Takes the place of `network`.
    pub(super) own_transport: Option<StartOwnTransport>,
    pub(super) has_open_admin: bool,
    pub(super) policy: Policy,
    /// The id in the settings.
    pub(super) first_id: NodeId,
    /// The metadata in the settings of a node that has joined.
    pub(super) metadata: Option<String>,
    /// Set if the log is provisional.
    pub(super) newcomer: Option<Newcomer>,
    pub(super) callers: Option<Arc<CallerService>>,
    pub(super) report: Report,
    pub(super) dir: PathBuf,
    pub(super) options: Options,
    pub(super) log: Log,
    pub(super) recovered: Recovered,
    /// Set for an `App`.
    pub(super) database: Option<OpenDatabase>,
    pub(super) app: Option<AppSlot>,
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
        let access = self.access();
        self.start_for(AnyMachine::new(machine), Some(access), None, None)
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
        self.start_for(AnyMachine::new(machine), None, None, None).map(|(node, ..)| node)
    }

    /// Lets the built-in transport refuse peers of a lower revision. It is not a stable API.
    #[doc(hidden)]
    pub fn require_revision(&mut self, revision: Revision) {
        self.network.revision_min = Some(revision);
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
        self.start_for(AnyMachine::new(machine), None, None, Some(snapshots)).map(|(node, ..)| node)
    }

    /// Starts the node of an app, or the root of a host.
    pub(super) fn start_app(
        self,
        app: &'static dyn Typed,
        machine: Runner<dyn AnyApp>,
        host: Option<HostSettings>,
    ) -> Result<StartedApp, StartError> {
        let deployment = Deployment::Node(OldEntries::Removed);
        let unstarted = Service::prepare(app, machine.view(), deployment);
        let mut opened = self.load(&machine)?;
        let slot = Arc::clone(opened.app.insert(AppSlot::default()));
        let access = opened.access();
        let callers = opened.callers.clone();
        let hosting = host.map(|host| opened.hosting(host)).transpose()?;
        let (handle, _, host) =
            opened.start_for(AnyMachine::new(machine), Some(access), hosting, None)?;
        let service = unstarted.start(handle.link());
        slot.get_or_init(|| Arc::downgrade(&service));
        if let Some(host) = &host {
            host.on_root_started(&service);
        }
        if let Some(callers) = callers {
            callers.on_started(&service, host.as_ref().map(|host| host.local()));
        }
        Ok(StartedApp { handle, service, host })
    }

    fn hosting(&self, settings: HostSettings) -> Result<Hosting, StartError> {
        let HostSettings { factory, limits, placement, on_removed } = settings;
        let database = self.database.as_ref().expect("the root is an app").database();
        let states = StateFiles::open(
            Arc::clone(&self.options.disk),
            &self.dir,
            Arc::clone(database),
            self.aborts().map_err(self.report)?,
            on_removed,
        );
        let states = states.map_err(storage_error).map_err(self.report)?;
        Ok(Hosting { factory, limits, placement, states, rejoins: self.policy.rejoins })
    }

    fn root_snapshots(&self) -> Arc<dyn SnapshotStore> {
        let root = ReplicaId { group: GroupId::ROOT, member: self.recovered.identity.node_id };
        match self.database.as_ref().filter(|_| self.has_tables) {
            Some(open) => open.database().snapshots(root, self.snapshots()),
            None => self.snapshots(),
        }
    }

    fn access(&self) -> Access {
        if self.has_open_admin { Access::Anyone } else { Access::Certified }
    }

    fn start_for<R: Send + 'static>(
        self,
        machine: AnyMachine<R>,
        operators: Option<Access>,
        host: Option<Hosting>,
        snapshots: Option<Arc<dyn SnapshotStore>>,
    ) -> Result<Running<R>, StartError> {
        let report = self.report;
        self.platform
            .clone()
            .enter(|| self.launch(machine, operators, host, snapshots))
            .map_err(report)
    }

    fn launch<R: Send + 'static>(
        self,
        machine: AnyMachine<R>,
        operators: Option<Access>,
        host: Option<Hosting>,
        snapshots: Option<Arc<dyn SnapshotStore>>,
    ) -> Result<Running<R>, StartError> {
        if host.is_none() && self.log.built_in().is_some_and(Wal::has_groups) {
            return Err(StartError::Settings(format!(
                "{} belongs to a host with other groups; start it with start_host",
                self.dir.display()
            )));
        }
        let mut opened = self.with_snapshot_for(machine.applied(), machine.durable())?;
        let snapshots = snapshots.unwrap_or_else(|| opened.root_snapshots());
        let id = opened.config.raft.id;
        let election_timeout = opened.config.raft.election_timeout;

        let (groups_control, control) = mpsc::channel(GROUP_BATCHES_MAX);
        let (groups_bulk, bulk) = mpsc::channel(GROUP_BATCHES_MAX);
        let groups = host.is_some().then(|| HostInbound::new(groups_control, groups_bulk));
        let Connected { peers, inbox, notices, kind } =
            opened.connect(snapshots.clone(), groups)?;
        let meters =
            Meters { log: opened.log.built_in().map(Wal::meter), transport: kind.built_in() };
        let hosted = host.map(|hosting| {
            let cluster = opened.cluster_id();
            let log = opened.log.built_in_mut().expect("a host has the built-in log");
            let root = RootParts {
                cluster,
                id,
                election_timeout,
                saved: usable_groups(log, &hosting.states),
                log: log.groups(),
                is_restored: log.knowledge().is_restored,
                transport: kind.built_in(),
                control,
                bulk,
            };
            HostService::new(hosting, root)
        });
        let (service, setup) = hosted.unzip();
        let weak_host = service.as_ref().map(Arc::downgrade).unwrap_or_default();
        let scrubber = opened.log.built_in().map(Wal::scrubber);
        let scrubbing =
            scrubber.map(|scrubber| scrub::run(scrubber, notices.downgrade(), weak_host.clone()));
        let Services { close: closing, attach } = opened.serve(kind, notices, operators, weak_host);
        let Self { config, log, recovered, database, first_id, metadata, .. } = opened;
        let maintaining = database.as_ref().map(OpenDatabase::maintain);
        let groups = setup.map(|setup| -> StartGroups {
            Box::new(|root| Ok(Box::new(HostGroups::start(setup, root)?)))
        });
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
            transport: peers,
            inbox,
            machine,
            groups,
            close: Box::pin(close),
        };
        let node = launch.start()?;
        node.link().metrics.meters.get_or_init(|| meters.clone());
        node.link().first_id.get_or_init(|| first_id);
        node.link().origin.get_or_init(|| cluster_id);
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
        Ok((node, meters, service))
    }
}
