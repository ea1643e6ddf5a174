//! The rebalancer: chooses the hosts of groups, replaces lost replicas, and balances the hosts. Its
//! rules are in `kontiki_driver::host::planner`. It runs in *rounds* on the leader of the *root*, the
//! group of all hosts.
//!
//! This file has the operator's calls. They record a *directive*, such as draining a host, in the root,
//! or ask its leader for the status of a round.

mod controller;
mod new_groups;
mod settings;
mod survey;

use kontiki_core::GroupId;
use kontiki_driver::host::planner::PlacementStatus;
use kontiki_driver::protocol::{Directive, decode_value};

use super::cluster::Cluster;
use super::error::HostError;
use super::messages::{Freshness, Reply, Rpc};
use super::replicas::LocalHost;
pub(super) use controller::{Controller, answer};
pub(super) use new_groups::create;
pub use settings::Placement;
pub(super) use survey::{survey, take_step};

/// Records a directive in the root.
pub(super) async fn direct(cluster: &Cluster, directive: Directive) -> Result<(), HostError> {
    check_enabled(cluster)?;
    cluster.in_time(GroupId::ROOT, cluster.record(directive)).await
}

/// Fetches the status of a round from the root's leader.
pub(super) async fn status(
    local: &LocalHost,
    freshness: Freshness,
) -> Result<PlacementStatus, HostError> {
    check_enabled(&local.cluster)?;
    local.cluster.in_time(GroupId::ROOT, ask_leader(local, freshness)).await
}

fn check_enabled(cluster: &Cluster) -> Result<(), HostError> {
    if cluster.has_placement {
        Ok(())
    } else {
        Err(HostError::NoPlacement(cluster.this_host.get()))
    }
}

async fn ask_leader(local: &LocalHost, freshness: Freshness) -> Result<PlacementStatus, HostError> {
    while !local.has_stopped() {
        if let Some(leader) = local.cluster.root().link().leadership().current().leader
            && let Ok(Reply::Placement(status)) =
                local.cluster.ask(leader, Rpc::Placement(freshness)).await
        {
            let status = status.ok_or(HostError::NoPlacement(leader.get()))?;
            return decode_value(&status).map_err(|_| HostError::NotUpgraded);
        }
        local.cluster.pause().await;
    }
    Err(HostError::Stopped)
}
