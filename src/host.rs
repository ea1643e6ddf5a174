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
mod peers;
mod placement;
mod question;
mod receiving;
mod remote;
mod restored;
mod search;
mod sending;
mod shared;
mod state_files;
mod status;

use std::any::type_name;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::App;
use kontiki_platform::JoinSet;
use tokio::time::timeout_at;

use crate::app::identity::AppId;
use crate::app::{Node, RootRegistry};
use crate::error::StopReason;
pub(crate) use disaster::write_backup;
pub use error::HostError;
pub(crate) use factory::Factory;
pub use factory::{Group, Started};
pub(crate) use groups::{HostGroups, Setup};
pub use kontiki_driver::host::HostLimits;
pub(crate) use lost::lost_groups;
pub use machine::{HostedMachine, MachineNode};
pub use remote::{Remote, RemoteMachine};
pub(crate) use shared::Shared;
pub(crate) use state_files::{OnRemoved, StateFiles, lacks_snapshot};
pub use status::GroupStatus;
pub(crate) use status::{Counts, groups};

/// A process with replicas of many groups; [`Builder::start_host`](crate::Builder::start_host)
/// starts it. Clones are cheap and share it. It stops with its [root](Self::root), which stops when
/// the last clone of both is dropped. Dropping the handles of other groups stops nothing.
///
/// Hosts are named by the numbers that their builders were given. All calls end within the call
/// timeout, and can be repeated.
pub struct Host<R> {
    root: Node<R>,
    shared: Arc<Shared>,
}

impl<R: App> Host<R> {
    pub(crate) fn new(root: Node<R>, shared: Arc<Shared>) -> Self {
        shared.on_root_started(root.session(), RootRegistry::of(&root));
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
        let founding = founding(group, hosts, kind)?;
        self.in_time(group, creating::create(&self.shared, group, &founding)).await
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
        let replica = self.in_time(group, self.shared.started(group)).await?;
        if let Some(node) = replica.service.node().downcast_ref::<N>() {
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
        Remote::new(Arc::clone(&self.shared), group, AppId::of::<A>(), hosts)
    }

    /// Works like [`remote`](Self::remote) for a group that runs a [state machine](Group::start_machine).
    /// Across versions, its type must have the same name.
    pub fn remote_machine<M: HostedMachine>(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> RemoteMachine {
        RemoteMachine(Remote::new(
            Arc::clone(&self.shared),
            group,
            AppId::of_machine::<M>(M::VERSION),
            hosts,
        ))
    }

    /// Replaces the replica on the host `from` by one on the host `to`. An old voter leaves, and is
    /// deleted, once the new one has caught up; a learner leaves at once. Call this on a host that has
    /// a replica. A finished move can be repeated there, and on `from`.
    ///
    /// A group moves one voter at a time. To cancel a pending move, swap `from` and `to`.
    ///
    /// # Errors
    /// [`HostError::TooManyGroups`] if `to` has no room; the members are then as before.
    /// [`HostError::MoveCancelled`] if another call cancels the move. After
    /// [`HostError::TimedOut`] the move may continue; repeat the call to wait for it.
    pub async fn move_replica(&self, group: GroupId, from: u64, to: u64) -> Result<(), HostError> {
        self.in_time(group, moving::move_replica(&self.shared, group, from, to)).await
    }

    /// Lets the replica on this `host` lead the group whenever it is up to date. Call this on a host
    /// that has a replica. Without it, the leaders of the groups spread over their founders.
    ///
    /// # Errors
    /// See [`HostError`].
    pub async fn prefer_leader(&self, group: GroupId, host: u64) -> Result<(), HostError> {
        self.in_time(group, placement::prefer_leader(&self.shared, group, host)).await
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
        self.in_time(group, creating::remove(&self.shared, group)).await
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
        self.in_time(group, doubt::accept_loss(&self.shared, group)).await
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
        Ok(metrics::page(&counts, self.shared.files.live_bytes(), links))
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

    async fn in_time<T>(
        &self,
        group: GroupId,
        call: impl Future<Output = Result<T, HostError>>,
    ) -> Result<T, HostError> {
        let late = |_| match self.shared.registry().is_unconverted() {
            true => HostError::EarlierRelease,
            false => HostError::TimedOut(group),
        };
        let result = timeout_at(self.root.link().deadline(), call).await.map_err(late)?;
        result.map_err(|error| match (error, self.shared.replica(group)) {
            (HostError::Members(error), Some(Ok(replica))) => replica.link.name_group(error).into(),
            (error, _) => error,
        })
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
