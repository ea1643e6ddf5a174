//! Starts the built-in gRPC transport, and the services that only it has: admin, external callers,
//! join requests and multi-Raft hosts.
//!
//! For a host, this module also checks the snapshots of its other groups. A replica whose log
//! begins after a damaged snapshot discards that log, and gets the state from the other members. If
//! the snapshot is only missing, the state may be in other files, so the log is discarded only at
//! the operator's request.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kontiki_core::{LogStore, NodeId, SnapshotStore};
use kontiki_driver::life::{Intent, Policy, Standing};
use kontiki_grpc::internal::Standing as Claim;
use kontiki_grpc::internal::operator::Access;
use kontiki_grpc::{
    ClusterId, GrpcTransport, HostInbound, Identity, Inbound, PeerEvent, Receivers,
};
use kontiki_platform::Boxed;
use kontiki_storage::{Recovered, SavedGroups, Wal};
use tokio::sync::mpsc;

use super::transport::{Attach, Connected};
use super::{Opened, Operators};
use crate::admin::{Admin, AppSlot};
use crate::admission;
use crate::app::Service;
use crate::engine::meters::Meters;
use crate::error::StartError;
use crate::handle::Handle;
use crate::handle::launch::StartGroups;
use crate::host::{
    CallerService, Factory, HostGroups, HostLimits, HostService, Hosting, OnRemoved, Placement,
    RootParts, StateFiles,
};
use crate::peers::{Inbox, Notice};
use crate::saved::lacks_snapshot;
use crate::start::addresses::Addresses;
use crate::start::causes::storage_error;
use crate::start::connect::{Network, forward_events};
use crate::start::facts;
use crate::start::listen::stored_address;
use crate::start::log::Log;
use crate::start::plan::Plan;
use crate::start::provisional::ProvisionalNode;
use crate::start::servers::{PeerListener, Servers};

/// The maximum number of waiting notices.
const NOTICES_MAX: usize = 256;
/// The capacity of the channels for groups other than the root. The heartbeats between hosts
/// (pulses) queue behind these batches.
const GROUP_BATCHES_MAX: usize = 16;

/// The built-in transport and its services, before they start.
#[derive(Debug)]
pub(in crate::start) struct Grpc {
    network: Network,
    access: Access,
    policy: Policy,
    /// Set if the log is provisional.
    provisional_node: Option<Arc<ProvisionalNode>>,
    callers: Option<Arc<CallerService>>,
    /// Set for an `App`.
    app: Option<AppSlot>,
}

/// The settings of a host that a node lacks.
pub(in crate::start) struct HostSettings {
    pub(in crate::start) factory: Arc<Factory>,
    pub(in crate::start) limits: HostLimits,
    pub(in crate::start) placement: Option<Placement>,
    pub(in crate::start) on_removed: OnRemoved,
}

/// Connects the running app, and its host, to the services for operators and callers.
type OnStarted = Box<dyn FnOnce(&Arc<Service>, Option<&Arc<HostService>>)>;

impl Grpc {
    /// `others` has the addresses of the members, if the log does not contain them yet.
    pub(in crate::start) fn new(
        plan: &Plan,
        intent: Intent,
        log: &Log,
        recovered: &Recovered,
        listeners: Vec<PeerListener>,
        standing: Standing,
        others: BTreeMap<NodeId, String>,
    ) -> Result<Self, StartError> {
        let settings = &plan.settings;
        let transport = plan.transport(recovered.identity.node_id)?;
        let moved_to =
            settings.given_address().filter(|given| Some(*given) != stored_address(recovered));
        let is_new = |listener: &PeerListener| {
            moved_to.is_some_and(|new| new.split(',').any(|one| one.trim() == listener.address))
        };
        if settings.port.is_some() {
            let address = settings.given_address().or_else(|| stored_address(recovered));
            settings.encryption().check_mounted(address.unwrap_or("the mounted port"))?;
        }
        let facts = facts::of_log(log, recovered);
        let network = Network {
            settings: transport.clone(),
            has_both: settings.listens_as_member()
                && listeners.iter().any(is_new)
                && !listeners.iter().all(is_new),
            listeners,
            encryption: settings.encryption(),
            listens_as_member: settings.listens_as_member(),
            moved_to: moved_to.map(str::to_owned),
            port: settings.port.clone(),
            standing: if standing == Standing::Founding {
                Claim::Founding
            } else {
                Claim::Expected
            },
            expects_history: intent.expects_history(&facts),
            others,
        };
        Ok(Self {
            network,
            access: if settings.has_open_admin { Access::Anyone } else { Access::Certified },
            policy: Policy {
                joins: intent.auto_joins,
                rejoins: intent.rejoins,
                replaces_after: settings.replaces_after,
                moves_after: settings
                    .replaces_after
                    .unwrap_or_else(|| settings.engine.start_timeout()),
                ..Policy::default()
            },
            provisional_node: ProvisionalNode::new(plan, intent, facts, transport).map(Arc::new),
            callers: settings.caller_limits.map(CallerService::new),
            app: None,
        })
    }

