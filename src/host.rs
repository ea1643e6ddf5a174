//! Many groups in one process, for example one for each shard of a service.
//!
//! All groups of a [`Host`] share one engine, one log with one sync, and one set of connections to
//! each other host. Idle groups sleep, and then cost no CPU time and no writes.
//!
//! ```no_run
//! # use kontiki::{App, GroupId, Node};
//! # async fn example<Routes: App + Default, Shard: App<Command = u64> + Default>() -> Result<(), kontiki::Error> {
//! let host = Node::builder(1)
//!     .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
//!     .data_dir("data")
//!     .start_host(Routes::default(), |group| group.start(Shard::default()))
//!     .await?;
//! host.create(GroupId(7), [1, 2, 3], "shard").await?;
//! let shard: Node<Shard> = host.open(GroupId(7)).await?;
//! shard.execute(42).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The hosts are the members of the *root* group, an ordinary [`Node`] that never sleeps. Its `App`
//! is the place for what all hosts must know, such as the group of each key.

mod arranging;
mod backup;
mod call_places;
mod creating;
mod departure;
mod disaster;
mod doubt;
mod error;
mod factory;
mod groups;
mod health;
mod lost;
mod machine;
mod metrics;
mod moving;
mod opening;
mod peers;
mod placement;
mod question;
mod receiving;
mod remote;
mod restored;
mod rules;
mod search;
mod sending;
mod shared;
mod state_files;
mod status;

use std::any::{Any, type_name};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::App;
use kontiki_platform::JoinSet;

use crate::app::identity::AppId;
use crate::app::relay::AnyNode;
use crate::app::{Node, RootRegistry};
use crate::error::StopReason;
use arranging::{Arrangement, arrange};
use creating::ChosenBy;
pub(crate) use disaster::write_backup;
pub use error::HostError;
pub(crate) use factory::Factory;
pub use factory::{Group, Started};
pub(crate) use groups::{HostGroups, Setup};
pub use kontiki_driver::host::HostLimits;
pub use kontiki_driver::host::planner::{
    HostPlacement, HostState, Move, MoveReason, PlacementStatus,
};
pub(crate) use lost::lost_groups;
pub use machine::{HostedMachine, MachineNode};
pub(crate) use opening::{has_own_entry, was_admitted};
use placement::Controller;
pub(crate) use placement::Freshness;
pub use placement::Placement;
pub(crate) use remote::CallerService;
use remote::Origin;
pub use remote::{Caller, CallerBuilder, ConnectError, QueryError, Remote, RemoteMachine};
pub(crate) use shared::Shared;
pub(crate) use state_files::{OnRemoved, StateFiles, lacks_snapshot};
pub use status::GroupStatus;
pub(crate) use status::{Counts, groups};

/// A process with replicas of many groups; [`Builder::start_host`](crate::Builder::start_host)
/// starts it. Clones are cheap and share it. It stops with its [root](Self::root), which stops when
/// the last clone of both is dropped. Dropping the handles of other groups stops nothing.
///
/// Hosts are named by the numbers that their builders were given. All calls can be repeated, and
/// end within the call timeout unless they say otherwise.
pub struct Host<R> {
    root: Node<R>,
    shared: Arc<Shared>,
}

impl<R: App> Host<R> {
    pub(crate) fn new(root: Node<R>, shared: Arc<Shared>, placement: Option<Placement>) -> Self {
        shared.on_root_started(root.relay().session().clone(), RootRegistry::of(&root));
        if let Some(settings) = placement {
            Controller::start(Arc::clone(&shared), settings);
        }
        Self { root, shared }
    }

    /// Returns the id of this host.
    pub fn id(&self) -> NodeId {
        self.shared.id
    }

    /// Returns this host's node of the root group. Change its members to add or remove a host. A
    /// host that answers and has replicas is not removed; move them first. A silent one is
    /// [not removed](crate::membership::ChangeMembershipError::HostSilent) with a group's only replica.
    pub fn root(&self) -> &Node<R> {
        &self.root
    }

