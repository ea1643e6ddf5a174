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

mod creating;
mod error;
mod factory;
mod groups;
mod peers;
mod placement;
mod question;
mod remote;
mod shared;
mod transfer;

use std::any::type_name;
use std::fmt;
use std::sync::Arc;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::App;
use kontiki_driver::host::ReplicaState;
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use crate::app::Node;
use crate::error::StopReason;
use crate::status::Status;
pub use error::HostError;
pub(crate) use factory::Factory;
pub use factory::{Group, Started};
pub(crate) use groups::{HostGroups, Setup};
pub use kontiki_driver::host::HostLimits;
pub(crate) use placement::check_placement;
pub use remote::Remote;
pub(crate) use remote::{Attempt, Relay};
pub(crate) use shared::Shared;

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

/// The state of one replica of a host.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group.
    pub id: GroupId,
    /// The kind with which the group was created.
    pub kind: String,
    /// True if the replica is idle, and needs neither timers nor heartbeats.
    pub is_asleep: bool,
    /// The status of the replica. `None` unless it has started.
    pub status: Option<Status>,
    /// The reason why the replica has stopped, or could not start.
    pub failure: Option<String>,
}

impl<R: App> Host<R> {
    pub(crate) fn new(root: Node<R>, shared: Arc<Shared>) -> Self {
        shared.on_root_started(root.session());
        Self { root, shared }
    }

    /// Returns the id of this host.
    pub fn id(&self) -> NodeId {
        self.shared.id
    }

    /// Returns this host's node of the root group. Change its members to add or remove a host.
    pub fn root(&self) -> &Node<R> {
        &self.root
    }

    /// Creates a group with a voter on each of these hosts, which need not include this one. The
    /// function of [`start_host`](crate::Builder::start_host) gets `kind` to select the `App`.
    ///
    /// The call returns once a majority of the hosts has stored the group; the others follow when
    /// they are reachable. Repeating it with the same arguments, on any host, changes nothing.
    ///
    /// # Errors
    /// [`HostError::Conflict`] if a reachable host has the group with other arguments,
    /// [`HostError::TooManyGroups`], and others.
    pub async fn create(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
        kind: &str,
    ) -> Result<(), HostError> {
        if group == GroupId::ROOT {
            return Err(HostError::Root);
        }
        let hosts: Option<Vec<_>> = hosts.into_iter().map(NodeId::new).collect();
        let founding = hosts.and_then(|hosts| Founding::new(kind, hosts));
        let founding = founding.ok_or(HostError::InvalidGroup(group))?;
        self.in_time(group, self.shared.create(group, &founding)).await
    }

    /// Returns the node of this host's replica of a group. Waits while the replica is starting.
    ///
    /// # Errors
    /// [`HostError::NoReplica`], [`HostError::OtherApp`], or [`HostError::Failed`] if the replica
    /// could not start.
    pub async fn open<A: App>(&self, group: GroupId) -> Result<Node<A>, HostError> {
        let replica = self.in_time(group, self.shared.started(group)).await?;
        replica.service.node().downcast_ref().cloned().ok_or_else(|| HostError::OtherApp {
            group,
            kind: replica.founding.kind().to_owned(),
            requested: type_name::<A>(),
        })
    }

    /// Returns a caller for a group whose replicas may be on other hosts. It tries `hosts` first,
    /// then all others. Keep it for later calls, because each one opens a session in the group.
    pub fn remote<A: App>(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> Remote<A> {
        Remote::new(
            Arc::clone(&self.shared),
            group,
            hosts.into_iter().filter_map(NodeId::new).collect(),
        )
    }

    /// Replaces the replica on the host `from` by one on the host `to`. The old one leaves, and is
    /// deleted, once the new one has caught up. Call this on a host that has a replica.
    ///
    /// # Errors
    /// After [`HostError::TimedOut`] the move may continue; repeat the call to wait for it.
    pub async fn move_replica(&self, group: GroupId, from: u64, to: u64) -> Result<(), HostError> {
        self.in_time(group, self.shared.move_replica(group, from, to)).await
    }

    /// Lets the replica on this `host` lead the group whenever it is up to date. Call this on a host
    /// that has a replica. Without it, the leaders of the groups spread over their founders.
    ///
    /// # Errors
    /// See [`HostError`].
    pub async fn prefer_leader(&self, group: GroupId, host: u64) -> Result<(), HostError> {
        self.in_time(group, self.shared.prefer_leader(group, host)).await
    }

    /// Deletes this host's replica of a group **permanently**, without asking the other members. To
    /// delete a group, call this on each of its hosts. The id cannot be created again.
    ///
    /// # Errors
    /// The host has stopped, or its disk is stalled.
    pub async fn remove(&self, group: GroupId) -> Result<(), HostError> {
        if group == GroupId::ROOT {
            return Err(HostError::Root);
        }
        self.in_time(group, self.shared.change(move |host| host.remove(group))).await
    }

    /// Returns the replicas of this host, without the root, by ascending id.
    ///
    /// # Errors
    /// The host has stopped.
    pub async fn groups(&self) -> Result<Vec<GroupStatus>, HostError> {
        self.shared.groups().await
    }

    /// Stops all groups, then the root. Leaders transfer their leadership first, and open calls
    /// have an election timeout to complete.
    pub async fn shutdown(&self) -> StopReason {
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
        timeout_at(self.root.link().deadline(), call)
            .await
            .map_err(|_| HostError::TimedOut(group))?
    }
}

impl Shared {
    pub(crate) async fn groups(&self) -> Result<Vec<GroupStatus>, HostError> {
        let replicas = self.call(|groups| groups.list()).await?;
        let status = |(id, kind, state): (GroupId, String, ReplicaState)| {
            let (status, failure) = match self.replica(id) {
                Some(Ok(replica)) => (Some(replica.link.current_status()), replica.failure()),
                Some(Err(failure)) => (None, Some(failure)),
                None => (None, None),
            };
            GroupStatus { id, kind, is_asleep: state == ReplicaState::Asleep, status, failure }
        };
        Ok(replicas.into_iter().map(status).collect())
    }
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