    /// Adds the other members to the seeds, before the log is reset. The new log may not list them,
    /// but they must be able to vouch for each other.
    pub(super) fn seed_with_members(&mut self, recovered: &Recovered) {
        let network = &mut self.network;
        let members = recovered.memberships.last().map_or(&[][..], |(_, newest)| newest.members());
        let others = members.iter().filter(|member| member.id != recovered.identity.node_id);
        let seeds =
            others.map(|member| member.address.as_str()).chain([network.settings.seeds.as_str()]);
        network.settings.seeds =
            seeds.filter(|address| !address.is_empty()).collect::<Vec<_>>().join(",");
    }
}

impl Opened {
    /// Prepares the services of an app, and the host of which it is the root.
    pub(super) fn prepare_app(
        mut self,
        host: Option<HostSettings>,
    ) -> Result<(Self, Option<Hosting>, OnStarted), StartError> {
        let slot = Arc::clone(self.grpc.app.insert(AppSlot::default()));
        let callers = self.grpc.callers.clone();
        let hosting = host.map(|host| self.hosting(host)).transpose()?;
        let on_started: OnStarted = Box::new(move |service, host| {
            slot.get_or_init(|| Arc::downgrade(service));
            if let Some(host) = host {
                host.on_root_started(service);
            }
            if let Some(callers) = callers {
                callers.on_started(service, host.map(|host| host.local()));
            }
        });
        Ok((self, hosting, on_started))
    }