    /// Creates a group with a voter on each of these hosts, which need not include this one. The
    /// function of [`start_host`](crate::Builder::start_host) gets `kind` to select the `App`.
    ///
    /// With [placement](crate::Builder::placement), pass no hosts: `create(group, [], kind)`. A group
    /// with a list of hosts is [pinned](Self::pin). For a group from a [backup](Self::backup) of all
    /// groups, the list is ignored.
    ///
    /// The call returns once a majority of the hosts has stored the group; the others follow when
    /// they are reachable. Repeating it with the same arguments, on any host, changes nothing.
    /// The root registers the id, so the call also needs a majority of the root.
    ///
    /// # Errors
    /// [`HostError::Conflict`] if the id was registered with other arguments,
    /// [`HostError::Lost`] if no host has the group any more, [`HostError::ReplicaDown`] if the
    /// group exists and all its reachable replicas are down, [`HostError::TooManyGroups`], and others.
    pub async fn create(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
        kind: &str,
    ) -> Result<(), HostError> {
        let shared = &self.shared;
        let hosts: Vec<_> = hosts.into_iter().take(Founding::FOUNDERS_MAX + 1).collect();
        if let Some(controller) = shared.controller.get().filter(|_| hosts.is_empty()) {
            return shared
                .in_time(group, Box::pin(placement::create(shared, controller, group, kind)))
                .await;
        }
        let founding = founding(group, hosts, kind)?;
        shared
            .in_time(group, creating::create(shared, group, &founding, ChosenBy::Application))
            .await
    }

    /// Returns the node of this host's replica of a group. Waits while the replica is starting.
    ///
    /// # Errors
    /// [`HostError::NoReplica`], [`HostError::OtherApp`], or [`HostError::Failed`] if the replica
    /// could not start, or has failed with another `App`. If it has stopped since, the calls of the node fail with
    /// [`ReplicaDown`](crate::ReplicaDown).
    pub async fn open<A: App>(&self, group: GroupId) -> Result<Node<A>, HostError> {
        self.open_as(group, type_name::<A>()).await
    }

    /// Works like [`open`](Self::open) for a group that runs a [state machine](Group::start_machine).
    ///
    /// # Errors
    /// See `open`.
    pub async fn open_machine<M: HostedMachine>(
        &self,
        group: GroupId,
    ) -> Result<MachineNode<M>, HostError> {
        self.open_as(group, type_name::<M>()).await
    }

