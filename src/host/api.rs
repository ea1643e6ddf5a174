//! The public API of multi-Raft: [`Host`], a process with replicas of many groups, and its calls
//! that create, open, move and remove a group. The methods delegate to `erased.rs`.
//!
//! The *root*, the group of all hosts, registers each group id once, so creating and removing a
//! group need a majority of the root. A removed id is never created again. All calls are
//! idempotent, so a caller repeats a call that has timed out.

mod disaster;
mod erased;
mod lifecycle;
mod metrics;
mod placement;

use std::any::{TypeId, type_name};
use std::fmt;
use std::sync::Arc;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::App;

use super::error::HostError;
use super::groups::locating::GroupLocation;
use super::groups::status::GroupStatus;
use super::messages::Arrangement;
use super::remote::{Remote, RemoteMachine};
use super::replicas::machine::{HostedMachine, MachineNode};
use super::service::HostService;
use crate::app::Node;
use crate::app::identity::AppId;
use crate::error::StopReason;

/// A process with replicas of many groups; [`Builder::start_host`](crate::Builder::start_host)
/// starts it. Clones are cheap and share it. It stops with its [root](Self::root), which stops when
/// the last clone of both is dropped. Dropping the handles of other groups stops nothing.
///
/// Hosts are named by the ids that their builders were given, even after the loss of a disk. All
/// calls are idempotent, and return within the call timeout unless they say otherwise.
#[doc(alias("multi-raft", "NodeHost", "shard"))]
pub struct Host<R> {
    root: Node<R>,
    service: Arc<HostService>,
}

impl<R: App> Host<R> {
    pub(crate) fn new(root: Node<R>, service: Arc<HostService>) -> Self {
        Self { root, service }
    }

    /// Returns this host's id among the members of the root. [`Status::given`](crate::status::Status::given) of the
    /// root has the id in its settings.
    pub fn id(&self) -> NodeId {
        self.service.local.cluster.this_host
    }

    /// Returns this host's node of the root group. Change its members to add or remove a host.
    ///
    /// A reachable host that has replicas is not removed; move them first. An unreachable host is
    /// [not removed](crate::membership::ChangeMembershipError::HostSilent) unless every group keeps
    /// a reachable majority.
    #[doc(alias = "meta group")]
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
    /// The root registers the id, so the call also needs a majority of the root. In the start-up code, use
    /// [`ensure`](Self::ensure), which waits for that majority.
    ///
    /// # Errors
    /// [`HostError::Conflict`] if the id was registered with other arguments,
    /// [`HostError::Lost`] if no host has the group any more, [`HostError::ReplicaDown`] if the
    /// group exists and all its reachable replicas are down, [`HostError::TooManyGroups`], and others.
    #[doc(alias("create_shard", "bootstrap"))]
    pub async fn create(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
        kind: &str,
    ) -> Result<(), HostError> {
        let hosts = hosts.into_iter().take(Founding::FOUNDERS_MAX + 1).collect();
        self.service.create(group, hosts, kind).await
    }

    /// Returns the node of this host's replica of a group. Waits while the replica is starting.
    ///
    /// # Errors
    /// [`HostError::NoReplica`], [`HostError::OtherApp`], or [`HostError::Failed`] if the replica
    /// could not start, or has failed with another `App`. If it has stopped since, the calls of the node fail with
    /// [`ReplicaDown`](crate::ReplicaDown).
    pub async fn open<A: App>(&self, group: GroupId) -> Result<Node<A>, HostError> {
        let (handle, service) =
            self.service.open(group, TypeId::of::<A>(), type_name::<A>()).await?;
        Ok(Node::new(handle, service))
    }

    /// Works like [`open`](Self::open) for a group that runs a [state machine](crate::host::Group::start_machine).
    ///
    /// # Errors
    /// See `open`.
    pub async fn open_machine<M: HostedMachine>(
        &self,
        group: GroupId,
    ) -> Result<MachineNode<M>, HostError> {
        let (_, service) = self.service.open(group, TypeId::of::<M>(), type_name::<M>()).await?;
        Ok(MachineNode::new(service))
    }

