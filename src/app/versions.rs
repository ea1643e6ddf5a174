//! Version negotiation for rolling upgrades: chooses the version with which a group
//! is founded (bootstrapped), and activates a later version once all members run it.
//!
//! Hosts create groups also during a rolling upgrade, so a group of a host begins with the lowest of these
//! versions: the leader's, that of each member that replies, and the one that the root (the group of all
//! hosts) has registered for its kind. Any other group begins with the version of its leader.
//!
//! An activation cannot be undone. It is refused unless every member has reported that version or a
//! later one.

use std::time::Duration;

use bytes::{Buf, Bytes};
use kontiki_core::NodeId;
use kontiki_driver::App;
use kontiki_driver::protocol::{Activation, Control, Overview, Registration, Registry, is_active};
use kontiki_platform::{Boxed, JoinSet};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Node;
use super::deployment::Deployment;
use super::service::Service;
use crate::engine::reads::Consistency;
use crate::error::{ActivateError, ExecuteError, NotExecuted, ReadError};
use crate::peers::AskError;
use crate::peers::wire::ReplicaRpc;

/// The time that members have to report their versions, besides that for their digests.
const REPORTS_MAX: Duration = Duration::from_secs(1);
/// The pause before a member that is starting is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(10);

impl<A: App> Node<A> {
    /// Activates a [version](App::VERSION) for the whole group: later commands have it in
    /// [`Context::version`](crate::Context::version). Any node accepts the call. It does nothing if
    /// the version is active already.
    ///
    /// **This cannot be undone.** Until now, nodes can be rolled back to an earlier release. From now
    /// on, such a node stops. On a host, new groups of the same kind start with this version too.
    ///
    /// # Errors
    /// The call is refused, with their ids, while members have not reported this version or a later
    /// one. See [`ActivateError`].
    #[doc(alias("rolling upgrade", "cluster version", "finalize"))]
    pub async fn activate_version(&self, version: u32) -> Result<(), ActivateError> {
        self.service.activate_version(version).await
    }
}

impl Service {
    /// Answers [`ReplicaRpc::Version`].
    pub(super) fn answer_version(&self) -> Bytes {
        Bytes::copy_from_slice(&self.version().to_le_bytes())
    }

    pub(super) fn activate_version(&self, version: u32) -> Boxed<'_, Result<(), ActivateError>> {
        Box::pin(self.activate(version))
    }

    async fn activate(&self, version: u32) -> Result<(), ActivateError> {
        let deadline = self.link.deadline();
        self.serving(deadline).await.map_err(ExecuteError::from)?;
        // This brings the node up to date, and lets the running members report.
        self.check(false).await?;
        self.publish().await;
        let is_decided =
            |it: &Overview| !matches!(self.activation(version, it), Activation::Behind(_));
        let digest_time = self.facts.borrow().overview.digest_time;
        let reports_deadline = deadline.min(Instant::now() + REPORTS_MAX + 2 * digest_time);
        // Either outcome ends the wait for reports.
        let _ =
            timeout_at(reports_deadline, self.until(|it| is_decided(&it.overview).then_some(())))
                .await;
        let activation = self.activation(version, &self.facts.borrow().overview);
        let active = self.facts.borrow().overview.active_version;
        match activation {
            Activation::Done => return self.raise_kind(version, deadline).await,
            Activation::Superseded => return Err(ActivateError::Superseded { active }),
            Activation::Behind(members) => return Err(ActivateError::Behind { version, members }),
            Activation::Due => {}
        }
        self.propose(&Control::Activate { version }, deadline).await?;
        self.publish().await;
        self.raise_kind(version, deadline).await
    }

    /// Returns the version with which this leader founds its group. Hosts create groups also during
    /// a rolling upgrade, so there it is at most the version of the group's kind, and of each member
    /// that answers. Returns `None` if the host stops.
    pub(super) async fn first_version(&self) -> Option<u32> {
        let Deployment::Hosted { kind: name, root: registry, .. } = &self.deployment else {
            return Some(self.version());
        };
        let version = if self.version() == 1 { 1 } else { self.lowest_version().await };
        let of_kind = |registry: &Registry| registry.version(name);
        if registry.look(of_kind).await.is_some_and(|known| known < version) {
            // An activation on another host may have just returned. Without a majority of the root,
            // the earlier version is the safe one.
            drop(timeout(REPORTS_MAX, registry.link().read(Consistency::Linearizable)).await);
        }
        let first = Registration::Kind { kind: name.to_string(), version };
        Some(version.min(registry.register(first, of_kind).await?))
    }

    /// Returns the lowest version among the members that answer in time. If another founder runs an earlier
    /// one, it stops at the first entry, and asks for an upgrade.
    async fn lowest_version(&self) -> u32 {
        let ask = |peer| {
            let link = self.link.clone();
            timeout(REPORTS_MAX, async move {
                loop {
                    match link.rpcs.ask_replica(peer, &ReplicaRpc::Version).await {
                        last @ (Ok(_)
                        | Err(AskError::Unreachable { .. } | AskError::Unsupported(_))) => {
                            return last;
                        }
                        Err(_) => sleep(RETRY_AFTER).await,
                    }
                }
            })
        };
        let mut answers: JoinSet<_> = self.peers().into_iter().map(ask).collect();
        let mut version = self.version();
        while let Some(answer) = answers.join_next().await {
            if let Ok(Ok(Ok(mut answer))) = answer {
                version = version.min(answer.try_get_u32_le().unwrap_or(1));
            }
        }
        version
    }

    fn activation(&self, version: u32, overview: &Overview) -> Activation {
        let members = self.link.members.borrow();
        let ids = members.membership.members().iter().map(|member| member.id);
        let reported = |id: NodeId| {
            (self.deployment.process_of(id), overview.versions.get(&id.get()).copied())
        };
        Activation::of(version, overview.active_version, ids.map(reported))
    }

    /// Lets new groups of this group's kind start with a version that this group has activated.
    async fn raise_kind(&self, version: u32, deadline: Instant) -> Result<(), ActivateError> {
        let Deployment::Hosted { kind: name, root: registry, .. } = &self.deployment else {
            return Ok(());
        };
        let activated = Registration::Activated { kind: name.to_string(), version };
        let raised = |registry: &Registry| registry.version(name).filter(|it| *it >= version);
        match timeout_at(deadline, registry.register(activated, raised)).await {
            Ok(Some(_)) => Ok(()),
            Ok(None) | Err(_) => Err(ExecuteError::Unknown.into()),
        }
    }

    /// Fails unless this version is active, also by a call on another node that has just returned.
    pub(super) fn check_active(
        &self,
        needed: u32,
        deadline: Instant,
    ) -> Boxed<'_, Result<(), NotExecuted>> {
        Box::pin(async move {
            let caught_up = async {
                self.link.read(Consistency::Linearizable).await?;
                Ok(self.look(|replica| replica.overview().active_version).await)
            };
            let active = timeout_at(deadline, caught_up).await.unwrap_or(Err(ReadError::TimedOut));
            let active = active.map_err(|error| match error {
                ReadError::Stopped => NotExecuted::Stopped,
                _ => self.link.explain(self.link.lag()),
            })?;
            is_active(needed, active).then_some(()).ok_or(NotExecuted::Inactive { needed, active })
        })
    }
}
