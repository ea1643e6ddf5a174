//! The calls that direct and show placement. Its rules are in `kontiki_driver::host::planner`.

mod controller;
mod new_groups;
mod settings;
mod survey;

use kontiki_core::{GroupId, NodeId};
use kontiki_driver::App;
use kontiki_driver::protocol::{Directive, Registered, Registration, Registry, decode_value};
use tokio::time::sleep;

use super::question::{Question, Reply};
use super::shared::Shared;
use super::{Host, HostError, PlacementStatus};
use crate::handle::replace::current_id;
pub(crate) use controller::Freshness;
pub(super) use controller::{Controller, answer};
pub(super) use new_groups::create;
pub use settings::Placement;
pub(super) use survey::{survey, take_step};

/// [`Placement`]. Any host takes these calls. They need a majority of the root, which
/// remembers their effects, and they fail with [`HostError::NoPlacement`] without the setting.
impl<R: App> Host<R> {
    /// Returns the hosts, the moves in flight, and the groups in danger, from a survey of all hosts
    /// that begins after this call.
    pub async fn placement(&self) -> Result<PlacementStatus, HostError> {
        self.shared.placement(Freshness::Next).await
    }

    /// Moves all replicas off a host, and gives its vote in the root to a learner if there is one. The
    /// host can then be removed from the root. Until [`undrain`](Self::undrain), it gets only the new groups
    /// that would otherwise have too few replicas.
    ///
    /// The call waits until the host is empty, without a timeout. The moves continue if the future is
    /// dropped, and [`placement`](Self::placement) shows their progress.
    ///
    /// # Errors
    /// [`HostError::CannotDrain`] if only replicas are left that cannot move.
    pub async fn drain(&self, host: u64) -> Result<(), HostError> {
        let host = self.shared.present_id(host);
        self.shared.direct(Directive::Drain(host)).await?;
        loop {
            let found = self.placement().await?.hosts.into_iter().find(|it| it.id == host);
            let Some(state) = found.filter(|it| !it.is_drained) else { return Ok(()) };
            let cancelled = (!state.is_draining).then(|| "undrain was called".to_owned());
            if let Some(reason) = cancelled.or(state.obstacle) {
                return Err(HostError::CannotDrain { host, reason });
            }
            sleep(self.shared.election_timeout / 4).await;
        }
    }

    /// Lets a host take replicas again.
    pub async fn undrain(&self, host: u64) -> Result<(), HostError> {
        self.shared.direct(Directive::Undrain(self.shared.present_id(host))).await
    }

    /// Lets placement leave a group alone, also when one of its hosts is gone.
    pub async fn pin(&self, group: GroupId) -> Result<(), HostError> {
        self.shared.direct(Directive::Pin(group.0)).await
    }

    /// Lets placement move a group that was pinned, created with a list of hosts, or
    /// [moved](Self::move_replica).
    pub async fn unpin(&self, group: GroupId) -> Result<(), HostError> {
        self.shared.direct(Directive::Unpin(group.0)).await
    }

    /// Lets placement begin no further moves, not even repairs. Those that it has decided still end.
    pub async fn pause_placement(&self) -> Result<(), HostError> {
        self.shared.direct(Directive::Pause).await
    }

    /// Ends a [pause](Self::pause_placement).
    pub async fn resume_placement(&self) -> Result<(), HostError> {
        self.shared.direct(Directive::Resume).await
    }
}

impl Shared {
    /// Returns the id of a host, which has changed if it has lost its disk.
    pub(crate) fn present_id(&self, host: u64) -> u64 {
        NodeId::new(host).map_or(host, |id| current_id(&self.hosts(), id).get())
    }

    pub(crate) async fn direct(&self, directive: Directive) -> Result<(), HostError> {
        self.check_placement()?;
        self.in_time(GroupId::ROOT, record(self, directive)).await
    }

    pub(crate) async fn placement(
        &self,
        freshness: Freshness,
    ) -> Result<PlacementStatus, HostError> {
        self.check_placement()?;
        self.in_time(GroupId::ROOT, ask_leader(self, freshness)).await
    }

    fn check_placement(&self) -> Result<(), HostError> {
        self.controller.get().map(drop).ok_or(HostError::NoPlacement(self.id.get()))
    }
}

/// Keeps placement from undoing a move of the application.
pub(super) async fn pin_for_move(shared: &Shared, group: GroupId) -> Result<(), HostError> {
    if shared.controller.get().is_none() {
        return Ok(());
    }
    match record(shared, Directive::Pin(group.0)).await {
        Err(HostError::NoGroup(_) | HostError::NotUpgraded) => Ok(()),
        recorded => recorded,
    }
}

async fn record(shared: &Shared, directive: Directive) -> Result<(), HostError> {
    shared.wait_for_upgrade().await?;
    match directive {
        Directive::Drain(host) | Directive::Undrain(host) => _ = shared.known_host(host)?,
        Directive::Pin(group) | Directive::Unpin(group) => {
            let Some(Registered::Created(_)) = shared.newest_record(GroupId(group)).await? else {
                return Err(HostError::NoGroup(GroupId(group)));
            };
        }
        Directive::Zone { .. } | Directive::Pause | Directive::Resume => {}
    }
    let cluster = shared.cluster;
    let registration = Registration::Direct { cluster, directive: directive.clone() };
    let is_done = |registry: &Registry| registry.follows(cluster, &directive).then_some(());
    shared.registry().register(registration, is_done).await.ok_or(HostError::Stopped)
}

async fn ask_leader(shared: &Shared, freshness: Freshness) -> Result<PlacementStatus, HostError> {
    while !shared.has_stopped() {
        if let Some(leader) = shared.root().link().leadership().current().leader
            && let Ok(Reply::Placement(status)) =
                shared.ask(leader, Question::Placement(freshness)).await
        {
            let status = status.ok_or(HostError::NoPlacement(leader.get()))?;
            return decode_value(&status).map_err(|_| HostError::NotUpgraded);
        }
        shared.pause().await;
    }
    Err(HostError::Stopped)
}
