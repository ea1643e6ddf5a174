//! Activates a version of an [`App`].

use std::time::Duration;

use kontiki_core::NodeId;
use kontiki_driver::App;
use kontiki_driver::protocol::{Control, Overview, Phase};
use tokio::time::{Instant, timeout_at};

use super::Node;
use super::service::Service;
use crate::error::{ActivateError, ExecuteError, NotExecuted};
use crate::reads::Consistency;

/// The time that members have to report their versions, besides that for their digests.
const REPORTS_MAX: Duration = Duration::from_secs(1);

impl<A: App> Node<A> {
    /// Activates a [version](App::VERSION) for the whole group: later commands have it in
    /// [`Context::version`](crate::Context::version). Any node accepts the call. It does nothing if
    /// the version is active already.
    ///
    /// **This cannot be undone.** Until now, nodes can be rolled back to an earlier release. From now
    /// on, such a node stops.
    ///
    /// # Errors
    /// The call is refused, with their ids, while members have not reported this version or a later
    /// one. See [`ActivateError`].
    pub async fn activate_version(&self, version: u32) -> Result<(), ActivateError> {
        let service = &self.service;
        let deadline = service.link.deadline();
        service.serving(deadline).await.map_err(ExecuteError::from)?;
        // This brings the node up to date, and lets the running members report.
        service.check(false).await?;
        service.publish().await;
        let Overview { active_version: active, digest_time, .. } = service.facts.borrow().overview;
        if version <= active {
            return if version == active {
                Ok(())
            } else {
                Err(ActivateError::Superseded { active })
            };
        }
        let behind = |overview: &Overview| -> Vec<(NodeId, Option<u32>)> {
            let members = service.link.members.borrow();
            let ids = members.membership.members().iter().map(|member| member.id);
            let reported = ids.map(|id| (id, overview.versions.get(&id.get()).copied()));
            reported.filter(|(_, reported)| *reported < Some(version)).collect()
        };
        let is_ready = |it: &Overview| it.phase == Phase::Founded && behind(it).is_empty();
        let patience = deadline.min(Instant::now() + REPORTS_MAX + 2 * digest_time);
        let ready = service.until(|facts| is_ready(&facts.overview).then_some(()));
        if timeout_at(patience, ready).await.is_err() {
            let members = behind(&service.facts.borrow().overview);
            if !members.is_empty() {
                return Err(ActivateError::Behind { version, members });
            }
        }
        if !service.propose(&Control::Activate { version }, deadline).await? {
            // The group is still being converted from bincode.
            return Err(ExecuteError::from(NotExecuted::Unavailable).into());
        }
        service.publish().await;
        Ok(())
    }
}

impl<A: App> Service<A> {
    /// Fails unless this version is active, also by a call on another node that has just returned.
    pub(super) async fn check_active(
        &self,
        needed: u32,
        deadline: Instant,
    ) -> Result<(), NotExecuted> {
        let caught_up = async {
            self.link.read(Consistency::Linearizable).await.ok()?;
            Some(self.look(|replica| replica.overview().active_version).await)
        };
        let active = timeout_at(deadline, caught_up)
            .await
            .ok()
            .flatten()
            .ok_or_else(|| self.session.delay())?;
        if needed > active { Err(NotExecuted::Inactive { needed, active }) } else { Ok(()) }
    }
}
