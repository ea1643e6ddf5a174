//! The RPC server of a host: assembles its parts, and dispatches each RPC to its handler.
//!
//! An RPC for a replica is accepted only if it comes from the host of its sender, and names exactly
//! the member that runs here, in a group with the same *fingerprint* (a hash of the arguments with
//! which the group was created).

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kontiki_core::{Founding, GroupId, HostMessage, NodeId, ReplicaId, SnapshotSource};
use kontiki_driver::host::HostLimits;
use kontiki_driver::host::planner::PlacementStatus;
use kontiki_driver::protocol::Directive;
use kontiki_driver::transfer::{Extent, checksum};
use kontiki_platform::Boxed;
use kontiki_storage::{GroupFiles, SavedGroups};
use tokio::sync::mpsc;

use super::backup::{self, Backups};
use super::cluster::{Cluster, RpcHandler};
use super::error::HostError;
use super::files::{Files, StateFiles};
use super::groups::departure::{self, RootRules};
use super::groups::everywhere::Everywhere;
use super::groups::recovery::{self, Recovery};
use super::groups::status::{self, GroupStatus};
use super::groups::{arranging, creating, health, locating, lost, reclaiming, remnants, restored};
use super::messages::{Address, Freshness, Refusal, Reply, Rpc};
use super::placement::{self, Controller, Placement};
use super::remote::{Origin, answer_on_host};
use super::replicas::factory::Factory;
use super::replicas::{CALLS_MAX, LocalHost, Setup};
use super::table::Running;
use super::transfer::receiving::Receiving;
use crate::app::relay::{Relay, Sender};
use crate::app::{RootRegistry, Service};
use crate::peers::HostPeers;
use crate::status::GivenId;

/// The parts of a host that a node lacks.
pub(crate) struct Hosting {
    pub(crate) factory: Arc<Factory>,
    pub(crate) limits: HostLimits,
    pub(crate) placement: Option<Placement>,
    pub(crate) states: StateFiles,
    pub(crate) rejoins: bool,
}

/// The resources that a host gets from the node of its root: its identity, its log and its
/// transport.
pub(crate) struct RootParts {
    pub(crate) cluster: u64,
    pub(crate) id: NodeId,
    pub(crate) election_timeout: Duration,
    pub(crate) log: GroupFiles,
    pub(crate) saved: SavedGroups,
    pub(crate) is_restored: bool,
    pub(crate) transport: Weak<dyn HostPeers>,
    pub(crate) control: mpsc::Receiver<Vec<HostMessage>>,
    pub(crate) bulk: mpsc::Receiver<Vec<HostMessage>>,
}

/// The parts of a host besides its engine. It keeps neither the engine running nor its connections open.
pub(crate) struct HostService {
    pub(super) local: Arc<LocalHost>,
    origin: OnceLock<Arc<Origin>>,
    pub(super) controller: Option<Arc<Controller>>,
    pub(super) everywhere: Arc<Everywhere>,
    /// True if the host rebuilds its own replicas after the loss of its disk, because there is no
    /// placement.
    reclaims: bool,
    backups: Backups,
    recovery: Arc<Recovery>,
    receiving: Receiving,
}

impl HostService {
    /// Returns the state that the remotes of this host share. The root must have started.
    pub(super) fn origin(&self) -> Arc<Origin> {
        Arc::clone(self.origin.get_or_init(|| Origin::on_host(Arc::clone(&self.local))))
    }

    /// Returns the service, and the setup of its engine, which keeps the service for as long as it runs.
    pub(crate) fn new(hosting: Hosting, root: RootParts) -> (Arc<Self>, Setup) {
        let cluster = Arc::new(Cluster {
            id: root.cluster,
            this_host: root.id,
            election_timeout: root.election_timeout,
            has_placement: hosting.placement.is_some(),
            transport: root.transport,
            root: OnceLock::new(),
        });
        let files = Arc::new(Files { log: root.log, states: hosting.states });
        let (calls, called) = mpsc::channel(CALLS_MAX);
        let local = Arc::new(LocalHost { cluster, table: Arc::default(), files, calls });
        let service = Arc::new(Self {
            origin: OnceLock::new(),
            reclaims: hosting.rejoins && hosting.placement.is_none(),
            controller: hosting.placement.map(Controller::new),
            everywhere: Everywhere::new(Arc::clone(&local)),
            backups: Backups::default(),
            recovery: Recovery::new(Arc::clone(&local)),
            receiving: Receiving::default(),
            local: Arc::clone(&local),
        });
        let kept = Arc::clone(&service);
        let setup = Setup {
            cluster: Arc::clone(&local.cluster),
            table: Arc::clone(&local.table),
            files: Arc::clone(&local.files),
            on_started: Box::new(move |replica| recovery::watch(&kept.recovery, replica)),
            calls: called,
            factory: hosting.factory,
            limits: hosting.limits,
            saved: root.saved,
            is_restored: root.is_restored,
            control: root.control,
            bulk: root.bulk,
        };
        (service, setup)
    }

    /// Starts the RPC server and the background tasks of the host.
    pub(crate) fn on_root_started(self: &Arc<Self>, root: &Arc<Service>) {
        let cluster = &self.local.cluster;
        let registry = RootRegistry::of(Arc::clone(root));
        cluster.on_root_started(root.session().clone(), registry, Arc::<Self>::downgrade(self));
        let root = cluster.root().link();
        root.host.get_or_init(|| Box::new(RootRules(Arc::downgrade(cluster))));
        // The replicas wait for the root. The first call of this task also triggers the turn in
        // which they start.
        root.platform.spawn(restored::catch_up(Arc::clone(&self.local)));
        root.platform.spawn(remnants::run(Arc::clone(&self.local)));
        if self.reclaims {
            root.platform.spawn(reclaiming::run(Arc::clone(&self.local)));
        }
        if let Some(controller) = &self.controller {
            root.platform.spawn(Arc::clone(controller).run(Arc::clone(cluster)));
        }
    }

