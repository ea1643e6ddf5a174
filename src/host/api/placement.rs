//! The operator's API for *placement*, the rebalancer of a multi-Raft cluster: show its status,
//! *drain* a host (move all its replicas away), *pin* a group (never move it), and pause all moves.
//!
//! Any host accepts these calls. Each order is stored in the root (the group of all hosts), so it
//! needs a majority there, and outlasts its caller. A drain waits without a timeout until the host
//! is drained. It fails if it is cancelled, or if what is left on the host cannot move.

use kontiki_core::GroupId;
use kontiki_driver::App;
use kontiki_driver::host::planner::{PlacementStatus, has_vote_to_pass};
use kontiki_driver::protocol::Directive;
use tokio::time::sleep;

use super::Host;
use crate::host::error::HostError;
use crate::host::messages::Freshness;
use crate::status::GivenId;

/// The stage of a drain for which a caller waits.
#[derive(Clone, Copy)]
pub(super) enum DrainGoal {
    /// The host no longer votes in the root, or no learner can take its vote.
    VotePassed,
    /// The host is drained.
    Empty,
}

/// [`Placement`](crate::Placement). Any host accepts these calls. They need a majority of the root,
/// which stores their effects, and they fail with [`HostError::NoPlacement`] without the setting.
impl<R: App> Host<R> {
    /// Returns the hosts, the moves in flight, and the groups at risk, from a poll of all hosts
    /// that begins after this call.
    #[doc(alias = "rebalance")]
    pub async fn placement(&self) -> Result<PlacementStatus, HostError> {
        let mut status = self.service.placement(Freshness::Next).await?;
        let given = |host| self.service.given_id(host);
        for host in &mut status.hosts {
            GivenId { id: host.id, generation: host.generation } = given(host.id);
        }
        status.hosts.sort_by_key(|host| (host.id, host.generation));
        for step in &mut status.moves {
            step.from = step.from.map(|host| given(host).id);
            step.to = given(step.to).id;
        }
        Ok(status)
    }

    /// Moves all replicas off a host, and gives its vote in the root to a learner if there is one. The
    /// host can then be removed from the root. Until [`undrain`](Self::undrain), it gets only the new groups
    /// that would otherwise have too few replicas.
    ///
    /// The call waits without a timeout until the replicas and the vote have moved. The moves continue
    /// if the future is dropped, and [`placement`](Self::placement) shows their progress.
    ///
    /// # Errors
    /// [`HostError::CannotDrain`] if only replicas are left that cannot move, or if placement is paused
    /// before the host is drained.
    #[doc(alias("decommission", "evacuate", "cordon"))]
    pub async fn drain(&self, host: u64) -> Result<(), HostError> {
        let host = self.service.present_id(host);
        self.service.direct(Directive::Drain(host)).await?;
        self.await_drain(host, DrainGoal::Empty).await
    }

    pub(super) async fn await_drain(&self, host: u64, goal: DrainGoal) -> Result<(), HostError> {
        loop {
            let status = self.service.placement(Freshness::Next).await?;
            let found = status.hosts.iter().find(|state| state.id == host);
            let Some(state) = found.filter(|it| !it.is_drained) else { return Ok(()) };
            let obstacle = match goal {
                _ if !state.is_draining => Some("undrain was called".to_owned()),
                DrainGoal::Empty => state.obstacle.clone(),
                DrainGoal::VotePassed => {
                    let root = self.service.local.cluster.root().link().newest_members().await?;
                    if !has_vote_to_pass(state, &status.hosts, &root.membership) {
                        return Ok(());
                    }
                    // The other obstacles concern replicas.
                    state.obstacle.clone().filter(|_| status.is_paused)
                }
            };
            if let Some(reason) = obstacle {
                return Err(HostError::CannotDrain {
                    host: self.service.given_id(host).id,
                    reason,
                });
            }
            sleep(self.service.local.cluster.election_timeout / 4).await;
        }
    }

    /// Lets a host take replicas again.
    #[doc(alias("uncordon", "recommission"))]
    pub async fn undrain(&self, host: u64) -> Result<(), HostError> {
        self.service.direct(Directive::Undrain(self.service.present_id(host))).await
    }

    /// Excludes a group from placement, even when one of its hosts is gone.
    pub async fn pin(&self, group: GroupId) -> Result<(), HostError> {
        self.service.direct(Directive::Pin(group.0)).await
    }

    /// Lets placement move a group that was pinned, created with a list of hosts, or
    /// [moved](Self::move_replica).
    pub async fn unpin(&self, group: GroupId) -> Result<(), HostError> {
        self.service.direct(Directive::Unpin(group.0)).await
    }

    /// Stops placement from starting further moves, even repairs. Moves that it has already decided
    /// still complete.
    #[doc(alias = "stop_balancer")]
    pub async fn pause_placement(&self) -> Result<(), HostError> {
        self.service.direct(Directive::Pause).await
    }

    /// Ends a [pause](Self::pause_placement).
    pub async fn resume_placement(&self) -> Result<(), HostError> {
        self.service.direct(Directive::Resume).await
    }
}