    /// Starts the built-in transport, which knows its group before its first connection.
    pub(super) fn connect_built_in<R: Send + 'static>(
        &mut self,
        snapshots: Arc<dyn SnapshotStore>,
        operators: Operators,
        host: Option<Hosting>,
    ) -> Result<Connected<R>, StartError> {
        let (groups_control, control_of_groups) = mpsc::channel(GROUP_BATCHES_MAX);
        let (groups_bulk, bulk_of_groups) = mpsc::channel(GROUP_BATCHES_MAX);
        let groups = host.is_some().then(|| HostInbound::new(groups_control, groups_bulk));
        let cluster = ClusterId(self.cluster_id());
        let identity =
            Identity { cluster, node: self.config.raft.id, incarnation: self.incarnation };
        let (inbound, Receivers { control, bulk, events }) = Inbound::channels(snapshots);
        let (notices, told) = mpsc::channel(NOTICES_MAX);
        let transport =
            Arc::new(self.grpc.network.connect(identity, &self.recovered, inbound, groups)?);
        let inbox = Inbox { control, bulk, notices: told };
        let meters = Meters {
            log: self.log.built_in().map(Wal::meter),
            transport: Arc::downgrade(&transport),
        };
        let hosted = host.map(|hosting| {
            let log = self.log.built_in_mut().expect("a host has the built-in log");
            let root = RootParts {
                cluster: cluster.0,
                id: identity.node,
                election_timeout: self.config.raft.election_timeout,
                saved: usable_groups(log, &hosting.states),
                log: log.groups(),
                is_restored: log.knowledge().is_restored,
                transport: Arc::<GrpcTransport>::downgrade(&transport),
                control: control_of_groups,
                bulk: bulk_of_groups,
            };
            HostService::new(hosting, root)
        });
        let (host, setup) = hosted.unzip();
        let weak_host = host.as_ref().map(Arc::downgrade).unwrap_or_default();
        let weak_notices = notices.downgrade();
        let (close, attach) = self.serve(
            Arc::clone(&transport),
            events,
            notices,
            operators,
            host.as_ref().map(Arc::downgrade),
        );
        Ok(Connected {
            peers: transport,
            inbox,
            notices: weak_notices,
            meters,
            close,
            attach,
            host,
            groups: setup.map(|setup| -> StartGroups {
                Box::new(|root| Ok(Box::new(HostGroups::start(setup, root)?)))
            }),
            on_snapshot_damaged: Box::new(move |replica| {
                weak_host.upgrade().inspect(|host| host.on_snapshot_damaged(replica));
            }),
        })
    }

    fn hosting(&self, settings: HostSettings) -> Result<Hosting, StartError> {
        let HostSettings { factory, limits, placement, on_removed } = settings;
        let database = self.database.as_ref().expect("the root is an app").database();
        let states = StateFiles::open(
            Arc::clone(&self.options.disk),
            &self.dir,
            Arc::clone(database),
            self.aborts()?,
            on_removed,
        );
        let states = states.map_err(storage_error)?;
        Ok(Hosting { factory, limits, placement, states, rejoins: self.grpc.policy.rejoins })
    }

    /// Begins to serve peers, operators and callers at the addresses of the node.
    fn serve<R: Send + 'static>(
        &mut self,
        transport: Arc<GrpcTransport>,
        events: mpsc::Receiver<PeerEvent>,
        notices: mpsc::Sender<Notice>,
        operators: Operators,
        host: Option<Weak<HostService>>,
    ) -> (Boxed<'static, ()>, Attach<R>) {
        let admin = Arc::new(Admin::new(self.cluster_id(), host, self.grpc.app.take()));
        if operators == Operators::Served {
            transport.serve_operators(self.grpc.access, admin.clone());
        }
        if let Some(callers) = self.grpc.callers.take() {
            callers.serve_on(&transport);
        }
        let network = &mut self.grpc.network;
        network.port.iter().for_each(|port| transport.mount(port));
        let servers = Servers::start(&transport, std::mem::take(&mut network.listeners));
        let closing = servers.clone().close();
        let provisional_node = self.grpc.provisional_node.clone();
        let close = Box::pin(async move {
            closing.await;
            if let Some(node) = provisional_node {
                node.close().await;
            }
        });

        let moved_to = network.moved_to.take();
        let address = moved_to.as_deref().or_else(|| stored_address(&self.recovered));
        let address = address.map(str::to_owned);
        let has_both = network.has_both;
        let servers = network.listens_as_member.then_some(servers);
        let encryption = network.encryption.clone();
        let id = self.config.raft.id;
        let pause = self.config.raft.election_timeout;
        let policy = self.grpc.policy;
        let provisional_node = self.grpc.provisional_node.take();
        let attach = move |node: &Handle<R>| -> Boxed<'static, ()> {
            admin.on_started(node);
            let admitting = admission::serve(&transport, node.link(), policy, address);
            let transport = Arc::downgrade(&transport);
            let link = node.link();
            let addresses =
                Addresses { id, link, transport, moved_to, has_both, servers, encryption, pause };
            let link = node.link();
            Box::pin(async move {
                let passing = forward_events(events, &notices, |event| {
                    provisional_node.as_ref()?.reason_to_stop(&link, event)
                });
                let watching = async {
                    let reason = provisional_node.as_ref()?.watch(&link, pause).await?;
                    notices.send(Notice::WrongDisk(reason)).await.ok()
                };
                tokio::join!(passing, watching, admitting, addresses.run());
            })
        };
        (close, Box::new(attach))
    }
}

/// Returns the other groups of a host. A replica whose log begins after a damaged snapshot discards
/// that log, and gets the state from the other members. A replica whose snapshot is missing may
/// keep its state in other files, so it discards its log only at the request of the operator.
fn usable_groups(log: &mut Wal, files: &StateFiles) -> SavedGroups {
    let mut groups = log.saved_groups();
    for replica in &mut groups.replicas {
        files.resume(replica);
        let has_snapshot = files.needs_snapshot(replica) && !lacks_snapshot(&log.groups(), replica);
        if !has_snapshot && !files.begin_rebuild(replica) {
            continue;
        }
        match log.repair_snapshot(replica.id) {
            Ok(None) => {}
            Ok(Some(repaired)) => *replica = repaired,
            // Only this replica fails, when it starts.
            Err(error) => {
                tracing::error!(group = %replica.id.group, %error, "cannot check a snapshot")
            }
        }
    }
    groups
}