    pub(crate) fn local(&self) -> &Arc<LocalHost> {
        &self.local
    }

    /// Lets a replica take another snapshot.
    pub(crate) fn on_snapshot_damaged(&self, id: ReplicaId) {
        self.local.table.on_snapshot_damaged(id);
    }

    async fn reply(&self, from: NodeId, rpc: Rpc) -> Result<Reply, Refusal> {
        let Self { local, backups, receiving, .. } = self;
        let cluster = &*local.cluster;
        Ok(match rpc {
            Rpc::Find(group) => Reply::Found(creating::find(local, group).await?),
            Rpc::Create { group, founding } => {
                let founding = Founding::decode(&founding).ok_or(Refusal::InvalidFounding)?;
                Reply::Found(creating::create_here(local, group, founding).await?)
            }
            Rpc::Remote(request) => answer_on_host(local, Sender::Host, request).await,
            Rpc::Arrange(group, arrangement) => {
                Box::pin(arranging::answer(local, group, arrangement)).await
            }
            Rpc::Survey => Reply::Survey(placement::survey(local, backups).await?),
            Rpc::Step(group, set) => {
                Box::pin(placement::take_step(local, backups, group, set)).await?
            }
            Rpc::Placement(freshness) => match &self.controller {
                Some(controller) => placement::answer(cluster, controller, freshness).await,
                None => Reply::Placement(None),
            },
            Rpc::Backup(id, step) => Box::pin(backup::answer(local, backups, id, step)).await?,
            Rpc::ForReplica { address, request } => {
                let answerer = self.receiver(from, address)?.answerer().clone();
                Reply::OfReplica(answerer.answer(address.from, request).await)
            }
            Rpc::Offer { address, offer } => {
                let replica = self.receiver(from, address)?;
                receiving.on_offer(replica, address.from, offer, Extent::File).await?
            }
            Rpc::StreamOffer { address, offer } => {
                let replica = self.receiver(from, address)?;
                receiving.on_offer(replica, address.from, offer, Extent::Stream).await?
            }
            Rpc::StreamChunk { check, bytes, .. } if checksum(&bytes) != check => {
                return Err(Refusal::WrongChecksum);
            }
            Rpc::Chunk { transfer, offset, bytes }
            | Rpc::StreamChunk { transfer, offset, bytes, .. } => {
                receiving.on_chunk(from, transfer, offset, bytes).await?
            }
            Rpc::Replicas => departure::own_replicas(local).await?,
            Rpc::ReplicasOn(host, limit) => departure::lasting_replicas(cluster, host, limit).await,
            Rpc::HasBanned(group) => {
                Reply::HasBanned(local.call(move |groups| groups.host.has_banned(group)).await?)
            }
            Rpc::Health(group) => Reply::Health(health::of_replica(local, group).await),
            Rpc::Locate(group) => Reply::Located(locating::own_report(local, group)),
            Rpc::Lacking(groups) => lost::lacking(local, groups).await?,
            Rpc::Member(group) => {
                let member = local.call(move |groups| Some(groups.host.replica(group)?.0.member));
                Reply::Member(member.await?)
            }
        })
    }

    /// Returns the replica to which a member on the host `from` has addressed an RPC.
    fn receiver(&self, from: NodeId, address: Address) -> Result<Arc<Running>, Refusal> {
        let id = ReplicaId { group: address.group, member: address.to };
        let replica = self.local.table.member(id, address.fingerprint);
        replica.filter(|_| address.from.host() == from).ok_or(Refusal::NotRunning)
    }
}

/// The calls of the admin service.
impl HostService {
    /// Returns whether the root has started. The other calls need that.
    pub(crate) fn has_root(&self) -> bool {
        self.local.cluster.has_root()
    }

    pub(crate) async fn groups(&self) -> Result<Vec<GroupStatus>, HostError> {
        let mut groups = status::groups(&self.local).await?;
        groups.iter_mut().for_each(status::explain_orphan);
        let missing = groups.iter_mut().flat_map(|group| &mut group.missing_hosts);
        missing.for_each(|host| *host = self.given_id(*host).id);
        Ok(groups)
    }

    pub(crate) async fn lost_groups(&self) -> Vec<(GroupId, String)> {
        lost::lost_groups(&self.local.cluster).await
    }

    pub(crate) fn present_id(&self, host: u64) -> u64 {
        self.local.cluster.present_id(host)
    }

    pub(crate) fn given_id(&self, host: u64) -> GivenId {
        self.local.cluster.given_id(host)
    }

    pub(crate) async fn direct(&self, directive: Directive) -> Result<(), HostError> {
        placement::direct(&self.local.cluster, directive).await
    }

    pub(crate) async fn placement(&self, round: Freshness) -> Result<PlacementStatus, HostError> {
        placement::status(&self.local, round).await
    }

    pub(crate) async fn backup_to_send(&self) -> Result<Arc<dyn SnapshotSource>, HostError> {
        backup::to_send(&self.local.cluster, &self.local.files.states.data_dir).await
    }
}

impl RpcHandler for HostService {
    fn handle(&self, from: NodeId, rpc: Rpc) -> Boxed<'_, Result<Reply, Refusal>> {
        Box::pin(self.reply(from, rpc))
    }
}
