//! The type-erased implementations of the calls of [`Host`](super::Host). The futures are boxed, so
//! that they are compiled once here, and not in each program for the type of its root group.
//!
//! Each call for a group gets the call timeout here, and delegates to `groups` or `placement`. A
//! new group without a list of hosts goes to the rebalancer, if there is one. Opening a group fails
//! unless its replica runs exactly the requested Rust type.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki_core::GroupId;
use kontiki_driver::sessions::Answer;
use kontiki_platform::{Boxed, JoinSet};

use super::metrics;
use crate::app::relay::Relay;
use crate::error::StopReason;
use crate::handle::Handle;
use crate::host::error::HostError;
use crate::host::groups::creating::{self, ChosenBy, founding};
use crate::host::groups::locating::{self, GroupLocation};
use crate::host::groups::status::Counts;
use crate::host::groups::{arranging, recovery};
use crate::host::messages::{Absence, Arrangement};
use crate::host::placement;
use crate::host::remote::absence;
use crate::host::service::HostService;
use crate::host::table::Running;

pub(super) type Call<'a, T = ()> = Boxed<'a, Result<T, HostError>>;

impl HostService {
    pub(super) fn create<'a>(&'a self, group: GroupId, hosts: Vec<u64>, kind: &'a str) -> Call<'a> {
        let local = &self.local;
        Box::pin(local.cluster.in_time(group, async move {
            match self.controller.as_ref().filter(|_| hosts.is_empty()) {
                Some(controller) => {
                    Box::pin(placement::create(local, &controller.settings, group, kind)).await
                }
                None => {
                    founding(group, hosts.clone(), kind)?;
                    let hosts = creating::resolve(&local.cluster, group, hosts).await?;
                    let founding = founding(group, hosts, kind)?;
                    creating::create(local, group, &founding, ChosenBy::Application).await
                }
            }
        }))
    }

    /// Returns the replica of a group if it runs the requested type. `S` is the service for that type.
    pub(super) async fn open<S: Relay>(
        &self,
        group: GroupId,
        requested: TypeId,
        name: &'static str,
    ) -> Result<(Handle<Answer>, Arc<S>), HostError> {
        let replica = self.replica_of(group, requested, name).await?;
        let service = Arc::clone(&replica.service) as Arc<dyn Any + Send + Sync>;
        let kind = || replica.founding.kind().to_owned();
        let other = |_| HostError::OtherApp { group, kind: kind(), requested: name };
        Ok((replica.handle.clone(), service.downcast().map_err(other)?))
    }

    fn replica_of(
        &self,
        group: GroupId,
        requested: TypeId,
        name: &'static str,
    ) -> Call<'_, Arc<Running>> {
        Box::pin(async move {
            let replica = self.local.cluster.in_time(group, self.local.started(group)).await?;
            if replica.service.rust_type().0 == requested {
                return Ok(replica);
            }
            // The caller may have the right type, and the replica may have failed because it runs
            // the wrong one. A failing replica is reported as down before it has stopped.
            if replica.link.down().is_some_and(|down| !down.awaits_repair)
                && !self.local.table.is_remnant(group)
                && let StopReason::StateMachine(_) = replica.link.stopped().await
            {
                return Err(HostError::of_stopped(&replica.link).await);
            }
            let kind = replica.founding.kind().to_owned();
            Err(HostError::OtherApp { group, kind, requested: name })
        })
    }

    pub(super) fn arrange(&self, group: GroupId, arrangement: Arrangement) -> Call<'_> {
        Box::pin(
            self.local.cluster.in_time(group, arranging::arrange(&self.local, group, arrangement)),
        )
    }

    pub(super) fn locate(&self, group: GroupId) -> Call<'_, GroupLocation> {
        let cluster = &self.local.cluster;
        Box::pin(cluster.in_time(group, async move {
            while !self.local.has_stopped() {
                if let Some(located) = locating::locate(cluster, group).await {
                    return Ok(located.describe(cluster));
                }
                match absence(cluster, group).await {
                    Some(Absence::NoGroup) => return Err(HostError::NoGroup(group)),
                    Some(Absence::Lost) => return Err(HostError::Lost(group)),
                    Some(Absence::Elsewhere(_)) | None => cluster.pause().await,
                }
            }
            Err(HostError::Stopped)
        }))
    }

    pub(super) fn remove(&self, group: GroupId) -> Call<'_> {
        Box::pin(async move {
            if group == GroupId::ROOT {
                return Err(HostError::Root);
            }
            self.local.cluster.in_time(group, creating::remove(&self.local, group)).await
        })
    }

    pub(super) fn accept_loss(&self, group: GroupId) -> Call<'_> {
        Box::pin(self.local.cluster.in_time(group, recovery::accept_loss(&self.local, group)))
    }

    pub(super) fn metrics(&self, groups: BTreeSet<GroupId>) -> Call<'_, String> {
        Box::pin(async move {
            let counts = Counts::of(&self.groups().await?);
            let shown = [GroupId::ROOT]
                .into_iter()
                .chain(groups.into_iter().filter(|it| *it != GroupId::ROOT));
            let links = shown.filter_map(|group| self.local.link_of(group));
            let placement =
                self.controller.as_ref().and_then(|controller| controller.last_status());
            let log_bytes = self.local.files.log.live_bytes();
            Ok(metrics::page(&counts, log_bytes, placement.as_deref(), links))
        })
    }

    pub(super) fn stop_replicas(&self) -> Boxed<'_, ()> {
        Box::pin(async {
            let mut stopping = JoinSet::new();
            for link in self.local.table.begin_shutdown() {
                stopping.spawn(async move {
                    link.request_shutdown().await;
                    link.stopped().await
                });
            }
            while stopping.join_next().await.is_some() {}
        })
    }
}
