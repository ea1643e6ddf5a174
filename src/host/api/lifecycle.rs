//! The lifecycle of a host: idempotent bootstrap of its groups at each start, and decommissioning.
//!
//! `ensure` retries without a timeout until a new group exists. It does not let a group that was
//! registered earlier block the start: it succeeds if that group is down or lost, and continues a
//! creation that times out in the background. `leave` first passes on this host's votes, then gives
//! up its replicas, and only then removes the host from the root (the group of all hosts).

use std::sync::Arc;

use kontiki_core::{Founding, GroupId, Membership, NodeId};
use kontiki_driver::App;
use kontiki_driver::protocol::Directive;
use tokio::time::sleep;

use super::Host;
use super::erased::Call;
use super::placement::DrainGoal;
use crate::error::{ChangeMembershipError, StopReason};
use crate::host::error::HostError;
use crate::host::service::HostService;

/// The same code on every host, at every start. These calls have no timeout; drop the future to cancel one.
impl<R: App> Host<R> {
    /// Creates a group unless it exists. Unlike [`create`](Self::create), the call waits for hosts that start
    /// or join later. It also succeeds if the group is down or lost, so that one group cannot keep a host from starting.
    ///
    /// # Errors
    /// Returns the errors of `create` that a retry would not cure, such as [`HostError::Conflict`].
    #[doc(alias("bootstrap", "create_if_not_exists"))]
    pub async fn ensure(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
        kind: &str,
    ) -> Result<(), HostError> {
        let hosts = hosts.into_iter().take(Founding::FOUNDERS_MAX + 1).collect();
        self.service.ensure(group, hosts, kind.to_owned()).await
    }

    /// Works like [`ensure`](Self::ensure) for a group with a replica on every host, and returns when this
    /// host has its own. A service runs a second group on the port of its root in this way.
    ///
    /// Call it on every host, at each start. While the host runs, its replica votes if the host votes in the
    /// root. After a demotion there, it votes until all voters of the root do. The replica of a host that has
    /// left the root is removed. Placement does not move these replicas, so remove a running host with
    /// [`leave`](Self::leave).
    ///
    /// # Errors
    /// See `ensure`; also [`HostError::Lost`]. While the group has no leader, a host without a replica waits.
    #[doc(alias("global group", "replicate everywhere"))]
    pub async fn ensure_everywhere(&self, group: GroupId, kind: &str) -> Result<(), HostError> {
        self.service.ensure_everywhere(group, kind).await
    }

    /// Removes this host from the cluster for good, and waits until it has stopped. With placement, the host
    /// is [drained](Self::drain) first. If it votes in a group of `ensure_everywhere`, it waits until the
    /// other voters of the root vote there too, including those that are still catching up. It passes over
    /// one that is unreachable for ten election timeouts.
    ///
    /// # Errors
    /// [`HostError::CannotDrain`], or [`ChangeMembershipError::HostInUse`] without placement, if replicas are
    /// left. `CannotDrain` also if the host cannot pass on a vote. The host then stays a member, and the call
    /// can be repeated. With placement it stays draining, and its groups of `ensure_everywhere` may get new
    /// replicas, so [open](Self::open) them again.
    #[doc(alias = "decommission")]
    pub async fn leave(&self) -> Result<(), HostError> {
        if self.root.status().stopped == Some(StopReason::Removed) {
            return Ok(());
        }
        let everywhere = &self.service.everywhere;
        let has_others = self.groups().await?.iter().any(|group| !everywhere.has(group.id));
        let is_placed = self.service.controller.is_some();
        if has_others && !is_placed {
            return Ok(self.root.leave().await?); // It fails before any replica is given up.
        }
        let host = self.service.local.cluster.this_host.get();
        if is_placed {
            self.service.direct(Directive::Drain(host)).await?;
            self.await_drain(host, DrainGoal::VotePassed).await?;
        }
        everywhere.await_successors().await?;
        let _withdrawn = everywhere.withdraw().await?;
        if is_placed {
            self.await_drain(host, DrainGoal::Empty).await?;
        }
        Ok(self.root.leave().await?)
    }
}

impl HostService {
    fn ensure(self: &Arc<Self>, group: GroupId, hosts: Vec<u64>, kind: String) -> Call<'_> {
        Box::pin(async move {
            let cluster = &self.local.cluster;
            let is_registered =
                || cluster.registry().look(|registry| registry.get(cluster.id, group.0).is_some());
            let existed = is_registered().await;
            let mut awaited = None;
            loop {
                match self.create(group, hosts.clone(), &kind).await {
                    // The first creation may have been interrupted, so continue it in the
                    // background.
                    Err(HostError::TimedOut(_)) if existed => break,
                    Err(HostError::TimedOut(_)) => {
                        tracing::warn!(%group, "waiting for a majority of the root and of the group's hosts");
                    }
                    Err(HostError::UnknownHost(host)) if may_join(&cluster.hosts(), host) => {
                        if awaited.replace(host) != Some(host) {
                            tracing::warn!(%group, host, "waiting for a host of the group to join the root");
                        }
                        sleep(cluster.election_timeout / 4).await;
                    }
                    Err(error @ (HostError::ReplicaDown(_) | HostError::Lost(_))) => {
                        tracing::warn!(%group, %error, "a group exists, but does not serve");
                        return Ok(());
                    }
                    created => return created,
                }
            }
            let this = Arc::clone(self);
            cluster.root().link().platform.spawn(async move {
                while let Err(HostError::TimedOut(_)) =
                    this.create(group, hosts.clone(), &kind).await
                {}
            });
            Ok(())
        })
    }

    fn ensure_everywhere<'a>(self: &'a Arc<Self>, group: GroupId, kind: &'a str) -> Call<'a> {
        Box::pin(async move {
            let cluster = &self.local.cluster;
            let root = loop {
                match cluster.root().link().newest_members().await {
                    Ok(members) => break members.membership,
                    Err(ChangeMembershipError::Stopped) => return Err(HostError::Stopped),
                    Err(_) => cluster.pause().await,
                }
            };
            let voters = root.voters().take(Founding::FOUNDERS_MAX).map(|id| id.get()).collect();
            match self.ensure(group, voters, kind.to_owned()).await {
                // The root had other voters at the creation.
                Err(HostError::Conflict { hosts, kind: other, .. })
                    if other == kind && !hosts.is_empty() =>
                {
                    self.ensure(group, hosts, other).await?;
                }
                ensured => ensured?,
            }
            if let Err(error @ HostError::Lost(_)) = self.locate(group).await {
                return Err(error);
            }
            self.everywhere
                .add(group)
                .await
                .map_err(|error| error.with_hosts(|host| self.given_id(host).id))
        })
    }
}

fn may_join(root: &Membership, host: u64) -> bool {
    NodeId::new(host).is_some_and(|id| host <= NodeId::HOST_MAX && !root.was_removed(id))
}