    /// Returns a caller for a group whose replicas may be on other hosts. It tries `hosts` first,
    /// then all others. Keep it for later calls, because each one opens a session in the group.
    ///
    /// The replicas refuse a caller with another `App`. In one [version](App::VERSION), it must be
    /// the same type in the same module. Across versions, it must have the same name for serde.
    #[doc(alias("proxy", "route"))]
    pub fn remote<A: App>(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> Remote<A> {
        Remote::new(self.service.origin(), group, AppId::of::<A>(), hosts)
    }

    /// Works like [`remote`](Self::remote) for a group that runs a [state machine](crate::host::Group::start_machine).
    /// Across versions, its type must have the same name.
    pub fn remote_machine<M: HostedMachine>(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> RemoteMachine {
        RemoteMachine(Remote::new(
            self.service.origin(),
            group,
            AppId::of_machine::<M>(M::VERSION),
            hosts,
        ))
    }

    /// Replaces the replica on the host `from` by one on the host `to`. An old voter leaves, and is
    /// deleted, once the new one has caught up; a learner leaves at once. Any host accepts the
    /// call. With placement, it [pins](Self::pin) the group, and so needs a majority of the root.
    ///
    /// A group moves one voter at a time. To cancel a pending move, swap `from` and `to`.
    ///
    /// # Errors
    /// [`HostError::TooManyGroups`] if `to` is full; the members are then unchanged.
    /// [`HostError::MoveCancelled`] if another call cancels the move. After [`HostError::TimedOut`]
    /// the move may continue; repeat the call to wait for it.
    #[doc(alias("rebalance", "relocate", "migrate"))]
    pub async fn move_replica(&self, group: GroupId, from: u64, to: u64) -> Result<(), HostError> {
        self.service.arrange(group, Arrangement::Move { from, to }).await
    }

    /// Lets the replica on this `host` lead the group whenever it is up to date. Any host accepts
    /// the call. Without it, the leaders spread over the hosts. Placement moves this replica only
    /// off a host that is gone or drained.
    ///
    /// # Errors
    /// See [`HostError`].
    #[doc(alias("leader affinity", "leaseholder preference"))]
    pub async fn prefer_leader(&self, group: GroupId, host: u64) -> Result<(), HostError> {
        self.service.arrange(group, Arrangement::Leader(host)).await
    }

    /// Deletes this host's replica of a group **permanently**, without asking the other members. To
    /// delete a group, call this on each of its hosts. For a [lost](HostError::Lost) group, one call on any
    /// host suffices.
    ///
    /// The group ends once more than half of its voters are deleted. Any other replica is
    /// [down](crate::ReplicaDown) as soon as its host learns of that, and keeps its files until this call.
    /// [`create`](Self::create) then refuses the id, and backups omit the group.
    ///
    /// The host refuses every replica of the group from then on, even if the group was never created.
    /// Without a majority of the root, nothing is deleted.
    ///
    /// # Errors
    /// The host has stopped, its disk is stalled, the root has no majority, or only hosts that do not
    /// answer may have a replica. Repeat the call.
    #[doc(alias("delete_shard", "tombstone"))]
    pub async fn remove(&self, group: GroupId) -> Result<(), HostError> {
        self.service.remove(group).await
    }

    /// Lets a group continue with the state on this [restored](crate::Builder::rolled_back) host, which
    /// has its only voter. **The commands since the copy of the disk are lost**, and a group that was
    /// created after the copy begins empty. Until this call, such a replica is
    /// [down](crate::ReplicaDown). The call does nothing if the replica has lost nothing.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open), and the reason why the replica is down if it cannot continue
    /// alone. The call times out while a host does not answer, because the group may have moved there.
    pub async fn accept_loss(&self, group: GroupId) -> Result<(), HostError> {
        self.service.accept_loss(group).await
    }

    /// Returns the hosts of a group, according to the most up-to-date of its reachable replicas.
    /// The call wakes no group. It needs a majority of the root only to report that no replica
    /// exists.
    ///
    /// # Errors
    /// [`HostError::NoGroup`], [`HostError::Lost`], or [`HostError::TimedOut`] if no host with a replica answers.
    #[doc(alias("lookup", "routing"))]
    pub async fn locate(&self, group: GroupId) -> Result<GroupLocation, HostError> {
        self.service.locate(group).await
    }

    /// Returns the replicas of this host, without the root, by ascending id.
    ///
    /// # Errors
    /// The host has stopped.
    pub async fn groups(&self) -> Result<Vec<GroupStatus>, HostError> {
        self.service.groups().await
    }

    /// Returns a page in the text format of Prometheus, with the numbers of this host's groups, the
    /// [metrics](crate::machine::Handle::metrics) of the root, and those of its replicas of `groups`.
    ///
    /// # Errors
    /// The host has stopped.
    #[doc(alias = "prometheus")]
    pub async fn metrics(
        &self,
        groups: impl IntoIterator<Item = GroupId>,
    ) -> Result<String, HostError> {
        self.service.metrics(groups.into_iter().collect()).await
    }

    /// Stops all groups, then the root. Leaders transfer their leadership first, and pending calls
    /// have an election timeout to complete.
    pub async fn shutdown(&self) -> StopReason {
        self.service.stop_replicas().await;
        self.root.shutdown().await
    }
}

impl<R> Clone for Host<R> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone(), service: Arc::clone(&self.service) }
    }
}

impl<R> fmt::Debug for Host<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("root", &self.root).finish_non_exhaustive()
    }
}