    async fn open_as<N: Clone + 'static>(
        &self,
        group: GroupId,
        requested: &'static str,
    ) -> Result<N, HostError> {
        let replica = self.shared.in_time(group, self.shared.started(group)).await?;
        if let Some(node) = (&*replica.service as &dyn Any).downcast_ref::<N>() {
            return Ok(node.clone());
        }
        // The caller may have the right type, and the replica may have failed for the wrong one. It
        // is shown as down before it has stopped.
        if replica.link.down().is_some_and(|down| !down.awaits_repair)
            && let StopReason::StateMachine(_) = replica.link.stopped().await
        {
            return Err(HostError::of_stopped(&replica.link).await);
        }
        let kind = replica.founding.kind().to_owned();
        Err(HostError::OtherApp { group, kind, requested })
    }

    /// Returns a caller for a group whose replicas may be on other hosts. It tries `hosts` first,
    /// then all others. Keep it for later calls, because each one opens a session in the group.
    ///
    /// The replicas refuse a caller with another `App`. In one [version](App::VERSION), it must be
    /// the same type in the same module. Across versions, it must have the same name for serde.
    pub fn remote<A: App>(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> Remote<A> {
        Remote::new(Origin::Host(Arc::clone(&self.shared)), group, AppId::of::<A>(), hosts)
    }

    /// Works like [`remote`](Self::remote) for a group that runs a [state machine](Group::start_machine).
    /// Across versions, its type must have the same name.
    pub fn remote_machine<M: HostedMachine>(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> RemoteMachine {
        RemoteMachine(Remote::new(
            Origin::Host(Arc::clone(&self.shared)),
            group,
            AppId::of_machine::<M>(M::VERSION),
            hosts,
        ))
    }

    /// Replaces the replica on the host `from` by one on the host `to`. An old voter leaves, and is
    /// deleted, once the new one has caught up; a learner leaves at once. Any host takes the call.
    /// With placement, it [pins](Self::pin) the group, and so needs a majority of the root.
    ///
    /// A group moves one voter at a time. To cancel a pending move, swap `from` and `to`.
    ///
    /// # Errors
    /// [`HostError::TooManyGroups`] if `to` has no room; the members are then as before.
    /// [`HostError::MoveCancelled`] if another call cancels the move. After
    /// [`HostError::TimedOut`] the move may continue; repeat the call to wait for it.
    pub async fn move_replica(&self, group: GroupId, from: u64, to: u64) -> Result<(), HostError> {
        self.shared
            .in_time(group, arrange(&self.shared, group, Arrangement::Move { from, to }))
            .await
    }

    /// Lets the replica on this `host` lead the group whenever it is up to date. Any host takes the
    /// call. Without it, the leaders spread over the hosts. Placement moves this replica only off a host
    /// that is gone or drained.
    ///
    /// # Errors
    /// See [`HostError`].
    pub async fn prefer_leader(&self, group: GroupId, host: u64) -> Result<(), HostError> {
        self.shared.in_time(group, arrange(&self.shared, group, Arrangement::Leader(host))).await
    }

    /// Deletes this host's replica of a group **permanently**, without asking the other members. To
    /// delete a group, call this on each of its hosts. Once the last replica is gone,
    /// [`create`](Self::create) refuses the id. For a [lost](HostError::Lost) group, one call on any
    /// host suffices.
    ///
    /// The host refuses every replica of the group from then on, even if the group was never created.
    /// Without a majority of the root, nothing is deleted.
    ///
    /// # Errors
    /// The host has stopped, its disk is stalled, the root has no majority, or only hosts that do not
    /// answer may have a replica. Repeat the call.
    pub async fn remove(&self, group: GroupId) -> Result<(), HostError> {
        if group == GroupId::ROOT {
            return Err(HostError::Root);
        }
        self.shared.in_time(group, creating::remove(&self.shared, group)).await
    }

    /// Lets a group continue with the state on this [restored](crate::Builder::restored) host, which
    /// has its only voter. **The commands since the copy of the disk are lost**, and a group that was
    /// created after the copy begins empty. Until this call, such a replica is
    /// [down](crate::ReplicaDown). The call does nothing if the replica has lost nothing.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open), and the reason why the replica is down if it cannot continue
    /// alone. The call times out while a host does not answer, because the group may have moved there.
    pub async fn accept_loss(&self, group: GroupId) -> Result<(), HostError> {
        self.shared.in_time(group, doubt::accept_loss(&self.shared, group)).await
    }

    /// Returns the replicas of this host, without the root, by ascending id.
    ///
    /// # Errors
    /// The host has stopped.
    pub async fn groups(&self) -> Result<Vec<GroupStatus>, HostError> {
        groups(&self.shared).await
    }

    /// Returns a page in the text format of Prometheus, with the numbers of this host's groups, the
    /// [metrics](crate::machine::Handle::metrics) of the root, and those of its replicas of `groups`.
    ///
    /// # Errors
    /// The host has stopped.
    pub async fn metrics(
        &self,
        groups: impl IntoIterator<Item = GroupId>,
    ) -> Result<String, HostError> {
        let groups: BTreeSet<GroupId> = groups.into_iter().collect();
        let counts = Counts::of(&self.groups().await?);
        let replicas = groups.into_iter().filter_map(|group| self.shared.replica(group)?.ok());
        let links = [self.root.link()].into_iter().chain(replicas.map(|it| it.link.clone()));
        let placement = self.shared.controller.get().and_then(Controller::last_status);
        Ok(metrics::page(&counts, self.shared.files.live_bytes(), placement.as_deref(), links))
    }

    /// Stops all groups, then the root. Leaders transfer their leadership first, and open calls
    /// have an election timeout to complete.
    pub async fn shutdown(&self) -> StopReason {
        self.shared.is_shutting_down.store(true, Ordering::Relaxed);
        let mut stopping = JoinSet::new();
        for link in self.shared.links() {
            stopping.spawn(async move {
                link.request_shutdown().await;
                link.stopped().await
            });
        }
        while stopping.join_next().await.is_some() {}
        self.root.shutdown().await
    }
}

/// Checks the arguments of a new group.
fn founding(
    group: GroupId,
    hosts: impl IntoIterator<Item = u64>,
    kind: &str,
) -> Result<Founding, HostError> {
    if group == GroupId::ROOT {
        return Err(HostError::Root);
    }
    let hosts = hosts.into_iter().map(|id| NodeId::new(id).ok_or(HostError::UnknownHost(id)));
    let hosts: Vec<_> = hosts.collect::<Result<_, _>>()?;
    Founding::new(kind, hosts).ok_or(HostError::InvalidGroup(group))
}

impl<R> Clone for Host<R> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone(), shared: Arc::clone(&self.shared) }
    }
}

impl<R> fmt::Debug for Host<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("root", &self.root).finish_non_exhaustive()
    }
}
